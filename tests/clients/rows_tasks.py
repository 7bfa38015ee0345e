"""Rows of the contract about tasks and their handlers."""

import os
import signal
import time
from contextlib import suppress

from features import needs
from harness import until

S = 10**9
WAIT = {"do": "wait"}
STAY = {"do": "stay"}
BLOCK = {"do": "block"}
# No heartbeat is due during a row, so only the server's notification can reveal a lost lease.
LONG_LEASE_S = 600


@needs("lifecycle")
def row_25_what_runs_on_is_given_back(trial):
    worker = trial.worker(concurrency=3)
    tasks = [trial.submit(step, maxAttempts=1) for step in (WAIT, STAY, STAY)]
    for uuid in tasks:
        worker.wait("begun", uuid)
    worker.process.send_signal(signal.SIGTERM)
    until(lambda: worker.of("cancelled"), "the end of the grace period")
    tasks.append(trial.submit(maxAttempts=1))
    assert worker.ended(25) == 0
    are_back(trial, tasks)
    assert not worker.of("begun", tasks[-1])


def are_back(trial, tasks):
    """None of them has failed, and each can be claimed at once."""
    for uuid in tasks:
        found = trial.task(uuid)
        assert found["task"]["currentState"] == "submitted"
        assert not found["task"].get("lastError")
        assert not {"failed", "timed_out"} & set(trial.history(uuid))
    claimed = trial.call("GetNextTasks", next={"queue": trial.queue}, maxTasks=10)["tasks"]
    assert sorted(task["uuid"] for task in claimed) == sorted(tasks)


@needs("lifecycle")
def row_25_a_handler_that_blocks_is_left_behind(trial):
    worker = trial.worker(concurrency=2)
    tasks = [trial.submit(step, maxAttempts=1) for step in (WAIT, BLOCK)]
    for uuid in tasks:
        worker.wait("begun", uuid)
    worker.process.send_signal(signal.SIGTERM)
    worker.ended(25)
    are_back(trial, tasks)


@needs("lifecycle")
def row_25_a_second_signal_ends_the_wait(trial):
    worker = trial.worker(grace_s=600)
    uuid = trial.submit(WAIT, maxAttempts=1)
    worker.wait("begun", uuid)
    worker.process.send_signal(signal.SIGINT)
    worker.logs("stopping")
    # An earlier signal would be a duplicate of the first.
    time.sleep(1.2)
    worker.process.send_signal(signal.SIGINT)
    assert worker.ended() == 0
    are_back(trial, [uuid])


def row_10_a_task_of_another_version_uses_no_attempt(trial):
    old = trial.worker(functions=["values"])
    unknown = trial.submit(maxAttempts=1)
    misfit = trial.submit(function="values", arguments={"integer": "seven"}, maxAttempts=1)
    for uuid in (unknown, misfit):
        until(lambda uuid=uuid: int(trial.task(uuid)["task"].get("attempt", 0)) > 1, "a second claim")
        task = trial.task(uuid)["task"]
        assert task["lastError"]
        assert "failedAttempts" not in task
    trial.call("CancelTask", uuid=misfit)
    # The pause ensures that the old worker holds no task when it is killed.
    trial.call("SetQueue", queue=trial.queue, paused=True)
    until(lambda: trial.state(unknown) == "submitted", "the last release")
    old.kill()
    assert not old.of("begun")
    trial.worker()
    trial.call("SetQueue", queue=trial.queue, paused=False)
    trial.ends(unknown)


def tried(trial, uuid, times):
    """The task, if it was given back so often."""
    task = trial.task(uuid)["task"]
    is_back = int(task.get("attempt", 0)) >= times and task.get("lastError") and int(task.get("notBefore", 0))
    return task if is_back and task["currentState"] != "submitted-working" else None


@needs()
def row_11_no_more_tasks_than_free_slots(trial):
    worker = trial.worker(concurrency=2)
    tasks = [trial.submit(WAIT) for _ in range(5)]
    until(lambda: len(worker.of("begun")) == 2, "two handlers")
    counts = trial.call("GetTaskStateCounts", queue=trial.queue)["stateCounts"]
    assert counts == {"submitted": "3", "submitted-working": "2"}
    worker.do("go")
    for uuid in tasks:
        trial.ends(uuid)


