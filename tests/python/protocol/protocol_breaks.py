"""Finds the incompatible differences between two versions of the protocol."""

from collections.abc import Iterable, Iterator

from google.protobuf.descriptor_pb2 import DescriptorProto as Message
from google.protobuf.descriptor_pb2 import EnumDescriptorProto as Enum
from google.protobuf.descriptor_pb2 import FieldDescriptorProto as Field
from google.protobuf.descriptor_pb2 import FileDescriptorProto as File
from google.protobuf.descriptor_pb2 import FileDescriptorSet
from google.protobuf.descriptor_pb2 import MethodDescriptorProto as Method

# Users generate no code from these packages, so only their encoding must stay the same.
INTERNAL = ("corndogs.durable.", "corndogs.peer.")

Types = dict[str, Message | Enum]


def find_breaks(old: FileDescriptorSet, new: FileDescriptorSet) -> list[str]:
    """Describes each part of `old` that `new` has removed or changed."""
    return sorted({*_differences(_public_parts(old), _public_parts(new)), *_internal_breaks(old, new)})


def types(*files: File) -> Types:
    """All messages and enums by their full names, including nested ones and the entries of maps."""
    return {name: it for file in files for name, it in _walk(f".{file.package}", file.message_type, file.enum_type)}


def _walk(scope: str, messages: Iterable[Message], enums: Iterable[Enum]) -> Iterator[tuple[str, Message | Enum]]:
    yield from ((f"{scope}.{enum.name}", enum) for enum in enums)
    for message in messages:
        yield f"{scope}.{message.name}", message
        yield from _walk(f"{scope}.{message.name}", message.nested_type, message.enum_type)


def calls(*files: File) -> dict[str, Method]:
    services = {f"/{file.package}.{service.name}": service for file in files for service in file.service}
    return {f"{path}/{call.name}": call for path, service in services.items() for call in service.method}


def signature(call: Method) -> str:
    request, response = _modes(call)
    return f"{request} {call.input_type} -> {response} {call.output_type}"


def label(field: Field) -> str:
    return "optional " if field.proto3_optional else "repeated " if field.label == Field.LABEL_REPEATED else ""


def kind(field: Field) -> str:
    return Field.Type.Name(field.type).removeprefix("TYPE_").lower()


def _modes(call: Method) -> list[str]:
    return ["stream" if is_stream else "unary" for is_stream in (call.client_streaming, call.server_streaming)]


def is_in_oneof(field: Field) -> bool:
    # protoc represents `optional` as a oneof with one field.
    return field.HasField("oneof_index") and not field.proto3_optional


def _differences(old: dict[str, str], new: dict[str, str]) -> Iterator[str]:
    for part, was in old.items():
        if new.get(part) != was:
            yield f"{part}: was `{was}`, is " + (f"`{new[part]}`" if part in new else "missing")


def _public_parts(protocol: FileDescriptorSet) -> dict[str, str]:
    """Everything that generated code and JSON expose, by name. A type's file determines its import path."""
    parts = {}
    for file in protocol.file:
        if file.package.startswith(INTERNAL):
            continue
        parts[file.name] = f"package {file.package}"
        parts |= {f"{file.name} option {option.name}": str(value) for option, value in file.options.ListFields()}
        parts |= {path: f"{signature(call)} in {file.name}" for path, call in calls(file).items()}
        for name, definition in types(file).items():
            if isinstance(definition, Enum):
                parts[name] = f"enum in {file.name}"
                parts |= {f"{name}.{value.name}": str(value.number) for value in definition.value}
            else:
                parts[name] = "map entry" if definition.options.map_entry else f"message in {file.name}"
                parts |= {f"{name}.{field.name}": _declaration(definition, field) for field in definition.field}
    return parts


def _declaration(message: Message, field: Field) -> str:
    oneof = f" in oneof {message.oneof_decl[field.oneof_index].name}" if is_in_oneof(field) else ""
    return f"{label(field)}{field.type_name or kind(field)} {field.json_name} = {field.number}{oneof}"


def _internal_breaks(old: FileDescriptorSet, new: FileDescriptorSet) -> Iterator[str]:
    """Compares by numbers. The calls and fields that use a renamed type lead to its new name."""
    internal = [file for file in old.file if file.package.startswith(INTERNAL)]
    old_types, new_types = types(*old.file), types(*new.file)
    old_calls, new_calls = calls(*internal), calls(*new.file)
    yield from _differences(
        {path: " -> ".join(_modes(call)) for path, call in old_calls.items()},
        {path: " -> ".join(_modes(call)) for path, call in new_calls.items()},
    )

    pairs = [(name, name) for name in types(*internal) if name in new_types]
    for path in old_calls.keys() & new_calls.keys():
        was, call = old_calls[path], new_calls[path]
        pairs += [(was.input_type, call.input_type), (was.output_type, call.output_type)]
    yield from _encoding_breaks(pairs, old_types, new_types)

    # A type that only the server's code uses, such as a stored row, may have become any new type.
    used = {field.type_name for it in old_types.values() if isinstance(it, Message) for field in it.field}
    used |= {name for call in old_calls.values() for name in (call.input_type, call.output_type)}
    added = new_types.keys() - old_types.keys()
    for name in types(*internal).keys() - new_types.keys() - used:
        if all(any(_encoding_breaks([(name, candidate)], old_types, new_types)) for candidate in added):
            yield f"{name}: is missing, and no new type has its encoding"


def _encoding_breaks(pairs: list[tuple[str, str]], old_types: Types, new_types: Types) -> Iterator[str]:
    """Compares each pair of an old and a new type, and the types that they contain."""
    pending, seen = set(pairs), set()
    while pending:
        seen.add(pair := pending.pop())
        name, old, new = pair[0], old_types[pair[0]], new_types[pair[1]]
        released = {field.number for field in old.field} if isinstance(old, Message) else set()
        yield from _differences(_encoding(name, old, released), _encoding(name, new, released))
        if isinstance(old, Message) and isinstance(new, Message):
            successors = {field.number: field.type_name for field in new.field}
            contained = {(field.type_name, successors.get(field.number, "")) for field in old.field}
            pending |= set(filter(all, contained)) - seen


def _encoding(name: str, definition: Message | Enum, released: set[int]) -> dict[str, str]:
    if isinstance(definition, Enum):
        return {f"{name} value {value.number}": "defined" for value in definition.value}
    # A oneof may be renamed and gain fields, so its first released field identifies it.
    first: dict[int, int] = {}
    parts = {}
    for field in sorted(definition.field, key=lambda field: field.number):
        if field.number in released:
            oneof = first.setdefault(field.oneof_index, field.number) if is_in_oneof(field) else None
            parts[f"{name} field {field.number}"] = label(field) + kind(field) + (f" in oneof {oneof}" if oneof else "")
    return parts
