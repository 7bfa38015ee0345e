"""Rows of the contract about concurrent submits, which share a SubmitEach message."""

import base64
import json
import time

from grpc import StatusCode
from harness import until

SUBMITS = 20


def slow_gate(trial):
    """A gate that delays every call, so that submits overlap."""
    gate = trial.gate()
    gate.refuse = lambda call: time.sleep(0.1)
    return gate


def numbered(queue, number, **fields):
    return {"function": "act", "arguments": {"steps": [{"do": "return", "value": number}]}, "queue": queue, **fields}


def number_of(trial, outcome):
    assert "ok" in outcome, outcome
    return json.loads(base64.b64decode(trial.task(outcome["ok"])["task"]["payload"]))["steps"][0]["value"]


def submit_until_shared(trial, adapter, gate):
    """Submits concurrently until a message is shared, and checks that each submit creates its own task exactly once."""
    uuids = []

    def submit():
        outcomes = adapter.do("submit_concurrently", submits=[numbered(trial.queue, n) for n in range(SUBMITS)])
        assert [number_of(trial, outcome) for outcome in outcomes] == list(range(SUBMITS))
        uuids.extend(outcome["ok"] for outcome in outcomes)
        return gate.of("SubmitEach")

    until(submit, "a shared message")
    assert int(trial.call("GetTaskStateCounts", queue=trial.queue)["count"]) == len(uuids)


def shared_submits(gate):
    return [submit for call in gate.of("SubmitEach") for request in call.requests for submit in request.submits]


def row_54_concurrent_submits_share_messages(trial):
    gate = slow_gate(trial)
    adapter = trial.adapter(gate.address)
    adapter.do("submit", **numbered(f"{trial.queue}-alone", 0))
    assert [call.method for call in gate.calls] == ["SubmitTask"]
    submit_until_shared(trial, adapter, gate)
    keys = [submit.key for submit in shared_submits(gate)] + [call.key for call in gate.of("SubmitTask")]
    assert all(keys)
    assert len(set(keys)) == len(keys)


def row_54_generated_idempotency_keys_ascend(trial):
    gate = trial.gate()
    adapter = trial.adapter(gate.address)
    for number in range(8):
        adapter.do("submit", **numbered(trial.queue, number))
        # Keys from the same millisecond may have any order.
        time.sleep(0.002)
    keys = [call.key for call in gate.of("SubmitTask")]
    assert len(set(keys)) == 8
    assert keys == sorted(keys)


def row_54_each_shared_submit_has_its_own_error(trial):
    gate = slow_gate(trial)
    adapter = trial.adapter(gate.address)
    full = f"{trial.queue}-full"
    taken = trial.submit(queue=full)
    trial.call("SetQueue", queue=full, maxWaiting=1)
    wrong = {
        "invalid": numbered("x" * 256, 0),
        "exists": numbered(trial.queue, 0, uuid=taken),
        "full": numbered(full, 0),
    }
    submits = [numbered(trial.queue, number) for number in range(SUBMITS)]
    middle = SUBMITS // 2

    def submit():
        outcomes = adapter.do("submit_concurrently", submits=[*submits[:middle], *wrong.values(), *submits[middle:]])
        errors = [outcomes.pop(middle) for _ in wrong]
        assert [error.get("error", {}).get("kind") for error in errors] == list(wrong), errors
        assert [number_of(trial, outcome) for outcome in outcomes] == list(range(SUBMITS))
        return any(shared.task.queue == full for shared in shared_submits(gate))

    until(submit, "a shared message with a rejected submit")


def are_retried_alone(gate):
    assert {submit.key for submit in shared_submits(gate)} <= {call.key for call in gate.of("SubmitTask")}


def row_55_a_lost_response_to_a_shared_message_makes_no_second_task(trial):
    gate = slow_gate(trial)
    gate.lose = lambda call: StatusCode.UNAVAILABLE if call.method == "SubmitEach" else None
    submit_until_shared(trial, trial.adapter(gate.address), gate)
    are_retried_alone(gate)


def row_55_a_shared_submit_with_an_unknown_outcome_is_retried(trial):
    gate = slow_gate(trial)

    def forget(response):
        for result in response.results:
            result.Clear()
            result.code = StatusCode.UNKNOWN.value[0]

    gate.change_results = forget
    submit_until_shared(trial, trial.adapter(gate.address), gate)
    are_retried_alone(gate)


def row_55_a_gateway_that_rejects_shared_messages_receives_no_more(trial):
    for code in (StatusCode.UNIMPLEMENTED, StatusCode.PERMISSION_DENIED):
        gate = trial.gate()
        gate.refuse = lambda call, code=code: code if call.method == "SubmitEach" else time.sleep(0.1)
        adapter = trial.adapter(gate.address)

        def submit(adapter=adapter, gate=gate):
            outcomes = adapter.do("submit_concurrently", submits=[numbered(trial.queue, n) for n in range(SUBMITS)])
            assert [number_of(trial, outcome) for outcome in outcomes] == list(range(SUBMITS))
            return len(gate.of("SubmitEach"))

        rejected = until(submit, "a shared message")
        assert submit() == rejected, code
