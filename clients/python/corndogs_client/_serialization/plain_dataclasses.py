"""Restores nested dataclasses from JSON. Unlike msgspec, this leaves the types of scalar fields unchecked."""

import dataclasses
import types
from collections.abc import Iterable, Mapping
from contextlib import suppress
from enum import EnumMeta
from typing import Any, Union, get_args, get_origin, get_type_hints


def build(kind: Any, value: Any) -> Any:
    """Converts plain JSON to the annotated type. An unknown field raises TypeError."""
    origin, inner = get_origin(kind) or kind, get_args(kind)
    if dataclasses.is_dataclass(origin):
        return _instance(origin, value)
    if origin in (Union, types.UnionType):
        for member in inner:
            with suppress(TypeError):
                if (built := build(member, value)) is not value:
                    return built
    elif isinstance(kind, EnumMeta):
        with suppress(ValueError):
            return kind(value)
    elif isinstance(origin, type) and issubclass(origin, Mapping):
        if isinstance(value, dict) and len(inner) == 2:
            return {_key(inner[0], key): build(inner[1], each) for key, each in value.items()}
    elif isinstance(value, list) and inner and isinstance(origin, type) and issubclass(origin, Iterable):
        kinds = inner if len(inner) == len(value) and ... not in inner else inner[:1] * len(value)
        return (tuple if origin is tuple else list)(map(build, kinds, value))
    return value


def _key(kind: Any, key: str) -> Any:
    return int(key) if kind is int and key.removeprefix("-").isdecimal() else build(kind, key)


def _instance(kind: Any, fields: Any) -> Any:
    if not isinstance(fields, dict):
        raise TypeError(f"a {kind.__name__} must be a JSON object, got {type(fields).__name__}")
    hints = get_type_hints(kind)
    values = {name: build(hints.get(name), value) for name, value in fields.items()}
    later = {
        each.name: values.pop(each.name) for each in dataclasses.fields(kind) if not each.init and each.name in values
    }
    instance = kind(**values)
    for name, value in later.items():
        object.__setattr__(instance, name, value)
    return instance
