"""The calls, messages and enums of the public protocol."""

from collections.abc import Iterator

from google.protobuf.descriptor_pb2 import (
    DescriptorProto,
    EnumDescriptorProto,
    FieldDescriptorProto,
    FileDescriptorProto,
)

from tools.manual.anchors import anchor
from tools.manual.reference import markup
from tools.manual.reference.protos import ProtoFile, public_files
from tools.manual.reference.roles import Roles
from tools.manual.reference.source import SourceError

# The calls that the page begins with, each with its purpose.
CORE_CALLS = {
    "SubmitTask": "A producer adds a task to a queue.",
    "GetNextTask": "A worker claims a task, which starts a lease.",
    "ExtendTask": "The worker sends a heartbeat, which extends the lease.",
    "UpdateTask": "The worker saves a checkpoint, or moves the task to its next stage.",
    "CompleteTask": "The worker reports success.",
    "FailTask": "The worker reports a failure, and the task is retried or becomes dead.",
    "ReleaseTask": "The worker returns the task without a failure, for example when it shuts down.",
    "CancelTask": "A client cancels a task.",
    "GetTaskStateByID": "A client reads a task.",
}


def parts() -> dict[str, str]:
    """Returns the generated parts of the page."""
    files, roles = public_files(), Roles()
    calls = {name: section for file in files for name, section in _calls(file, roles)}
    if calls.keys() != roles.calls():
        different = sorted(calls.keys() ^ roles.calls())
        raise SourceError(f"the proto files and the routes differ in these calls: {different}")
    messages = {name: section for file in files for name, section in _messages(file)}
    core = []
    for name in CORE_CALLS:
        core += [calls.pop(name), messages.pop(f"{name}Request"), messages.pop(f"{name}Response")]
    core.append(messages.pop("Task"))
    index = [(f"[{name}](#{anchor(name)})", purpose) for name, purpose in CORE_CALLS.items()]
    return {
        "core": markup.blocks(markup.table(["Call", "Purpose"], index), *core),
        "services": markup.blocks(*(block for file in files for block in _services(file, calls))),
        "messages": markup.blocks(*sorted(messages.values())),
        "enums": markup.blocks(*sorted(section for file in files for section in _enums(file))),
    }


def _services(file: ProtoFile, calls: dict[str, str]) -> Iterator[str]:
    for index, service in enumerate(file.descriptor.service):
        yield f"## {service.name}"
        yield from markup.paragraphs(file.comment(FileDescriptorProto.SERVICE_FIELD_NUMBER, index))
        yield f"Defined in [{file.descriptor.name}](../../proto/{file.descriptor.name})."
        if any(method.name in CORE_CALLS for method in service.method):
            yield "This service has the [core calls](#core-calls), and the following ones."
        yield from (calls[method.name] for method in service.method if method.name not in CORE_CALLS)


def _calls(file: ProtoFile, roles: Roles) -> Iterator[tuple[str, str]]:
    for call in file.calls():
        method = call.method
        facts = [
            f"- Path: `{call.path}`",
            f"- Request: {'stream of ' * method.client_streaming}{_type_link(method.input_type)}",
            f"- Response: {'stream of ' * method.server_streaming}{_type_link(method.output_type)}",
            f"- Required role: {roles.describe(method.name)}",
        ]
        yield method.name, markup.blocks(f"### {method.name}", *markup.paragraphs(call.comment), "\n".join(facts))


def _messages(file: ProtoFile) -> Iterator[tuple[str, str]]:
    for index, message in enumerate(file.descriptor.message_type):
        if message.enum_type or not all(nested.options.map_entry for nested in message.nested_type):
            raise SourceError(f"{message.name} has nested types, which {__name__} does not support")
        path = (FileDescriptorProto.MESSAGE_TYPE_FIELD_NUMBER, index)
        rows = [
            (
                markup.code(field.name),
                str(field.number),
                _field_type(message, field),
                markup.prose(file.comment(*path, DescriptorProto.FIELD_FIELD_NUMBER, position)),
            )
            for position, field in enumerate(message.field)
        ]
        fields = markup.table(["Field", "Number", "Type", "Description"], rows) or "This message has no fields."
        oneofs = [
            f"{markup.code(oneof.name)}: {markup.sentence(comment)}"
            for position, oneof in enumerate(message.oneof_decl)
            if (comment := file.comment(*path, DescriptorProto.ONEOF_DECL_FIELD_NUMBER, position))
        ]
        introduction = markup.paragraphs(file.comment(*path))
        yield message.name, markup.blocks(f"### {message.name} message", *introduction, *oneofs, fields)


def _enums(file: ProtoFile) -> Iterator[str]:
    for index, enum in enumerate(file.descriptor.enum_type):
        path = (FileDescriptorProto.ENUM_TYPE_FIELD_NUMBER, index)
        rows = [
            (
                markup.code(value.name),
                str(value.number),
                markup.prose(file.comment(*path, EnumDescriptorProto.VALUE_FIELD_NUMBER, position)),
            )
            for position, value in enumerate(enum.value)
        ]
        values = markup.table(["Value", "Number", "Description"], rows)
        yield markup.blocks(f"### {enum.name} enum", *markup.paragraphs(file.comment(*path)), values)


def _field_type(message: DescriptorProto, field: FieldDescriptorProto) -> str:
    for entry in message.nested_type:
        if field.type_name.endswith(f".{message.name}.{entry.name}"):
            key, value = map(_base_type, entry.field)
            return f"map of {key} to {value}"
    if field.label == FieldDescriptorProto.LABEL_REPEATED:
        return f"repeated {_base_type(field)}"
    if field.proto3_optional:
        return f"optional {_base_type(field)}"
    if field.HasField("oneof_index"):
        return f"{_base_type(field)}, in oneof `{message.oneof_decl[field.oneof_index].name}`"
    return _base_type(field)


def _base_type(field: FieldDescriptorProto) -> str:
    if field.type_name:
        return _type_link(field.type_name, "enum" if field.type == FieldDescriptorProto.TYPE_ENUM else "message")
    return FieldDescriptorProto.Type.Name(field.type).removeprefix("TYPE_").lower()


def _type_link(full_name: str, kind: str = "message") -> str:
    name = full_name.rpartition(".")[2]
    return f"[{name}](#{anchor(name)}-{kind})"
