"""Prefetch in threads and batches. The contract suite covers leases, cancellation and shutdown."""

import threading
from datetime import timedelta

import pytest
from driving import address, archived, drive, running, states, until
from gate import Gate
from servers import PATIENCE

from corndogs_client import Client, Submit, Worker
from corndogs_client._runtime import event_loops
from corndogs_client._worker import leases, stream


def test_invalid_prefetch_is_rejected():
    for prefetch in [-1, 10_001, 10**30]:
        with pytest.raises(ValueError, match="prefetch: must be from 0 to 10,000"):
            Worker(Client(), "q", print, prefetch=prefetch)
    for prefetch in [100.0, True, "100"]:
        with pytest.raises(TypeError, match="prefetch: must be an integer"):
            Worker(Client(), "q", print, prefetch=prefetch)


def test_coalesced_completions_do_not_wait_for_the_next_handler(server, monkeypatch):
    monkeypatch.setattr(stream, "_COALESCE_S", 0.2)
    proceed = threading.Event()

    def handler(job):
        if job.payload == 4:
            proceed.wait(2 * PATIENCE)

    async def script(client):
        tasks = await client.submit_many([Submit("q", number, priority=-number) for number in range(20)])
        # A heartbeat would send the completions too.
        async with running(Worker(client, "q", handler, concurrency=1, prefetch=20, lease=timedelta(hours=1))):
            await until(lambda: archived(client, tasks[3]), "the completions before the slow task")
            proceed.set()
            await until(lambda: archived(client, tasks[-1]), "the last task")

    drive(address(server), script)


def test_prefetched_tasks_wait_for_a_thread_in_order(server):
    begun, proceed = [], threading.Event()

    def handler(job):
        begun.append(job.payload)
        proceed.wait(PATIENCE)

    async def script(client):
        tasks = await client.submit_many([Submit("q", number, priority=-number) for number in range(6)])
        worker = Worker(client, "q", handler, concurrency=1, prefetch=3)
        async with running(worker):
            await until(lambda: begun and len(worker._link.leases.held()) == 4, "the prefetched tasks")
            # Unlike a task that has a slot, a prefetched one is not released when it doesn't start.
            for held in worker._link.leases.held():
                held.since -= 2 * leases.BLOCKED_S
            for _ in range(2):
                checked_at = worker._link.leases.checked_at
                await until(lambda: worker._link.leases.checked_at != checked_at, "the periodic check")
            assert await states(client, "q") == {"submitted-working": 4, "submitted": 2}
            assert (begun, worker.held) == ([0], 1)
            proceed.set()
            await until(lambda: archived(client, tasks[-1]), "the last task")
        assert begun == list(range(6))
        assert (await client.get(tasks[1])).attempt == 1

    drive(address(server), script)


def test_a_task_that_was_sent_during_a_stall_never_starts_after_its_lease(server, monkeypatch):
    monkeypatch.setattr(leases, "_AFTER_STALL_S", 2 * PATIENCE)
    begun, in_transit, resumed = [], threading.Event(), threading.Event()

    def delay(response):
        if response.tasks:
            in_transit.set()
            resumed.wait(PATIENCE)
        response.ClearField("lost")
        return response

    async def script(client):
        async with Client(gate.address) as remote:
            worker = Worker(remote, "q", lambda job: begun.append(job.payload), concurrency=1, prefetch=1)
            async with running(worker):
                lost = await client.submit(Submit("q", "lost"))
                await until(in_transit.is_set, "the claim")
                assert await client.cancel(lost.uuid)
                # After a stall, the periodic check runs before the stream is read.
                event_loops.loop().call_soon_threadsafe(
                    setattr, worker._link.leases, "checked_at", event_loops.now() - 60
                )
                for _ in range(2):
                    since = event_loops.now()
                    await until(lambda since=since: worker._link.leases.checked_at > since, "the periodic check")
                resumed.set()
                later = await client.submit(Submit("q", "later"))
                await until(lambda: archived(client, later), "the later task")
        assert begun == ["later"]

    with Gate(server.port) as gate:
        gate.answer = delay
        drive(address(server), script)


def test_a_task_that_the_network_has_delayed_beyond_its_lease_never_starts(app, shared_server):
    def delay(response):
        if any(task.uuid == lost.uuid for task in response.tasks):
            app.client.cancel(lost)
            worker._link._stream._last_received_at -= 10
        response.ClearField("lost")
        return response

    async def script(_):
        async with worker.client, running(worker):
            await until(lambda: "later" in begun, "the later task")

    begun, (lost, _) = [], [app.client.submit(Submit(app.name, name)) for name in ("lost", "later")]
    with Gate(shared_server.port) as gate:
        gate.answer, options = delay, {"concurrency": 1, "lease": timedelta(seconds=10)}
        worker = Worker(Client(gate.address), app.name, lambda job: begun.append(job.payload), **options)
        drive(gate.address, script)
    assert begun == ["later"]


def test_a_prefetched_task_does_not_bring_a_whole_batch(app):
    batches, proceed = [], threading.Event()

    @app.batch(size=3, linger=timedelta(seconds=PATIENCE))
    def work(items: list[int]) -> None:
        batches.append(items)
        proceed.wait(PATIENCE)

    async def script(client):
        await client.submit_many([work.task(number) for number in range(9)])
        worker = app.worker(concurrency=1, prefetch=1)
        async with worker.client, running(worker):
            await until(lambda: batches and len(worker._link.leases.held()) == 4, "the prefetched task")
            assert worker._link.leases.free() == 0
            assert await states(client, app.name) == {"submitted-working": 4, "submitted": 5}
            proceed.set()
            await until(lambda: len(batches) == 3, "all batches")

    drive(app.client.addresses, script)
