"""The calls for frameworks reach only the queues and namespaces of their caller."""

import hashlib
import json
from urllib.request import Request, urlopen

import pytest
from celery import Celery

from corndogs_client import InvalidArgument, PermissionDenied, Submit
from corndogs_client._proto import corndogs_pb2 as pb
from corndogs_client._proto import frameworks_pb2 as frameworks
from corndogs_client._proto.records_pb2 import RecordWrite
from corndogs_client.celery._endpoint import Endpoint
from corndogs_client.celery._records import Records

CALLERS = {"admin": ('"admin"', "*"), "worker": ('"submit", "work"', "own"), "producer": ('"submit"', "own")}


@pytest.fixture
def callers(start, tmp_path):
    with open(tmp_path / "access.toml", "w") as file:
        for name, (roles, queue) in CALLERS.items():
            (tmp_path / name).write_text(name)
            print(
                f'[[caller]]\nname = "{name}"\ntokens = ["sha256:{hashlib.sha256(name.encode()).hexdigest()}"]',
                file=file,
            )
            print(f'may = [{{ roles = [{roles}], queues = ["{queue}"] }}]', file=file)
    url = f"corndogs://127.0.0.1:{start('--access', file.name).port}"
    return [Endpoint([url], 60, {"token_file": str(tmp_path / name)}) for name in CALLERS]


def claimed(admin, queue):
    admin.client.submit(Submit(queue, 0, metadata={"celery_id": "id"}))
    task = admin.call("GetNextTask", pb.GetNextTaskRequest(queue=queue), pb.GetNextTaskResponse).task
    return {"uuid": task.uuid, "attempt": task.attempt}


def call(caller, method, **fields):
    request, response = (getattr(frameworks, method + kind) for kind in ("Request", "Response"))
    return caller.call(f"FrameworkService/{method}", request(**fields), response)


def test_outcomes_effects_and_lookups_need_their_roles(callers):
    admin, worker, _ = callers
    own, other = claimed(admin, "own"), claimed(admin, "other")
    for kind in ("complete", "fail", "cancel"):
        for fields in (
            {kind: other},
            {kind: own, "tasks": [{"queue": "other"}]},
            {kind: own, "records": [{"namespace": "other"}]},
        ):
            with pytest.raises(PermissionDenied):
                call(worker, "FinishAttempt", **fields)
    command = {"namespace": "celery.control", "writes": [{"key": "celery.pidbox", "value": b"?", "ttl": 60}]}
    with pytest.raises(InvalidArgument, match="audits"):
        call(admin, "FinishAttempt", complete=own, records=[command])
    assert [task.queue for task in call(worker, "FindTasks", ids=["id"]).tasks] == ["own"]
    assert call(worker, "FinishAttempt", complete=own).is_finished
    assert [len(call(each, "FindTasks", ids=["id"]).tasks) for each in (worker, admin)] == [0, 2]


def test_producer_can_neither_read_nor_delete_cancellation_notices(callers):
    admin, worker, producer = callers
    producer.client.cancel(claimed(admin, "own")["uuid"])
    with pytest.raises(PermissionDenied):
        Records(producer, "own").get(["corndogs.canceled"])
    with pytest.raises(PermissionDenied):
        Records(producer, "own").write(RecordWrite(key="corndogs.canceled"))
    assert [entry.value for entry in Records(worker, "own").entries("corndogs.canceled")] == [b"0"]


def test_commands_that_change_workers_are_audited(start):
    address = f"127.0.0.1:{start().port}"
    with Celery(broker=f"corndogs://{address}", set_as_current=False) as app:
        app.control.enable_events()
        app.control.shutdown(destination=["celery@web1"])
    url = f"http://{address}/corndogs.cluster.v1alpha1.ClusterService/Audit"
    with urlopen(Request(url, b"{}", {"content-type": "application/json"})) as response:
        records = json.load(response)["records"]
    assert [record["subject"] for record in records] == ["celery.control: shutdown on celery@web1"]
