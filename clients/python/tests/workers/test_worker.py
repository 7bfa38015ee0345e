"""Workers, and how the tasks end that they claim."""

import asyncio
import contextvars
import dataclasses
import signal
import sys
import threading
from collections import Counter
from datetime import timedelta
from itertools import pairwise
from types import SimpleNamespace

import pytest
from driving import SECOND, address, archived, drive, eventually, running, states, take_away, until
from gate import Gate
from servers import PATIENCE

from corndogs_client import (
    RAW,
    Claim,
    Client,
    Dataclass,
    Dead,
    Done,
    InvalidArgument,
    Next,
    Retry,
    RetryBackoff,
    Submit,
    Worker,
    backoff,
    gather,
)


def at_once(attempt):
    return timedelta(0)


def test_what_a_handler_returns(server):
    @dataclasses.dataclass
    class Page:
        url: str

    async def script(client):
        stored = asyncio.Queue()

        async def fetch(job):
            assert (job.payload, job.task.worker) == (Page("a"), "fetcher")
            return Next(Submit("store", {"fetched": job.payload.url}))

        async def store(job):
            await stored.put(job.payload)
            return Done()

        submitted = await client.submit(Submit("fetch", Page("a"), codec=Dataclass(Page)))
        async with running(
            Worker(client, "fetch", fetch, codec=Dataclass(Page), name="fetcher"), Worker(client, "store", store)
        ):
            assert await stored.get() == {"fetched": "a"}
            await until(lambda: archived(client, submitted), "the completion")
            await until(lambda: no_tasks(client), "the last completion")
        assert stored.empty()

    drive(address(server), script)


def test_whatever_a_handler_returns_ends_the_task(server):
    values = ["sent", 0, False, {"a": 1}, ValueError("a value")]

    async def script(client):
        calls = []

        async def handler(job):
            calls.append(job.payload)
            return values[job.payload]

        tasks = await client.submit_many(Submit("q", index) for index in range(len(values)))
        async with running(Worker(client, "q", handler)):
            ended = [await until(lambda: was_tried(client, task), "an end") for task in tasks]
        assert [(task.current_state, task.last_error) for task in ended] == [("completed", "")] * len(values)
        assert sorted(calls) == list(range(len(values)))

    drive(address(server), script)


async def was_tried(client, task):
    """The task, once its first attempt is over."""
    found = await client.get(task.uuid)
    return found if found.attempt and found.current_state != "submitted-working" else None


def test_what_is_returned_in_place_of_a_next_or_a_raise_counts_the_same(server):
    async def script(client):
        async def handler(job):
            if job.payload == "next":
                return Submit("after", "it")
            return Dead("no use") if job.payload == "dead" else Retry(600 * SECOND, "later")

        names = ["next", "dead", "retry"]
        tasks = await client.submit_many(Submit("q", name) for name in names)
        async with running(Worker(client, "q", handler)):
            ended = [await until(lambda: was_tried(client, task), "an end") for task in tasks]
        assert [task.current_state for task in ended] == ["completed", "dead", "submitted"]
        assert [task.last_error for task in ended] == ["", "no use", "later"]
        assert (await client.claim(Claim("after"))).decode() == "it"

    drive(address(server), script)


def test_a_function_that_calls_a_coroutine_function_is_waited_for(server):
    async def script(client):
        seen = []

        async def store(job, where):
            await asyncio.sleep(0)
            where.append(job.payload)

        await client.submit(Submit("q", 1))
        async with running(Worker(client, "q", lambda job: store(job, seen))):
            await until(lambda: no_tasks(client), "the completion")
        assert seen == [1]

    drive(address(server), script)


def test_a_completion_and_the_next_claim_are_one_log_entry(server):
    async def script(client):
        tasks = 200
        await client.submit_many(Submit("q") for _ in range(tasks))
        before = server.syncs()
        async with running(Worker(client, "q", lambda job: None, concurrency=1, prefetch=0)):
            await until(lambda: no_tasks(client), "the last completion")
        assert server.syncs() - before < 1.5 * tasks

    drive(address(server), script)


async def no_tasks(client):
    return not await client.counts()


def test_several_queues_and_another_state(server):
    async def script(client):
        seen = []

        async def handler(job):
            seen.append(job.task.queue)

        await client.submit_many(Submit(queue, current_state="ready") for queue in ["a", "b", "c"])
        await client.submit(Submit("a", current_state="other"))
        async with running(Worker(client, "a", handler, queues=["b", "c"], state="ready")):
            await until(lambda: len(seen) == 3, "three tasks")
        assert sorted(seen) == ["a", "b", "c"]
        assert await states(client, "a") == {"other": 1}

    drive(address(server), script)


