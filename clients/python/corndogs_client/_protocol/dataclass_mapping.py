"""Turns protobuf messages into dataclasses whose fields have the same names."""

import dataclasses
import functools
import types
import typing
from collections.abc import Callable, Mapping
from datetime import datetime, timedelta
from typing import Any, TypeVar

from ..model import Task
from . import scalars, wire

T = TypeVar("T")

_UNITS = {"": timedelta(seconds=1), "_ms": timedelta(milliseconds=1), "_us": timedelta(microseconds=1)}


def to_dataclass(kind: Callable[..., T], message: Any) -> T:
    """Converts a message to a dataclass. Timestamps become datetimes and durations become timedeltas; the name of a
    duration field in the message may end in its unit.
    """
    return kind(**{name: _value(name, hint, message) for name, hint in _hints(kind).items()})


@functools.cache
def _hints(kind: Any) -> dict[str, Any]:
    hints = typing.get_type_hints(kind)
    return {field.name: hints[field.name] for field in dataclasses.fields(kind)}


def _value(name: str, hint: Any, message: Any) -> Any:
    optional = isinstance(hint, types.UnionType)
    if optional:
        hint = next(kind for kind in typing.get_args(hint) if kind is not types.NoneType)
    if hint is timedelta:
        unit = next(unit for unit in _UNITS if hasattr(message, name + unit))
        length = getattr(message, name + unit)
        return None if optional and length == 0 else length * _UNITS[unit]
    value = getattr(message, name)
    if hint is datetime:
        return scalars.timestamp(value) if value or not optional else None
    if hint is Task:
        return wire.task(value, status=message.status)
    if optional and not message.HasField(name):
        return None
    return _converted(hint, value)


def _converted(hint: Any, value: Any) -> Any:
    origin = typing.get_origin(hint)
    if origin is tuple:
        return tuple(_converted(typing.get_args(hint)[0], part) for part in value)
    if origin is Mapping:
        return dict(value)
    if hint is datetime:
        return scalars.timestamp(value)
    if dataclasses.is_dataclass(hint):
        kind: Any = hint
        return to_dataclass(kind, value)
    return value
