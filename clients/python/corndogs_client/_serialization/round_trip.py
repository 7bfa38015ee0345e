"""Finds values that change in a JSON round trip."""

import dataclasses
import functools
from collections.abc import Iterable, Mapping
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

import msgspec
import msgspec.inspect as types

from .pydantic_models import is_model

_SCALARS = (str, int, float, type(None))
"""JSON's native types, apart from lists and objects."""
_COLLECTIONS = (list, tuple, set, frozenset)
SIMPLE = {str, int, float, bool, type(None), bytes, date, datetime, time, timedelta, Decimal, UUID}
"""The types without parts: a value is preserved if its copy is equal and of the same type."""

Location = tuple[Any, Any, Any]
"""The location of a part: its parent's location, its key, and the decoded parent. At the top level: None, a name and a
type.
"""


@dataclasses.dataclass(frozen=True)
class Change:
    """A part of a value that changes in a round trip."""

    place: str
    """Such as `order.lines[2]`."""
    what: str
    """A description of the original value."""
    is_named: bool
    """Whether the annotations specify a type for this part."""
    is_loss: bool = False
    """Whether data is lost, and not only the type."""
    why: str = ""

    def __str__(self) -> str:
        why = (
            self.why
            or f"a {self.what} would be deserialized as a different type; specify it in the function's type annotations"
        )
        return f"{self.place}: {why}"


class Comparison:
    """Compares an original value with its decoded copy."""

    def __init__(self) -> None:
        self.changes: list[Change] = []
        self.arrived: set[int] = set()
        """The ids of the pydantic models that are decoded as models."""

    def compare(self, given: Any, found: Any, spot: Location) -> None:
        """Records the parts that have changed."""
        kind = type(given)
        if kind is type(found) and kind in SIMPLE and given == found:
            return
        if isinstance(given, dict):
            self._in_dict(given, found, spot)
        elif (
            isinstance(given, _COLLECTIONS)
            and isinstance(found, _COLLECTIONS)
            and (kind is not type(found) or not _names(kind))
        ):
            self._in_many(given, found, spot)
        elif (inside := _fields(given)) is not None:
            self._in_object(given, inside, found, spot)
        elif not _is_preserved(given, found):
            is_loss = isinstance(given, type(found)) or isinstance(found, kind) or found is None
            self._note(spot, kind.__name__, is_loss)

    def _note(self, spot: Location, what: str, is_loss: bool = False, *, keys: bool = False) -> None:
        self.changes.append(Change(_path(spot), what, not _is_open(_type_at(spot), keys=keys), is_loss))

    def _in_dict(self, given: dict[Any, Any], found: Any, spot: Location) -> None:
        if not isinstance(found, dict):
            # A dict was decoded as an object, whose type may convert scalar values.
            for name, value in (_fields(found) or {}).items():
                if name in given and not isinstance(given[name], _SCALARS):
                    self.compare(given[name], value, (spot, name, found))
        elif not _is_plain(given, found):
            if len(given) != len(found) or not all(map(_is_preserved, given, found)):
                self._note(spot, "dict with keys of this type", len(given) != len(found), keys=True)
            if len(given) == len(found):
                for (key, one), other in zip(given.items(), found.values(), strict=True):
                    self.compare(one, other, (spot, key, found))

    def _in_many(self, given: Any, found: Any, spot: Location) -> None:
        if isinstance(found, (set, frozenset)):
            for each in given:
                if not isinstance(each, (*_SCALARS, list, dict)) and each not in found:
                    self._note(spot, type(each).__name__)
            return
        if isinstance(given, (set, frozenset)) and _is_open(_type_at(spot)):
            self._note(spot, type(given).__name__)
        if not _is_plain(given, found):
            for number, (one, other) in enumerate(zip(given, found, strict=False)):
                self.compare(one, other, (spot, number, found))

    def _in_object(self, given: Any, inside: Mapping[str, Any], found: Any, spot: Location) -> None:
        there = _fields(found)
        what = type(given).__name__
        if there is None:
            self._note(spot, what)
            return
        self.arrived.add(id(given))
        if _class(given) is not _class(found) and isinstance(given, _class(found)):
            why = f"a {what} would be deserialized as its base class, {type(found).__name__}; specify it in the function's type annotations"
            self.changes.append(Change(_path(spot), what, True, True, why))
            return
        for name, value in inside.items():
            before = len(self.changes)
            self.compare(value, there.get(name, there), (spot, name, found))
            if len(self.changes) > before and self.changes[-1].is_named and _is_lost_itself(value, self.changes[-1]):
                why = f"this {what} would lose data in JSON serialization: {name}"
                self.changes[before:] = [Change(_path(spot), what, True, True, why)]


