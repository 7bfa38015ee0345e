"""Rows about handlers and hooks that are still waiting when an attempt ends, or when the worker stops."""

import time

from features import needs
from harness import Adapter, Trial, until
from rows_faults import FAIL
from rows_tasks import STAY, WAIT

hooks = needs("library", "hooks")
# More than the five seconds that a worker allows for cleanup.
LONG_CLEANUP_S = 6


@hooks
def row_98_a_handler_does_not_start_after_its_attempt_has_ended_in_a_hook(trial: Trial) -> None:
    worker = trial.worker(concurrency=3, hooks=["around"], time_limit_s=3)
    canceled, taken, overdue = tasks = [trial.submit(maxAttempts=1) for _ in range(3)]
    for uuid in tasks:
        worker.wait("around", uuid)
    trial.call("CancelTask", uuid=canceled)
    trial.take_away(taken)
    for uuid in tasks:
        worker.wait("cancelled", uuid)
    worker.do("go")
    until(lambda: len(worker.of("left")) == len(tasks), "the end of the hooks")
    assert not worker.of("begun")
    trial.ends(overdue, "dead")
    trial.ends(trial.submit())


@hooks
def row_98_a_batch_omits_a_task_whose_attempt_has_ended_in_a_hook(trial: Trial) -> None:
    def submit(number: int) -> str:
        return trial.submit(function="bulk", arguments={"n": number, "mode": "ok"})

    worker = trial.worker(concurrency=2, hooks=["around"], batch_size=2, linger_s=600)
    canceled, kept = submit(1), submit(2)
    worker.wait("around")
    trial.call("CancelTask", uuid=canceled)
    # These follow the notice of the cancellation.
    submit(3), submit(4)
    until(lambda: len(worker.of("around")) == 2, "the second batch")
    worker.do("go")
    assert trial.result(kept) == 4
    assert [2] in [event["items"] for event in worker.of("batch")]


def stopped_in_on_dead(trial: Trial, grace_s: int) -> tuple[Adapter, str]:
    worker = trial.worker(hooks=["on_dead"], grace_s=grace_s)
    uuid = trial.submit(FAIL, maxAttempts=1)
    worker.wait("on_dead", uuid)
    worker.process.terminate()
    return worker, uuid


@hooks
def row_101_a_hook_may_use_the_grace_period(trial: Trial) -> None:
    worker, uuid = stopped_in_on_dead(trial, grace_s=600)
    time.sleep(LONG_CLEANUP_S)
    assert worker.process.poll() is None
    # The worker may exit before its adapter has answered.
    worker.begin("go")
    worker.wait("left", uuid)
    assert worker.ended() == 0


@hooks
def row_101_a_shutdown_names_the_hook_that_it_cuts_short(trial: Trial) -> None:
    worker, uuid = stopped_in_on_dead(trial, grace_s=1)
    assert worker.ended() == 0
    assert any(uuid in line and "hook" in line for line in worker.log().splitlines())
    assert "delivered again" not in worker.log()


def row_101_a_shutdown_names_the_tasks_that_it_cuts_short(trial: Trial) -> None:
    worker = trial.worker(concurrency=2)
    tasks = [trial.submit(step) for step in (WAIT, STAY)]
    for uuid in tasks:
        worker.wait("begun", uuid)
    worker.process.terminate()
    until(lambda: len(worker.of("cancelled")) == 2, "the end of the grace period")
    for uuid in tasks:
        worker.logs(f"(?m)^(?=.*{uuid}).*releas")
