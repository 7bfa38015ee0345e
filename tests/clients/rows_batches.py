"""Rows of the contract about batch handlers."""

import time

from harness import until


def submit(trial, number, mode="ok", **fields):
    return trial.submit(function="bulk", arguments={"n": number, "mode": mode}, **fields)


def batches(worker, count):
    """Waits for this many batches, and returns the numbers in each."""
    until(lambda: len(worker.of("batch")) >= count, f"{count} batches")
    return [sorted(event["items"]) for event in worker.of("batch")]


def row_50_a_full_batch_starts_and_completes_in_one_message(trial):
    gate = trial.gate()
    tasks = [submit(trial, number) for number in range(10)]
    worker = trial.worker(gate.address, batch_size=5, linger_s=600)
    assert [trial.result(uuid) for uuid in tasks] == list(range(0, 20, 2))
    assert [len(batch) for batch in batches(worker, 2)] == [5, 5]
    requests = [request for stream in gate.streams() for request in stream.requests]
    assert all(sum(act.HasField("complete") for act in request.acts) % 5 == 0 for request in requests)


def row_50_a_partial_batch_keeps_its_leases_and_starts_after_linger(trial):
    tasks = [submit(trial, number, maxAttempts=1) for number in range(2)]
    worker = trial.worker(batch_size=5, linger_s=4, lease_s=3)
    assert [trial.result(uuid) for uuid in tasks] == [0, 2]
    assert batches(worker, 1) == [[0, 1]]
    assert trial.history(tasks[0]) == ["submitted", "claimed", "completed"]


def row_50_a_batch_does_not_linger_on_an_ordered_queue(trial):
    trial.call("SetQueue", queue=trial.queue, orderBy=["account"])
    tasks = [submit(trial, number, metadata={"account": "a"}) for number in range(3)]
    trial.worker(batch_size=5, linger_s=600)
    assert [trial.result(uuid) for uuid in tasks] == [0, 2, 4]


def row_51_each_task_has_its_own_outcome(trial):
    good, bad, later = submit(trial, 1), submit(trial, 2, "error", maxAttempts=1), submit(trial, 3, "retry")
    trial.worker(batch_size=3, linger_s=600)
    assert trial.result(good) == 2
    dead = trial.ends(bad, "dead")["task"]
    assert "bad item 2" in dead["lastError"]
    assert dead["used"] == {"tokens": "2"}
    until(lambda: trial.task(later).get("isDelayed"), "the retry")
    task = trial.task(later)["task"]
    assert int(task["notBefore"]) - int(task["updateTime"]) == 100 * 10**9


def row_52_tasks_that_have_failed_run_alone(trial):
    tasks = [submit(trial, number, mode, maxAttempts=2) for number, mode in enumerate(["ok", "raise", "ok"])]
    worker = trial.worker(batch_size=3, linger_s=600)
    assert (trial.result(tasks[0]), trial.result(tasks[2])) == (0, 4)
    assert "bad batch" in trial.ends(tasks[1], "dead")["task"]["lastError"]
    assert sorted(batches(worker, 4)) == [[0], [0, 1, 2], [1], [2]]


def row_53_a_running_batch_survives_a_cancellation_and_a_shutdown(trial):
    canceled, running, lingering = submit(trial, 1), submit(trial, 2, "wait"), submit(trial, 3, maxAttempts=1)
    worker = trial.worker(concurrency=2, batch_size=2, linger_s=600, grace_s=600)
    assert batches(worker, 1) == [[1, 2]]
    until(lambda: trial.task(lingering).get("isInFlight"), "the next claim")
    trial.call("CancelTask", uuid=canceled)
    worker.process.terminate()
    worker.logs("stopping")
    time.sleep(0.5)
    worker.begin("go")
    assert trial.result(running) == 4
    assert worker.ended() == 0
    assert trial.state(lingering) in ("submitted", "completed")
