"""Rows of the contract about a queue's time limit, which the server enforces."""

from features import needs
from harness import Trial, until
from rows_prefetch import await_claim
from rows_tasks import STAY, WAIT


@needs("lifecycle", "queue_time_limit")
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


@needs("library", "queue_time_limit")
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
