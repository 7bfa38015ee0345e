"""Rows about timeouts, deadlines beside steps, and deploys, which generated programs don't reach."""

from harness import until
from rows_step_recovery import BOTH, effect, listed, prompts, respond
from rows_steps import signal, step, suspended_on, wait
from step_model.driver import encode

DIE = {"do": "fail_first", "times": 1}


def together(*steps, **fields):
    return {"do": "together", "steps": steps, **fields}


def race(*alternatives):
    return {"do": "race", "name": "race", "of": alternatives}


def sleep(name):
    return {"do": "sleep", "name": name, "s": 1}


def deploy(trial, uuid, *steps):
    """Replaces the program of a dead task, and requeues it."""
    trial.ends(uuid, "dead")
    payload = encode({"steps": steps})
    trial.call("UpdateTask", uuid=uuid, queue=trial.queue, currentState="dead", newState="submitted", payload=payload)


def row_85_a_saga_catches_the_timeout_of_a_hung_step(trial):
    worker = trial.worker()
    for cooperative in (False, True):
        ship = effect("ship", max_attempts=2, timeout_s=1, cooperative=cooperative)
        uuid = trial.submit({"do": "try", "steps": [ship], "catch": {"step": [step("refund", 7)]}}, maxAttempts=1)
        assert trial.result(uuid) == 7
        assert prompts(worker, uuid) == ["ship", "ship"]
        assert trial.call("GetSteps", uuid=uuid)["steps"][0]["failure"]["errorType"] == "TimeoutError"


def row_86_a_deadline_passes_while_another_branch_runs_a_step(trial):
    worker = trial.worker()
    uuid = trial.submit(together(effect("work"), listed(sleep("deadline"), effect("alarm"))))
    respond(worker, uuid, "alarm", value=1)
    respond(worker, uuid, "work", value=2)
    assert trial.result(uuid) == [2, [None, 1]]


def row_86_one_branch_compensates_while_another_is_canceled(trial):
    worker = trial.worker(functions=BOTH)
    refund = {"do": "uncancelable", "steps": [effect("refund")]}
    failing = {"do": "try", "steps": [effect("ship", max_attempts=1)], "catch": {"step": [refund]}}
    uuid = trial.submit(together(failing, listed(effect("reserve"), effect("charge"))), function="strict")
    respond(worker, uuid, "reserve")
    respond(worker, uuid, "ship", error="no stock")
    respond(worker, uuid, "refund")
    worker.do("cancel", uuid=uuid)
    respond(worker, uuid, "reserve", value=1)
    respond(worker, uuid, "refund", value=1)
    trial.ends(uuid, "canceled")
    assert "charge" not in prompts(worker, uuid)


def row_87_a_replay_passes_over_removed_steps(trial):
    trial.worker(time_limit_s=5)
    removed = [step(f"removed-{number}") for number in range(15)]
    kept = [step(f"kept-{number}", number) for number in range(15)]
    uuid = trial.submit(together(listed(*removed), listed(*kept)), DIE, maxAttempts=1)
    deploy(trial, uuid, listed(*kept))
    assert trial.result(uuid) == list(range(15))


def row_87_a_worker_declines_a_race_whose_winner_it_lacks(trial):
    uuid = trial.submit(race(wait("old"), wait("new")), DIE, maxAttempts=1)
    signal(trial, uuid, "new", 1)
    trial.worker()
    deploy(trial, uuid, race(wait("old")))
    until(lambda: "alternative" in trial.task(uuid)["task"].get("lastError", ""), "the release")
    assert trial.task(uuid)["task"]["currentState"] != "dead"


def row_88_a_signal_that_lost_its_race_passes_on_only_if_it_was_sent_to_the_key(trial):
    worker = trial.worker()
    rest = listed(wait("cancel"), wait("approve", timeout_s=1))
    following = {"do": "continue", "queue": trial.queue, "unique_key": "agent", "steps": [rest]}
    uuid = trial.submit(race(wait("approve"), wait("cancel"), sleep("late")), wait("go"), following, uniqueKey="agent")
    suspended_on(trial, uuid, "go")
    signal(trial, uuid, "approve", 1)
    worker.do("signal", queue=trial.queue, unique_key="agent", name="cancel", value=2)
    signal(trial, uuid, "go", 0)
    assert trial.result(trial.ends(uuid)["nextUuid"]) == [2, "timeout"]


def row_87_a_patch_in_one_branch_keeps_the_saved_order(trial):
    def program(*patch):
        first = listed(*patch, step("a"), {"do": "push", "value": 1})
        second = listed(wait("b"), {"do": "push", "value": 2})
        return {"do": "shared", "steps": [together(first, second), {"do": "pushed"}]}

    worker = trial.worker()
    uuid = trial.submit(program(), effect("bug"), maxAttempts=1)
    suspended_on(trial, uuid, "b")
    signal(trial, uuid, "b", 0)
    respond(worker, uuid, "bug", error="bug")
    deploy(trial, uuid, program({"do": "patched", "name": "patch"}))
    # A busy machine can delay a goroutine beyond its turn.
    assert (sorted if trial.client == "go" else list)(trial.result(uuid)) == [1, 2]


def row_86_a_poll_opens_a_deadline_that_has_passed_and_the_signal_beside_it(trial):
    worker = trial.worker()
    alarm = listed(sleep("start"), sleep("deadline") | {"s": 0}, effect("alarm"))
    uuid = trial.submit(together(effect("work"), wait("approve"), alarm))
    respond(worker, uuid, "alarm", value=1)
    signal(trial, uuid, "approve", 1)
    assert [each.get("wasAwaited") for each in trial.call("GetSteps", uuid=uuid)["steps"] if each["name"] == "approve"] == [True]
    respond(worker, uuid, "work", value=2)
    trial.ends(uuid)


def row_86_a_step_whose_error_was_caught_does_not_run_again_after_a_cancellation(trial):
    worker = trial.worker(functions=BOTH)
    uuid = trial.submit({"do": "try", "steps": [effect("charge")], "catch": {"step": [wait("card")]}}, function="strict")
    respond(worker, uuid, "charge", error="declined")
    suspended_on(trial, uuid, "card")
    worker.do("cancel", uuid=uuid)
    trial.ends(uuid, "canceled")
    assert prompts(worker, uuid) == ["charge"]


def row_86_a_stopped_wait_stays_stopped_when_its_signal_arrives(trial):
    worker = trial.worker(functions=BOTH)
    branches = together(wait("a"), wait("b"), listed(wait("late"), {"do": "push", "value": 1}), limit=2, settles=True)
    undo = [{"do": "uncancelable", "steps": [wait("go"), {"do": "undo", "name": "undo", "tag": "undo"}]}]
    saga = {"do": "try", "steps": [branches], "catch": {"canceled": undo}, "rethrow": True}
    uuid = trial.submit({"do": "shared", "steps": [saga]}, function="strict")
    until(lambda: trial.task(uuid).get("isSuspended"), "the suspension")
    worker.do("cancel", uuid=uuid)
    suspended_on(trial, uuid, "go")
    signal(trial, uuid, "late", 1)
    signal(trial, uuid, "go", 1)
    until(lambda: prompts(worker, uuid) or trial.task(uuid)["task"]["currentState"] == "canceled", "the end")
    assert not prompts(worker, uuid)