def test_what_fails_comes_back(server):
    async def script(client):
        attempts = []

        async def handler(job):
            attempts.append((job.task.attempt, job.payload))
            if job.task.attempt == 1:
                raise RuntimeError("not yet")
            if job.task.attempt == 2:
                raise Retry(timedelta(0))
            if job.task.attempt == 3:
                raise Retry(timedelta(milliseconds=1))
            if job.task.attempt == 4:
                return Retry(timedelta(0))

        task = await client.submit(Submit("q", "p", priority=3, metadata={"a": "b"}, retry_backoff=None))
        async with running(Worker(client, "q", handler, backoff=at_once)):
            await until(lambda: archived(client, task), "the fifth attempt")
        assert attempts == [(number, "p") for number in range(1, 6)]
        done = await client.get(task.uuid)
        assert (done.priority, done.metadata, done.attempt) == (3, {"a": "b"}, 5)

    drive(address(server), script)


def test_a_delay_is_kept_by_the_server(server):
    async def script(client):
        async def handler(job):
            raise Retry(timedelta(seconds=599.5), "not there yet")

        task = await client.submit(Submit("q", retry_backoff=RetryBackoff(SECOND)))
        async with running(Worker(client, "q", handler)):
            back = await until(lambda: failed(client, task), "the failure")
        assert (back.current_state, back.attempt, back.last_error) == ("submitted", 1, "not there yet")
        assert back.not_before == back.update_time + 600 * SECOND
        assert await client.claim(Claim("q")) is None

    drive(address(server), script)


async def failed(client, task):
    found = await client.get(task.uuid)
    return found if found.last_error else None


def test_a_tasks_own_backoff_goes_before_the_workers(server):
    async def script(client):
        seen = []

        async def handler(job):
            seen.append(job.task)
            raise ValueError(f"number {job.task.attempt}")

        own = RetryBackoff(SECOND, factor_percent=100)
        task = await client.submit(Submit("q", max_attempts=3, retry_backoff=own))
        async with running(Worker(client, "q", handler, backoff=lambda attempt: 600 * SECOND)):
            await until(lambda: is_dead(client, task), "its death")
        assert [held.last_error for held in seen] == ["", "ValueError: number 1", "ValueError: number 2"]
        # Each attempt began after its wait: a second after the failure, which came after the previous claim.
        for before, after in pairwise(seen):
            assert before.update_time + SECOND <= after.not_before <= after.update_time
        dead = await client.get(task.uuid)
        assert (dead.attempt, dead.last_error, dead.auto_target_state) == (3, "ValueError: number 3", "submitted")

    drive(address(server), script)


@pytest.mark.parametrize("own", [{"retry_backoff": None}, {}])
def test_a_task_without_an_explicit_backoff_takes_the_workers(server, own):
    async def script(client):
        async def handler(job):
            raise RuntimeError("ü" * 1024)

        task = await client.submit(Submit("q", **own))
        # A year is the longest delay that the server accepts.
        async with running(Worker(client, "q", handler, backoff=lambda attempt: timedelta(days=3650))):
            back = await until(lambda: failed(client, task), "the failure")
        assert back.not_before == back.update_time + timedelta(days=365)
        # The last whole character leaves one byte unused.
        assert back.last_error == "RuntimeError: " + "ü" * 505

    drive(address(server), script)


def test_the_default_backoff_doubles_to_a_limit():
    assert [backoff(attempt) for attempt in (1, 2, 3)] == [SECOND, 2 * SECOND, 4 * SECOND]
    assert backoff(9) < backoff(10) == backoff(10_000) == timedelta(minutes=5)


def test_a_payload_that_can_not_be_read_fails(server):
    async def script(client):
        calls = []

        async def handler(job):
            calls.append(job)

        task = await client.submit(Submit("q", b"{", codec=RAW, max_attempts=1))
        async with running(Worker(client, "q", handler)):
            await until(lambda: is_dead(client, task), "its death")
        assert not calls

    drive(address(server), script)


async def is_dead(client, task):
    return (await client.get(task.uuid)).current_state == "dead"


TENANT = contextvars.ContextVar("TENANT")


