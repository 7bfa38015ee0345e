"""Rows of the contract about handler reports and abandoned handlers. `tests/applications` combines them with faults."""

import os
import re
import signal
import threading
import time

from features import needs, server_rule
from harness import PATIENCE_S, until
from rows_tasks import BLOCK, LONG_LEASE_S, STAY, WAIT, S

from corndogs_client._proto.corndogs_pb2 import GetNextTasksResponse

HANG = {"do": "work", "s": 1e6, "mode": "stubborn"}
# A polling worker learns at its next heartbeat that an attempt has ended.
POLLING_LEASE_S = 9
# Less than the 30 s after which a worker starts a task beside its abandoned handler.
BEFORE_RETRY_S = 28


@needs("lifecycle", "stream")
def row_83_a_receipt_extends_a_lease_whose_delivery_was_slow(trial):
    def drop_heartbeats(request):
        kept = [act for act in request.acts if act.extend.only_handler]
        request.ClearField("acts")
        request.acts.extend(kept)
        if request.HasField("hello"):
            request.hello.claim.override_timeout = 600
        return request

    def delay_tasks(response):
        time.sleep(5 if response.tasks else 0)
        return response

    gate = trial.gate()
    gate.ask, gate.answer = drop_heartbeats, delay_tasks
    trial.worker(gate.address, lease_s=10)
    uuid = trial.submit(WAIT)
    until(lambda: trial.task(uuid)["task"].get("timeout") == "10", "the extension")


def row_83_a_frozen_worker_loses_a_reserved_task_without_starting_it(trial):
    frozen = trial.worker(lease_s=600, concurrency=4)
    trial.ends(trial.submit())
    frozen.process.send_signal(signal.SIGSTOP)
    uuid = trial.submit(maxAttempts=1)
    until(lambda: trial.task(uuid)["task"].get("attempt"), "the claim")
    other = trial.worker()
    trial.ends(uuid)

    other.process.terminate()
    assert other.ended() == 0
    frozen.process.send_signal(signal.SIGCONT)
    frozen.wait("begun", trial.submit())
    assert not frozen.of("begun", uuid)


def running(trial, worker, step, **fields):
    uuid = trial.submit(step, **fields)
    worker.wait("start" if step == HANG else "begun", uuid)
    return uuid


def expire_leases(trial):
    trial.call("CleanUpTimedOut", queue=trial.queue, atTime=str(time.time_ns() + 3600 * S))


def shows_abandoned(trial, count, slots):
    workers = trial.call("ListConnectedWorkers", queue=trial.queue).get("workers", [])
    return [(int(one.get("abandoned", 0)), int(one.get("abandonedSlots", 0))) for one in workers] == [(count, slots)]


@needs("lifecycle")
def row_89_a_slot_is_reused_whatever_ends_the_attempt(trial):
    worker = trial.worker(concurrency=4, lease_s=POLLING_LEASE_S, grace_s=600)
    canceled, requeued, failed, _ = (running(trial, worker, STAY, maxAttempts=count) for count in (9, 9, 9, 1))
    ended_at = time.monotonic()
    trial.call("CancelTask", uuid=canceled)
    trial.call("RequeueTasks", target={"filter": {"uuids": [requeued]}, "includeInFlight": True})
    trial.call("FailTask", uuid=failed, retryAfter=1)
    expire_leases(trial)

    # The retries are ahead in the queue. They may start only if their handlers were killed.
    for uuid in [trial.submit(WAIT, priority=1 if trial.client == "cli" else -1) for _ in range(4)]:
        assert worker.wait("begun", uuid, BEFORE_RETRY_S)["time"] > ended_at + 4.5
    worker.do("go")
    for uuid in (requeued, failed):
        trial.ends(uuid)
    assert time.monotonic() < ended_at + BEFORE_RETRY_S