def _is_lost_itself(value: Any, change: Change) -> bool:
    """Whether a change is a loss of data in this value itself, which has no nested parts."""
    return change.is_loss and not isinstance(value, (*_COLLECTIONS, dict)) and not _names(type(value))


def _is_plain(given: Any, found: Any) -> bool:
    """Whether a list or dict contains only native JSON types and is unchanged. This is fast, even for large values."""
    try:
        return bool(given == found) and bool(msgspec.json.decode(msgspec.json.encode(given)) == given)
    except Exception:
        return False


def _is_preserved(given: Any, found: Any) -> bool:
    if isinstance(given, (*_SCALARS, list)) and not isinstance(found, _SCALARS):
        # The type may convert plain JSON, such as a string to a date. A string must not become bytes, however.
        return not isinstance(found, (bytes, bytearray))
    try:
        return bool(given == found) or bool(given != given and found != found)  # NaN
    except Exception:
        return False


def _class(value: Any) -> Any:
    """Returns a value's class; for a generic pydantic model, the unparameterized class."""
    known = getattr(type(value), "__pydantic_generic_metadata__", None) or {}
    return known.get("origin") or type(value)


def _fields(value: Any) -> dict[str, Any] | None:
    """Returns an object's fields, or None if its class has none."""
    names = _names(type(value))
    if names is None:
        return None
    if is_model(type(value)):
        own = {name: value.__dict__.get(name) for name in names}
        return {**own, **(value.__pydantic_extra__ or {}), **(value.__pydantic_private__ or {})}
    return {name: getattr(value, name, None) for name in names}


def _names(kind: Any) -> tuple[str, ...] | None:
    """Returns the field names of a class."""
    return _names_of(kind)


@functools.lru_cache(1000)
def _names_of(kind: Any) -> tuple[str, ...] | None:
    if is_model(kind):
        return tuple(kind.model_fields)
    if dataclasses.is_dataclass(kind):
        return tuple(field.name for field in dataclasses.fields(kind))
    if hasattr(kind, "__attrs_attrs__"):
        return tuple(field.name for field in kind.__attrs_attrs__)
    if issubclass(kind, msgspec.Struct):
        return tuple(kind.__struct_fields__)
    names: tuple[str, ...] | None = getattr(kind, "_fields", None) if issubclass(kind, tuple) else None
    return names


def _path(spot: Location) -> str:
    around, step, inside = spot
    if around is None:
        return str(step)
    is_field = _names(type(inside)) is not None
    return f"{_path(around)}.{step}" if is_field else f"{_path(around)}[{step!r}]"


def _type_at(spot: Location) -> Any:
    """Returns the annotated type of a part, or None if it is unknown."""
    around, step, inside = spot
    return _type(inside) if around is None else _part(_type_at(around), step, inside)


def _type(hint: Any) -> Any:
    try:
        return types.type_info(hint)
    except Exception:
        return None


def _members(kind: Any) -> Iterable[Any]:
    kind = kind.type if isinstance(kind, types.Metadata) else kind
    return kind.types if isinstance(kind, types.UnionType) else (kind,)


def _part(kind: Any, step: Any, inside: Any) -> Any:
    for each in _members(kind):
        if isinstance(each, types.AnyType):
            return each
        if isinstance(each, types.TupleType):
            return each.item_types[step]
        if inner := getattr(each, "item_type", None) or getattr(each, "value_type", None):
            return inner
        if isinstance(each, types.CustomType) and is_model(type(inside)):
            field = type(inside).model_fields.get(step)
            is_extra = step in (inside.__pydantic_extra__ or ())
            return types.AnyType() if is_extra else _type(field.annotation) if field else None
        if getattr(each, "cls", dict) in (type(inside), dict):
            for field in getattr(each, "fields", ()):
                if field.name == step:
                    return field.type
    return None


def _is_open(kind: Any, *, keys: bool = False) -> bool:
    """Whether a value is untyped, or typed only as a list or dict. With `keys`, checks a dict's key type."""
    for each in _members(kind):
        if isinstance(each, types.AnyType) or (isinstance(each, types.CustomType) and each.cls is object):
            return True
        inner = getattr(each, "key_type" if keys else "value_type", None) or getattr(each, "item_type", None)
        if isinstance(inner, types.AnyType):
            return True
    return False
