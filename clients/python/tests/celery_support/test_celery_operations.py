"""Operators' actions on Celery tasks."""

from datetime import datetime, timedelta, timezone

import pytest
from celery import chord, group
from celery.exceptions import ChordError
from celery_harness import Shop, lines, until
from servers import PATIENCE

from corndogs_client import FailedPrecondition, Submit, TaskFilter
from corndogs_client._proto.looking_pb2 import UpdateTasksRequest, UpdateTasksResponse
from corndogs_client._proto.workers_pb2 import ListConnectedWorkersRequest, ListConnectedWorkersResponse


@pytest.fixture(scope="module")
def shop(shared_server):
    shop = Shop(shared_server)
    with shop.worker("prefork"):
        yield shop


def requeue(shop, task, status):
    assert shop.client.tasks.requeue(TaskFilter(uuids=[task.uuid], status=status)) == 1


@pytest.mark.parametrize("zone", [timezone.utc, None])
def test_run_now_overrides_the_eta(shop, zone):
    result = shop.send("echo", 1, eta=(datetime.now(timezone.utc) + timedelta(hours=1)).replace(tzinfo=zone))
    requeue(shop, shop.task(result, "submitted"), "scheduled")
    assert result.get(PATIENCE) == 1


def test_run_now_overrides_the_delay_of_a_retry(shop):
    result = shop.send("flaky", 1, {"countdown": 3600, "args": [0]})
    until(lambda: result.state == "RETRY")
    requeue(shop, shop.task(result, "submitted"), "retrying")
    assert result.get(PATIENCE) == 0


def test_requeue_restores_the_retries(shop):
    result = shop.send("flaky", 9, {"max_retries": 2})
    requeue(shop, shop.task(result, "dead"), "dead")
    assert shop.task(result, "dead").attempt == 6


def test_rejection_with_requeue_uses_neither_retries_nor_attempts(shop, tmp_path):
    log = tmp_path / "log"
    task = shop.client.submit(Submit(shop.queue, [str(log)], metadata={"function": "requeued"}, max_attempts=1))
    for rounds in (1, 2):
        until(lambda: shop.client.get(task.uuid).status == "dead")
        assert lines(log) == ["0", "0", "1", "1"] * rounds
        if rounds == 1:
            requeue(shop, task, "dead")


def test_requeue_overrides_an_expiry_that_has_passed(shop):
    result = shop.send("echo", 1, countdown=3600, expires=datetime.now(timezone.utc) - timedelta(minutes=1))
    requeue(shop, shop.task(result, "submitted"), "scheduled")
    assert result.get(PATIENCE) == 1


@pytest.mark.parametrize("arguments", [[2], {"failures": 2}, {"args": [2], "kwargs": {"options": None}}])
def test_plain_arguments_run_with_the_uuid_as_their_id(shop, arguments):
    task = shop.client.submit(Submit(shop.queue, arguments, metadata={"function": "flaky"}))
    assert shop.app.AsyncResult(task.uuid).get(PATIENCE) == 2


def test_rerun_has_its_own_id_and_no_successors(shop):
    shop.client.queues.set(shop.queue, payload_retention=timedelta(hours=1))
    result = (shop.signature("flaky", 1) | shop.signature("echo")).delay()
    copy = shop.client.rerun(shop.task(result.parent, "completed").uuid)
    assert shop.app.AsyncResult(copy.uuid).get(PATIENCE) == 1
    assert len(shop.tasks(result)) == 1


def test_revoke_needs_no_worker_and_spares_other_applications(shared_server, tmp_path):
    shop, log = Shop(shared_server), tmp_path / "log"
    result = shop.send("note", str(log), "ran", countdown=3600, headers={"corndogs": {"unique_key": "k"}})
    Shop(shared_server, f"corndogs://127.0.0.1:{shared_server.port}").app.control.revoke(result.id)
    shop.task(result, "submitted")
    result.revoke()
    assert (result.state, [task.status for task in shop.tasks(result)]) == ("REVOKED", ["canceled"])
    with shop.worker("solo"):
        assert until(lambda: lines(log)) == ["revoked"]


def test_canceled_part_fails_its_chord(shop):
    result = chord([shop.signature("echo", 1).set(countdown=3600)], shop.signature("echo"), app=shop.app).delay()
    [part] = result.parent.results
    shop.client.cancel(shop.task(part, "submitted").uuid)
    assert isinstance(result.get(PATIENCE, propagate=False), ChordError)
    assert part.state == "REVOKED"


