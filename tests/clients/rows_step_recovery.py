"""Rows about the failures, cancellations and messages that generated programs don't reach."""

import pytest
from harness import Refused, until
from rows_steps import signal, step, suspended_on, wait
from step_model.driver import encode

BOTH = ["act", "strict"]
MARKER = "cancellation/branches"


def effect(name, **fields):
    return {"do": "effect", "name": name, "tag": name, **fields}


def receive(name):
    return {"do": "receive", "name": name, "topic": "chat"}


def listed(*steps):
    return {"do": "list", "steps": steps}


def refunded_on_cancel(*steps):
    return {"do": "try", "steps": [step("charge"), *steps], "catch": {"canceled": [{"do": "uncancelable", "steps": [step("refund")]}]}}


def prompts(worker, uuid):
    return [event["tag"] for event in worker.of("prompt", uuid)]


def respond(worker, uuid, tag, number=0, **response):
    """Waits for a call of an effect, and ends it if there is a response."""
    calls = until(lambda: [each for each in worker.of("prompt", uuid) if each["tag"] == tag][number:], f"a call of {tag}")
    if response:
        worker.do("respond", prompt=calls[0]["prompt"], **response)


def saved(worker, uuid):
    return [each["name"] for each in worker.do("steps", uuid=uuid) if each["source"] == "worker"]


def row_69_a_send_submits_its_task_and_gets_the_reply(trial):
    worker = trial.worker()
    chat = {"queue": trial.queue, "unique_key": "chat", "topic": "chat"}
    steps = [receive("a"), receive("b"), {"do": "reply", "name": "b", "value": 9}]
    with pytest.raises(Refused):
        worker.do("send", **chat, value=0)
    [uuid] = {worker.do("send", **chat, value=1, steps=steps, idempotency_key=trial.queue)["uuid"] for _ in range(2)}
    assert suspended_on(trial, uuid, "b") == {"a": 1}
    assert worker.do("send", **chat, value=2, steps=steps, timeout_s=30) == {"uuid": uuid, "reply": 9}


def row_69_unread_messages_and_signals_pass_to_the_next_task(trial):
    rest = listed(receive("a"), receive("b"), wait("early"), wait("late"), wait("read", timeout_s=1))
    following = {"do": "continue", "queue": trial.queue, "unique_key": "chat", "steps": [rest]}
    uuid = trial.submit(receive("a"), wait("read"), effect("charge"), following, uniqueKey="chat")
    signal(trial, uuid, "read", 4)
    signal(trial, uuid, "early", 5)
    worker = trial.worker()
    for value in (1, 2, 3):
        worker.do("send", uuid=uuid, topic="chat", value=value)
    respond(worker, uuid, "charge")
    signal(trial, uuid, "late", 6)
    respond(worker, uuid, "charge", value=0)
    assert trial.result(trial.ends(uuid)["nextUuid"]) == [2, 3, 5, 6, "timeout"]


def row_70_values_and_progress_are_readable(trial):
    worker = trial.worker()
    one, two, total = ({"do": "publish", "name": name, "value": n} for n, name in enumerate(["at-9", "at-10", "total"]))
    uuid = trial.submit(one, two, {"do": "report", "times": 3, "s": 0}, wait("go"), total, uniqueKey="import")
    suspended_on(trial, uuid, "go")
    assert int(trial.task(uuid)["task"]["progress"]["done"]) == 3
    assert saved(worker, uuid) == ["at-9", "at-10"]
    assert worker.do("value", queue=trial.queue, unique_key="import", name="at-", prefix=True, timeout_s=30) == 1
    awaited = worker.begin("value", uuid=uuid, name="total", timeout_s=30)
    signal(trial, uuid, "go", 1)
    trial.ends(uuid)
    assert awaited() == worker.do("value", uuid=uuid, name="total", timeout_s=30) == 2
    with pytest.raises(Refused):
        worker.do("value", uuid=uuid, name="other", timeout_s=600)


def row_71_a_long_step_sees_the_cancellation_and_is_saved(trial):
    worker = trial.worker(functions=BOTH, lease_s=6)
    uuid = trial.submit(refunded_on_cancel(effect("pack", until_cancel=True), step("ship")), function="strict")
    respond(worker, uuid, "pack", value=1)
    worker.do("cancel", uuid=uuid)
    trial.ends(uuid, "canceled")
    assert saved(worker, uuid) == ["charge", "pack", MARKER, "refund"]