def row_89_a_batch_is_abandoned_once_all_of_its_attempts_have_ended(trial):
    hung = [trial.submit(function="bulk", arguments={"n": 10**9, "mode": "work"}) for _ in range(4)]
    worker = trial.worker(concurrency=2, batch_size=2, linger_s=600, grace_s=600)
    until(lambda: len(worker.of("start")) == 4, "two batches")
    for uuid in reversed(hung[:3]):
        trial.call("CancelTask", uuid=uuid)
    for uuid in [trial.submit(function="bulk", arguments={"n": 1, "mode": "ok"}) for _ in range(2)]:
        trial.ends(uuid)
    until(lambda: shows_abandoned(trial, 1, 0), "one abandoned handler")


@needs("lifecycle", "time_limit")
def row_90_a_retry_after_the_default_time_limit_occupies_no_slot(trial):
    worker = trial.worker(default_time_limit_s=2)
    hung = trial.submit({**HANG, "first_s": HANG["s"], "s": 0}, priority=1)
    until(lambda: "time limit" in trial.task(hung)["task"].get("lastError", ""), "the failure")
    worker.wait("begun", trial.submit(), BEFORE_RETRY_S)
    trial.worker()
    trial.ends(hung, patience_s=15)


def row_90_a_retry_after_a_lost_lease_waits_only_for_the_functions_time_limit(trial):
    worker = trial.worker(time_limit_s=6, default_time_limit_s=600, lease_s=POLLING_LEASE_S, grace_s=600)
    uuid = running(trial, worker, STAY)
    expire_leases(trial)
    until(lambda: len(worker.of("begun", uuid)) == 2, "the retry", BEFORE_RETRY_S)


def row_91_abandoned_handlers_are_bounded_and_shown(trial):
    worker = trial.worker(concurrency=2, max_abandoned=1, lease_s=POLLING_LEASE_S, grace_s=600)
    for uuid in [running(trial, worker, STAY) for _ in range(2)]:
        trial.call("CancelTask", uuid=uuid)
    worker.logs("(?i)restart")
    # A polling worker reports with its next claim.
    until(lambda: trial.ends(trial.submit()) and shows_abandoned(trial, 2, 1), "both handlers")

    running(trial, worker, HANG)
    waiting = trial.submit()
    time.sleep(0.5)
    assert not worker.of("begun", waiting)
    worker.do("go")
    until(lambda: trial.ends(trial.submit()) and shows_abandoned(trial, 0, 0), "the end of both handlers")


def row_91_a_worker_that_an_abandoned_handler_blocks_shows_no_free_slots(trial):
    blocked = trial.worker(concurrency=3, time_limit_s=1, grace_s=600)
    trial.ends(trial.submit(BLOCK, maxAttempts=1), "dead")
    tasks = [trial.submit(maxAttempts=1) for _ in range(8)]
    # Goroutines block only themselves.
    until(lambda: shows_abandoned(trial, 1, 0 if trial.client == "go" else 3), "the occupied slots")
    other = trial.worker()
    for uuid in tasks:
        trial.ends(uuid)

    other.kill()
    blocked.do("go")
    until(lambda: trial.ends(trial.submit()) and shows_abandoned(trial, 0, 0), "the end of the handler")


def row_91_a_kept_slot_is_reported_in_the_header_of_the_next_stream(trial):
    gate = trial.gate()
    between = trial.proxy(gate.port)
    worker = trial.worker(between.address, max_abandoned=0, grace_s=600)
    trial.call("CancelTask", uuid=running(trial, worker, STAY))
    waiting = trial.submit()
    until(lambda: shows_abandoned(trial, 1, 1), "the kept slot")

    before = len(gate.streams())
    between.cut()
    stream = until(lambda: gate.streams()[before:], "the next stream")[0]
    assert stream.metadata["corndogs-abandoned"] == "1,1"
    assert not worker.of("begun", waiting)
    worker.do("go")
    trial.ends(waiting)


