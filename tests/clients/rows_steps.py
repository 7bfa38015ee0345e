"""Rows of the contract about durable steps."""

import base64
import json

import pytest
from harness import Refused, until
from rows_limits import limit, use


def step(name, value=1, **fields):
    return {"do": "step", "name": name, "value": value, **fields}


def wait(name, **fields):
    return {"do": "wait_signal", "name": name, **fields}


def returns(value):
    return [{"do": "return", "value": value}]


def signal(trial, uuid, name, value):
    trial.call("SignalTask", uuid=uuid, name=name, value=base64.b64encode(json.dumps(value).encode()).decode())


def suspended_on(trial, uuid, name):
    """Waits until the task is suspended on a name. Returns its values."""

    def check():
        found = trial.call("GetSteps", uuid=uuid)
        return any(each["name"] == name and each.get("isAwaited") for each in found.get("waits", [])) and found

    steps = until(check, f"a suspension on {name}").get("steps", [])
    return {each["name"]: json.loads(base64.b64decode(each.get("value", "")) or "null") for each in steps}


def ran(worker, uuid):
    """Returns the names of the steps whose functions ran, once the handler has returned."""
    worker.wait("ended", uuid)
    return [event["name"] for event in worker.of("step", uuid)]


def row_44_a_saved_step_does_not_run_again(trial):
    gate = trial.gate()
    gate.reject_streams()
    for transport, address in (("stream", trial.address), ("calls", gate.address)):
        queue = f"{trial.queue}-{transport}"
        worker = trial.worker(address, queue=queue)
        uuid = trial.submit(step("a"), {"do": "fail_first", "times": 1}, step("b", {"x": [1, None]}), queue=queue)
        assert trial.result(uuid) == {"x": [1, None]}
        assert ran(worker, uuid) == ["a", "b"]
        assert worker.of("step")[0]["key"] == f"{uuid}/a"


def row_45_a_waiting_task_uses_no_slot_and_no_attempt(trial):
    worker = trial.worker()
    uuid = trial.submit(step("a", "ü"), wait("one"), wait("two"), maxAttempts=1, uniqueKey="order-7")
    assert suspended_on(trial, uuid, "one") == {"a": "ü"}
    trial.ends(trial.submit())
    assert worker.do("signal", queue=trial.queue, unique_key="order-7", name="two", value=2) is True
    assert worker.do("signal", uuid=uuid, name="two", value=3) is False
    assert worker.do("signal", uuid=uuid, name="one", value=1) is True
    assert trial.result(uuid) == 2
    assert ran(worker, uuid) == ["a"]
    with pytest.raises(Refused):
        worker.do("signal", uuid=uuid, name="three", value=3)


def row_45_a_signal_during_the_run_is_not_lost(trial):
    worker = trial.worker()
    uuid = trial.submit({"do": "wait"}, wait("one"))
    worker.wait("begun", uuid)
    signal(trial, uuid, "one", 1)
    worker.do("go")
    assert trial.result(uuid) == 1
    assert trial.task(uuid)["task"]["attempt"] == "1"


def row_45_sleeps_and_timeouts_resume_the_task(trial):
    trial.worker()
    uuid = trial.submit({"do": "sleep", "name": "nap", "s": 1}, wait("never", timeout_s=1), maxAttempts=1)
    assert trial.result(uuid) == "timeout"
    assert trial.task(uuid)["task"]["attempt"] == "3"


def row_45_a_suspension_reports_the_attempts_usage(trial):
    tokens = limit(trial, "tokens", unit="tokens", amount=10_000, per=3600)
    trial.worker()
    suspended_on(trial, trial.submit({"do": "use", "tokens": 700}, wait("one"), costs={"tokens": 4000}), "one")
    assert use(trial, tokens)["spent"] == 700


def row_46_children_return_their_results_or_errors(trial):
    trial.worker()
    call = {"do": "call", "name": "child", "queue": trial.queue}
    assert trial.result(trial.submit({**call, "steps": returns(7)})) == 7
    many = {"do": "call_all", "name": "page", "queue": trial.queue, "children": [returns(n) for n in (5, 6, 7)]}
    assert trial.result(trial.submit(many)) == [5, 6, 7]
    assert suspended_on(trial, trial.submit(many, wait("end")), "end") == {"page/0": 5, "page/1": 6, "page/2": 7}
    failing = trial.submit({**call, "steps": [{"do": "fail", "text": "no mail", "cause": "no route"}]}, maxAttempts=25)
    assert "no mail" in trial.ends(failing, "dead")["task"]["lastError"]


def row_47_first_saves_the_earliest_value_as_its_winner(trial):
    race = {"do": "first", "name": "race", "signals": ["a", "b"]}
    early, late = trial.submit(race, wait("end")), trial.submit(race)
    signal(trial, early, "b", 2)
    signal(trial, early, "a", 1)
    trial.worker()
    assert suspended_on(trial, early, "end")["race"] == "b"
    suspended_on(trial, late, "b")
    signal(trial, late, "b", 2)
    assert trial.result(late) == {"name": "b", "value": 2}


def row_48_a_suspension_waits_for_running_steps(trial):
    worker = trial.worker()
    uuid = trial.submit({"do": "together", "steps": [step("slow", s=0.5), wait("one", after_s=0.2)]})
    assert suspended_on(trial, uuid, "one") == {"slow": 1}
    signal(trial, uuid, "one", 2)
    assert trial.result(uuid) == [1, 2]
    assert ran(worker, uuid) == ["slow"]


def row_48_a_swallowed_suspension_still_suspends(trial):
    worker = trial.worker()
    returning = trial.submit(wait("one", swallow=True), *returns(7), maxAttempts=1)
    stepping = trial.submit(wait("one", swallow=True), step("later", 7), maxAttempts=1)
    trial.ends(trial.submit())
    for uuid in (returning, stepping):
        assert suspended_on(trial, uuid, "one") == {}
        assert not worker.of("step", uuid)
        signal(trial, uuid, "one", 1)
        assert trial.result(uuid) == 7


def row_49_misuse_makes_the_task_dead_immediately(trial):
    twice = trial.submit(step("page"), step("page"), maxAttempts=25)
    large = trial.submit(step("large", "x" * 300_000), maxAttempts=25)
    mistyped = trial.submit(wait("one"), maxAttempts=25)
    signal(trial, mistyped, "one", "not a number")
    errors = {twice: "page-", large: "large", mistyped: "--from-step"}
    for forged in (step("pay"), {"do": "sleep", "name": "pay", "s": 600}):
        uuid = trial.submit(forged, maxAttempts=25)
        signal(trial, uuid, "pay", 1)
        errors[uuid] = "--from-step"
    trial.worker()
    for uuid, text in errors.items():
        task = trial.ends(uuid, "dead")["task"]
        assert task["attempt"] == "1"
        assert text in task["lastError"]
