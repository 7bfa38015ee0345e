"""A Celery app that uses the default settings of Celery and Sentry."""

import os

import sentry_sdk
from celery import Celery
from thread_uses import call_in_threads
from unused_libraries import hide_unused_libraries

import corndogs_client.celery  # noqa: F401

hide_unused_libraries()
sentry_sdk.init()
app = Celery(broker=f"corndogs://{os.environ['CORNDOGS_ADDRESS']}/{os.environ['QUEUE']}")


@app.task(name="first")
def first() -> None:
    second.delay()


@app.task(name="second")
def second() -> None:
    assert call_in_threads(int) == [0] * 4
    raise KeyError
