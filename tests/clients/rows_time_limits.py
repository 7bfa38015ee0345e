"""Rows of the contract about a queue's time limit, which the server enforces."""

import re
import time

from features import needs
from harness import Trial, until
from rows_handlers import POLLING_LEASE_S
from rows_prefetch import await_claim
from rows_tasks import STAY, WAIT


@needs("lifecycle")
def row_102_a_queues_time_limit_cancels_the_handler_and_holds_its_ordering_key(trial: Trial) -> None:
    trial.call("SetQueue", queue=trial.queue, timeLimit=1, orderBy=["account"])
    worker = trial.worker(concurrency=3)
    hung = trial.submit(STAY, metadata={"account": "a"})
    following = trial.submit(metadata={"account": "a"})
    worker.wait("cancelled", hung)
    assert "time limit" in trial.task(hung)["task"]["lastError"]

    trial.call("SetQueue", queue=trial.queue, timeLimit=0)
    until(lambda: trial.task(hung)["status"] != "retrying", "the end of the backoff")
    trial.ends(trial.submit())
    assert len(worker.of("begun", hung) + worker.of("begun", following)) == 1
    worker.do("go")
    trial.ends(following)
    starts = [(event["task"], event["attempt"]) for event in worker.of("begun") if event["task"] in (hung, following)]
    assert starts == [(hung, 1), (hung, 2), (following, 1)]


def row_102_a_queues_time_limit_does_not_count_the_wait_of_prefetched_tasks(trial: Trial) -> None:
    worker = trial.worker(prefetch=3)
    slow = [trial.submit(WAIT, maxAttempts=2, retryBackoff={"initial": 600}) for _ in range(2)]
    # Only the start of a last attempt needs a confirmation.
    quick = [trial.submit(maxAttempts=attempts) for attempts in (2, 1)]
    await_claim(trial, quick[-1])
    trial.call("SetQueue", queue=trial.queue, timeLimit=1)
    for uuid in quick:
        trial.ends(uuid)
        assert trial.history(uuid) == ["submitted", "claimed", "completed"]
    for uuid in slow:
        worker.wait("cancelled", uuid)
        assert "time limit" in trial.task(uuid)["task"]["lastError"]
        assert trial.task(uuid)["status"] == "retrying"


@needs("lifecycle")
def row_116_the_retry_after_a_queues_time_limit_waits_for_the_handlers_end(trial: Trial) -> None:
    trial.call("SetQueue", queue=trial.queue, timeLimit=1)
    first = trial.worker(lease_s=POLLING_LEASE_S)
    uuid = trial.submit(STAY, maxAttempts=3, retryBackoff={"initial": 1, "jitterPercent": 0})
    first.wait("cancelled", uuid)
    trial.call("SetQueue", queue=trial.queue, timeLimit=0)
    first.logs("queue's time limit of 1 ?s")
    until(lambda: time.time_ns() > failed_at(trial, uuid) + 2e9, "the end of the backoff")
    # A second worker could take longer to start than `corndogs work` lets its program run.
    assert not trial.call("GetNextTask", queue=trial.queue, worker="second").get("task")
    first.do("go")
    assert trial.ends(uuid)["task"]["failedAttempts"] == "1"
    assert not re.search("lease lost|lost its lease|no longer exists", first.log())


def failed_at(trial: Trial, uuid: str) -> int:
    transitions = trial.call("GetTaskHistory", uuid=uuid)["transitions"]
    return next(int(each["time"]) for each in transitions if "time limit" in each.get("error", ""))


@needs("lifecycle", "stacks")
def row_116_a_queues_time_limit_reports_the_handlers_stack(trial: Trial) -> None:
    trial.call("SetQueue", queue=trial.queue, timeLimit=1)
    trial.worker(lease_s=POLLING_LEASE_S)
    uuid = trial.submit(WAIT, maxAttempts=1)
    found = until(lambda: (found := trial.task(uuid))["status"] == "dead" and "errorDetails" in found and found, "the stack")
    assert "queue's time limit of 1s" in found["task"]["lastError"]
    assert re.search(r"adapter|contract|python\.py|sidekiq_app", found["errorDetails"]["stackTrace"]), found
