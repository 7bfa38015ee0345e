"""The Celery application of these tests."""

import os
import time
from pathlib import Path

from celery import Celery
from celery.exceptions import Reject
from kombu import Exchange, Queue
from kombu.common import Broadcast

import corndogs_client.celery  # noqa: F401

URL = os.environ["CORNDOGS_TEST_CELERY_URL"]
app = Celery("shop", broker=URL, backend=URL)
app.conf.update(
    accept_content=["json", "pickle"],
    broker_transport_options={"lease": 3},
    task_queues=[Queue("celery"), Queue("eu", Exchange("regions", "topic"), "eu.#"), Broadcast("everyone")],
    worker_lost_wait=0.1,
)


@app.task(name="echo")
def echo(value):
    return value


@app.task(name="fail")
def fail():
    raise KeyError("sold out")


@app.task(name="expected", throws=(KeyError,))
def expected():
    raise KeyError("sold out")


@app.task(name="large")
def large(raises):
    if raises:
        raise ValueError("x" * 2_000_000)
    return "x" * 2_000_000


@app.task(name="again", bind=True)
def again(self):
    if not self.request.retries:
        raise self.retry(countdown=0)
    if not self.request.delivery_info["redelivered"]:
        raise Reject(requeue=True)
    return "third run"


def block(self, path):
    self.update_state(state="BLOCKED", meta={"pid": os.getpid()})
    while not Path(path).exists():
        time.sleep(0.02)
    return self.request.delivery_info["redelivered"]


app.task(block, name="block", bind=True)
app.task(block, name="block_early", bind=True, acks_late=False)


@app.task(name="hourly", rate_limit="1/h")
def hourly():
    pass


@app.task(name="crash")
def crash():
    os._exit(1)


@app.task(name="exit")
def call_exit():
    raise SystemExit(3)


@app.task(name="crash_in_chord", bind=True)
def crash_in_chord(self, method):
    """Dies after it has stored its result, when the backend reaches this method."""
    if not self.request.delivery_info["redelivered"]:
        setattr(self.backend, method, lambda *_: os._exit(1))
    return method