def row_11_work_goes_where_somebody_is_free(trial):
    blocked = trial.worker(concurrency=4, lease_s=3)
    uuid = trial.submit(BLOCK)
    blocked.wait("begun", uuid)
    free = trial.worker()
    tasks = [trial.submit(maxAttempts=1) for _ in range(8)]
    for each in tasks:
        trial.ends(each)
    blocked.do("go")
    trial.ends(uuid)
    # The blocked one has none left that it begins now.
    trial.ends(trial.submit())
    for each in tasks:
        assert len(blocked.of("begun", each) + free.of("begun", each)) == 1


def row_11_blocked_worker_releases_tasks_in_transit(trial):
    gate = trial.gate()
    between = trial.proxy(gate.port)
    blocked = trial.worker(between.address, concurrency=100)
    blocked.wait("begun", trial.submit(BLOCK))
    between.delay_s = 0.3
    # Some task is in transit whenever the worker notices that it is blocked.
    tasks = []
    for _ in range(40):
        tasks.append(trial.submit(maxAttempts=1))
        time.sleep(0.1)
    between.delay_s = 0
    trial.worker()
    for uuid in tasks:
        trial.ends(uuid)
    # A drain is final for its session: the server releases tasks that a later stream could deliver.
    assert not any(request.drain for stream in gate.streams() for request in stream.requests)
    blocked.do("go")


@needs()
def row_18_heartbeats_keep_a_lease(trial):
    worker = trial.worker(lease_s=3)
    uuid = trial.submit(WAIT, maxAttempts=1)
    began = worker.wait("begun", uuid)["time"]
    until(lambda: time.monotonic() > began + 6, "two leases")
    worker.do("go")
    trial.ends(uuid)
    trial.ends(trial.submit())


@needs("lifecycle")
def row_18_a_handler_that_blocks_keeps_its_lease(trial):
    worker = trial.worker(lease_s=3)
    uuid = trial.submit({"do": "spin", "s": 7})
    trial.ends(uuid)
    assert trial.history(uuid) == ["submitted", "claimed", "completed"]
    assert len(worker.of("begun")) == 1


@needs("lifecycle")
def row_18_a_lease_counts_from_before_the_request(trial):
    """So a handler without a server is cancelled before another worker can have its task."""
    between = trial.proxy()
    cut_off = trial.worker(between.address, lease_s=5)
    uuid = trial.submit(WAIT)
    began = cut_off.wait("begun", uuid)["time"]
    # A client that counts from the answer would be late.
    between.delay_s = 0.8
    other = trial.worker(lease_s=5)
    until(lambda: time.monotonic() > began + 6, "an extension")
    between.close()
    again = other.wait("begun", uuid)
    assert cut_off.wait("cancelled", uuid)["time"] < again["time"]


@needs("lifecycle", "stream")
def row_19_what_is_lost_is_cancelled_and_dropped(trial):
    worker = trial.worker(grace_s=60, lease_s=LONG_LEASE_S)
    uuid = trial.submit(STAY, {"do": "return", "value": "first"}, retryBackoff=None)
    worker.wait("begun", uuid)
    taken = trial.take_away(uuid)
    worker.wait("cancelled", uuid)
    other = trial.submit(WAIT)
    # Long enough for a worker that thinks that its slot is free.
    time.sleep(1.5)
    assert not worker.of("begun", other)
    worker.do("go")
    trial.ends(other)
    trial.call("CompleteTask", uuid=uuid, attempt=taken["attempt"], result="InNlY29uZCI=")
    assert trial.result(uuid) == "second"


@needs("stream")
def row_19_a_canceled_task_cancels_its_handler(trial):
    worker = trial.worker(lease_s=LONG_LEASE_S)
    uuid = trial.submit(WAIT)
    worker.wait("begun", uuid)
    trial.call("CancelTask", uuid=uuid)
    worker.wait("cancelled", uuid)
    trial.ends(trial.submit())


@needs("lifecycle")
def row_20_a_killed_worker_gets_nothing_more(trial):
    killed = trial.worker(concurrency=8)
    killed.wait("begun", trial.submit({"do": "child", "s": 60}, WAIT))
    pid = killed.wait("child")["pid"]
    try:
        killed.kill()
        trial.worker()
        tasks = [trial.submit(maxAttempts=1) for _ in range(6)]
        for uuid in tasks:
            trial.ends(uuid)
    finally:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


