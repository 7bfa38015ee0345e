"""The role `monitor` gets no task's content. Calls and fields come from the protocol, so these tests cover new ones too."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import grpc
import pytest
from google.protobuf import json_format, message_factory
from google.protobuf.descriptor import Descriptor, FieldDescriptor, MethodDescriptor
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import Message
from planted_secrets import INCIDENTS, MARKER, Json, PlantedServer, post
from released_protocol import ROOT, compile_directory
from servers import BINARY, environment

pytestmark = pytest.mark.slow

Methods = list[MethodDescriptor]

# The calls through which content enters a task or a schedule.
WRITES = [
    "SubmitTask", "PutSchedule", "UpdateTask", "CompleteTask", "ExtendTask", "FailTask", "ReleaseTask", "BeginStep",
    "SaveStep", "SuspendTask", "SignalTask", "SendMessage", "WriteTaskLogs", "WriteRecords",
]
# Their text fields that hold no content: names that `monitor` may see, and references to tasks, whose uuids are secrets anyway.
NOT_CONTENT = [
    "uuid", "queue", "queues", "queue_weights", "current_state", "auto_target_state", "new_state", "override_current_state",
    "override_auto_target_state", "worker", "after", "before", "pause_limits", "namespace", "PutScheduleRequest.name",
    "PutScheduleRequest.cron", "PutScheduleRequest.time_zone", "PutScheduleRequest.declared_by",
]
# Fields that are stored in the same place as another one, or refer to it. That one has a secret.
STORED_AS = {
    "UpdateTaskRequest.used": "CompleteTaskRequest.used",
    "FailTaskRequest.used": "CompleteTaskRequest.used",
    "ReleaseTaskRequest.used": "CompleteTaskRequest.used",
    "SuspendTaskRequest.used": "CompleteTaskRequest.used",
    "SignalTaskRequest.unique_key": "SubmitTaskRequest.unique_key",
    "SendMessageRequest.unique_key": "SubmitTaskRequest.unique_key",
    "FailTaskRequest.failed_step": "SaveStepRequest.name",
    "ReadSignals.names": "SignalTaskRequest.name",
    "SaveStepRequest.reply_to": "SaveStepRequest.name",
    "SuspendTaskRequest.race": "Wait.name",
    "Wait.cancel_child": "Wait.name",
    "CaughtError.name": "SaveStepRequest.name",
    "CaughtError.value": "SaveStepRequest.value",
}
# Sizes without which a response omits a list.
SIZES = {"max_keys": 100, "max_groups": 100, "ticks": 2}
DENIED = {grpc.StatusCode.PERMISSION_DENIED, grpc.StatusCode.UNIMPLEMENTED}


@pytest.fixture(scope="module")
def planted(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PlantedServer]:
    planted = PlantedServer(tmp_path_factory.mktemp("planted"))
    try:
        planted.plant()
        yield planted
    finally:
        planted.server.stop()


@pytest.fixture(scope="module")
def channel(planted: PlantedServer) -> Iterator[grpc.Channel]:
    with grpc.insecure_channel(f"127.0.0.1:{planted.server.port}") as opened:
        yield opened


@pytest.fixture(scope="module")
def methods() -> Methods:
    """All calls, including those between nodes, which the clients' port must not serve."""
    pool, files = DescriptorPool(), compile_directory(ROOT / "proto").file
    for file in files:
        pool.Add(file)
    services = (service for file in files for service in pool.FindFileByName(file.name).services_by_name.values())
    return [method for service in services for method in service.methods]


def path_of(method: MethodDescriptor) -> str:
    return f"/{method.containing_service.full_name}/{method.name}"


def is_map(field: FieldDescriptor) -> bool:
    return field.message_type is not None and field.message_type.GetOptions().map_entry


def is_text(field: FieldDescriptor) -> bool:
    return any(map(is_text, field.message_type.fields)) if is_map(field) else field.type in (field.TYPE_STRING, field.TYPE_BYTES)


def label(field: FieldDescriptor) -> str:
    return f"{field.containing_type.name}.{field.name}"


def leaves(message: Descriptor, outer: tuple[Descriptor, ...] = ()) -> Iterator[FieldDescriptor]:
    """The scalar and map fields of a message, and of the messages in it."""
    for field in message.fields:
        if field.message_type is None or is_map(field):
            yield field
        elif field.message_type not in outer:
            yield from leaves(field.message_type, (*outer, message))


def fill(message: Descriptor, values: Json, depth: int = 2) -> Json:
    """A request in which each field that has the name of a value is set, also in nested messages."""
    request = {}
    for field in message.fields:
        if field.message_type is not None and not is_map(field):
            value = fill(field.message_type, values, depth - 1) if depth > 1 else None
        else:
            value = values.get(field.name) or values.get(field.name.removesuffix("s"))
            kind = {field.TYPE_MESSAGE: dict, field.TYPE_STRING: str, field.TYPE_BOOL: bool, field.TYPE_BYTES: bytes}
            value = value if type(value) is kind.get(field.type, int) else None
        if value:
            request[field.name] = [value] if field.label == field.LABEL_REPEATED and not is_map(field) else value
    return request


