"""The hooks `on_submit` and `on_dead`, and error details."""

from dataclasses import replace
from datetime import timedelta

import pytest
from driving import result

from corndogs_client import App, Retry, TaskFailed, current_job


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
