"""Rows about handlers that compensate after a cancellation."""

from features import server_rule
from harness import Adapter, Trial, until
from rows_step_recovery import MARKER, effect, prompts, respond, saved
from rows_steps import signal, step, suspended_on, wait
from step_model.driver import encode

FUNCTIONS = ["act", "strict"]
REFUND = {"do": "uncancelable", "steps": [step("refund")]}


def skipped_if_failed(each):
    return {"do": "try", "steps": [each], "catch": {"step": [step("skip")]}}


def saga(*steps, then=()):
    return {"do": "try", "steps": steps, "catch": {"canceled": [REFUND, *then]}, "rethrow": True}


def row_95_only_uncancelable_starts_steps_after_a_cancellation(trial):
    worker = trial.worker(functions=FUNCTIONS)
    steps = skipped_if_failed(effect("one", max_attempts=1)), effect("two"), step("three")
    uuid = trial.submit(saga(*steps, then=[step("notify")]), function="strict")
    respond(worker, uuid, "one", error="declined")
    respond(worker, uuid, "two")
    worker.do("cancel", uuid=uuid)
    respond(worker, uuid, "two", value=2)
    trial.ends(uuid, "canceled")
    assert [each["name"] for each in worker.of("step", uuid)] == ["skip", "refund"]
    assert "continues with its steps" not in worker.log()


class LenientAttempt:
    """Makes the calls of a 0.7.0 worker with `handles_cancel=True`, for a new task with these steps."""

    def __init__(self, trial, *steps):
        self.trial, self.uuid = trial, trial.submit(*steps, function="strict")
        trial.call("GetNextTask", queue=trial.queue, currentState="submitted", overrideTimeout="600")

    def call(self, method, **fields):
        return self.trial.call(method, uuid=self.uuid, attempt=1, **fields)

    def cancel(self):
        self.trial.call("CancelTask", uuid=self.uuid, queue=self.trial.queue)

    def begin(self, name, on_cancel="ALWAYS", **fields):
        return self.call("BeginStep", name=name, onCancel=f"ON_CANCEL_{on_cancel}", **fields)

    def step(self, name, on_cancel="ALWAYS", **fields):
        assert self.begin(name, on_cancel, **fields)["step"]["source"] == "pending"
        self.call("SaveStep", name=name, value=encode(1), order="STEP_ORDER_SEQUENTIAL")

    def fail(self, name):
        self.begin(name)
        failure = {"errorType": "Error", "message": "declined", "count": 1}
        self.call("SaveStep", name=name, failure=failure, retry={"maxAttempts": 1}, order="STEP_ORDER_SEQUENTIAL")

    def mark(self, name):
        self.call("SaveStep", name=name, value=encode(True), isMarker=True, order="STEP_ORDER_OPTIONAL")

    def suspend(self, name, on_cancel):
        self.call("SuspendTask", waits=[{"name": name, "onCancel": f"ON_CANCEL_{on_cancel}"}], order="STEP_ORDER_SEQUENTIAL")


def row_95_a_compensation_that_the_lenient_rule_suspended_resumes(trial):
    undo = [step("release"), wait("go"), {"do": "patched", "name": "patch"}, wait("end"), step("refund")]
    program = {"do": "try", "steps": [step("charge"), step("ship")], "catch": {"canceled": [{"do": "uncancelable", "steps": undo}]}}
    uuids = []
    for markers in [], ["branches"], ["branches", "unprotected"]:
        old = LenientAttempt(trial, program)
        old.step("charge")
        old.cancel()
        assert old.begin("ship")["step"]["source"] == "canceled"
        for marker in markers:
            old.mark(f"cancellation/{marker}")
        old.step("release", "RAISE")
        old.suspend("go", "RAISE")
        uuids.append(old.uuid)

    worker = trial.worker(functions=FUNCTIONS)
    for uuid in uuids:
        signal(trial, uuid, "go", 1)
        # A marker that counted as a later step would make the patch false.
        assert suspended_on(trial, uuid, "end")["patch"] is True
        signal(trial, uuid, "end", 1)
        trial.ends(uuid, "canceled")
        assert [each["name"] for each in worker.of("step", uuid)] == ["refund"]


def row_95_a_task_that_caught_an_error_under_the_lenient_rule_compensates(trial):
    uuids = []
    for is_protected in False, True:
        old = LenientAttempt(trial, saga(skipped_if_failed(effect("one", max_attempts=1)), wait("go"), step("ship")))
        old.fail("one")
        old.step("skip", caught=[{"name": "one", "isProtected": is_protected}])
        old.suspend("go", "ALWAYS")
        uuids.append(old.uuid)

    worker = trial.worker(functions=FUNCTIONS)
    for uuid in uuids:
        worker.do("cancel", uuid=uuid)
        trial.ends(uuid, "canceled")
        assert (prompts(worker, uuid), saved(worker, uuid)) == ([], ["skip", MARKER, "refund"])