def parse(message: Descriptor, request: Json) -> Message:
    return json_format.ParseDict(request, message_factory.GetMessageClass(message)())


def call(channel: grpc.Channel, method: MethodDescriptor, request: Json, token: str) -> tuple[grpc.StatusCode, bytes]:
    """The status of a gRPC call, and its first response or its error with all details."""
    body = parse(method.input_type, request).SerializeToString()
    stream = channel.unary_stream(path_of(method))(body, metadata=[("authorization", f"Bearer {token}")], timeout=60)
    try:
        return grpc.StatusCode.OK, next(stream, b"")
    except grpc.RpcError as error:
        trailers = (value if isinstance(value, bytes) else value.encode() for _, value in error.trailing_metadata())
        return error.code(), b" ".join([error.details().encode(), *trailers])
    finally:
        stream.cancel()


def requests_for(method: MethodDescriptor, subjects: list[Json], is_allowed: bool) -> list[Json]:
    """Requests for each subject with no flag and with all, and for one subject of each sort with each flag alone."""
    flags = sorted({field.name for field in leaves(method.input_type) if field.type == field.TYPE_BOOL})
    samples = [{}, *{tuple(subject): subject for subject in subjects}.values()]
    cases = [(subject, []) for subject in samples]
    # A denied call fails before it reads anything, so the samples are enough.
    if is_allowed:
        cases += [(subject, on) for subject in subjects for on in ([], flags)]
        cases += [(subject, on) for subject in samples for on in (flags, *([flag] for flag in flags))]
    filled = (fill(method.input_type, {**SIZES, **subject, **dict.fromkeys(on, True)}) for subject, on in cases)
    return list({json.dumps(request): request for request in filled}.values())


def sweep(planted: PlantedServer, channel: grpc.Channel, methods: Methods, token: str) -> dict[str, dict[str, str]]:
    """The secrets that a caller gets over gRPC and over HTTP, each with a call that returned it."""
    found: dict[str, dict[str, str]] = {"grpc": {}, "http": {}}
    for method in methods:
        is_allowed = call(channel, method, {}, token)[0] not in DENIED
        for request in requests_for(method, planted.subjects, is_allowed):
            responses = {
                "grpc": call(channel, method, request, token),
                "http": post(planted.server, path_of(method), request, token),
            }
            for transport, (_, response) in responses.items():
                secrets = planted.find(response, json.dumps(request).encode())
                found[transport] |= dict.fromkeys(secrets, f"{method.name} {request}")
    for path in ["/metrics", "/readyz", "/livez", "/settings.json", "/"]:
        status, body = post(planted.server, path, None, token)
        assert status == 200, (path, body)
        found["http"] |= dict.fromkeys(planted.find(body), path)
    return found


def fields_with_secrets(message: Message) -> Iterator[str]:
    for field, value in message.ListFields():
        if field.message_type is not None and not is_map(field):
            for inner in value if field.label == field.LABEL_REPEATED else [value]:
                yield from fields_with_secrets(inner)
        elif MARKER in str(value):
            yield label(field)


def test_every_text_field_of_a_write_has_a_secret_or_is_declared_a_name(planted: PlantedServer, methods: Methods) -> None:
    inputs = {method.name: method.input_type for method in methods if method.name in WRITES and "peer" not in method.full_name}
    writes = (parse(inputs[name], request) for name, request in planted.requests if name in inputs)
    used = {field for write in writes for field in fields_with_secrets(write)}
    assert used >= set(STORED_AS.values())
    fields = [field for name in WRITES for field in leaves(inputs[name]) if is_text(field) and field.name not in NOT_CONTENT]
    missing = set(map(label, fields)) - used - STORED_AS.keys() - set(NOT_CONTENT)
    assert not missing, f"plant a secret in {sorted(missing)} in planted_secrets.py, or add the field to NOT_CONTENT"


def test_monitor_gets_no_secret(planted: PlantedServer, channel: grpc.Channel, methods: Methods) -> None:
    assert sweep(planted, channel, methods, "watcher") == {"grpc": {}, "http": {}}


def test_same_sweep_as_read_finds_every_secret(planted: PlantedServer, channel: grpc.Channel, methods: Methods) -> None:
    for transport, found in sweep(planted, channel, methods, "reader").items():
        # The key of a record is in every request that reads it.
        assert planted.secrets.keys() - found.keys() <= {"hushrecordfinishedend"}, transport


def test_mixed_grants_reveal_only_the_readable_queue(planted: PlantedServer, channel: grpc.Channel, methods: Methods) -> None:
    readable = {secret for secret, queue in planted.secrets.items() if queue == "mail"}
    for found in sweep(planted, channel, methods, "mixed").values():
        assert {secret: where for secret, where in found.items() if secret not in readable} == {}
        assert found.keys() == readable


