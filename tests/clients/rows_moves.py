"""Rows of the contract about pipelines: named states, and moves between stages."""

import base64
import json
import time
from typing import Any

import grpc
from features import needs
from harness import Trial, until
from rows_batches import submit as submit_item
from rows_limits import limit, use
from rows_lookups import claimed, listed
from rows_steps import returns, signal, step, wait
from rows_task_logs import log, logging_worker
from rows_tasks import BLOCK, WAIT

from corndogs_client._proto import corndogs_pb2 as pb

# A JavaScript number cannot represent it.
PRIORITY = str(2**53 + 1)


def move(state: str, **fields: Any) -> dict[str, Any]:
    return {"do": "move", "state": state, **fields}


def arrived(trial: Trial, uuid: str, state: str) -> dict[str, Any]:
    return trial.ends(uuid, state)["task"]


@needs("moves")
def row_106_tasks_are_submitted_to_and_claimed_from_a_state(trial: Trial) -> None:
    other, worker = trial.submit(), trial.worker(state="new")
    steps = [{"do": "next", "queue": trial.queue, "state": "paid"}]
    trial.ends(worker.do("submit", function="act", arguments={"steps": steps}, queue=trial.queue, state="new"))
    assert trial.state(other) == "submitted"
    assert trial.call("GetTaskStateCounts", queue=trial.queue)["stateCounts"] == {"submitted": "1", "paid": "1"}


@needs("moves")
def row_106_the_function_of_a_stage_gets_tasks_of_any_name(trial: Trial) -> None:
    trial.worker(stage="paid")
    named = trial.submit(*returns(7), function="charge", currentState="paid")
    payload = base64.b64encode(json.dumps({"steps": returns(8)}).encode()).decode()
    unnamed = trial.call("SubmitTask", queue=trial.queue, currentState="paid", payload=payload, keepResult=True)["task"]["uuid"]
    assert [trial.result(named), trial.result(unnamed)] == [7, 8]


@needs("moves")
def row_107_a_move_keeps_or_replaces_payload_and_priority(trial: Trial) -> None:
    trial.worker(state="new")
    kept = trial.submit(move("paid"), currentState="new", priority=PRIORITY)
    replaced = trial.submit(move("paid", steps=returns(7), priority=0), currentState="new", priority=5)
    for uuid, steps, priority in (kept, [move("paid")], PRIORITY), (replaced, returns(7), "0"):
        task = arrived(trial, uuid, "paid")
        assert (json.loads(base64.b64decode(task["payload"])), task.get("priority", "0")) == ({"steps": steps}, priority)
        assert (task["attempt"], task.get("failedAttempts", "0")) == ("1", "0")


@needs("moves")
def row_107_a_move_keeps_a_priority_that_has_changed_during_the_attempt(trial: Trial) -> None:
    worker, uuid = trial.worker(), trial.submit(WAIT, move("paid"), priority=1)
    until(lambda: trial.task(uuid).get("isInFlight"), "the claim")
    trial.call("UpdateTasks", target={"filter": {"uuids": [uuid]}, "includeInFlight": True}, priority=9)
    worker.do("go")
    assert arrived(trial, uuid, "paid")["priority"] == "9"


def row_107_an_outcome_after_an_operators_move_changes_nothing(trial: Trial) -> None:
    gate = trial.gate()
    worker, uuid = trial.worker(gate.address), trial.submit({"do": "stay"})
    until(lambda: trial.task(uuid).get("isInFlight"), "the claim")
    trial.call("UpdateTask", uuid=uuid, newState="on-hold")
    worker.do("go")
    trial.ends(trial.submit())
    assert trial.state(uuid) == "on-hold"
    assert not gate.of("FailTask")
    assert not any(act.HasField("fail") for act in gate.acts())


@needs("moves")
def row_107_a_batch_moves_each_task_separately(trial: Trial) -> None:
    moved, completed = submit_item(trial, 1, "move"), submit_item(trial, 2)
    trial.worker(batch_size=2, linger_s=600)
    arrived(trial, moved, "paid")
    assert trial.result(completed) == 4


@needs("moves")
def row_107_an_invalid_move_is_not_retried(trial: Trial) -> None:
    trial.worker()
    for state, error in {"": "empty", "submitted-working": "working state", "completed": "not a stage"}.items():
        task = arrived(trial, trial.submit(move(state), maxAttempts=25), "dead")
        assert task["attempt"] == "1"
        assert error in task["lastError"]


@needs("moves")
def row_108_a_move_reports_its_usage_and_is_a_success_for_its_log(trial: Trial) -> None:
    tokens = limit(trial, "tokens", unit="tokens", amount=10_000, per=3600)
    worker = logging_worker(trial, "failed")
    uuid = trial.submit(log("line"), WAIT, {"do": "use", "tokens": 700}, move("paid"), costs={"tokens": 4000})
    trial.await_log(uuid, "line 0", attempt=1)
    worker.do("go")
    arrived(trial, uuid, "paid")
    until(lambda: not trial.log(uuid, attempt=1), "the deletion of the log")
    assert (use(trial, tokens)["reserved"], use(trial, tokens)["spent"]) == (0, 700)