@server_rule()
def row_95_a_cancellation_that_the_lenient_rule_postponed_warns_and_is_then_delivered(trial):
    old = LenientAttempt(trial, saga(skipped_if_failed(effect("one", max_attempts=1)), step("ship")))
    old.fail("one")
    old.step("skip", caught=[{"name": "one"}])
    old.cancel()
    [warning] = old.begin("ship")["warnings"]
    assert warning.startswith('a canceled task of "strict" continues with its steps')
    old.call("FailTask", retryAfter=1)

    worker = trial.worker(functions=FUNCTIONS)
    trial.ends(old.uuid, "canceled")
    assert saved(worker, old.uuid) == ["skip", MARKER, "refund"]


def row_95_a_replay_does_not_repeat_a_caught_failure_after_a_cancellation(trial):
    worker = trial.worker(functions=FUNCTIONS)
    uuid = trial.submit(saga(skipped_if_failed(effect("one")), wait("go")), function="strict", maxAttempts=5)
    respond(worker, uuid, "one", error="declined")
    suspended_on(trial, uuid, "go")
    worker.do("cancel", uuid=uuid)
    trial.ends(uuid, "canceled")
    assert prompts(worker, uuid) == ["one"]
    assert "refund" in saved(worker, uuid)


def row_95_a_cancellation_ends_a_handlers_own_retry_loop(trial):
    worker = trial.worker(functions=FUNCTIONS)
    uuid = trial.submit(saga({"do": "try", "steps": [effect("one")], "catch": {"step": [effect("one")]}}), function="strict")
    respond(worker, uuid, "one")
    worker.do("cancel", uuid=uuid)
    respond(worker, uuid, "one", error="not yet")
    trial.ends(uuid, "canceled")
    assert prompts(worker, uuid) == ["one"]
    assert "refund" in saved(worker, uuid)


def row_95_a_canceled_task_publishes_only_inside_uncancelable(trial):
    worker = trial.worker(functions=FUNCTIONS)
    inside, outside = ({"do": "publish", "name": name, "value": 7} for name in ("inside", "outside"))
    uuid = trial.submit(saga(wait("go"), then=[{"do": "uncancelable", "steps": [inside]}, outside]), function="strict")
    suspended_on(trial, uuid, "go")
    worker.do("cancel", uuid=uuid)
    trial.ends(uuid, "canceled")
    assert {"inside", "outside"} & set(saved(worker, uuid)) == {"inside"}


def row_95_awaiting_a_compensating_child_outside_uncancelable_raises_the_cancellation(trial):
    worker = trial.worker(functions=FUNCTIONS)
    child = {"do": "call", "name": "undo", "queue": trial.queue, "steps": [wait("never")]}
    start = {"do": "uncancelable", "steps": [{**child, "do": "start"}]}
    uuid = trial.submit(saga(wait("go"), then=[start, child]), function="strict", maxAttempts=1)
    suspended_on(trial, uuid, "go")
    worker.do("cancel", uuid=uuid)
    trial.ends(uuid, "canceled")


def has_only_compensated(trial: Trial, worker: Adapter, uuid: str, calls: int) -> None:
    until(lambda: trial.state(uuid) == "canceled" or len(prompts(worker, uuid)) > calls, "the effect of the cancellation")
    assert len(prompts(worker, uuid)) == calls
    assert "refund" in saved(worker, uuid)


def release_after_a_caught_failure(trial: Trial, cancels_first: bool, **policy: int) -> None:
    """A stopping worker must report the failure without beginning the next step."""
    old = trial.worker(functions=FUNCTIONS, grace_s=600)
    # A handler may learn of the shutdown only some steps after the log shows it.
    steps = [{"do": "try", "steps": [effect(f"try-{number}", **policy)], "catch": {"step": []}} for number in range(100)]
    uuid = trial.submit(saga(*steps), function="strict", maxAttempts=5)
    respond(old, uuid, "try-0")
    if cancels_first:
        trial.call("CancelTask", uuid=uuid, queue=trial.queue)
    old.process.terminate()
    old.logs("stopping")
    failed = 0
    while old.process.poll() is None:
        for prompt in old.of("prompt")[failed:]:
            old.begin("respond", prompt=prompt["prompt"], error="declined")
            failed += 1
        until(lambda failed=failed: old.of("prompt")[failed:] or old.process.poll() is not None, "a further step or the exit")
    assert sum("failure" in each for each in trial.call("GetSteps", uuid=uuid)["steps"]) == failed
    if not cancels_first:
        trial.call("CancelTask", uuid=uuid, queue=trial.queue)
    has_only_compensated(trial, trial.worker(functions=FUNCTIONS), uuid, calls=0)