def test_no_filter_confirms_a_guessed_secret(planted: PlantedServer, channel: grpc.Channel, methods: Methods) -> None:
    def outcome(method: MethodDescriptor, field: FieldDescriptor, text: str) -> Any:
        code, body = call(channel, method, fill(method.input_type, {"queue": "late", **SIZES, field.name: text}), "watcher")
        response = message_factory.GetMessageClass(method.output_type).FromString(body if code == grpc.StatusCode.OK else b"")
        return code, {one.name: len(value) if one.label == one.LABEL_REPEATED else 1 for one, value in response.ListFields()}

    places = ["tenantlate", "waitingkeylate", "waitingrunlate", "waitingpayloadlate", "errorlimited"]
    guesses = [f"{MARKER}{place}end" for place in places]
    assert set(guesses) <= planted.secrets.keys()
    for method in methods:
        if call(channel, method, {}, "watcher")[0] not in DENIED:
            for field in filter(is_text, leaves(method.input_type)):
                for guess in guesses:
                    assert outcome(method, field, guess) == outcome(method, field, guess + "x"), (label(field), guess)


def test_monitor_sees_every_incident_without_its_causes(planted: PlantedServer) -> None:
    def summary(incidents: list[Json]) -> list[Any]:
        return sorted((one["kind"], one.get("id", ""), one.get("queues", []), one.get("tasks")) for one in incidents)

    readable, monitored = planted.incidents("reader"), planted.incidents("watcher")
    assert summary(monitored) == summary(readable)
    assert {one["kind"] for one in monitored} >= INCIDENTS
    assert "cannot reach hushcausefailingend" in {cause["cause"] for one in readable for cause in one.get("causes", [])}
    assert not any("causes" in one or "requires the role" in one["text"] for one in monitored)


def test_mixed_grants_show_each_incident_once_and_causes_only_for_the_readable_queue(planted: PlantedServer) -> None:
    mixed = planted.incidents("mixed")
    ids = [one["id"] for one in mixed if "id" in one]
    assert len(ids) == len(set(ids))
    assert {one["kind"] for one in mixed} >= INCIDENTS
    assert {queue for one in mixed if "causes" in one for queue in one["queues"]} == {"mail"}


def test_who_am_i_names_only_the_granted_roles(planted: PlantedServer) -> None:
    _, body = post(planted.server, "/corndogs.cluster.v1alpha1.ClusterService/WhoAmI", {}, "mixed")
    assert [grant["roles"] for grant in json.loads(body)["grants"]] == [["look"], ["monitor"]]


def test_access_file_in_which_anybody_may_only_monitor_is_rejected(tmp_path: Path) -> None:
    (tmp_path / "access.toml").write_text('[anybody]\nmay = [{ roles = ["monitor"], queues = ["*"] }]\n', encoding="utf-8")
    command = [BINARY, "access", "check", str(tmp_path / "access.toml")]
    assert "no client could make changes" in subprocess.run(command, capture_output=True, text=True, check=False).stderr


def run(planted: PlantedServer, command: str) -> subprocess.CompletedProcess[str]:
    token_file = planted.server.home / "token"
    token_file.write_text("watcher", encoding="utf-8")
    token_file.chmod(0o600)
    variables = environment(CORNDOGS_ADDRESS=f"127.0.0.1:{planted.server.port}", CORNDOGS_TOKEN_FILE=str(token_file))
    return subprocess.run([BINARY, *command.split()], env=variables, capture_output=True, text=True, timeout=60, check=False)


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("overview", "in failing"),
        ("overview costly", "the cost of a task"),
        ("queue list", "limited"),
        ("queue get late", "tenant"),
        ("queue counts", "running"),
        ("stats queues", "finished"),
        ("stats pipeline -q finished", "checked"),
        ("stats functions", "send"),
        ("stats history -q finished", "completed"),
        ("worker list --tasks", "ann"),
        ("worker stats", "ann"),
        ("limit list api", "acme"),
        ("limit list llm", "a task needs 10 and can never fit"),
        ("schedule list", "nightly"),
        ("schedule get nightly", "require the role read"),
        ("settings export", "the export is incomplete"),
        ("cluster status", "leader"),
    ],
)
def test_statistics_commands_work_for_monitor(planted: PlantedServer, command: str, expected: str) -> None:
    result = run(planted, command)
    output = result.stdout + result.stderr
    assert result.returncode == 0 and expected in output and not planted.find(output.encode()), output


@pytest.mark.parametrize("command", ["task list", "task get UUID", "task logs UUID", "dead causes", "audit", "queue pause mail"])
def test_other_commands_report_the_missing_role(planted: PlantedServer, command: str) -> None:
    uuid = next(subject["uuid"] for subject in planted.subjects if "uuid" in subject)
    result = run(planted, command.replace("UUID", uuid))
    assert result.returncode != 0 and "watcher requires the role" in result.stderr, result
