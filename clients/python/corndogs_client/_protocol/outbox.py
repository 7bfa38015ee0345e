"""Converts tasks to outbox rows."""

import json
import re
import secrets
import time
from collections.abc import Iterator, Mapping
from typing import Any
from uuid import UUID

from google.protobuf.json_format import MessageToDict

from .._proto import corndogs_pb2 as pb

_PRINTABLE = re.compile(rb"[ -~]*")
_NOT_IN_JSONB = re.compile("[\0\ud800-\udfff]")


def check_fields(submit: object) -> None:
    """Raises ValueError for values that PostgreSQL would reject, which would abort the whole transaction."""
    # Check before protobuf does, because its errors don't name the field.
    for name in ("queue", "current_state", "auto_target_state", "unique_key", "run", "metadata", "costs"):
        _check(name, getattr(submit, name))


def columns(request: pb.SubmitTaskRequest) -> tuple[str, str]:
    """The `uuid` and `task` columns. Also checks the fields that the request has inherited from the current task."""
    task = MessageToDict(request, preserving_proto_field_name=True)
    for name in ("metadata", "run", "after", "before"):
        _check(name, task.get(name))
    task.pop("uuid", None)
    base64 = task.pop("payload", "")
    if _PRINTABLE.fullmatch(request.payload):
        task["payload_text"] = request.payload.decode()
    else:
        task["payload_base64"] = base64
    return (_own_uuid(request.uuid) if request.uuid else new_uuid(), json.dumps(task, separators=(",", ":")))


def _check(name: str, value: Any) -> None:
    for text in _texts(value):
        if _NOT_IN_JSONB.search(text):
            raise ValueError(f"{name}: PostgreSQL cannot store a NUL character or an unpaired surrogate, got {text!r}")


def _texts(value: Any) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, Mapping):
        yield from _texts([*value, *value.values()])
    elif isinstance(value, list):
        yield from (each for each in value if isinstance(each, str))


def _own_uuid(given: str) -> str:
    try:
        return str(UUID(given))
    except ValueError:
        raise ValueError(f"uuid: must be a uuid, got {given!r}") from None


def new_uuid() -> str:
    """Generates a time-ordered uuid, as the server does, because task lists are ordered by uuid."""
    milliseconds = time.time_ns() // 1_000_000
    return str(UUID(int=milliseconds << 80 | 7 << 76 | secrets.randbits(12) << 64 | 2 << 62 | secrets.randbits(62)))