def row_95_a_step_that_a_stopping_worker_skipped_does_not_begin_after_an_earlier_cancellation(trial: Trial) -> None:
    release_after_a_caught_failure(trial, cancels_first=True, max_attempts=1)


def row_95_a_step_that_a_stopping_worker_skipped_does_not_begin_after_a_later_cancellation(trial: Trial) -> None:
    release_after_a_caught_failure(trial, cancels_first=False)


def row_99_a_throttled_step_is_not_retried_after_a_cancellation(trial: Trial) -> None:
    worker = trial.worker(functions=FUNCTIONS)
    for policy in ({}, {"max_attempts": 3}):
        uuid = trial.submit(saga(effect("one", throttles=True, **policy)), function="strict")
        respond(worker, uuid, "one", error="too many requests")
        until(lambda uuid=uuid: trial.task(uuid)["task"].get("notBefore"), "the delay")
        worker.do("cancel", uuid=uuid)
        has_only_compensated(trial, worker, uuid, calls=1)


def row_99_a_throttled_step_whose_error_was_caught_is_not_retried_after_a_cancellation(trial: Trial) -> None:
    worker = trial.worker(functions=FUNCTIONS)
    uuid = trial.submit(saga(skipped_if_failed(effect("one", throttles=True)), wait("go")), function="strict", maxAttempts=5)
    respond(worker, uuid, "one", error="too many requests")
    suspended_on(trial, uuid, "go")
    worker.do("cancel", uuid=uuid)
    has_only_compensated(trial, worker, uuid, calls=1)


def row_99_steps_that_exceed_the_time_limit_are_not_retried_after_a_cancellation(trial: Trial) -> None:
    worker = trial.worker(functions=FUNCTIONS, time_limit_s=3)
    hung = [effect("one", cooperative=True), effect("two", cooperative=True, max_attempts=3)]
    uuid = trial.submit(saga({"do": "together", "steps": hung, "settles": True}), function="strict", maxAttempts=5)
    until(lambda: len(prompts(worker, uuid)) == 2, "both steps")
    worker.do("cancel", uuid=uuid)
    has_only_compensated(trial, worker, uuid, calls=2)


@server_rule()
def row_100_a_submit_waits_behind_a_canceled_task(trial: Trial) -> None:
    worker = trial.worker(functions=FUNCTIONS, concurrency=2)
    undo = {"do": "uncancelable", "steps": [effect("undo"), wait("undone")]}
    old = trial.submit(saga(wait("go"), then=[undo]), function="strict", uniqueKey=trial.queue)
    suspended_on(trial, old, "go")
    worker.do("cancel", uuid=old)
    respond(worker, old, "undo")
    new = trial.submit(step("new", 2), function="strict", uniqueKey=trial.queue)
    assert new != old
    respond(worker, old, "undo", value=1)
    suspended_on(trial, old, "undone")
    assert trial.submit(step("duplicate", 3), function="strict", uniqueKey=trial.queue) == new
    assert not worker.of("begun", new)
    for queue in (trial.queue, ""):
        found = trial.call("GetTask", queue=queue, uniqueKey=trial.queue)["task"]
        assert found["uuid"] == new, "a cancellation by key would miss the new task"
    signal(trial, old, "undone", 1)
    trial.ends(old, "canceled")
    assert trial.result(new) == 2


@server_rule()
def row_100_a_submit_does_not_merge_into_a_canceled_task_that_waits_for_a_worker(trial: Trial) -> None:
    worker = trial.worker(functions=FUNCTIONS)
    for mode in ("KEEP", "REPLACE", "DEBOUNCE"):
        old = trial.submit(saga(wait("go")), function="strict", uniqueKey=mode)
        suspended_on(trial, old, "go")
        trial.call("SetQueue", queue=trial.queue, paused=True)
        worker.do("cancel", uuid=old)
        new = trial.submit(step("new", 2), function="strict", uniqueKey=mode, uniqueMode=f"UNIQUE_MODE_{mode}")
        assert new != old
        trial.call("SetQueue", queue=trial.queue, paused=False)
        trial.ends(old, "canceled")
        assert [each["name"] for each in worker.of("step", old)] == ["refund"]
        assert trial.result(new) == 2
