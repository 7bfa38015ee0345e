"""Attempts that end while the server is unreachable."""

import pytest
from driving import SECOND, drive, eventually, running, until
from gate import Gate
from proxy import Proxy

from corndogs_client import RetryBackoff, Submit, Worker


def test_a_locally_expired_attempt_is_not_delivered_again(app, shared_server):
    def work(job):
        worker._link.leases.held()[0].until = 0
        eventually(lambda: job.cancelled)
        attempts.append(job.task.attempt)

    async def script(client):
        nonlocal worker
        async with running(worker := Worker(client, app.name, work, lease=600 * SECOND)):
            await until(lambda: attempts and not worker.held, "the end of the attempt")
            proxy.cut()
            await until(lambda: len(gate.streams()) > 1, "another stream")
            assert [lease.uuid for lease in gate.streams()[1].requests[0].hello.held] == [task.uuid]
            app.client.cancel(task)
            await until(lambda: not worker._link._stream._abandoned, "the lost lease")

    task, attempts, worker = app.client.submit(Submit(app.name)), [], None
    with Gate(shared_server.port) as gate, Proxy(gate.port) as proxy:
        drive(proxy.address, script)
    assert attempts == [1]


def test_a_failure_is_resent_while_its_lease_lasts(app, shared_server, caplog):
    def work(job):
        proxy.close()
        raise ValueError("no route")

    async def script(client):
        async with running(Worker(client, app.name, work, lease=600 * SECOND)):
            await until(lambda: "not confirmed yet" in caplog.text, "the end of retry_for")
            proxy.reopen()
            await until(lambda: "no route" in app.client.get(task).last_error, "the failure")

    task = app.client.submit(Submit(app.name, max_attempts=1))
    with Proxy(shared_server.port) as proxy:
        drive(proxy.address, script, retry_for=SECOND / 2)


@pytest.mark.parametrize("fault", ["outage", "delay"])
def test_a_pending_completion_outlasts_its_lease(app, shared_server, fault):
    def delay(request):
        if any(act.complete.current_state for act in request.acts):
            eventually(lambda: app.client.get(task).current_state == "submitted")
            if fault == "outage":
                return proxy.cut()
        return request

    async def script(client):
        async with running(Worker(client, app.name, lambda job: None, lease=2 * SECOND, grace=0 * SECOND)):
            await until(lambda: app.client.get(task).current_state == "completed", "the completion")

    task = app.client.submit(Submit(app.name, retry_backoff=RetryBackoff(600 * SECOND)))
    with Gate(shared_server.port) as gate, Proxy(gate.port) as proxy:
        gate.ask = delay
        drive(proxy.address, script)
    assert sum(bool(act.complete.current_state) for act in gate.acts()) == 1
