"""Responses stay small, whatever the size of the stored tasks or of an invalid input."""

import base64
import json
import re
import sys
import urllib.error
import urllib.request
from pathlib import Path

import grpc
import pytest
from servers import PATIENCE, ROOT

sys.path.append(str(ROOT / "clients" / "python"))

from corndogs_client._proto import corndogs_pb2 as pb
from corndogs_client._proto import queues_pb2

SERVICE = "/corndogs.v1alpha1.CorndogsService"
MIB = 1 << 20
PAYLOAD = base64.b64encode(b"p" * 50_000).decode()


def post(server, method, **fields):
    url = f"http://127.0.0.1:{server.port}{SERVICE}/{method}"
    request = urllib.request.Request(url, json.dumps(fields).encode(), {"content-type": "application/json"})
    with urllib.request.urlopen(request, timeout=PATIENCE) as response:
        return json.load(response)


def peak_memory(server):
    [kib] = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{server.process.pid}/status").read_text(encoding="utf-8"))
    return int(kib) << 10


def test_duplicates_omit_their_payloads_for_every_caller(server):
    stored = post(server, "SubmitTask", queue="q", uniqueKey="k", payload=PAYLOAD)["task"]["uuid"]

    tasks = [{"queue": "q", "payload": "bmV3"}, {"queue": "q"}, *998 * [{"queue": "q", "uniqueKey": "k"}]]
    returned = post(server, "SubmitTasks", tasks=tasks)["tasks"]
    assert sum(len(task.get("payload", "")) for task in returned) == 4
    assert [task.get("payloadOmitted", False) for task in returned] == [False, False, *998 * [True]]
    assert {task["uuid"] for task in returned[2:]} == {stored}

    request = pb.SubmitTasksRequest(tasks=1000 * [pb.SubmitTaskRequest(queue="q", unique_key="k")])
    for agent in ("generated", "corndogs-python"):
        with grpc.insecure_channel(f"127.0.0.1:{server.port}", [("grpc.primary_user_agent", agent)]) as channel:
            call = channel.unary_unary(f"{SERVICE}/SubmitTasks")
            # The second call is a retry, which the idempotency record answers.
            for _ in range(2):
                response = call(request.SerializeToString(), metadata=[("idempotency-key", agent)], timeout=PATIENCE)
                returned = pb.SubmitTasksResponse.FromString(response).tasks
                assert [(task.uuid, task.payload, task.payload_omitted) for task in returned] == 1000 * [(stored, b"", True)]
    assert post(server, "GetTask", uuid=stored)["task"]["payload"] == PAYLOAD


def test_http_returns_the_payloads_of_a_large_request(server):
    returned = post(server, "SubmitTasks", tasks=100 * [{"queue": "q", "payload": PAYLOAD}])["tasks"]
    assert sum(task["payload"] == PAYLOAD for task in returned) == 100


def test_a_heartbeat_omits_the_payload_only_on_request(server):
    post(server, "SubmitTask", queue="q", payload=PAYLOAD)
    lease = {"uuid": post(server, "GetNextTask", queue="q")["task"]["uuid"], "attempt": 1}
    assert post(server, "ExtendTask", **lease)["task"]["payload"] == PAYLOAD
    for fields in ({}, {"onlyProgress": True, "progress": {"done": 1}}):
        task = post(server, "ExtendTask", **lease, **fields, omitPayload=True)["task"]
        assert ("payload" in task, task["payloadOmitted"]) == (False, True)


def test_pages_of_large_queue_settings_are_small_and_complete(server):
    queues = [f"q{number:02}" for number in range(20)]
    weights = {f"{number:0250}": 2 for number in range(1000)}
    for queue in queues:
        post(server, "SetQueue", queue=queue, groupBy="tenant", weights=weights)

    # A generated client rejects a response above 4 MiB.
    with grpc.insecure_channel(f"127.0.0.1:{server.port}") as channel:
        call = channel.unary_unary(f"{SERVICE}/ListQueueSettings", None, queues_pb2.ListQueueSettingsResponse.FromString)
        first = call(b"", timeout=PATIENCE)
        request = queues_pb2.ListQueueSettingsRequest(after_queue=first.queues[-1].queue)
        second = call(request.SerializeToString(), timeout=PATIENCE)
    assert (first.more, second.more) == (True, False)
    assert [(one.queue, len(one.weights)) for one in (*first.queues, *second.queues)] == [(queue, 1000) for queue in queues]


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_concurrent_counts_of_many_queues_need_little_more_memory_than_their_responses(server):
    for batch in range(5):
        post(server, "SubmitTasks", tasks=[{"queue": f"q{batch}-{number}"} for number in range(1000)])

    with grpc.insecure_channel(f"127.0.0.1:{server.port}") as channel:
        call = channel.unary_unary(f"{SERVICE}/GetQueueAndStateCounts")
        alone = call(b"", timeout=PATIENCE)
        before = peak_memory(server)
        calls = [call.future(b"", timeout=PATIENCE) for _ in range(100)]
        assert all(one.result() == alone for one in calls)
    assert len(pb.GetQueueAndStateCountsResponse.FromString(alone).queue_and_state_counts) == 5000
    assert peak_memory(server) - before < 5 * len(alone) * len(calls)


def test_a_batch_completes_all_tasks_and_returns_only_its_first_warnings(server):
    # No limit counts these units, so each one causes a warning.
    costs = {f"u{number:0249}": 1 for number in range(8)}
    post(server, "SubmitTasks", tasks=300 * [{"queue": "q", "costs": costs}])
    claimed = post(server, "GetNextTasks", next={"queue": "q"}, maxTasks=300)["tasks"]

    results = post(server, "CompleteTasks", tasks=[{"uuid": task["uuid"], "attempt": 1} for task in claimed])["results"]
    assert [result["task"]["currentState"] for result in results] == 300 * ["completed"]
    assert len(results[0]["warnings"]) == 8
    assert sum(len(text) for result in results for text in result.get("warnings", ())) < 300_000


@pytest.mark.parametrize("fields", [{"x" * MIB: 1}, {"uniqueMode": "x" * MIB}, {"keepResult": "x" * MIB}])
def test_an_error_repeats_only_an_excerpt_of_the_input(server, fields):
    with pytest.raises(urllib.error.HTTPError) as raised:
        post(server, "SubmitTask", **fields)
    error = json.load(raised.value)
    assert error["code"] == "invalid_argument"
    assert len(error["message"]) < 500
    assert "xxx" in error["message"]
