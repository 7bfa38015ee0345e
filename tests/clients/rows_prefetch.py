"""Rows of the contract about prefetch: tasks that a worker holds beyond its free slots."""

import base64
import json
import signal
import time

from harness import until
from rows_limits import limit
from rows_tasks import STAY, WAIT, are_back


def busy_worker(trial, address=None, step=WAIT, **options):
    """A worker whose only slot is occupied until `go`, and the task in that slot."""
    worker = trial.worker(address, **options)
    running = trial.submit(step)
    worker.wait("begun", running)
    return worker, running


def await_claim(trial, uuid):
    until(lambda: trial.task(uuid)["task"].get("attempt"), "the claim of a task")


def prefetched(trial, count):
    """Submits tasks that have only one attempt, and waits until they are claimed."""
    tasks = [trial.submit(maxAttempts=1) for _ in range(count)]
    for uuid in tasks:
        await_claim(trial, uuid)
    return tasks


def await_heartbeat(trial, uuid):
    """Waits until the task's lease is extended, or has expired."""
    first = trial.task(uuid)["task"].get("expiresAt")
    until(lambda: not first or trial.task(uuid)["task"].get("expiresAt") != first, "a heartbeat")


def row_57_prefetched_tasks_keep_their_leases_and_start_in_order(trial):
    gate = trial.gate()
    worker, running = busy_worker(trial, gate.address, prefetch=3, lease_s=9)
    tasks = [*prefetched(trial, 3), trial.submit()]
    await_heartbeat(trial, tasks[2])
    assert [trial.state(uuid) for uuid in tasks] == [*["submitted-working"] * 3, "submitted"]
    assert len(worker.of("begun")) == 1
    worker.do("go")
    for uuid in tasks:
        trial.ends(uuid)
        assert trial.history(uuid) == ["submitted", "claimed", "completed"]
    worker.wait("begun", tasks[-1])
    assert [event["task"] for event in worker.of("begun")] == [running, *tasks]
    assert {call.metadata["corndogs-slots"] for call in gate.of("Work", "GetNextTasks")} == {"1"}


def holds_only_the_running_task(trial, address=None):
    tasks = [trial.submit(WAIT) for _ in range(3)]
    worker = trial.worker(address, prefetch=5)
    worker.wait("begun")
    assert [trial.state(uuid) for uuid in tasks] == ["submitted-working", "submitted", "submitted"]
    worker.do("go")
    trial.ends(tasks[-1])


def row_57_a_polling_worker_does_not_prefetch(trial):
    gate = trial.gate()
    gate.reject_streams()
    holds_only_the_running_task(trial, gate.address)


def row_57_rate_limited_tasks_are_not_prefetched(trial):
    limit(trial, "calls", amount=100, per=60)
    holds_only_the_running_task(trial)


def row_57_a_prefetch_above_10000_is_rejected_or_clamped(trial):
    if trial.client == "rust":
        trial.worker(prefetch=2**32 - 1)
        trial.ends(trial.submit())
        return
    adapter = trial.adapter()
    adapter.begin("work", queue=trial.queue, concurrency=1, lease_s=30, grace_s=1, prefetch=10_001)
    assert adapter.ended() > 0
    adapter.logs("10[,_]?000")


def row_57_prefetch_works_with_batches(trial):
    modes = ["wait", "wait", "ok", "ok"]
    tasks = [trial.submit(function="bulk", arguments={"n": n, "mode": mode}) for n, mode in enumerate(modes)]
    worker = trial.worker(batch_size=2, linger_s=600, prefetch=2)
    worker.wait("batch")
    await_claim(trial, tasks[-1])
    assert len(worker.of("batch")) == 1
    worker.do("go")
    assert [trial.result(uuid) for uuid in tasks] == [0, 2, 4, 6]


def row_57_a_time_limit_counts_from_the_start(trial):
    trial.worker(prefetch=1, time_limit_s=1)
    began = time.monotonic()
    for uuid in [trial.submit(WAIT, maxAttempts=1) for _ in range(2)]:
        assert "time limit" in trial.ends(uuid, "dead")["task"]["lastError"]
    assert time.monotonic() - began > 1.9


def row_58_prefetched_tasks_are_released_when_a_shutdown_begins(trial):
    worker, running = busy_worker(trial, prefetch=3, grace_s=600)
    tasks = prefetched(trial, 3)
    worker.process.terminate()
    until(lambda: all(trial.state(uuid) == "submitted" for uuid in tasks), "the release")
    assert not any(trial.task(uuid).get("isDelayed") for uuid in tasks)
    worker.begin("go")
    trial.ends(running)
    assert worker.ended() == 0
    are_back(trial, tasks)
    assert len(worker.of("begun")) == 1


def never_starts(trial, worker, uuid):
    """Tasks start in order, so the first attempt would have started before a later task."""
    worker.wait("begun", trial.submit())
    assert 1 not in [event["attempt"] for event in worker.of("begun", uuid)]


def prefetched_without_reservation(trial):
    """Only the worker can keep this task from starting."""
    uuid = trial.submit()
    await_claim(trial, uuid)
    await_heartbeat(trial, uuid)
    return uuid


def busy_worker_with_short_leases(trial, address=None):
    """On a busy machine, the running task may lose its lease, and then takes one of the places in the buffer."""
    return busy_worker(trial, address, STAY, prefetch=2, lease_s=2)[0]