def row_21_the_latest_progress_is_told(trial):
    gate = trial.gate()
    worker = trial.worker(gate.address)
    uuid = trial.submit({"do": "report", "times": 100, "s": 2}, WAIT)
    began = time.monotonic()
    wanted = {"done": "100", "total": "100", "text": "rows"}
    until(lambda: trial.task(uuid)["task"].get("progress") == wanted, "the last of its reports")
    told = [act for act in gate.acts() if act.extend.only_progress]
    assert len(told) <= time.monotonic() - began + 2
    worker.do("go")
    trial.ends(uuid)


@needs()
def row_22_what_is_returned_is_the_result(trial):
    trial.worker()
    assert trial.result(trial.submit({"do": "return", "value": {"a": [1, None]}})) == {"a": [1, None]}


@needs("lifecycle")
def row_22_a_task_completes_although_its_result_is_too_large(trial):
    trial.worker()
    found = trial.ends(trial.submit({"do": "return_long", "bytes": 70_000}))
    assert "65536" in found["resultMissing"].replace(",", "")
    assert "result" not in found


@needs()
def row_23_a_failure_says_why(trial):
    worker = trial.worker(concurrency=2)
    step = {"do": "fail", "text": "no mail", "cause": "no route"}
    # Without a backoff of its own, a task waits for a second after its first failure.
    waits = {trial.submit(WAIT, step, retryBackoff={"initial": 100}): 100, trial.submit(WAIT, step): 1}
    until(lambda: len(worker.of("begun")) == 2, "two handlers")
    # A second attempt would replace the first one's delay.
    trial.call("SetQueue", queue=trial.queue, paused=True)
    worker.do("go")
    for uuid, wait_s in waits.items():
        task = until(lambda uuid=uuid: tried(trial, uuid, 1), "the failure")
        assert int(task["notBefore"]) - int(task["updateTime"]) == wait_s * S
        assert "no mail" in task["lastError"]
        assert "no route" in task["lastError"]


def row_24_what_comes_next_waits_for_room(trial):
    queue = f"{trial.queue}-next"
    trial.call("SetQueue", queue=queue, maxWaiting=1)
    filler = trial.submit(queue=queue)
    worker = trial.worker(lease_s=3)
    uuid = trial.submit({"do": "next", "queue": queue}, maxAttempts=1)
    began = worker.wait("ended", uuid)["time"]
    until(lambda: time.monotonic() > began + 6, "two leases")
    found = trial.task(uuid)
    assert found["isInFlight"], found
    trial.call("CancelTask", uuid=filler)
    found = trial.ends(uuid)
    assert trial.state(found["nextUuid"]) == "submitted"
    assert trial.history(uuid) == ["submitted", "claimed", "completed"]


def row_24_what_the_server_will_not_read_fails_alone(trial):
    """It would end the stream that carries it, and each one after that."""
    worker = trial.worker(concurrency=2)
    other = trial.submit(WAIT)
    worker.wait("begun", other)
    uuid = trial.submit({"do": "next", "queue": f"{trial.queue}-next", "times": 1000}, maxAttempts=1)
    assert "metadata" in trial.ends(uuid, "dead")["task"].get("lastError", "")
    worker.do("go")
    trial.ends(other)
    assert trial.history(other) == ["submitted", "claimed", "completed"]


def row_26_trace_and_run_pass(trial):
    trial.worker()
    queues = [f"{trial.queue}-{kind}" for kind in ("submit", "next")]
    steps = [{"do": "submit", "queue": queues[0]}, {"do": "next", "queue": queues[1]}]
    trace = "0af7651916cd43dd8448eb211c80319c"
    uuid = trial.submit(*steps, metadata={"traceparent": f"00-{trace}-b7ad6b7169203331-01"}, run="our-run")
    trial.ends(uuid)
    for queue in queues:
        [listed] = trial.call("ListTasks", filter={"queue": queue})["tasks"]
        assert listed["task"]["run"] == "our-run"
        assert listed["task"]["metadata"]["traceparent"].split("-")[1] == trace
