"""Resolves type annotations, and reduces them to the types that JSON can deliver."""

import collections.abc
import inspect
import sys
import types
import typing
from collections.abc import Callable, Iterator, Mapping
from pathlib import PurePath
from typing import Any

import msgspec.inspect

from .pydantic_models import is_model

_UNIONS = (typing.Union, types.UnionType)


class Undefined:
    """Stands for a type that only type checkers import. It is an error only if an argument needs it."""

    def __class_getitem__(cls, _: object) -> type:
        return cls


def signature(function: Callable[..., Any]) -> inspect.Signature:
    """Returns a function's signature, even if its annotations can't be resolved yet."""
    if sys.version_info >= (3, 14):
        import annotationlib

        return inspect.signature(function, annotation_format=annotationlib.Format.FORWARDREF)
    return inspect.signature(function)


def hint_of(function: Callable[..., Any], name: str) -> Any:
    """Returns the resolved annotation of a parameter or of `return`, or Any if there is none."""
    holder = types.SimpleNamespace(__annotations__={name: _annotations(function).get(name, Any)})
    defined = getattr(inspect.unwrap(function), "__globals__", {})
    missing: dict[str, Any] = {}
    undefined = None
    while True:
        try:
            return typing.get_type_hints(holder, defined, missing, include_extras=True)[name]
        except NameError as error:
            unknown = str(error.name)
            undefined = type(unknown, (Undefined,), {})
            if unknown in missing:
                return undefined
            # Linters move even these imports under `if TYPE_CHECKING`.
            is_standard = unknown in ("Iterable", "Sequence", "Mapping")
            missing[unknown] = getattr(collections.abc, unknown) if is_standard else undefined
        except (AttributeError, TypeError):
            # The missing name may be a module, as in `models.Project`.
            if undefined is None:
                raise
            return undefined


def _annotations(function: Callable[..., Any]) -> Mapping[str, Any]:
    """A decorator that sets `__signature__` overrides the annotations of the function that it wraps."""
    inner = inspect.unwrap(function)
    if sys.version_info >= (3, 14):
        import annotationlib

        own = annotationlib.get_annotations(inner, format=annotationlib.Format.FORWARDREF)
    else:
        own = getattr(inner, "__annotations__", {})
    declared = signature(function).parameters.values() if hasattr(function, "__signature__") else ()
    return {**own, **{each.name: each.annotation for each in declared if each.annotation is not each.empty}}


def parts(hint: Any) -> Iterator[Any]:
    """Yields a type and its type arguments, at any depth."""
    yield hint
    for each in typing.get_args(hint):
        yield from parts(each)


def is_undefined(hint: Any) -> bool:
    """Whether the type is a placeholder for one that is not imported at run time."""
    return Undefined in getattr(hint, "__mro__", ())


def deliverable(hint: Any) -> Any:
    """Replaces iterables with lists, and removes union members that JSON can't contain, such as ORM models."""
    origin, given = typing.get_origin(hint), typing.get_args(hint)
    inner = tuple(map(deliverable, given))
    if origin is collections.abc.Iterable:
        return types.GenericAlias(list, inner or (Any,))
    if getattr(origin, "_name", "") == "Unpack":
        return Any
    if origin in _UNIONS:
        # pydantic decodes the unions that contain its models.
        is_omitted = is_undefined if any(map(is_model, parts(hint))) else _is_opaque
        kept = tuple(each for each in inner if not is_omitted(each))
        has_values = any(each is not types.NoneType for each in kept)
        return typing.Union[kept if has_values else inner]  # noqa: UP007  # The members are known only at run time.
    return hint if inner == given else origin[inner]


def _is_opaque(hint: Any) -> bool:
    try:
        kind = msgspec.inspect.type_info(hint)
    except TypeError:
        return False
    return isinstance(kind, msgspec.inspect.CustomType) and PurePath not in getattr(hint, "__mro__", ())
