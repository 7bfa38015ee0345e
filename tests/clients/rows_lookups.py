"""Rows of the contract about finding tasks by status or unique key, and acting on them."""

import time
from uuid import uuid4

import pytest
from harness import BY_CONNECT, Refused

from corndogs_client._proto.corndogs_pb2 import ListTasksResponse


def in_hours(hours):
    return str(time.time_ns() + hours * 3600 * 10**9)


def claimed(trial, then=None, request=None, **fields):
    """Submits a task to a queue without claimable ones, claims it, and passes it to the call `then`."""
    uuid = trial.submit(**fields)
    task = trial.call("GetNextTask", queue=trial.queue, overrideTimeout="3600")["task"]
    assert task["uuid"] == uuid
    if then:
        trial.call(then, **{name: task[name] for name in ("uuid", "queue", "currentState", "attempt")}, **request or {})
    return uuid


def by_status(trial):
    return {
        "completed": claimed(trial, "CompleteTask"),
        "dead": claimed(trial, "FailTask", {"retryAfter": "-1"}),
        "retrying": claimed(trial, "FailTask", {"retryAfter": "3600"}),
        "running": claimed(trial),
        "scheduled": trial.submit(notBefore=in_hours(1)),
        "waiting": trial.submit(),
    }


def listed(trial, client, **wanted):
    return [task["uuid"] for task in client.do("list", queue=trial.queue, **wanted)]


def row_75_tasks_are_reported_and_listed_by_status(trial):
    client, tasks = trial.adapter(), by_status(trial)
    for status, uuid in tasks.items():
        found = client.do("get", uuid=uuid)
        assert found["status"] == status
        assert client.do("list", queue=trial.queue, statuses=[status]) == [found]
    assert set(listed(trial, client, statuses=["completed", "active"])) == {tasks["completed"], tasks["running"]}
    for state, status in {"waiting": "waiting", "scheduled": "scheduled", "active": "running", "failed": "dead"}.items():
        assert listed(trial, client, state=state) == [tasks[status]]
    with pytest.raises(Refused, match="invalid"):
        listed(trial, client, statuses=["sheduled"])


def row_76_a_unique_key_finds_live_and_finished_tasks(trial):
    client, key = trial.adapter(), {"queue": trial.queue, "unique_key": "order 4711/ü"}
    assert client.do("get", **key) is None
    finished = claimed(trial, "CompleteTask", uniqueKey=key["unique_key"])
    assert client.do("get", **key)["uuid"] == finished
    live, other = trial.submit(uniqueKey=key["unique_key"]), trial.submit(uniqueKey="order 4711")
    assert client.do("get", **key)["uuid"] == live
    assert {task["uuid"] for task in client.do("list", **key)} == {finished, live}
    assert [client.do("cancel_all", **key) for _ in range(2)] == [1, 0]
    assert [trial.state(uuid) for uuid in (finished, live, other)] == ["completed", "canceled", "submitted"]


def row_77_lists_follow_submit_or_due_time(trial):
    client, uuids = trial.adapter(), sorted((str(uuid4()) for _ in range(3)), reverse=True)
    for uuid, hours in zip(uuids, (5, 1, 9)):
        trial.submit(uuid=uuid, notBefore=in_hours(hours))
    assert listed(trial, client, order="submit_time") == uuids
    assert listed(trial, client, order="submit_time", newest_first=True) == uuids[::-1]
    assert listed(trial, client, order="due_time") == [uuids[1], uuids[0], uuids[2]]


def row_78_retrying_and_running_early_are_separate(trial):
    client, tasks = trial.adapter(), by_status(trial)
    for do in ("requeue", "run_now", "cancel_all"):
        with pytest.raises(Refused, match="empty"):
            client.do(do)
        # TypeScript rejects each unset condition, so there a queue alone is deliberate.
        if trial.client != "typescript":
            with pytest.raises(Refused, match=r"[eE]verything"):
                client.do(do, queue=trial.queue)
    for do, wanted, status in (("requeue", {}, "dead"), ("run_now", {}, "scheduled"), ("requeue", {"statuses": ["retrying"]}, "retrying")):
        assert client.do(do, queue=trial.queue, everything=True, **wanted) == 1
        assert trial.task(tasks[status])["status"] == "waiting"
    assert client.do("cancel_all", queue=trial.queue, everything=True) == 4
    assert trial.task(tasks["running"])["status"] == "running"


def row_79_a_finished_task_runs_again_with_its_kept_or_a_new_payload(trial):
    client = trial.adapter()
    client.do("keep_payloads", queue=trial.queue, value=-1)
    assert trial.call("GetQueue", queue=trial.queue)["settings"]["payloadRetention"] == "-1"
    dropped = claimed(trial, "CompleteTask", arguments={"order": 1})
    client.do("keep_payloads", queue=trial.queue, value=3600)
    kept = claimed(trial, "CompleteTask", arguments={"order": 2})
    found = [client.do("get", uuid=uuid) for uuid in (dropped, kept)]
    assert [task["arguments"] for task in found] == [None, {"order": 2}]
    assert client.do("list", queue=trial.queue, statuses=["completed"], order="submit_time") == found
    with pytest.raises(Refused, match="payload"):
        client.do("rerun", uuid=dropped)
    with pytest.raises(Refused):
        client.do("rerun", uuid=str(uuid4()))
    for order, uuid in ((2, client.do("rerun", uuid=kept)), (3, client.do("rerun", uuid=dropped, arguments={"order": 3}))):
        task = client.do("get", uuid=uuid)
        assert (task["uuid"], task["status"], task["arguments"]) == (uuid, "waiting", {"order": order})


def without_capabilities(data):
    response = ListTasksResponse.FromString(data)
    response.ClearField("capabilities")
    return response.SerializeToString()


def row_80_an_older_node_never_widens_a_cancel(trial):
    """An older node ignores unknown fields in protobuf, and rejects them in JSON."""
    other, gate = trial.submit(), trial.gate()
    client = trial.adapter(gate.address)
    if trial.client in BY_CONNECT:
        gate.unknown_fields += ["statuses", "uniqueKey"]
    else:
        gate.rewrite_response["ListTasks"] = without_capabilities
    for wanted in {"unique_key": "k"}, {"statuses": ["scheduled"]}:
        with pytest.raises(Refused, match="too old|unrecognized field"):
            client.do("cancel_all", queue=trial.queue, **wanted)
    assert trial.state(other) == "submitted"
    assert listed(trial, client, state="submitted") == [client.do("get", uuid=other)["uuid"]]


def row_81_a_bulk_change_spares_tasks_that_are_submitted_meanwhile(trial):
    gate, later = trial.gate(), []
    client = trial.adapter(gate.address)
    trial.submit()
    trial.call("SubmitTasks", tasks=[{"queue": trial.queue}] * 1000)

    def submit_another(response):
        later.append(trial.submit())
        return response

    gate.rewrite_response["CancelTasks"] = submit_another
    assert client.do("cancel_all", queue=trial.queue, statuses=["waiting"]) == 1001
    assert {trial.state(uuid) for uuid in later} == {"submitted"}
