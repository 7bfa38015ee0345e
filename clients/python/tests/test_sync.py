"""Calls without an event loop: the same as with one, from any thread, and after a fork."""

import asyncio
import inspect
import os
import threading
from datetime import timedelta
from uuid import UUID

import pytest
from driving import SECOND, UNKNOWN, address
from servers import PATIENCE, free_ports, is_ready

from corndogs_client import (
    Claim,
    Client,
    InvalidArgument,
    RateLimit,
    RetryBackoff,
    Submit,
    SyncClient,
    TaskFailed,
    Unavailable,
    Worker,
)
from corndogs_client.looking import TaskFilter
from corndogs_client.sync import SyncQueues, SyncSchedules, SyncTasks


@pytest.fixture
def client(server):
    with SyncClient(address(server)) as client:
        yield client


def test_every_call_is_there():
    pairs = {
        SyncClient: Client,
        SyncQueues: Client("h").queues,
        SyncSchedules: Client("h").schedules,
        SyncTasks: Client("h").tasks,
    }
    for blocking, waiting in pairs.items():
        kind = waiting if inspect.isclass(waiting) else type(waiting)
        names = {name for name, value in vars(kind).items() if not name.startswith("_") and callable(value)}
        assert names <= set(vars(blocking)), f"{blocking.__name__} has no {names - set(vars(blocking))}"
        assert all(vars(blocking)[name].__doc__ == vars(kind)[name].__doc__ for name in names)


def test_addresses():
    """What gRPC takes, clients take; the rest is HOST:PORT."""
    for given in ("unix:/run/corndogs.sock", "dns:///corndogs:5080", "ipv4:127.0.0.1:5080"):
        assert Client(given).addresses == (given,)
    assert Client("a, b:1, ::1").addresses == ("a:5080", "b:1", "[::1]:5080")
    for wrong in ("ftp://a:5080", "a:0", "a:99999", "a:b", "5080"):
        with pytest.raises(ValueError, match="addresses: "):
            Client(wrong)


def test_a_tasks_life(client):
    parts = [client.submit(Submit("q", number, keep_result=True)) for number in (1, 2)]
    join = client.submit(Submit("then", after=parts))
    for _ in parts:
        task = client.claim(Claim("q", lease=SECOND * 30))
        assert client.extend(task).uuid == task.uuid
        client.complete(task, result=task.decode() * 10)
    assert client.result(parts[0]) == 10
    assert [part.result for part in client.parts(join)] == [10, 20]
    assert client.counts()["then"].count == 1
    client.cancel(join)
    with pytest.raises(TaskFailed, match="canceled"):
        client.result(join)
    assert client.get(UNKNOWN) is None
    with pytest.raises(InvalidArgument, match="queue"):
        client.submit(Submit("q" * 300))


def test_queue_reports_its_size_and_storage_settings(client):
    client.queues.set("q", max_bytes=2**33, dead_retention=timedelta(days=2))
    assert client.queues.set("q", due_order=True).due_order
    client.submit(Submit("q", payload="x" * 5000))
    queue = client.queues.get("q")
    assert (queue.settings.max_bytes, queue.settings.dead_retention) == (2**33, timedelta(days=2))
    assert queue.figures.stored_bytes["tasks"] == queue.figures.live_bytes > 5000


def test_queues(client):
    client.queues.set("q", max_in_flight=5, retention=timedelta(days=2), default_retry_backoff=RetryBackoff(SECOND * 3))
    client.queues.pause("q")
    client.submit(Submit("q", metadata={"tenant": "a"}))
    queue = client.queues.get("q")
    assert (queue.settings.max_in_flight, queue.settings.retention) == (5, timedelta(days=2))
    assert queue.settings.default_retry_backoff.initial == SECOND * 3
    assert queue.figures.waiting == 1
    assert queue.figures.paused_since is not None
    assert [settings.queue for settings in client.queues.list()] == ["q"]
    client.queues.set("q", max_in_flight=-1, paused=False)
    assert client.queues.get("q").settings.max_in_flight == 0
    client.complete(client.claim(Claim("q", worker="w")))
    lines = {line.state: line for line in client.queues.figures("q")}
    assert lines["submitted"].events.submitted == 1
    assert lines["submitted-working"].worked.count == 1
    assert [worker.worker for worker in client.queues.workers("q")] == ["w"]
    assert sum(step.events.submitted for step in client.queues.history("q")) == 1
    assert [queue.queue for queue in client.queues.overview("q")] == ["q"]


def test_rate_limit_is_set_and_removed(app):
    limit = RateLimit(20, 2 * SECOND)
    assert app.client.queues.set(app.name, rate_limit=limit).rate_limit == limit
    assert app.client.queues.set(app.name, rate_limit=RateLimit(-1)).rate_limit is None
    with pytest.raises(ValueError, match="whole seconds"):
        app.client.queues.set(app.name, rate_limit=RateLimit(1, SECOND / 10))


@pytest.mark.parametrize("is_duplicate", [False, True])
def test_a_submitters_task_cancels_in_any_state(app, is_duplicate):
    task = app.client.submit(Submit(app.name, unique_key="key"))
    snapshot = app.client.get(task)
    claimed = app.client.claim(Claim(app.name))
    assert app.client.cancel(snapshot) is None
    if is_duplicate:
        task = app.client.submit(Submit(app.name, unique_key="key"))
        app.client.fail(claimed, dead=True)
    assert app.client.cancel(task).current_state == "canceled"


