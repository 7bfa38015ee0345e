"""The Celery application whose tasks these directories contain. `python celery_app.py PREFIX` writes one copy of them."""

import os
import sys
from datetime import datetime, timezone
from unittest.mock import patch

from celery import Celery, Task, chord
from celery.contrib.testing.worker import start_worker
from kombu import Exchange, Queue

import corndogs_client.celery  # noqa: F401

app = Celery("formats", broker=os.environ["FORMATS_CELERY_URL"], backend=os.environ["FORMATS_CELERY_URL"])
app.conf.task_queues = [Queue("now", routing_key="now"), Queue("later", Exchange("regions", "topic"), "eu.#")]
app.conf.task_default_queue = "now"


@app.task(name="total")
def total(numbers: list[int]) -> int:
    return sum(numbers)


@app.task(name="fails_once", bind=True, max_retries=1)
def fails_once(self: Task, number: int) -> list[int]:
    if not self.request.retries:
        raise self.retry([number + 1], exc=ConnectionError("no route"), eta=datetime(2100, 1, 1, tzinfo=timezone.utc))
    return [number, self.request.retries]


def write(prefix: str) -> None:
    """Leaves a result, two waiting tasks, a chain that awaits a retry, and a chord with one of its two parts finished."""
    total.apply_async([[1] * 500], task_id=f"{prefix}-waiting", queue="later")
    total.apply_async([[3, 4]], task_id=f"{prefix}-compressed", queue="later", compression="gzip")
    parts = [
        total.s([10]).set(task_id=f"{prefix}-first-part"),
        total.s([20]).set(task_id=f"{prefix}-second-part", queue="later"),
    ]
    chord(parts, total.s().set(task_id=f"{prefix}-callback"), task_id=f"{prefix}-chord").apply_async()
    (fails_once.s(40).set(task_id=f"{prefix}-retrying") | total.s().set(task_id=f"{prefix}-after-retry")).apply_async()
    finished = total.apply_async([[1, 2]], task_id=f"{prefix}-finished")
    with start_worker(app, queues=["now"], perform_ping_check=False, shutdown_timeout=60):
        assert finished.get(60, disable_sync_subtasks=False) == 3


if __name__ == "__main__":
    # Messages and workers carry the host name, and tracebacks have paths.
    with (
        patch("celery.utils.nodenames.gethostname", return_value="example"),
        patch("socket.gethostname", return_value="example"),
        patch("traceback.StackSummary.format", return_value=['  File "celery_app.py", line 1, in fails_once\n']),
    ):
        write(sys.argv[1])
