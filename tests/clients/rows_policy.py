"""Rows of the contract about what the server decides for all workers: delays, releases, and the choice of tasks."""

from features import needs
from harness import until
from rows_faults import FAIL
from rows_tasks import WAIT, S, are_back, tried


def with_earlier_attempts(trial, count, *steps, not_tried):
    """Submits a task without a backoff, and fails this many attempts without a delay. No worker may be running."""
    # The priority puts it ahead of tasks that have had fewer attempts.
    uuid = trial.submit(*steps, maxAttempts=100, queueRetryBackoff=False, priority=count)
    for _ in range(count):
        task = until(lambda: trial.call("GetNextTask", queue=trial.queue).get("task"), "a claim")
        assert task["uuid"] == uuid
        trial.call("FailTask", uuid=uuid, attempt=task["attempt"], message="earlier", notTried=not_tried)
    return uuid


@needs()
def row_61_the_default_backoff_counts_only_failures(trial):
    delays = {
        with_earlier_attempts(trial, count, WAIT, FAIL, not_tried=not_tried): delay_s
        for count, not_tried, delay_s in ((3, False, 8), (9, True, 1), (13, False, 300))
    }
    worker = trial.worker(concurrency=3)
    until(lambda: len(worker.of("begun")) == 3, "three handlers")
    # Another attempt would replace the delay.
    trial.call("SetQueue", queue=trial.queue, paused=True)
    worker.do("go")
    for uuid, delay_s in delays.items():
        task = until(lambda uuid=uuid: tried(trial, uuid, 1), "the failure")
        assert int(task["notBefore"]) - int(task["updateTime"]) == delay_s * S


def row_62_declared_max_attempts_apply_to_a_task_without_any(trial):
    worker = trial.worker(max_attempts=1)
    for uuid, last in {trial.submit(FAIL): [True], trial.submit(FAIL, maxAttempts=2): [False, True]}.items():
        assert int(trial.ends(uuid, "dead")["task"]["attempt"]) == len(last)
        assert [event["last"] for event in worker.of("begun", uuid)] == last
    only_backoff = trial.submit(FAIL, retryBackoff={"initial": 100})
    assert trial.ends(only_backoff, "dead")["task"]["attempt"] == "1"
    assert [event["last"] for event in worker.of("begun", only_backoff)] == [True]


def attempts_until_death(trial, worker, uuid):
    """Returns whether the worker took each attempt for the last one."""
    trial.ends(uuid, "dead")
    return [event["last"] for event in worker.of("begun", uuid)]


def row_62_declared_max_attempts_replace_only_a_default(trial):
    worker = trial.worker(max_attempts=1)
    default = trial.submit(FAIL, maxAttempts=25, queueMaxAttempts=True, retryBackoff={"initial": 100})
    assert attempts_until_death(trial, worker, default) == [True]
    unlimited = trial.submit(FAIL, queueMaxAttempts=False, retryBackoff={"initial": 100})
    assert until(lambda: tried(trial, unlimited, 1), "the failure")["currentState"] == "submitted"
    assert [event["last"] for event in worker.of("begun", unlimited)] == [False]


def row_62_a_function_without_a_policy_keeps_the_producers_default(trial):
    worker = trial.worker()
    defaults = {"queueMaxAttempts": True, "queueRetryBackoff": True}
    assert attempts_until_death(trial, worker, trial.submit(FAIL, maxAttempts=1, **defaults)) == [True]
    delayed = trial.submit(FAIL, maxAttempts=2, retryBackoff={"initial": 100}, **defaults)
    task = until(lambda: tried(trial, delayed, 1), "the failure")
    assert int(task["notBefore"]) - int(task["updateTime"]) == 100 * S


def moved_after_a_failure(trial, **policy):
    """Submits a task that fails once, and then moves to `paid`, where it always fails."""
    uuid = trial.submit(FAIL, queueRetryBackoff=False, **policy)
    for method, fields in ("FailTask", {}), ("UpdateTask", {"newState": "paid"}):
        task = until(lambda: trial.call("GetNextTask", queue=trial.queue).get("task"), "a claim")
        trial.call(method, uuid=uuid, attempt=task["attempt"], **fields)
    return uuid


@needs("moves")
def row_119_after_a_move_the_functions_max_attempts_apply(trial):
    uuids = [moved_after_a_failure(trial, maxAttempts=attempts, queueMaxAttempts=False) for attempts in (0, 2, 25)]
    worker = trial.worker(stage="paid", max_attempts=3)
    for uuid in uuids:
        assert attempts_until_death(trial, worker, uuid) == [False, False, True]


@needs("moves")
def row_119_after_a_move_a_functions_unlimited_attempts_apply(trial):
    uuid = moved_after_a_failure(trial, maxAttempts=2)
    worker = trial.worker(stage="paid", max_attempts=-1)
    until(lambda: len(worker.of("begun", uuid)) >= 3, "the third attempt")
    assert not any(event["last"] for event in worker.of("begun", uuid))


def row_120_a_stages_policy_overrides_the_functions(trial):
    trial.call("SetQueue", queue=trial.queue, stage={"stage": "submitted", "maxAttempts": 2})
    worker = trial.worker(max_attempts=1)
    assert attempts_until_death(trial, worker, trial.submit(FAIL)) == [False, True]
    assert attempts_until_death(trial, worker, trial.submit(FAIL, maxAttempts=1)) == [True]


@needs()
def row_63_a_release_keeps_an_operators_priority_and_uses_no_attempt(trial):
    worker = trial.worker()
    uuid = trial.submit(WAIT, maxAttempts=1)
    worker.wait("begun", uuid)
    trial.call("UpdateTask", uuid=uuid, newState="submitted-working", autoTargetState="submitted", priority=99)
    worker.process.terminate()
    assert worker.ended() == 0
    task = trial.task(uuid)["task"]
    assert (task.get("priority"), task.get("failedAttempts")) == ("99", None)
    are_back(trial, [uuid])


def row_64_a_task_that_one_worker_cannot_run_goes_to_another(trial):
    # A delay that grows with the attempts and applies to all workers would outlast this row.
    uuid = with_earlier_attempts(trial, 12, not_tried=True)
    trial.worker(functions=["values"], concurrency=8)
    until(lambda: trial.task(uuid)["task"]["lastError"] != "earlier", "the release")
    trial.worker()
    assert "failedAttempts" not in trial.ends(uuid)["task"]


@needs("weights")
def row_65_queues_are_served_in_proportion_to_their_weights(trial):
    queue = f"{trial.queue}-heavy"
    for _ in range(12):
        trial.submit(priority=9)
    heavy = [trial.submit(queue=queue) for _ in range(12)]
    worker = trial.worker(queue_weights={queue: 3})
    until(lambda: len(worker.of("begun")) >= 12, "twelve tasks")
    assert 8 <= sum(event["task"] in heavy for event in worker.of("begun")[:12]) <= 10
