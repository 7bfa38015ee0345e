"""Converts the values of steps and signals to and from their declared types."""

import functools
import inspect
from collections.abc import Callable
from typing import Any

import msgspec

from .._proto.steps_pb2 import Step
from .._serialization.arguments import ReturnValueCodec, return_type
from ..errors import StepError, WaitTimeout


def type_of(function: Callable[..., Any]) -> Any:
    """Returns the type of a step's value."""
    while isinstance(function, functools.partial):
        function = function.func
    return function if inspect.isclass(function) else return_type(function)


def encode(name: str, kind: Any, value: Any) -> bytes:
    """Encodes a step's value."""
    try:
        return _codec(kind).encode(value)
    except Exception as error:
        raise StepError(f"step {name!r}: the value cannot be saved: {error}") from None


def decode(uuid: str, step: Step, kind: Any) -> Any:
    """Decodes a stored value. Raises WaitTimeout if a timeout wrote it."""
    if step.source == "timeout":
        raise WaitTimeout(f"the wait for {step.name!r} timed out")
    try:
        return _codec(kind).decode_strictly(step.value or b"null")
    except (msgspec.MsgspecError, TypeError, ValueError) as error:
        raise unusable(uuid, step.name, str(error)) from None


def written_by(uuid: str, step: Step, *sources: str) -> Step:
    """Checks a value's source. An early signal can take any name, and must not forge a result or skip a sleep."""
    if step.source not in sources:
        raise unusable(uuid, step.name, f"its source is {step.source}, expected {sources[0]}")
    return step


def unusable(uuid: str, name: str, why: str) -> StepError:
    """Builds the error for a stored value. The remedy precedes the reason, which may be truncated."""
    remedy = f"discard it with `corndogs task requeue {uuid} --from-step {name}`"
    return StepError(f"the value of {name!r} does not match the code ({remedy}): {why}")


def _codec(kind: Any) -> ReturnValueCodec:
    try:
        return _cached_codec(kind)
    except TypeError:
        # An Annotated type may be unhashable.
        return _cached_codec.__wrapped__(kind)


@functools.lru_cache(1000)
def _cached_codec(kind: Any) -> ReturnValueCodec:
    return ReturnValueCodec(lambda: kind, "step")
