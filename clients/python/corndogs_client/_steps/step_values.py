"""Converts the values of steps and signals to and from their declared types."""

import functools
import inspect
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import msgspec

from .._proto.steps_pb2 import Step
from .._serialization.arguments import ReturnValueCodec, return_type
from .._serialization.values import VALUES
from ..codec import Codec
from ..errors import StepError

MAX_VALUE_BYTES = 256 << 10


def type_of(function: Callable[..., Any]) -> Any:
    """Returns the type of a step's value."""
    while isinstance(function, functools.partial):
        function = function.func
    return function if inspect.isclass(function) else return_type(function)


def encode(name: str, kind: Any, value: Any) -> bytes:
    """Encodes a step's value."""
    data = _encode(name, codec(kind), value)
    return data if kind is Any else with_defaults(codec(kind), data) or data


def encode_for_clients(name: str, value: Any) -> bytes:
    """Encodes a reply or a published value, whose reader specifies the type."""
    return _encode(name, VALUES, value)


def _encode(name: str, typed: Codec[Any], value: Any) -> bytes:
    try:
        data = typed.encode(value)
    except Exception as error:
        raise StepError(f"step {name!r}: the value cannot be saved: {error}") from None
    if len(data) > MAX_VALUE_BYTES:
        raise StepError(f"step {name!r}: a value may have at most 256 KiB, got {len(data)} bytes")
    return data


def with_defaults(typed: Codec[Any], data: bytes) -> bytes | None:
    """Returns a value with the defaults that decoding fills in, or None if there are none."""
    if b"{" in data:
        with suppress(Exception):
            completed = typed.encode(typed.decode(data))
            if completed != data and len(completed) <= MAX_VALUE_BYTES:
                return completed if _has_new_keys(msgspec.json.decode(completed), msgspec.json.decode(data)) else None
    return None


def _has_new_keys(new: Any, old: Any) -> bool:
    if isinstance(new, dict) and isinstance(old, dict):
        # An absent optional field is not worth one of the task's names.
        return any(_has_new_keys(part, old[key]) if key in old else part is not None for key, part in new.items())
    return isinstance(new, list) and isinstance(old, list) and any(map(_has_new_keys, new, old))


def decode_saved(uuid: str, step: Step, kind: Any) -> Any:
    """Decodes a value that the handler has saved."""
    return decode(uuid, written_by(uuid, step, "worker"), kind)


def decode(uuid: str, step: Step, kind: Any) -> Any:
    """Decodes a stored value."""
    try:
        return codec(kind).decode_strictly(step.value or b"null")
    except (msgspec.MsgspecError, TypeError, ValueError) as error:
        raise unusable(uuid, step.name, str(error)) from None


def written_by(uuid: str, step: Step, *sources: str) -> Step:
    """Checks a value's source. An early signal can take any name, and must not forge a result or skip a sleep."""
    if step.source not in sources:
        raise unusable(uuid, step.name, f"its source is {step.source}, expected {sources[0]}")
    return step


def unusable(uuid: str, name: str, why: str) -> StepError:
    """Builds the error for a stored value. The remedy precedes the reason, which may be truncated."""
    remedy = f"restore the code, or discard the value with `corndogs task requeue {uuid} --from-step {name}`"
    return StepError(f"the value of {name!r} does not match the code ({remedy}): {why}")


def codec(kind: Any) -> ReturnValueCodec:
    """Returns the codec for values of a type."""
    try:
        return _cached_codec(kind)
    except TypeError:
        # An Annotated type may be unhashable.
        return _cached_codec.__wrapped__(kind)


@functools.lru_cache(1000)
def _cached_codec(kind: Any) -> ReturnValueCodec:
    return ReturnValueCodec(lambda: kind, "step")