def test_ordinary_functions_run_in_threads(server):
    async def script(client):
        barrier = threading.Barrier(4)
        seen = []

        def handler(job):
            # Only four threads at once get past the barrier.
            barrier.wait(PATIENCE)
            seen.append((job.payload, TENANT.get()))
            if job.task.attempt == 1:
                raise Retry(timedelta(0))
            return Next(Submit("result", job.payload))

        TENANT.set("ours")
        await client.submit_many(Submit("q", number, retry_backoff=None) for number in range(4))
        async with running(Worker(client, "q", handler, concurrency=4)):
            await until(lambda: has(client, "result", {"submitted": 4}), "the results")
        assert Counter(seen) == {(number, "ours"): 2 for number in range(4)}

    drive(address(server), script)


async def has(client, queue, wanted):
    return await states(client, queue) == wanted


def test_a_thread_is_told_that_its_lease_is_lost_and_keeps_its_slot(server, monkeypatch):
    monkeypatch.setattr("corndogs_client._worker.held_task.CLEAN_UP_S", PATIENCE)

    async def script(client):
        begun, may_end = [], threading.Event()

        def handler(job):
            begun.append(job)
            if job.payload == "first":
                while not job.cancelled:
                    may_end.wait(0.01)
                may_end.wait(PATIENCE)

        task = await client.submit(Submit("q", "first", retry_backoff=None))
        async with running(Worker(client, "q", handler, concurrency=1)):
            await until(lambda: len(begun) == 1, "the handler")
            held = await take_away(client, task)
            await client.submit(Submit("q", "second"))
            await until(lambda: begun[0].cancelled, "word of the loss")
            assert await states(client, "q") == {"submitted": 1, "submitted-working": 1}
            may_end.set()
            await until(lambda: len(begun) == 2, "the second task")
        assert await client.complete(held) is not None

    drive(address(server), script)


def test_a_stop_lets_handlers_end(server):
    async def script(client):
        begun, may_end = asyncio.Event(), asyncio.Event()

        async def handler(job):
            begun.set()
            await may_end.wait()

        task = await client.submit(Submit("q", 1))
        worker = Worker(client, "q", handler, concurrency=1, grace=600 * SECOND)
        async with running(worker):
            await begun.wait()
            worker.stop()
            other = await client.submit(Submit("q", 2))
            may_end.set()
        assert await archived(client, task)
        assert (await client.get(other.uuid)).attempt == 0

    drive(address(server), script)


def test_what_is_not_finished_is_given_back_at_once(server):
    async def script(client):
        begun, cleaned_up = asyncio.Event(), []

        async def handler(job):
            begun.set()
            try:
                await asyncio.Event().wait()
            finally:
                cleaned_up.append(job.cancelled)

        task = await client.submit(Submit("q", 1, priority=2, timeout=600 * SECOND))
        # A second stop shortens the grace period.
        worker = Worker(client, "q", handler, lease=600 * SECOND, grace=600 * SECOND)
        async with running(worker):
            await begun.wait()
            worker.stop()
            assert worker.stopping
            worker.stop(grace=timedelta(0))
        assert cleaned_up == [True]
        back = await client.get(task.uuid)
        assert (back.current_state, back.auto_target_state, back.expires_at) == ("submitted", "submitted-working", None)
        assert (back.payload, back.priority, back.attempt) == (b"1", 2, 1)

    drive(address(server), script)


def test_a_result_in_the_last_moment_counts(server):
    async def script(client):
        begun = asyncio.Event()

        async def handler(job):
            begun.set()
            try:
                await asyncio.Event().wait()
            except asyncio.CancelledError:
                return Next(Submit("rest", "half"))

        task = await client.submit(Submit("q"))
        async with running(Worker(client, "q", handler, grace=timedelta(0))):
            await begun.wait()
        assert await archived(client, task)
        assert await states(client, "rest") == {"submitted": 1}

    drive(address(server), script)


def test_what_a_handler_says_as_it_is_ended_is_no_failure(server):
    async def script(client):
        begun = asyncio.Event()

        async def handler(job):
            begun.set()
            try:
                await asyncio.Event().wait()
            except asyncio.CancelledError:
                raise RuntimeError("the connection is closed") from None

        task = await client.submit(Submit("q", max_attempts=1))
        async with running(Worker(client, "q", handler, grace=timedelta(0))):
            await begun.wait()
        back = await client.get(task.uuid)
        assert (back.current_state, back.last_error, back.not_before) == ("submitted", "", None)

    drive(address(server), script)


