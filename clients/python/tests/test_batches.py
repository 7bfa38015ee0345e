"""Batch functions. The contract suite covers what all clients share."""

import asyncio
import threading
from contextlib import nullcontext
from datetime import date

import pytest
from driving import SECOND, eventually, result, running, until

from corndogs_client import Dead, Retry, Submit, TaskFailed, current_job

NEVER = 9999 * SECOND


def test_items_and_results_are_typed_with_and_without_a_server(app):
    @app.batch(size=2, linger=NEVER, keep_result=True, labels={"year": lambda item: item.year})
    def first_day(days: list[date]) -> list[date | Exception]:
        return [day.replace(day=1) for day in days]

    assert first_day([date(2026, 3, 9)]) == [date(2026, 3, 1)]
    with pytest.raises(TypeError, match="item"):
        first_day.submit(7)
    for block in (app.in_place, app.working):
        with block():
            tasks = [first_day.using(priority=1).submit(date(2026, month, 9)) for month in (3, 4)]
            assert (tasks[0].payload, tasks[0].metadata["year"]) == (b'"2026-03-09"', "2026")
            assert [result(app, task) for task in tasks] == [date(2026, 3, 1), date(2026, 4, 1)]


def test_an_invalid_payload_stays_out_and_usage_is_divided(app):
    @app.batch(size=3, linger=NEVER)
    def store(numbers: list[int]) -> list[Exception]:
        current_job().used(tokens=7)
        return [Dead(f"one of {numbers}")] * len(numbers)

    one, invalid, two = app.client.submit_many([store.task(1), Submit(app.name, "x"), store.task(2)])
    with app.working(), pytest.raises(TaskFailed, match=r"one of \[1, 2\]"):
        result(app, two)
    assert [app.client.get(task).used["tokens"] for task in (one, two)] == [4, 3]
    assert "expected `int`" in app.client.get(invalid).last_error


@pytest.mark.parametrize(
    ("first", "sizes"), [(Retry(SECOND, counts=False), [2, 2]), (Dead("one is bad"), [2, 1, 1]), ([None], [2, 1, 1])]
)
def test_only_a_failure_splits_a_batch(app, first, sizes):
    seen = []

    @app.batch(size=2, linger=NEVER, keep_result=True)
    def store(numbers: list[int]):
        seen.append(len(numbers))
        if len(seen) == 1 and isinstance(first, Exception):
            raise first
        return first if len(seen) == 1 else None

    with app.working():
        assert [result(app, task) for task in app.client.submit_many(map(store.task, (1, 2)))] == [None, None]
    assert seen == sizes


def swap(items):
    items[0], items[-1] = items[-1], items[0]
    return items


@pytest.mark.parametrize(
    ("change", "is_harmless"),
    [
        (lambda items: [items.pop(0) for _ in range(len(items))], True),
        (lambda items: items.sort() or items, False),
        (lambda items: [items.pop() for _ in range(len(items))], False),
        (swap, False),
    ],
)
def test_changing_the_list_never_mixes_up_results(app, change, is_harmless):
    echo = app.batch(name="echo", size=2, linger=NEVER, keep_result=True, max_attempts=1)(change)
    tasks = app.client.submit_many(map(echo.task, "ba"))
    with app.working(), nullcontext() if is_harmless else pytest.raises(TaskFailed, match="must not reorder"):
        assert [result(app, task) for task in tasks] == ["b", "a"]


def test_a_function_without_outcomes_may_sort_its_list(app):
    @app.batch(size=2, linger=NEVER, keep_result=True, max_attempts=1)
    def store(numbers: list[int]) -> None:
        numbers.sort()

    with app.working():
        assert [result(app, task) for task in app.client.submit_many(map(store.task, (2, 1)))] == [None, None]


def test_an_exception_class_fails_its_task(app):
    check = app.batch(name="check", size=2, linger=NEVER, keep_result=True)(lambda items: [items, Dead])
    good, bad = app.client.submit_many(map(check.task, (1, 2)))
    with app.working():
        assert result(app, good) == [1, 2]
        with pytest.raises(TaskFailed, match="dead"):
            result(app, bad)


def test_a_slow_batch_blocks_neither_other_batches_nor_single_tasks(app):
    all_running = threading.Barrier(3, timeout=60)

    @app.batch(size=100, linger=NEVER, keep_result=True)
    def render(numbers: list[int]) -> list[str]:
        all_running.wait()
        # Together, these exceed the size of one message.
        return ["x" * 50_000] * len(numbers)

    single = app.task(name="single")(lambda: all_running.wait())
    tasks = app.client.submit_many([single.task(), *map(render.task, range(200))])
    with app.working(concurrency=3):
        eventually(lambda: app.client.queue_counts(app.name).count == 0)
    assert len(result(app, tasks[-1])) == 50_000


@pytest.mark.parametrize("time_limit", [SECOND / 10, None])
def test_a_hung_batch_fails_at_its_time_limit_or_is_released_at_shutdown(app, time_limit):
    events = []

    @app.batch(size=2, linger=NEVER, time_limit=time_limit, max_attempts=1)
    async def hang(numbers: list[int]) -> None:
        try:
            events.append("begun")
            await asyncio.Event().wait()
        finally:
            events.append("cancelled")

    async def work():
        worker = app.worker(grace=0 * SECOND)
        async with worker.client, running(worker):
            await until(lambda: ("cancelled" if time_limit else "begun") in events, "the batch")
        assert events == ["begun", "cancelled"]

    app.client.submit_many(map(hang.task, (1, 2)))
    asyncio.run(work())
    assert app.client.queue_counts(app.name).states == {"dead" if time_limit else "submitted": 2}


@pytest.mark.parametrize("options", [{"size": 0}, {"size": 1001}, {"linger": 5}, {"linger": -SECOND}])
def test_invalid_options_are_named(app, options):
    with pytest.raises((TypeError, ValueError), match=next(iter(options))):
        app.batch(**options)