def test_a_bulk_change_by_status_covers_all_pages(client):
    join = client.gather([Submit("q")] * 1001, Submit("q"))
    assert UUID(next(client.parts(join)).uuid).version == 7
    assert client.queues.get("q").figures.statuses["waiting"] == 1001
    assert client.tasks.cancel(TaskFilter(queue="q", status=[])) == 0
    assert client.tasks.cancel(TaskFilter(queue="q", unique_key="")) == 0
    assert client.tasks.update(TaskFilter(queue="q", status="waiting"), priority=3) == 1001
    assert (client.get(join).status, client.get(join).priority) == ("blocked", 0)


def test_schedules(client):
    put = client.schedules.put("nightly", "0 3 * * *", Submit("q", "report"), time_zone="Europe/Berlin", missed="none")
    assert put.next_tick.minute == 0
    assert put.task.payload == b'"report"'
    assert len(client.schedules.get("nightly", ticks=3).next_ticks) == 3
    assert client.schedules.run("nightly").metadata["corndogs.schedule"] == "nightly"
    assert (True, "waiting") in [(each.is_manual, each.status) for each in client.schedules.get("nightly").recent]
    assert [schedule.name for schedule in client.schedules.list()] == ["nightly"]
    assert client.schedules.delete("nightly")
    assert not client.schedules.delete("nightly")
    assert client.schedules.get("nightly") is None
    with pytest.raises(ValueError, match="missed"):
        client.schedules.put("nightly", "@daily", Submit("q"), missed="some")


def test_many_tasks(client):
    client.submit_many([Submit("q", number, max_attempts=1) for number in range(5)])
    dead = client.claim(Claim("q"))
    client.fail(dead, "no route to 10.0.0.7")
    assert client.tasks.dead("q")[0].tasks == 1
    assert [each.kind for each in client.tasks.history(dead)] == ["submitted", "claimed", "failed"]
    assert client.tasks.requeue(TaskFilter(queue="q", state="dead")) == 1
    assert client.tasks.why_waiting(dead).ahead in range(5)
    assert client.tasks.update(TaskFilter(queue="q"), priority=3, everything=True) == 5
    listed = list(client.tasks.list(TaskFilter(queue="q"), with_payload=True))
    assert sorted(each.task.decode() for each in listed) == [0, 1, 2, 3, 4]
    assert {each.task.priority for each in listed} == {3}
    assert list(client.tasks.list(TaskFilter(uuids=[]))) == []
    assert client.tasks.cancel(TaskFilter(uuids=[])) == 0
    for unconditional in (TaskFilter(), TaskFilter(queue="q", uuids=None), TaskFilter(queue="q", in_flight=False)):
        with pytest.raises(InvalidArgument, match="everything"):
            client.tasks.cancel(unconditional)
    for unset in (TaskFilter(queue="", state="submitted"), TaskFilter(queue="q", status="waiting", run="")):
        with pytest.raises(ValueError, match="is empty"):
            client.tasks.cancel(unset)
    with pytest.raises(TypeError, match="TaskFilter"):
        client.tasks.cancel("q")
    assert client.tasks.cancel(TaskFilter(queue="q"), everything=True) == 5
    assert len(list(client.tasks.list(TaskFilter(queue="q", archived=True)))) == 5


def test_threads_share_a_client(client):
    def submit():
        for _ in range(20):
            client.submit(Submit("q"))

    threads = [threading.Thread(target=submit) for _ in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert client.queue_counts("q").count == 160


def test_another_node_answers(cluster):
    with SyncClient(cluster.addresses) as client:
        client.submit(Submit("q"))
        cluster.kill(cluster.leader())
        client.submit(Submit("q"))
        assert client.queue_counts("q").count == 2


def test_nobody_answers():
    [port] = free_ports(1)
    with SyncClient(f"127.0.0.1:{port}", retry_for=SECOND / 5) as client, pytest.raises(Unavailable, match=str(port)):
        client.submit(Submit("q"))


def test_a_server_that_was_restarted(server):
    """The connections of before are closed, and nobody notices."""
    with SyncClient(address(server)) as client:
        client.submit(Submit("q"))
        server.stop()
        server.process = server._spawn(())
        assert is_ready(server.process, server.http_port)
        assert client.queue_counts("q").count == 1


def in_a_child(work):
    """Runs a function in a forked process. Returns whether it did all."""
    child = os.fork()
    if child == 0:
        code = 1
        try:
            work()
            code = 0
        finally:
            os._exit(code)
    return os.waitpid(child, 0)[1] == 0


def test_forked_processes_go_on(server):
    """Also with the asynchronous client, though gRPC itself can't be used after a fork."""
    client = SyncClient(address(server))
    client.submit(Submit("q"))
    assert in_a_child(lambda: client.submit(Submit("q")))

    async def submit(waiting):
        async with waiting:
            await waiting.submit(Submit("q"))

    waiting = Client(address(server), channel_options=[("grpc.primary_user_agent", "test")])
    asyncio.run(submit(waiting))

    async def work():
        await submit(waiting)
        worked = []

        async def handler(job):
            worked.append(job.task.uuid)
            if len(worked) == 4:
                worker.stop()

        worker = Worker(waiting, "q", handler)
        await asyncio.wait_for(worker.run(), PATIENCE)

    assert in_a_child(lambda: asyncio.run(work()))
    assert client.queue_counts("q").count == 0
