"""The Celery application whose tasks these directories contain. `python celery_app.py PREFIX` writes one copy of them."""

import os
import sys
from unittest.mock import patch

from celery import Celery, chord
from celery.contrib.testing.worker import start_worker
from kombu import Exchange, Queue

import corndogs_client.celery  # noqa: F401

app = Celery("formats", broker=os.environ["FORMATS_CELERY_URL"], backend=os.environ["FORMATS_CELERY_URL"])
app.conf.task_queues = [Queue("now", routing_key="now"), Queue("later", Exchange("regions", "topic"), "eu.#")]
app.conf.task_default_queue = "now"


@app.task(name="total")
def total(numbers: list[int]) -> int:
    return sum(numbers)


def write(prefix: str) -> None:
    """Leaves a result, two waiting tasks, and a chord with one of its two parts finished."""
    total.apply_async([[1] * 500], task_id=f"{prefix}-waiting", queue="later")
    total.apply_async([[3, 4]], task_id=f"{prefix}-compressed", queue="later", compression="gzip")
    parts = [
        total.s([10]).set(task_id=f"{prefix}-first-part"),
        total.s([20]).set(task_id=f"{prefix}-second-part", queue="later"),
    ]
    chord(parts, total.s().set(task_id=f"{prefix}-callback"), task_id=f"{prefix}-chord").apply_async()
    finished = total.apply_async([[1, 2]], task_id=f"{prefix}-finished")
    with start_worker(app, queues=["now"], perform_ping_check=False, shutdown_timeout=60):
        assert finished.get(60, disable_sync_subtasks=False) == 3


if __name__ == "__main__":
    # Messages and workers carry the host name.
    with patch("celery.utils.nodenames.gethostname", return_value="example"):
        write(sys.argv[1])
