"""An app that uses Sentry's default settings."""

import os
import time
from datetime import timedelta

import sentry_sdk
from thread_uses import call_in_threads, use_process_pool
from unused_libraries import hide_unused_libraries

from corndogs_client import App, Dead, Retry, current_job

hide_unused_libraries()
sentry_sdk.init()
app = App(os.environ["QUEUE"])


@app.task(name="threads")
def threads() -> None:
    assert call_in_threads(current_job) == [current_job()] * 4
    use_process_pool()
    sentry_sdk.set_user({"id": "ann"})
    raise KeyError


@app.task(name="coroutine", backoff=None)
async def coroutine() -> None:
    assert call_in_threads(current_job) == [current_job()] * 4
    sentry_sdk.set_user({"id": "bob"})
    raise Retry(timedelta(0)) if current_job().task.attempt == 1 else Dead()


@app.batch(name="batch", size=1)
def batch(items: list[dict]) -> None:
    assert call_in_threads(current_job) == [current_job()] * 4
    sentry_sdk.set_user({"id": "cid"})
    raise ValueError


@app.task(name="exhausted")
def exhausted() -> None:
    raise Retry from OSError()


@app.task(name="slow", time_limit=timedelta(milliseconds=100))
def slow() -> None:
    while not current_job().cancelled:
        time.sleep(0.01)
