"""Durable steps in threads, in coroutines and in place. The contract suite covers what all clients share."""

import asyncio
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import date

import pytest
from driving import SECOND, eventually, result
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from corndogs_client import Child, ChildFailed, Dead, Signal, Sleep, StepError, TaskFailed, TaskFilter, current_job

DAY = date(2026, 3, 29)


@dataclass
class Verdict:
    due: date


def suspended_on(app, task, *names):
    eventually(lambda: (waiting := app.client.tasks.why_waiting(task)) and set(names) == set(waiting.awaited))


@pytest.mark.parametrize("mode", ["server", "in place", "replay"])
def test_values_have_their_declared_types_and_steps_run_once(app, mode):
    calls = []

    def assess(name: str) -> Verdict:
        calls.append(name)
        return Verdict(DAY)

    @app.task
    def pay(works: bool) -> Verdict:
        if not works:
            raise Dead("no funds")
        assert current_job().task.metadata["order"] == "7"
        return Verdict(DAY)

    @app.task(unique="refund-{order}", labels=["order"], keep_result=True, max_attempts=1)
    def refund(order: int) -> str:
        job = current_job()
        assert job.step("assess", assess, name="llm") == Verdict(DAY)
        assert job.step("untyped", lambda: (1, 2)) == [1, 2]
        assert job.wait("approved", Verdict) == Verdict(DAY)
        assert job.call_all("pay", [pay.task(True), pay.task(True)]) == [Verdict(DAY)] * 2
        assert job.call_all("nothing", []) == []
        assert job.first("race", Sleep("late", 9999 * SECOND), Child("fast", pay.task(True))) == ("fast", Verdict(DAY))
        try:
            return job.call("broke", pay.task(False))
        except ChildFailed as error:
            return error.state

    with (
        app.working() if mode == "server" else app.in_place(signals={"approved": Verdict(DAY)}, replay=mode == "replay")
    ):
        task = refund.submit(7)
        if mode == "server":
            assert refund.signal({"order": 7}, "approved", Verdict(DAY))
        assert result(app, task) == "dead"
    assert calls == ["llm"]


def test_replay_exposes_side_effects_outside_steps(app):
    calls = []

    @app.task
    async def work() -> None:
        calls.append("outside")
        await asyncio.gather(*(current_job().astep(name, calls.append, name) for name in "ab"))

    with app.in_place(replay=True):
        work.submit()
    assert sorted(calls) == ["a", "b", "outside", "outside"]


@pytest.mark.parametrize(
    ("misuse", "message"),
    [
        (lambda job: job.step("outer", job.sleep, "nap", SECOND), "inside the step 'outer'"),
        (lambda job: job.step("a", asyncio.sleep, 0), "astep"),
        (lambda job: job.step("a", object), "cannot be saved"),
        (lambda job: job.step("", int), "1 to 255 bytes"),
        (lambda job: job.step("a\n", pytest.fail), "control characters"),
        (lambda job: [job.step(f"{n}", int if n < 1000 else pytest.fail) for n in range(1001)], "at most 1000"),
        (lambda job: job.reply("a", 1), "no message"),
        (lambda job: job.step_key, "only inside a step"),
        (lambda job: job.first("a", Signal("a")), "different name"),
        (lambda job: job.wait("a"), "would wait indefinitely"),
        (lambda job: job.wait("a", timeout=9999 * SECOND), "timed out"),
        (lambda job: [job.wait("a", timeout=SECOND, default=0) for _ in range(2)], "used twice"),
        (lambda job: [job.first(f"round-{n}", Signal("a"), Sleep("tick", SECOND)) for n in range(2)], "used twice"),
    ],
)
def test_misuse_raises_a_step_error(app, misuse, message):
    with app.in_place(), pytest.raises(StepError, match=message):
        app.task(name="work")(lambda: misuse(current_job())).submit()


def test_timeouts_are_replayed_and_a_losing_signal_can_be_awaited_again(app):
    @app.task(keep_result=True)
    def work() -> list:
        job = current_job()
        early = job.wait("early", timeout=SECOND, default="timeout")
        return [early, job.first("round", Signal("done"), Sleep("tick", SECOND)).name, job.wait("done")]

    with app.working():
        task = work.submit()
        suspended_on(app, task, "done")
        assert not app.signal(task, "early", 1)
        assert app.signal(task, "done")
        assert result(app, task) == ["timeout", "tick", None]


async def task_group(*calls):
    async with asyncio.TaskGroup() as group:
        for call in calls:
            group.create_task(call)


@pytest.mark.parametrize("together", [asyncio.gather, *([task_group] if sys.version_info >= (3, 11) else [])])
def test_concurrent_waits_share_a_suspension_after_the_sibling_steps(app, together):
    calls = []

    async def notify():
        for name in ("draft", "send"):
            await current_job().astep(name, calls.append, name)

    @app.task(keep_result=True, max_attempts=1)
    async def work() -> None:
        await together(current_job().await_("a"), current_job().await_("b"), notify())

    with app.working():
        task = work.submit()
        suspended_on(app, task, "a", "b")
        assert calls == ["draft", "send"]
        app.signal(task, "b")
        suspended_on(app, task, "a")
        app.signal(task, "a")
        result(app, task)
    assert calls == ["draft", "send"]


def test_a_failing_step_waits_until_its_siblings_are_saved(app):
    @app.task(max_attempts=1)
    async def work() -> None:
        await asyncio.gather(current_job().astep("slow", time.sleep, 0.3), current_job().astep("bad", int, "x"))

    with app.working():
        task = work.submit()
        with pytest.raises(TaskFailed, match="ValueError"):
            result(app, task)
        assert app.client.get(task).step_count == 1


def test_requeue_from_a_mistyped_signal_keeps_earlier_steps_in_any_order(app):
    calls, names = [], list("abcdefghijkl")

    def large(name: str) -> str:
        calls.append(name)
        return name * 250_000

    @app.task(keep_result=True)
    def work() -> int:
        names.reverse()
        with ThreadPoolExecutor() as pool:
            assert list(pool.map(lambda name: current_job().step(name, large, name)[0], names)) == names
        return current_job().wait("count", int)

    with app.working():
        task = work.submit()
        suspended_on(app, task, "count")
        app.signal(task, "count", "seven")
        with pytest.raises(TaskFailed, match="--from-step count"):
            result(app, task)
        assert app.client.tasks.requeue(TaskFilter(uuids=[task.uuid]), from_step="count") == 1
        app.signal(task, "count", 7)
        assert result(app, task) == 7
    assert sorted(calls) == sorted(names)


def test_a_canceled_task_runs_no_further_step(app):
    calls, ended = [], threading.Event()

    @app.task
    def work() -> None:
        job = current_job()
        try:
            job.step("cancel", lambda: bool(app.client.cancel(job.task)))
            job.step("pay", calls.append, "paid")
        finally:
            ended.set()

    with app.working():
        work.submit()
        eventually(ended.is_set)
    assert not calls


def test_each_step_that_runs_is_a_span(app, monkeypatch):
    provider, exporter = TracerProvider(), InMemorySpanExporter()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    monkeypatch.setattr(trace, "get_tracer", provider.get_tracer)
    with app.in_place(replay=True):
        app.task(name="work")(lambda: current_job().step("a", int)).submit()
    step, interrupted, _ = exporter.get_finished_spans()
    assert (step.name, step.parent.span_id) == ("step a", interrupted.context.span_id)
    assert interrupted.status.is_ok
