"""The protocol keeps everything that a release, the original Corndogs and KEDA define. Additions need no edit here."""

import pytest
from google.protobuf.descriptor_pb2 import DescriptorProto, FieldDescriptorProto, FileDescriptorProto, FileDescriptorSet
from protocol_breaks import calls, is_in_oneof, kind, label, signature
from released_protocol import ROOT, accidental_breaks, compile_directory

# `message: name number [type], …`; the type is string if none is given.
ORIGINAL_MESSAGES = """
Task: uuid 1, queue 2, current_state 3, auto_target_state 4, submit_time 5 int64, update_time 6 int64
Task: timeout 7 int64, payload 8 bytes, priority 9 int64
SubmitTaskRequest: queue 1, current_state 2, auto_target_state 3, timeout 4 int64, payload 5 bytes, priority 6 int64
GetTaskStateByIDRequest: uuid 1, queue 2
GetNextTaskRequest: queue 1, current_state 2, override_timeout 3 int64, override_current_state 4, override_auto_target_state 5
UpdateTaskRequest: uuid 1, queue 2, current_state 3, auto_target_state 4, timeout 5 int64, new_state 6, payload 7 bytes
UpdateTaskRequest: priority 8 optional int64
CompleteTaskRequest: uuid 1, queue 2, current_state 3
CancelTaskRequest: uuid 1, queue 2, current_state 3
CleanUpTimedOutRequest: at_time 1 int64, queue 2
SubmitTaskResponse: task 1 Task
GetTaskStateByIDResponse: task 1 Task
GetNextTaskResponse: task 1 Task
UpdateTaskResponse: task 1 Task
CompleteTaskResponse: task 1 Task
CancelTaskResponse: task 1 Task
CleanUpTimedOutResponse: timed_out 1 int64
GetQueuesRequest:
GetQueuesResponse: queues 1 repeated string, total_task_count 2 int64
GetQueueTaskCountsRequest:
GetQueueTaskCountsResponse: queue_counts 1 map string int64, total_task_count 2 int64
GetTaskStateCountsRequest: queue 1
GetTaskStateCountsResponse: queue 1, count 2 int64, state_counts 3 map string int64
QueueAndStateCounts: queue 1, count 2 int64, state_counts 3 map string int64
GetQueueAndStateCountsRequest:
GetQueueAndStateCountsResponse: queue_and_state_counts 1 map string QueueAndStateCounts
"""
ORIGINAL_CALLS = """
SubmitTask GetTaskStateByID GetNextTask UpdateTask CompleteTask CancelTask CleanUpTimedOut
GetQueues GetQueueTaskCounts GetTaskStateCounts GetQueueAndStateCounts
"""

# These tables may change only when KEDA's own protocol does.
KEDA_MESSAGES = """
ScaledObjectRef: name 1, namespace 2, scalerMetadata 3 map string string
IsActiveResponse: result 1 bool
GetMetricSpecResponse: metricSpecs 1 repeated MetricSpec
MetricSpec: metricName 1, targetSize 2 int64, targetSizeFloat 3 double
GetMetricsRequest: scaledObjectRef 1 ScaledObjectRef, metricName 2
GetMetricsResponse: metricValues 1 repeated MetricValue
MetricValue: metricName 1, metricValue 2 int64, metricValueFloat 3 double
"""
KEDA_CALLS = {
    "IsActive": "unary .externalscaler.ScaledObjectRef -> unary .externalscaler.IsActiveResponse",
    "StreamIsActive": "unary .externalscaler.ScaledObjectRef -> stream .externalscaler.IsActiveResponse",
    "GetMetricSpec": "unary .externalscaler.ScaledObjectRef -> unary .externalscaler.GetMetricSpecResponse",
    "GetMetrics": "unary .externalscaler.GetMetricsRequest -> unary .externalscaler.GetMetricsResponse",
}


@pytest.fixture(scope="module")
def protocol() -> FileDescriptorSet:
    return compile_directory(ROOT / "proto")


def parse(table: str) -> dict[str, set[str]]:
    messages: dict[str, set[str]] = {}
    for message, fields in (line.split(":") for line in table.strip().splitlines()):
        messages.setdefault(message, set()).update(field.strip() for field in fields.split(",") if field)
    return messages


def type_of(message: DescriptorProto, field: FieldDescriptorProto) -> str:
    name = field.type_name.rpartition(".")[2] or kind(field)
    for entry in message.nested_type:
        if entry.name == name and entry.options.map_entry:
            return " ".join(["map", *(type_of(entry, part) for part in entry.field)])
    return label(field) + name


def tabulate(file: FileDescriptorProto) -> dict[str, set[str]]:
    def cell(message: DescriptorProto, field: FieldDescriptorProto) -> str:
        written = type_of(message, field) + " in a oneof" * is_in_oneof(field)
        return f"{field.name} {field.number}" + ("" if written == "string" else f" {written}")

    return {message.name: {cell(message, field) for field in message.field} for message in file.message_type}


def test_last_release_is_not_broken(protocol: FileDescriptorSet) -> None:
    breaks = accidental_breaks(protocol)
    assert not breaks, "\n".join(["released programs and stored data depend on these parts:", *breaks])


def test_all_files_are_proto3(protocol: FileDescriptorSet) -> None:
    assert {file.syntax for file in protocol.file} == {"proto3"}


def test_original_messages_and_calls_remain(protocol: FileDescriptorSet) -> None:
    [file] = [file for file in protocol.file if file.name == "corndogs/v1alpha1/corndogs.proto"]
    messages = tabulate(file)
    for message, fields in parse(ORIGINAL_MESSAGES).items():
        assert fields <= messages[message], message
    for name in ORIGINAL_CALLS.split():
        call = calls(file)[f"/corndogs.v1alpha1.CorndogsService/{name}"]
        assert signature(call) == f"unary .corndogs.v1alpha1.{name}Request -> unary .corndogs.v1alpha1.{name}Response"


def test_scaler_protocol_is_exactly_that_of_keda(protocol: FileDescriptorSet) -> None:
    [file] = [file for file in protocol.file if file.package == "externalscaler"]
    assert not file.dependency
    assert tabulate(file) == parse(KEDA_MESSAGES)
    expected = {f"/externalscaler.ExternalScaler/{name}": call for name, call in KEDA_CALLS.items()}
    assert {path: signature(call) for path, call in calls(file).items()} == expected
