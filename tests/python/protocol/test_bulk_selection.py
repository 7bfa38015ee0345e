"""A bulk call never selects more tasks than its caller meant."""

import sys

import grpc
import pytest
from servers import ROOT
from test_task_log_calls import Api

sys.path.append(str(ROOT / "clients" / "python"))

from corndogs_client._proto import looking_pb2 as pb

CHANGES = {"CancelTasks": {}, "RequeueTasks": {"new_state": "other"}, "UpdateTasks": {"priority": 5}}
UNKNOWN_FIELD = b"\xf8\x07\x01"


def send(server, method, target, suffix=b""):
    request = getattr(pb, f"{method}Request")(target=target, **CHANGES[method])
    with grpc.insecure_channel(f"127.0.0.1:{server.port}") as channel:
        response = channel.unary_unary(f"/corndogs.v1alpha1.CorndogsService/{method}")(request.SerializeToString() + suffix)
    return getattr(pb, f"{method}Response").FromString(response)


def rejection(*call):
    with pytest.raises(grpc.RpcError) as raised:
        send(*call)
    assert raised.value.code() == grpc.StatusCode.INVALID_ARGUMENT
    return raised.value.details()


@pytest.fixture
def api(server):
    api = Api(server)
    tasks = [api.call("SubmitTask", queue=queue)["task"] for queue in ("a", "b")]
    yield api
    assert api.call("GetTask", uuid=tasks[1]["uuid"])["task"] == tasks[1]


@pytest.mark.parametrize("method", CHANGES)
def test_filter_without_a_condition_needs_everything(server, api, method):
    no_conditions = {"is_archived": False, "is_in_flight": False, "is_delayed": False, "last_error": "", "statuses": ["live"]}
    for target in (None, {"filter": {"uuids": []}}, {"filter": {"queue": "a"}}, {"filter": {"queue": "a", **no_conditions}}):
        assert "target.everything" in rejection(server, method, target)
    assert send(server, method, {"filter": {"queue": "a"}, "everything": True}).changed == 1


@pytest.mark.parametrize("method", CHANGES)
def test_unknown_field_is_rejected_at_every_level(server, api, method):
    for kind in ("Request", "BulkTarget", "TaskFilter"):
        target = pb.BulkTarget(filter={"current_state": "submitted"})
        if kind != "Request":
            (target if kind == "BulkTarget" else target.filter).MergeFromString(UNKNOWN_FIELD)
        assert f"{kind} is unknown" in rejection(server, method, target, UNKNOWN_FIELD if kind == "Request" else b"")


def test_limit_of_zero_is_rejected(server, api):
    target = {"filter": {"current_state": "submitted"}, "max_tasks": 0}
    assert "omit it" in api.error("CancelTasks", target=target)["message"]
    assert "omit it" in rejection(server, "CancelTasks", target)


def test_empty_condition_in_json_is_rejected_beside_others(api):
    lists_and_names = [("uuids", []), ("uuids", None), ("statuses", []), ("queue", ""), ("unique_key", ""), ("metadata", {})]
    for name, empty in [*lists_and_names, ("submittedBefore", 0), ("updated_before", "0"), ("attempt", 0)]:
        error = api.error("CancelTasks", target={"filter": {"currentState": "submitted", name: empty}})
        assert error["code"] == "invalid_argument" and f"target.filter.{name}: is empty" in error["message"]


def test_other_destructive_calls_reject_an_empty_name(api):
    for method, fields in (
        ("DeleteTaskLogs", {}),
        ("CancelRun", {}),
        ("CancelTask", {"queue": "b"}),
        ("SignalTask", {"queue": "b", "name": "approved"}),
        ("DeleteSchedule", {"service": "ScheduleService"}),
        ("WriteRecords", {"service": "RecordService", "namespace": "b", "writes": [{}]}),
    ):
        assert api.error(method, **fields)["code"] == "invalid_argument", method