@needs("moves")
def row_108_the_next_stage_gets_unread_signals_but_no_steps(trial: Trial) -> None:
    packing = [{"do": "together", "steps": [step("a", 2), wait("read", timeout_s=1), wait("unread")]}]
    uuid = trial.submit(step("a", 1), wait("read"), move("paid", steps=packing))
    signal(trial, uuid, "read", 3)
    signal(trial, uuid, "unread", 4)
    trial.worker()
    trial.worker(stage="paid")
    assert trial.result(uuid) == [2, "timeout", 4]


@needs("moves")
def row_109_a_move_whose_response_is_lost_is_applied_once(trial: Trial) -> None:
    gate, lost = trial.gate(), []

    def lose_first() -> bool:
        if lost or trial.state(uuid) != "paid":
            return False
        # A second application would undo this.
        lost.append(trial.call("UpdateTask", uuid=uuid, newState="shipped"))
        return True

    def keys() -> list[str]:
        return [each.key for each in (*gate.of("UpdateTask"), *(act for act in gate.acts() if act.HasField("update")))]

    gate.lose = lambda call: grpc.StatusCode.UNAVAILABLE if call.method == "UpdateTask" and lose_first() else None
    gate.answer = lambda response: pb.WorkResponse(is_leaving=True) if keys() and response.answers and lose_first() else response
    uuid = trial.submit(move("paid"))
    worker = trial.worker(gate.address)
    until(lambda: len(keys()) > 1, "the resent move")
    trial.ends(trial.submit())
    assert (trial.state(uuid), len(worker.of("begun", uuid))) == ("shipped", 1)
    assert len(set(keys())) == 1
    assert keys()[0]


@needs("moves")
def row_109_a_move_outlasts_an_outage_longer_than_its_lease(trial: Trial) -> None:
    between = trial.proxy()
    worker = trial.worker(between.address, lease_s=2)
    uuid = trial.submit(BLOCK, move("paid"), retryBackoff=None)
    worker.wait("begun", uuid)
    between.close()
    worker.do("go")
    until(lambda: not trial.task(uuid).get("isInFlight"), "the timeout")
    between.reopen()
    arrived(trial, uuid, "paid")
    assert len(worker.of("begun")) == 1


@needs("moves")
def row_109_a_resent_move_outlasts_a_timeout_that_the_worker_has_not_noticed(trial: Trial) -> None:
    gate = trial.gate()
    gate.ask = lambda request: None if any(act.HasField("update") for act in gate.acts()) else request
    between = trial.proxy(gate.port)
    worker = trial.worker(between.address, lease_s=600)
    uuid = trial.submit(move("paid"), retryBackoff=None)
    until(lambda: any(act.HasField("update") for act in gate.acts()), "the move")
    between.close()
    trial.call("CleanUpTimedOut", queue=trial.queue, atTime=str(time.time_ns() + 3600 * 10**9))
    between.port = trial.server.port
    between.reopen()
    assert arrived(trial, uuid, "paid")["attempt"] == "1"
    assert len(worker.of("begun")) == 1


@needs("moves")
def row_110_a_filter_selects_a_stage(trial: Trial) -> None:
    other = claimed(trial, "FailTask", {"retryAfter": "-1"})
    dead, waiting = trial.submit(currentState="paid"), trial.submit(currentState="paid")
    trial.call("FailTask", uuid=trial.call("GetNextTask", queue=trial.queue, currentState="paid")["task"]["uuid"], retryAfter="-1")
    wanted = {"queue": trial.queue, "stage": "paid", "state": "dead"}
    client = trial.adapter()
    assert set(listed(trial, client, stage="paid")) == {dead, waiting}
    assert [client.do("get", uuid=uuid)["stage"] for uuid in (other, dead)] == ["submitted", "paid"]
    assert client.do("requeue", **wanted) == 1
    assert [trial.state(uuid) for uuid in (other, dead)] == ["dead", "paid"]


@needs("moves")
def row_111_a_pipeline_runs_in_the_test_mode(trial: Trial) -> None:
    client = trial.adapter()
    packing = [{"do": "together", "steps": [step("a", 2), wait("read", timeout_s=1), wait("unread")]}]
    steps = [step("a", 1), wait("read"), move("paid", steps=packing)]
    inputs = [{"at_s": 1, "signal": "unread", "value": 4}, {"at_s": 2, "signal": "read", "value": 3}]
    for replay in False, True:
        outcome = client.do("in_place", function="act", steps=steps, inputs=inputs, replay=replay)
        assert outcome == {"state": "completed", "result": [2, "timeout", 4]}
    assert client.do("in_place", function="act", steps=[move("shipped")])["state"] == "shipped"
