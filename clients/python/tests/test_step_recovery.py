"""What is specific to Python when steps fail or are interrupted: threads, asyncio and exception classes."""

import asyncio
import errno
import sys
import threading
import time
from contextlib import suppress
from dataclasses import dataclass, field
from uuid import UUID, uuid4

import pytest
from driving import SECOND, eventually, result

from corndogs_client import (
    CancelAt,
    Canceled,
    ChildFailed,
    ChildResultMissing,
    Dead,
    Retry,
    StepFailed,
    TaskFailed,
    TaskFilter,
    current_job,
)


class Declined(Exception):
    def __init__(self, *, code):
        super().__init__(f"declined with {code}")
        self.code, self.connection = code, object()


@dataclass
class Ticket:
    id: UUID = field(default_factory=uuid4)


def fail(error):
    raise error


@pytest.mark.parametrize(("error", "attribute"), [(Declined(code=402), "code"), (OSError(errno.EPIPE, "x"), "errno")])
def test_a_replayed_failure_matches_the_original_error(app, error, attribute):
    seen = []

    @app.task(max_attempts=1)
    def work() -> None:
        try:
            current_job().step("pay", fail, error)
        except type(error) as caught:
            seen.append((isinstance(caught, StepFailed), str(caught), getattr(caught, attribute)))
        current_job().sleep("nap", SECOND)

    with app.in_place():
        work.submit()
    assert seen == [(is_replay, str(error), getattr(error, attribute)) for is_replay in (False, True)]


def test_retry_and_dead_override_a_policy_on_the_virtual_clock(app):
    errors = [ValueError(), Retry(100 * SECOND), Dead("gone")]

    @app.task
    def work() -> None:
        current_job().step("start", int)
        current_job().retrying(backoff=7 * SECOND).step("pay", lambda: fail(errors.pop(0)))

    with app.in_place() as tasks:
        with pytest.raises(StepFailed) as raised:
            work.submit()
        start, pay = app.steps(tasks[0])
    assert (raised.value.error_type, raised.value.message, raised.value.count) == ("Dead", "gone", 3)
    assert pay.time - start.time == 107 * SECOND


def test_generated_defaults_are_the_same_in_each_replay(app):
    seen = set()

    def issue() -> Ticket:
        return {}

    @app.task(unique="only")
    def work() -> None:
        job = current_job()
        seen.add((job.step("a", issue).id, job.wait("b", Ticket).id, job.receive("c", "topic", Ticket).id))
        job.reply("c", 7)

    with app.in_place(signals={"b": {}}, replay=True):
        assert app.reply(work.send({}, "topic", {}, submit=True), int) == 7
    assert len(seen) == 1


def test_the_error_of_call_all_has_every_outcome(app):
    @app.task
    def child(size: int, sleep_s: int = 0) -> str:
        current_job().sleep("nap", sleep_s * SECOND)
        return "x" * size or fail(Dead())

    @app.task(handles_cancel="strict")
    def work() -> None:
        with pytest.raises(Canceled) as raised:
            current_job().call_all("all", [*map(child.task, (100_000, 300_000, 0)), child.task(1, 20)])
        assert list(map(type, raised.value.outcomes)) == [str, ChildResultMissing, ChildFailed, Canceled]

    with app.in_place(inputs=[CancelAt(10 * SECOND)]), pytest.raises(TaskFailed, match="canceled"):
        app.result(work.submit())


@pytest.mark.parametrize(
    ("sizes", "kind", "state"), [([300_000], ChildResultMissing, "completed"), ([300_000, 0], ChildFailed, "dead")]
)
def test_a_missing_result_is_a_child_failure_that_hides_no_dead_child(app, sizes, kind, state):
    @app.task
    def child(size: int) -> str:
        return "x" * size or fail(Dead())

    @app.task
    def work() -> None:
        job = current_job()
        with pytest.raises(ChildFailed) as one:
            job.call("one", child.task(sizes[-1]))
        with pytest.raises(ChildFailed) as several:
            job.call_all("all", map(child.task, sizes))
        assert {(raised.type, raised.value.state) for raised in (one, several)} == {(kind, state)}
        job.sleep("nap", SECOND)

    with app.in_place(replay=True):
        work.submit()


def test_only_the_thread_that_saw_the_time_limit_runs_again(app):
    calls, was_seen = [], threading.Event()

    def copy() -> str:
        if current_job().task.attempt > 1:
            return "all"
        eventually(lambda: current_job().cancelled)
        was_seen.set()
        return "partial"

    @app.task(time_limit=SECOND, max_attempts=1, keep_result=True)
    async def work() -> list:
        job = current_job()
        return await asyncio.gather(job.astep("copy", copy), job.astep("pay", lambda: calls.append(was_seen.wait())))

    with app.working():
        task = work.submit()
        eventually(lambda: app.steps(task))
        app.client.tasks.requeue(TaskFilter(uuids=[task.uuid]))
        assert result(app, task) == ["all", None]
    assert len(calls) == 1


@pytest.mark.skipif(sys.version_info < (3, 11), reason="needs TaskGroup")
def test_a_thread_is_saved_after_its_task_group_has_failed(app):
    started = threading.Barrier(2)

    @app.task
    async def work() -> None:
        async with asyncio.TaskGroup() as group:
            group.create_task(current_job().astep("slow", lambda: [started.wait(), time.sleep(0.1)]))
            group.create_task(current_job().astep("bad", lambda: fail(ValueError(started.wait()))))

    with app.in_place() as tasks:
        with suppress(Exception):
            work.submit()
        assert [step.name for step in app.steps(tasks[0])] == ["slow"]


def test_a_branch_reaches_its_step_before_the_suspension(app, caplog):
    async def ask() -> None:
        await asyncio.sleep(0.05)
        await current_job().astep("mail", int)

    @app.task
    async def work() -> None:
        await asyncio.gather(ask(), asyncio.wait_for(current_job().await_("approved"), 600))

    with app.in_place(signals={"approved": True}):
        assert [step.name for step in app.steps(work.submit())] == ["mail", "approved"]
    assert "asyncio.wait_for cannot time out" in caplog.text


def test_an_uncaught_error_of_one_branch_is_not_saved_by_its_sibling(app):
    async def refuse() -> None:
        raise ValueError("refused")

    @app.task(max_attempts=1)
    async def work() -> None:
        await asyncio.gather(current_job().astep("bad", refuse), current_job().astep("other", int))

    with app.in_place() as tasks:
        with pytest.raises(ValueError, match="refused"):
            work.submit()
        assert not app.steps(tasks[0])


@dataclass
class Vote:
    comment: str
    weight: int = field(default_factory=lambda: 1)


def test_constant_defaults_do_not_exhaust_the_size_limit(app):
    names = [f"vote-{n}" for n in range(12)]

    @app.task(keep_result=True)
    def count() -> int:
        return sum(current_job().wait(name, Vote).weight for name in names)

    task = count.submit()
    for name in names:
        app.signal(task, name, {"comment": "x" * 200_000})
    with app.working():
        assert app.result(task) == 12