@needs("lifecycle")
def row_92_holds_end_when_their_worker_exits(trial):
    old = trial.worker(concurrency=2, lease_s=LONG_LEASE_S)
    interrupted, canceled = (running(trial, old, HANG, uniqueKey=key) for key in "ab")
    new = trial.worker(concurrency=2)
    trial.call("CancelTask", uuid=canceled)
    old.process.terminate()
    successor = trial.submit(uniqueKey="b")

    new.wait("begun")
    # A killed program cannot write its `stop`.
    assert old.process.poll() is not None or old.of("stop") or trial.client == "cli"
    old.ended()
    for uuid in (interrupted, successor):
        new.wait("begun", uuid, 15)


@server_rule()
def row_92_a_forced_cancellation_ends_a_hold_and_begins_none(trial):
    worker = trial.worker(concurrency=3, grace_s=600)
    first = running(trial, worker, STAY, uniqueKey="a")
    trial.call("CancelTask", uuid=first)
    second = trial.submit(STAY, uniqueKey="a")
    trial.ends(trial.submit())
    assert not worker.of("begun", second)
    reasons = trial.call("GetTask", uuid=second, explain=True)["waiting"]["reasons"]
    assert [one["uuids"] for one in reasons if one["kind"] == "hung_handler"] == [[first]]
    trial.call("CancelTask", uuid=first, force=True)
    worker.wait("begun", second)
    trial.call("CancelTask", uuid=second, force=True)
    trial.ends(trial.submit(uniqueKey="a"))


@needs("lifecycle")
def row_93_a_kill_during_a_shutdown_makes_no_suspects(trial):
    """On their last attempts, suspects would run one at a time."""
    old = trial.worker(concurrency=2, lease_s=LONG_LEASE_S, grace_s=600)
    tasks = [running(trial, old, WAIT, maxAttempts=2) for _ in range(2)]
    # In place of the first heartbeats, which record the starts.
    for uuid in tasks:
        trial.call("ExtendTask", uuid=uuid, attempt=1, handler={"state": "HANDLER_STATE_RUNNING"})
    old.process.terminate()
    new = trial.worker(concurrency=2)
    time.sleep(3)
    old.kill()
    expire_leases(trial)
    for uuid in tasks:
        new.wait("begun", uuid)
        assert trial.task(uuid)["task"]["failedAttempts"] == "1"


def skips_a_stale_task(trial, freezes):
    def delay(response):
        if response.tasks:
            has_claimed.set()
            may_deliver.wait(PATIENCE_S)
        return response

    gate, has_claimed, may_deliver = trial.gate(), threading.Event(), threading.Event()
    # The notice of the loss would race with the start.
    gate.answer = lambda response: response.ClearField("lost") or delay(response)
    gate.rewrite_response["GetNextTasks"] = lambda data: delay(GetNextTasksResponse.FromString(data)) and data
    trial.call("SetQueue", queue=trial.queue, orderBy=["account"])
    worker = trial.worker(gate.address, lease_s=3)
    pid = int(re.search(r"started (\d+)", worker.log())[1]) if trial.client == "cli" else worker.process.pid
    stale, following = (trial.submit(metadata={"account": "a"}) for _ in range(2))
    until(has_claimed.is_set, "the claim")
    if freezes:
        os.kill(pid, signal.SIGSTOP)

    # A reservation would end without this entry.
    until(lambda: "timed_out" in trial.history(stale), "the end of the lease")
    may_deliver.set()
    trial.call("CancelTask", uuid=stale)
    os.kill(pid, signal.SIGCONT)
    trial.ends(following)
    assert 1 not in [event["attempt"] for event in worker.of("begun", stale)]


@needs("lifecycle")
def row_94_a_frozen_worker_does_not_start_a_task_whose_key_has_moved_on(trial):
    skips_a_stale_task(trial, freezes=True)


@needs("lifecycle")
def row_94_a_task_whose_delivery_outlasts_its_lease_does_not_start(trial):
    skips_a_stale_task(trial, freezes=False)
