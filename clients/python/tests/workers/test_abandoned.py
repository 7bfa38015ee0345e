"""Threads that outlive their attempts. The contract suite covers coroutines."""

import threading

import pytest
from driving import SECOND, archived, drive, running, until
from gate import Gate

from corndogs_client import App, RetryBackoff, Submit, Task, Worker
from corndogs_client._proto import corndogs_pb2 as pb
from corndogs_client._worker import held_task, link


@pytest.fixture
def hang(monkeypatch):
    """A function that blocks until `hang.end()`."""

    def block(argument):
        block.calls.append(argument)
        ended.wait()

    for module in (held_task, link):
        monkeypatch.setattr(module, "CLEAN_UP_S", 0.05)
    ended = threading.Event()
    block.calls, block.end = [], ended.set
    yield block
    ended.set()


def test_a_batch_counts_once_and_keeps_its_slot_beyond_the_limit(app, hang, caplog):
    @app.batch(size=2, linger=600 * SECOND)
    def work(items: list[int]) -> None:
        hang(items)

    async def script(client):
        tasks = await client.submit_many([work.task(number) for number in range(6)])
        worker = app.worker(concurrency=1, max_abandoned=1)
        leases = worker._link.leases
        async with worker.client, running(worker):
            for count in (1, 2):
                await until(lambda: len(hang.calls) == count, "the batch")
                first, second = hang.calls[-1]
                await client.cancel(tasks[first])
                await until(lambda: any(held.abandon_at < leases.checked_at for held in leases.held()), "the check")
                assert leases.abandoned() == (count - 1, 0)
                await client.cancel(tasks[second])
            await until(lambda: leases.abandoned() == (2, 1) and not leases.held(), "the occupied slot")
            assert (leases.free(), len(hang.calls)) == (0, 2)
            hang.end()
            await until(lambda: len(hang.calls) == 3 and leases.abandoned() == (0, 0), "the last batch")

    drive(app.client.addresses, script)
    assert caplog.text.count("restart the worker") == 1


def test_an_abandoned_thread_completes_its_task_after_a_lost_lease(app, hang):
    async def script(client):
        task = await client.submit(Submit(app.name, retry_backoff=RetryBackoff(SECOND)))
        async with running(worker := Worker(client, app.name, hang, concurrency=1)):
            await until(lambda: hang.calls, "the start")
            expire = pb.CleanUpTimedOutRequest(queue=app.name, at_time=2**62)
            await client._nodes.call("CleanUpTimedOut", expire, pb.CleanUpTimedOutResponse)
            await until(lambda: [held.task.attempt for held in worker._link.leases.held()] == [2], "the retry")
            hang.end()
            await until(lambda: archived(client, task), "the completion")

    drive(app.client.addresses, script)
    assert len(hang.calls) == 1


@pytest.mark.parametrize("end", ["return", "close"])
def test_a_thread_is_reported_after_its_worker_has_stopped(app, shared_server, hang, end):
    def record(data):
        calls.append(pb.ExtendTaskRequest.FromString(data))
        return data

    async def script(client):
        await client.submit(Submit(app.name))
        async with running(worker := Worker(client, app.name, hang, grace=0 * SECOND)):
            await until(lambda: hang.calls, "the start")
        await until(lambda: calls, "a heartbeat in the background")
        for request in (gate.acts()[-1].extend, calls[0]):
            assert (request.timeout, request.handler.state) == (3, pb.HANDLER_STATE_RUNNING)
        if end == "return":
            hang.end()
            await until(lambda: calls[-1].handler.state == pb.HANDLER_STATE_ENDED, "the report")
        else:
            await client.close()
        await until(lambda: not worker._link.leases.jobs, "the end of the heartbeats")

    calls = []
    with Gate(shared_server.port) as gate:
        gate.rewrite["ExtendTask"] = record
        drive(gate.address, script)


@pytest.mark.parametrize(("of_worker", "default"), [(None, 3 * SECOND), (2 * SECOND, 2 * SECOND)])
def test_the_time_limit_is_the_functions_then_the_workers_then_the_apps(of_worker, default):
    def work(items: list[int]) -> None: ...

    app = App("limits", time_limit=3 * SECOND)
    app.task(name="own", time_limit=SECOND)(work)
    app.task(name="exempt", time_limit=None)(work)
    app.task(name="plain")(work)
    app.batch(name="batch")(work)
    policy = app.worker(time_limit=of_worker)._handler.policy
    limits = {name: policy(Task(metadata={"function": name})).time_limit for name in app.functions}
    assert limits == {"own": SECOND, "exempt": None, "plain": default, "batch": default}
