"""What is specific to Python's concurrent branches: threads, task groups, and blocking calls in coroutines."""

import asyncio
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
from driving import SECOND, eventually, result

from corndogs_client import App, CancelAt, Canceled, Signal, SignalAt, StepFailed, current_job
from corndogs_client._steps import own_turns

needs_groups = pytest.mark.skipif(sys.version_info < (3, 11), reason="optional: needs asyncio.TaskGroup")


def run(handler, *inputs):
    """Calls the handler with its job and a function that logs an effect. Returns the log."""
    app, log = App("branches"), []

    @app.task(handles_cancel="strict")
    def task():
        return handler(current_job(), log.append)

    with app.in_place(inputs=inputs):
        task.submit()
    return log


def test_compensation_may_fork_inside_uncancelable():
    async def handler(job, act):
        try:
            await asyncio.gather(job.await_("a"), job.await_("b"))
        except Canceled:
            with job.uncancelable():
                await job.astep("notify", act, "notify")
                await asyncio.gather(*(job.astep(f"undo-{each}", act, "undo") for each in "ab"))

    assert run(handler, CancelAt(SECOND)) == ["notify", "undo", "undo"]


def test_blocking_calls_in_coroutines_and_pools_all_stop():
    def parcel(job, act, name):
        try:
            job.sleep(f"pack-{name}", 2 * SECOND)
            job.step(f"charge-{name}", act, "charge")
        except Canceled:
            with job.uncancelable():
                job.step(f"undo-{name}", act, "undo")

    async def in_coroutines(job, act):
        async def branch(name):
            parcel(job, act, name)

        await asyncio.gather(*map(branch, "abcd"))

    def in_pool(job, act):
        with ThreadPoolExecutor(2) as pool:
            list(pool.map(lambda name: parcel(job, act, name), "abcd"))

    for handler in in_coroutines, in_pool:
        assert run(handler, CancelAt(SECOND)) == ["undo"] * 4


@needs_groups
def test_task_group_lets_all_branches_compensate_and_then_aborts_the_rest():
    async def handler(job, act):
        lock = asyncio.Lock()

        async def branch(name):
            try:
                async with lock:
                    await job.await_(name)
            except Canceled:
                await asyncio.sleep(0.01)
                with job.uncancelable():
                    await job.astep(f"undo-{name}", act, name)
                raise

        async def consumer():
            with suppress(Canceled):
                await job.await_("item")
            await asyncio.Event().wait()

        async with asyncio.TaskGroup() as group:
            for each in *map(branch, "abc"), consumer():
                group.create_task(each)

    assert sorted(run(handler, CancelAt(SECOND))) == ["a", "b", "c"]


def test_thread_does_not_wait_for_the_event_loop_that_it_blocks():
    async def handler(job, act):
        async def blocking():
            with ThreadPoolExecutor(1) as pool:
                pool.submit(job.step, "b", act, "b").result()

        await asyncio.gather(job.astep("a", asyncio.sleep, 0), blocking())

    assert run(handler) == ["b"]


def test_asyncio_wait_keeps_its_winner_in_a_replay():
    async def handler(job, act):
        tasks = [asyncio.create_task(job.await_(name), name=name) for name in ("slow", "fast")]
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        await asyncio.gather(*tasks)
        await job.astep("report", act, [task.get_name() for task in done])

    assert run(handler, SignalAt(SECOND, "fast"), SignalAt(2 * SECOND, "slow")) == [["fast"]]


def test_loser_of_a_race_can_be_awaited_with_a_timeout():
    def handler(job, act):
        job.first("race", Signal("a"), Signal("b"))
        act(job.wait("b", timeout=SECOND, default="timeout"))

    assert run(handler, SignalAt(SECOND, "a")) == ["timeout"]


@pytest.mark.parametrize("is_async", [False, True])
def test_thread_that_times_out_is_abandoned_with_its_inner_step(is_async):
    released = threading.Event()

    async def handler(job, act):
        limited = job.retrying(max_attempts=2, timeout=SECOND / 10)
        try:
            await (limited.astep if is_async else limited.step)("outer", job.step, "inner", released.wait)
        except StepFailed as error:
            await job.asleep("pause", SECOND)
            act(error.error_type)

    try:
        assert run(handler) == ["TimeoutError"]
    finally:
        released.set()


def test_replay_does_not_start_the_canceled_loser_of_a_race():
    app, log = App("branches"), []

    async def slow():
        log.append("book")
        await asyncio.Event().wait()

    @app.task
    async def race():
        job = current_job()
        tasks = [asyncio.create_task(each) for each in (job.astep("slow", slow), job.astep("fast", asyncio.sleep, 0))]
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        tasks[0].cancel()
        await job.astep("undo", log.append, "undo")
        await job.asleep("pause", SECOND)

    with app.in_place():
        race.submit()
    assert log == ["book", "undo"]


@needs_groups
def test_a_task_group_does_not_abort_a_compensation_when_its_run_is_released():
    app, log = App("branches"), []

    async def undo(name, delay_s):
        log.append(name)
        await asyncio.sleep(delay_s)

    async def branch(name, delay_s):
        try:
            await current_job().await_(name)
        except Canceled:
            if delay_s:
                with current_job().uncancelable():
                    await current_job().astep(f"undo-{name}", undo, name, delay_s)
                    await current_job().astep(f"log-{name}", undo, "log", 0)
            raise

    @app.task(handles_cancel="strict")
    async def task():
        with suppress(ExceptionGroup):  # noqa: F821
            async with asyncio.TaskGroup() as group:
                for each in {"none": 0, "quick": 0.05, "slow": 0.3}.items():
                    group.create_task(branch(*each))

    with app.in_place(inputs=[CancelAt(SECOND)], replay=True):
        task.submit()
    assert sorted(log) == ["log", "log", "quick", "slow"]


def test_a_replay_takes_few_turns_of_a_busy_event_loop(app):
    turns, spans = [0], []

    @app.task
    async def busy() -> None:
        while len(spans) < 2:
            turns[0] += 1
            await asyncio.sleep(0)

    @app.task(keep_result=True)
    async def wide() -> None:
        job, began = current_job(), turns[0]
        await asyncio.gather(*(job.astep(f"part-{at}", asyncio.sleep, 0) for at in range(100)))
        spans.append(turns[0] - began)
        await job.asleep("pause", SECOND)

    with app.working():
        busy.submit()
        eventually(lambda: turns[0])
        result(app, wide.submit())
    # Each step used to take a dozen.
    assert spans[1] < 300


def test_a_call_soon_that_was_saved_during_own_turns_keeps_working():
    async def handler():
        await own_turns.begin()
        call_soon, called = asyncio.get_running_loop().call_soon, asyncio.Event()
        await asyncio.sleep(0.001)
        call_soon(called.set)
        await asyncio.wait_for(called.wait(), 5)

    asyncio.run(handler())
