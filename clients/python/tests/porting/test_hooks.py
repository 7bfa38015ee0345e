"""The hooks `on_submit` and `on_dead`, error details, and Sentry."""

import logging
import threading
from dataclasses import replace
from datetime import timedelta

import pytest
import sentry_sdk
from driving import eventually, result
from sentry_sdk.integrations.logging import EventHandler

from corndogs_client import App, Dead, Retry, TaskFailed, current_job


def failure(app, task):
    with pytest.raises(TaskFailed) as failed:
        result(app, task)
    return failed.value


def test_on_submit_changes_submitted_and_next_tasks():
    app = App("shop", on_submit=lambda task: replace(task, priority=3))
    second = app.task(name="second")(lambda: None)
    first = app.task(name="first")(lambda: second.task())
    with app.in_place() as ran:
        first.submit()
    assert [task.priority for task in ran] == [3, 3]


@pytest.mark.parametrize("is_async", [False, True])
def test_on_dead_and_task_failed_get_the_final_error(app, is_async, caplog):
    calls = []

    def hook(task, error):
        calls.append((task.decode(), task.attempt, error.error_type, error.traceback))
        raise RuntimeError("a faulty hook")

    async def async_hook(task, error):
        hook(task, error)

    @app.task(max_attempts=2, backoff=None)
    def sell(seat: int):
        raise Retry(timedelta(0)) if current_job().task.attempt == 1 else KeyError(seat)

    app.on_dead = async_hook if is_async else hook
    with app.working(concurrency=1):
        errors = [failure(app, sell.submit(seat)) for seat in range(2)]
    assert calls == [({"seat": seat}, 2, "KeyError", errors[seat].traceback) for seat in range(2)]
    assert errors[0].error_type == "KeyError"
    assert "in sell" in errors[0].traceback
    assert caplog.text.count("on_dead failed") == 2


@pytest.fixture
def events():
    """Sentry's events, including those from error logs. Its integrations would patch this process permanently."""
    found = []
    handler = EventHandler(logging.ERROR)
    sentry_sdk.init(dsn="", default_integrations=False, before_send=lambda event, _: found.append(event))
    logging.getLogger().addHandler(handler)
    yield found
    logging.getLogger().removeHandler(handler)
    sentry_sdk.get_global_scope().set_client(None)


def test_sentry_gets_one_isolated_event_for_each_failure(app, events):
    release = threading.Event()

    @app.task(max_attempts=1)
    def thread():
        sentry_sdk.set_user({"id": "ann"})
        raise KeyError

    @app.task(backoff=None)
    async def coroutine():
        sentry_sdk.set_user({"id": "bob"})
        raise Retry(timedelta(0)) if current_job().task.attempt == 1 else Dead()

    @app.batch(size=1, max_attempts=1)
    def batch(items: list[int]):
        sentry_sdk.set_user({"id": "cid"})
        raise ValueError

    @app.task(max_attempts=1)
    def exhausted():
        raise Retry from OSError()

    @app.task(max_attempts=1, time_limit=timedelta(milliseconds=100))
    def slow():
        release.wait()

    with app.working(concurrency=1):
        for task in (thread.task(), coroutine.task(), batch.task(1), exhausted.task(), slow.task()):
            failure(app, app.client.submit(task))
        release.set()
    eventually(lambda: len(events) >= 5)
    assert [
        (each.get("transaction"), each["exception"]["values"][-1]["type"], each.get("user")) for each in events
    ] == [
        ("thread", "KeyError", {"id": "ann"}),
        ("coroutine", "Dead", {"id": "bob"}),
        ("batch", "ValueError", {"id": "cid"}),
        ("exhausted", "OSError", None),
        ("slow", "TimeoutError", None),
    ]