def test_to_cancel_a_run_gives_back_too(server):
    async def script(client):
        begun = asyncio.Event()

        async def handler(job):
            begun.set()
            await asyncio.Event().wait()

        await client.submit(Submit("q"))
        run = asyncio.create_task(Worker(client, "q", handler, lease=600 * SECOND, grace=600 * SECOND).run())
        await begun.wait()
        run.cancel()
        with pytest.raises(asyncio.CancelledError):
            await run
        assert await states(client, "q") == {"submitted": 1}

    drive(address(server), script)


def test_a_stop_in_the_middle_of_a_claim_keeps_nothing(server):
    """What a cancelled claim got can be claimed again, although nobody waited for its answer."""

    async def script(client):
        async def handler(job):
            return None

        async def has_no_lease():
            return set(await states(client, "q")) <= {"submitted"}

        done = 0
        for number in range(20):
            worker = Worker(client, "q", handler, lease=600 * SECOND)
            run = asyncio.create_task(worker.run(handle_signals=False))
            # Stops at a different moment each time, around the one at which the claim is answered.
            await asyncio.sleep(0.01)
            submit = asyncio.create_task(client.submit(Submit("q", number)))
            await asyncio.sleep(number * 0.0002)
            worker.stop()
            await asyncio.gather(run, submit)
            # If a claim outlasts its worker, the server releases the task a second later, long before the lease ends.
            await until(has_no_lease, f"the release in round {number}")
            done += not await states(client, "q")
            for task in await client.claim_many(Claim("q"), 10):
                await client.complete(task)
        print(f"{done} of 20 tasks were done before the stop")

    drive(address(server), script)


def test_claims_that_the_server_refuses_end_the_worker(server):
    async def script(client):
        async def handler(job):
            return None

        with pytest.raises(InvalidArgument, match="queue"):
            await Worker(client, "x" * 256, handler).run()
        worker = Worker(client, "q", handler)
        worker.stop()
        await worker.run()
        with pytest.raises(RuntimeError, match="once"):
            await worker.run()

    drive(address(server), script)


def test_arguments_that_make_no_sense():
    client = Client("127.0.0.1:1")
    with pytest.raises(ValueError, match="concurrency"):
        Worker(client, "q", print, concurrency=0)
    with pytest.raises(ValueError, match="lease"):
        Worker(client, "q", print, lease=timedelta(0))
    with pytest.raises(TypeError, match="generator"):
        Worker(client, "q", lambda job: (yield))
    with pytest.raises(TypeError, match="delay"):
        Retry(5)
    assert Retry(-SECOND).delay == SECOND


def test_workers_that_handle_signals_stop_in_any_order(server):
    async def script(client):
        before = signal.getsignal(signal.SIGTERM)
        workers = [Worker(client, queue, print) for queue in "ab"]
        first, second = (asyncio.create_task(worker.run()) for worker in workers)
        workers[0].stop()
        await first
        assert signal.getsignal(signal.SIGTERM) != before
        signal.raise_signal(signal.SIGTERM)
        await second
        assert signal.getsignal(signal.SIGTERM) == before

    drive(address(server), script)


def test_threads_that_gevent_has_patched_are_rejected(monkeypatch):
    monkeypatch.setitem(sys.modules, "gevent.monkey", SimpleNamespace(is_module_patched={"threading": True}.get))
    with pytest.raises(ValueError, match="gevent"):
        Worker(Client(), "q", print)


def test_gather_works_without_a_stream(server):
    async def script(client):
        task = await client.submit(Submit("q"))
        async with running(Worker(client, "q", lambda job: gather([Submit("part"), Submit("part")]))):
            assert not (await until(lambda: was_tried(client, task), "an end")).last_error
        assert await states(client, "part") == {"submitted": 2}

    with Gate(server.port) as gate:
        gate.reject_streams()
        drive(gate.address, script)


@pytest.mark.parametrize("own", [{"retry_backoff": None}, {}])
def test_a_functions_backoff_applies_to_a_task_without_an_explicit_one(app, own):
    app.task(name="divide", backoff=RetryBackoff(600 * SECOND))(lambda: 1 / 0)
    task = app.client.submit(Submit(app.name, {}, **own))
    with app.working():
        back = eventually(lambda: failed(app.aclient, task))
    assert back.not_before == back.update_time + 600 * SECOND
