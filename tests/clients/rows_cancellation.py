"""Rows about the strict rule of cancellation, and the warning that the released rules cause."""

from features import needs
from rows_step_recovery import effect, prompts, respond, saved
from rows_steps import step, suspended_on, wait

strict = needs("library", "strict_cancel")
FUNCTIONS = ["act", "cancelable", "strict"]
REFUND = {"do": "uncancelable", "steps": [step("refund")]}


def skipped_if_failed(each):
    return {"do": "try", "steps": [each], "catch": {"step": [step("skip")]}}


def saga(*steps, then=()):
    return {"do": "try", "steps": steps, "catch": {"canceled": [REFUND, *then]}, "rethrow": True}


def cancel_after_a_caught_failure(trial, worker, function):
    steps = skipped_if_failed(effect("one", max_attempts=1)), effect("two"), step("three")
    uuid = trial.submit(saga(*steps, then=[step("notify")]), function=function)
    respond(worker, uuid, "one", error="declined")
    respond(worker, uuid, "two")
    worker.do("cancel", uuid=uuid)
    respond(worker, uuid, "two", value=2)
    return uuid


@strict
def row_95_only_uncancelable_starts_steps_after_a_cancellation(trial):
    worker = trial.worker(functions=FUNCTIONS)
    uuid = cancel_after_a_caught_failure(trial, worker, "strict")
    trial.ends(uuid, "canceled")
    assert [each["name"] for each in worker.of("step", uuid)] == ["skip", "refund"]
    assert "continues with its steps" not in worker.log()


@strict
def row_95_the_released_rule_warns_when_it_postpones_a_cancellation(trial):
    worker = trial.worker(functions=FUNCTIONS)
    trial.ends(cancel_after_a_caught_failure(trial, worker, "cancelable"), "completed")
    worker.logs(r"a canceled task of \W*cancelable\W* continues with its steps")


@strict
def row_95_a_replay_does_not_repeat_a_caught_failure_after_a_cancellation(trial):
    worker = trial.worker(functions=FUNCTIONS)
    uuid = trial.submit(saga(skipped_if_failed(effect("one")), wait("go")), function="strict", maxAttempts=5)
    respond(worker, uuid, "one", error="declined")
    suspended_on(trial, uuid, "go")
    worker.do("cancel", uuid=uuid)
    trial.ends(uuid, "canceled")
    assert prompts(worker, uuid) == ["one"]
    assert "refund" in saved(worker, uuid)


@strict
def row_95_a_cancellation_ends_a_handlers_own_retry_loop(trial):
    worker = trial.worker(functions=FUNCTIONS)
    uuid = trial.submit(saga({"do": "try", "steps": [effect("one")], "catch": {"step": [effect("one")]}}), function="strict")
    respond(worker, uuid, "one")
    worker.do("cancel", uuid=uuid)
    respond(worker, uuid, "one", error="not yet")
    trial.ends(uuid, "canceled")
    assert prompts(worker, uuid) == ["one"]
    assert "refund" in saved(worker, uuid)


@strict
def row_95_a_canceled_task_publishes_only_inside_uncancelable(trial):
    worker = trial.worker(functions=FUNCTIONS)
    inside, outside = ({"do": "publish", "name": name, "value": 7} for name in ("inside", "outside"))
    uuid = trial.submit(saga(wait("go"), then=[{"do": "uncancelable", "steps": [inside]}, outside]), function="strict")
    suspended_on(trial, uuid, "go")
    worker.do("cancel", uuid=uuid)
    trial.ends(uuid, "canceled")
    assert {"inside", "outside"} & set(saved(worker, uuid)) == {"inside"}


@strict
def row_95_awaiting_a_compensating_child_outside_uncancelable_raises_the_cancellation(trial):
    worker = trial.worker(functions=FUNCTIONS)
    child = {"do": "call", "name": "undo", "queue": trial.queue, "steps": [wait("never")]}
    start = {"do": "uncancelable", "steps": [{**child, "do": "start"}]}
    uuid = trial.submit(saga(wait("go"), then=[start, child]), function="strict", maxAttempts=1)
    suspended_on(trial, uuid, "go")
    worker.do("cancel", uuid=uuid)
    trial.ends(uuid, "canceled")
