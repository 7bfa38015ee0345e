"""The translation of operations for released servers."""

import asyncio
from unittest.mock import AsyncMock

import pytest
from driving import address, archived, drive, running, until
from gate import Gate
from proxy import Proxy

from corndogs_client import Client, CorndogsError, Submit, Worker, _legacy
from corndogs_client._proto import corndogs_pb2 as pb
from corndogs_client._runtime import event_loops
from corndogs_client._status import Code


@pytest.mark.parametrize(
    ("task", "fail", "retry_after"),
    [
        ({"attempt": 10}, {"fallback_backoff": {}}, 1),
        ({"failed_attempts": 10**6}, {"fallback_backoff": {}}, 300),
        ({"failed_attempts": 2}, {"fallback_backoff": {"initial": 5, "factor_percent": 300}}, 45),
        ({"retry_backoff": {"initial": 7}}, {"fallback_backoff": {}}, 0),
        ({"retry_backoff": {"initial": 7}}, {"fallback_backoff": {}, "pause_limits": ["api"]}, 7),
        ({}, {"fallback_max_attempts": 1}, -1),
        ({}, {"fallback_max_attempts": 1, "not_tried": True}, 0),
        ({"max_attempts": 2}, {"fallback_max_attempts": 1}, 0),
    ],
)
def test_fallback_fields_become_a_delay(task, fail, retry_after):
    kept = {name: value for name, value in fail.items() if not name.startswith("fallback")}
    older = _legacy.translate(pb.WorkAct(fail=fail), pb.Task(**task), ())
    assert older.fail == pb.FailTaskRequest(**kept, retry_after=retry_after)


@pytest.mark.parametrize(("claims", "retry_after"), [(5, 1), (1499, 60), (1500, -1)])
def test_arguments_that_no_worker_accepts_become_dead_eventually(claims, retry_after):
    act = pb.WorkAct(release={"cause": pb.RELEASE_CAUSE_INVALID_ARGUMENTS})
    fail = _legacy.translate(act, pb.Task(attempt=claims), ()).fail
    assert (fail.retry_after, fail.not_tried) == (retry_after, retry_after > 0)


def test_a_resent_failure_is_translated_for_the_new_node(server):
    def handler(job):
        assert job.task.attempt > 1

    def downgrade(response):
        response.ClearField("capabilities")
        return response

    async def script(client):
        async with Client(gate.address) as remote:
            worker = Worker(remote, "q", handler)
            task = await client.submit(Submit("q", retry_backoff=None))
            async with running(worker):
                await until(gate.acts, "the failure")
                gate.answer = downgrade
                event_loops.loop().call_soon_threadsafe(worker._link._stream._connection.cancel)
                await until(lambda: archived(client, task), "the second attempt")

    with Gate(server.port) as gate:
        gate.ask = lambda request: None if request.acts and len(gate.streams()) == 1 else request
        drive(address(server), script)
    failures = [act.fail for act in gate.acts() if act.HasField("fail")]
    assert [(fail.HasField("fallback_backoff"), fail.retry_after) for fail in failures] == [(True, 0), (False, 1)]


def test_a_probe_remembers_no_temporary_error():
    call = AsyncMock(side_effect=[CorndogsError("why", code) for code in (Code.UNAVAILABLE, Code.UNIMPLEMENTED)])
    probe = _legacy.Probe(call)
    with pytest.raises(CorndogsError):
        asyncio.run(probe.supports("steps", ()))
    assert not any(asyncio.run(probe.supports("steps", ())) for _ in range(2))
    assert call.call_count == 2


def test_a_failover_forgets_what_the_last_node_supported(app, shared_server):
    async def script(client):
        async with running(worker := Worker(client, app.name, lambda job: None)):
            server = worker._link.leases.session.server
            await until(lambda: server.legacy.takes_further_tasks and not worker.held, "the task")
            (one if one.is_used else other).close()
            await until(lambda: not server.legacy.takes_further_tasks, "the failover")

    app.client.submit(Submit(app.name))
    with Proxy(shared_server.port) as one, Proxy(shared_server.port) as other:
        drive([one.address, other.address], script)