def row_59_a_canceled_prefetched_task_never_starts(trial):
    worker, _ = busy_worker(trial, prefetch=1)
    [canceled] = prefetched(trial, 1)
    trial.call("CancelTask", uuid=canceled)
    # The worker replaces the task once it has learned of the cancellation.
    await_claim(trial, trial.submit())
    worker.do("go")
    never_starts(trial, worker, canceled)


def row_59_a_prefetched_task_never_starts_after_its_lease(trial):
    gate = trial.gate()
    worker = busy_worker_with_short_leases(trial, gate.address)
    expired = prefetched_without_reservation(trial)

    def drop_heartbeats(request):
        kept = [act for act in request.acts if (act.extend.uuid, act.extend.attempt) != (expired, 1)]
        request.ClearField("acts")
        request.acts.extend(kept)
        return request

    def hide_losses(response):
        response.ClearField("lost")
        return response

    gate.ask, gate.answer = drop_heartbeats, hide_losses
    until(lambda: "timed_out" in trial.history(expired), "the end of the lease")
    worker.do("go")
    never_starts(trial, worker, expired)


def row_59_a_prefetched_task_never_starts_after_a_pause_longer_than_its_lease(trial):
    """When the process continues, the free slot races with the lease's timer."""
    worker = busy_worker_with_short_leases(trial)
    expired = prefetched_without_reservation(trial)
    worker.process.send_signal(signal.SIGSTOP)
    until(lambda: "timed_out" in trial.history(expired), "the end of the lease")
    worker.begin("go")
    worker.process.send_signal(signal.SIGCONT)
    never_starts(trial, worker, expired)


def row_59_a_prefetched_task_never_starts_after_its_expiry(trial):
    worker, _ = busy_worker(trial, prefetch=1, lease_s=9)
    uuid = trial.submit(expiresIn=2)
    await_claim(trial, uuid)
    # By then, the worker has held the task for about 3 s on its own clock.
    await_heartbeat(trial, uuid)
    worker.do("go")
    trial.ends(uuid, "expired")
    assert not worker.of("begun", uuid)


def submit_backlog(trial, count):
    payload = base64.b64encode(json.dumps({"steps": []}).encode()).decode()
    trial.call("SubmitTasks", tasks=[{"queue": trial.queue, "payload": payload, "metadata": {"function": "act"}}] * count)


def row_84_a_backlog_of_short_tasks_is_prefetched_automatically(trial):
    gate, seen = trial.gate(), {"credit": 0, "tasks": 0, "overdraft": 0}

    def count_credit(request):
        seen["credit"] = max(seen["credit"], request.credit)
        return request

    def count_tasks(response):
        seen["tasks"] += len(response.tasks)
        seen["overdraft"] = max(seen["overdraft"], seen["tasks"] - seen["credit"])
        return response

    gate.ask, gate.answer = count_credit, count_tasks
    worker = trial.worker(gate.address, prefetch="auto")
    # On a busy machine, a backlog's tasks may not be short.
    for total in range(100, 1001, 100):
        submit_backlog(trial, 100)
        until(lambda: len(worker.of("ended")) >= total, "the backlog")
        if seen["overdraft"]:
            break
    assert len({event["task"] for event in worker.of("begun")}) == len(worker.of("begun"))
    assert seen["overdraft"] > 0


def row_84_automatic_prefetch_is_off_by_default_and_with_a_batch_handler(trial):
    for options in ({}, {"prefetch": "auto", "batch_size": 2, "linger_s": 1}):
        gate = trial.gate()
        trial.worker(gate.address, **options)
        assert until(gate.streams, "a stream")[0].metadata.get("corndogs-prefetch", "0") == "0"


def overdrawing_gate(trial):
    """Makes the server deliver three tasks to a worker with one slot."""
    gate = trial.gate()

    def raise_credit(request):
        request.credit = request.credit and max(request.credit, 3)
        return request

    gate.ask = raise_credit
    return gate


def returns_tasks_behind(trial, step):
    running, *stuck = trial.submit(step), trial.submit(), trial.submit()
    worker = trial.worker(overdrawing_gate(trial).address, prefetch="auto")
    for uuid in stuck:
        until(lambda: "released" in trial.history(uuid), "the release")
    worker.wait("begun", running)
    assert len(worker.of("begun")) == 1
    worker.do("go")
    for uuid in stuck:
        assert not trial.ends(uuid)["task"].get("failedAttempts")


def row_84_prefetched_tasks_behind_a_slow_handler_return_to_the_queue(trial):
    returns_tasks_behind(trial, WAIT)


def row_84_prefetched_tasks_behind_a_blocking_handler_return_to_the_queue(trial):
    returns_tasks_behind(trial, {"do": "block"})


def row_84_returned_tasks_keep_their_order(trial):
    running, *stuck = trial.submit(WAIT), trial.submit(), trial.submit(), trial.submit()
    worker = trial.worker(overdrawing_gate(trial).address, prefetch="auto")
    until(lambda: all("released" in trial.history(uuid) for uuid in stuck[:2]), "the releases")
    worker.do("go")
    for uuid in stuck:
        trial.ends(uuid)
    assert [event["task"] for event in worker.of("begun")] == [running, *stuck]