def row_71_a_canceled_dead_task_compensates_unless_forced(trial):
    worker = trial.worker(functions=BOTH)
    for policy, force in (({}, False), ({"max_attempts": 1}, False), ({}, True)):
        uuid = trial.submit(refunded_on_cancel(effect("ship", **policy)), function="strict", maxAttempts=1)
        respond(worker, uuid, "ship", error="no stock")
        trial.ends(uuid, "dead")
        worker.do("cancel", uuid=uuid, force=force)
        trial.ends(uuid, "canceled")
        assert saved(worker, uuid) == (["charge"] if force else ["charge", MARKER, "refund"])


def row_71_a_child_compensates_before_its_parent(trial):
    worker = trial.worker(functions=BOTH)
    steps = [refunded_on_cancel(wait("never"))]
    call = {"do": "call", "name": "ship", "queue": trial.queue, "function": "strict", "steps": steps}
    parent = trial.submit(refunded_on_cancel(call), function="strict")
    child = until(lambda: worker.of("step")[1:], "the child's charge")[0]["task"]
    worker.do("cancel", uuid=parent)
    trial.ends(parent, "canceled")
    worker.wait("ended", parent)
    assert [each["task"] for each in worker.of("step") if each["name"] == "refund"] == [child, parent]


def row_72_a_stopping_worker_starts_no_new_step(trial):
    worker = trial.worker(grace_s=600)
    uuid = trial.submit(effect("one"), effect("two"))
    respond(worker, uuid, "one")
    worker.process.terminate()
    worker.logs("stopping")
    worker.begin("respond", prompt=worker.wait("prompt")["prompt"], value=1)
    assert worker.ended() == 0
    assert prompts(worker, uuid) == ["one"]
    assert trial.history(uuid) == ["submitted", "claimed", "released"]


def row_73_a_caught_step_fails_at_most_max_attempts_times(trial):
    worker = trial.worker()
    fallback = {"do": "try", "steps": [effect("quote")], "catch": {"step": [step("default", 7)]}}
    uuid = trial.submit(listed(fallback, *map(wait, "abc")), maxAttempts=2)
    for number, name in enumerate("abc"):
        if number < 2:
            respond(worker, uuid, "quote", number, error="no quote")
        suspended_on(trial, uuid, name)
        signal(trial, uuid, name, number)
    assert trial.result(uuid) == [7, 0, 1, 2]


def row_73_a_requeue_finishes_an_interrupted_compensation(trial):
    worker = trial.worker()
    saga = {"do": "try", "steps": [effect("ship")], "catch": {"step": [effect("refund")]}, "if_last": True}
    uuid = trial.submit(saga, maxAttempts=2)
    for number in range(2):
        respond(worker, uuid, "ship", number, error="no stock")
    respond(worker, uuid, "refund")
    worker.kill()
    trial.call("CleanUpTimedOut", queue=trial.queue, atTime=2**62)
    trial.ends(uuid, "dead")
    trial.call("RequeueTasks", target={"filter": {"queue": trial.queue, "uuids": [uuid]}})
    worker = trial.worker()
    respond(worker, uuid, "refund", value=7)
    assert trial.result(uuid) == 7


def row_74_a_patch_applies_only_ahead_of_a_task(trial):
    trial.worker()
    uuid = trial.submit(step("a"), {"do": "fail_first", "times": 1}, maxAttempts=1)
    trial.ends(uuid, "dead")
    behind, ahead = ({"do": "patched", "name": name} for name in ("behind", "ahead"))
    deployed = encode({"steps": [listed(behind, step("a"), ahead, step("b"), wait("end"))]})
    trial.call("UpdateTask", uuid=uuid, queue=trial.queue, currentState="dead", newState="submitted", payload=deployed)
    suspended_on(trial, uuid, "end")
    signal(trial, uuid, "end", 2)
    assert trial.result(uuid) == [False, 1, True, 1, 2]


def row_82_a_signal_wins_a_race_after_earlier_messages_and_before_later_ones(trial):
    races = [{"do": "race", "name": f"race-{n}", "of": [wait("done"), receive(f"message-{n}")]} for n in range(3)]
    uuid, client = trial.submit(listed(*races)), trial.adapter()
    for value in (1, 2):
        client.do("send", uuid=uuid, topic="chat", value=value)
    signal(trial, uuid, "done", 3)
    client.do("send", uuid=uuid, topic="chat", value=4)
    trial.worker()
    assert [race[:2] for race in trial.result(uuid)] == [["message-0", 1], ["message-1", 2], ["done", 3]]