def test_cancel_by_filter_ends_results_and_chords_but_celery_purge_does_not(shop):
    purged = shop.send("echo", 1, countdown=3600)
    assert shop.app.control.purge() >= 1
    parts = [shop.signature("echo", 1).set(countdown=3600) for _ in range(25)]
    result = chord(parts, shop.signature("echo"), app=shop.app).delay()
    assert shop.client.tasks.cancel(TaskFilter(queue=shop.queue, state="submitted")) == 25
    assert isinstance(shop.app.AsyncResult(result.id).get(PATIENCE, propagate=False), ChordError)
    assert ({part.state for part in result.parent.results}, purged.state) == ({"REVOKED"}, "PENDING")


def test_cancel_interrupts_a_running_task(shop, tmp_path):
    result = shop.send("gated", str(tmp_path))
    until(lambda: lines(tmp_path / "log"))
    shop.client.cancel(shop.task(result, "submitted-working").uuid)
    until(lambda: "end" in lines(tmp_path / "log") and result.ready())
    assert result.state == "REVOKED"


@pytest.mark.slow
@pytest.mark.parametrize("pool", ["prefork", "threads"])
def test_task_that_is_canceled_in_a_hook_or_in_the_pools_queue_never_starts(shared_server, tmp_path, pool):
    def in_pool():
        inspect = shop.app.control.inspect(timeout=PATIENCE, limit=1)
        return [task["id"] for ask in (inspect.reserved, inspect.active) for tasks in ask().values() for task in tasks]

    shop, log = Shop(shared_server), tmp_path / "log"
    with shop.worker(pool, "-c1"):
        # The second task waits for Celery's rate limit while the third takes the slot, and then joins the pool's queue.
        calls = ("limited_mail", "/missing"), ("limited_mail", str(tmp_path)), ("mail", str(tmp_path))
        _, *results = group([shop.signature(*call) for call in calls], app=shop.app).delay().results
        until(lambda: lines(log) and results[0].id in in_pool())
        for result in results:
            shop.client.cancel(shop.task(result, "submitted-working").uuid)
        # The worker's stream reports a cancellation several calls before it stores this state.
        until(lambda: all(result.state == "REVOKED" for result in results))
        (tmp_path / "go").touch()
        until(lambda: not in_pool())
        assert shop.send("echo", 1).get(PATIENCE) == 1
    assert lines(log) == ["hook"]


def test_canceled_task_revokes_its_chain_inside_a_chord(shop):
    first = shop.signature("echo", 1).set(countdown=3600, task_id="first")
    result = chord(
        [first | shop.signature("echo"), shop.signature("echo", 2)], shop.signature("echo"), app=shop.app
    ).delay()
    shop.client.cancel(shop.task(shop.app.AsyncResult("first"), "submitted").uuid)
    assert isinstance(result.get(PATIENCE, propagate=False), ChordError)


def test_successor_that_was_revoked_in_advance_is_canceled(shop, tmp_path):
    result = (shop.signature("gated", str(tmp_path)) | shop.signature("echo").set(countdown=3600)).delay()
    assert shop.app.control.revoke(result.id, reply=True, limit=1, timeout=PATIENCE)
    (tmp_path / "1").touch()
    shop.task(result, "canceled")


def test_edit_keeps_the_chain_but_is_rejected_while_a_worker_holds_the_task(shop, tmp_path):
    result = (shop.signature("gated", "/missing").set(countdown=3600) | shop.signature("echo")).delay()
    task = shop.task(result.parent, "submitted")
    edit = UpdateTasksRequest(target={"filter": {"uuids": [task.uuid]}}, payload=f'["{tmp_path}"]'.encode())
    shop.app.backend.endpoint.call("UpdateTasks", edit, UpdateTasksResponse)
    requeue(shop, task, "scheduled")
    until(lambda: lines(tmp_path / "log"))
    with pytest.raises(FailedPrecondition, match="holds this task"):
        shop.app.backend.endpoint.call("UpdateTasks", edit, UpdateTasksResponse)
    (tmp_path / "1").touch()
    assert result.get(PATIENCE) == "1"


@pytest.mark.slow
def test_solo_worker_drains_while_its_task_runs(shared_server, tmp_path):
    def statuses():
        request = ListConnectedWorkersRequest(queue=shop.queue)
        response = shop.app.backend.endpoint.call("ListConnectedWorkers", request, ListConnectedWorkersResponse)
        return [worker.status for worker in response.workers]

    shop = Shop(shared_server)
    with shop.worker("solo") as process:
        result = shop.send("gated", str(tmp_path))
        until(lambda: lines(tmp_path / "log"))
        process.terminate()
        until(lambda: statuses() == ["draining"])
        (tmp_path / "1").touch()
        assert (result.get(PATIENCE), process.wait(PATIENCE)) == ("1", 0)
