"""JSON encoding of a function's arguments and return value, guided by its type annotations."""

import inspect
import logging
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import PurePath
from typing import Any, Optional

import msgspec

from ..codec import Json
from .hints import deliverable, hint_of, is_undefined, parts, signature
from .pydantic_models import is_model, read
from .round_trip import SIMPLE, Change, Comparison, Location
from .values import VALUES, Writer

log = logging.getLogger("corndogs_client")

_KINDS = (inspect.Parameter.POSITIONAL_OR_KEYWORD, inspect.Parameter.KEYWORD_ONLY)
_INSTEAD_OF_ARGS = "replace it with a list parameter, or if a decorator added it, use functools.wraps there"


_Arrival = tuple[Any, Any, Location]
"""The original value, the value after a JSON round trip, and its location."""


class Arguments:
    """Encodes and decodes the arguments of one function."""

    def __init__(self, function: Callable[..., Any], name: str) -> None:
        self._name = name
        self._signature = signature(function)
        self._var_keyword = ""
        """The name of the `**kwargs` parameter. In the payload, its entries are next to the other arguments."""
        for parameter in self._signature.parameters.values():
            if parameter.kind is parameter.VAR_KEYWORD:
                self._var_keyword = parameter.name
            elif parameter.kind not in _KINDS:
                remedy = "remove the `/`" if parameter.kind is parameter.POSITIONAL_ONLY else _INSTEAD_OF_ARGS
                raise TypeError(f"{name}: a task function must have only named parameters, got {parameter}; {remedy}")
        self.names = tuple(name for name in self._signature.parameters if name != self._var_keyword)
        self._positional = sum(each.kind is _KINDS[0] for each in self._signature.parameters.values())
        self.defaults = {
            name: parameter.default
            for name, parameter in self._signature.parameters.items()
            if parameter.default is not inspect.Parameter.empty
        }
        self._function = function
        self._decoder: msgspec.json.Decoder[Any] | None = None
        self._types: dict[str, Any] = {}
        self._warnings = ChangeWarnings(name)

    def bind(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> dict[str, Any]:
        """Maps the arguments to parameter names. Raises TypeError if they don't match the signature."""
        # `Signature.bind` is slow, and needless for a call that gives all arguments in order.
        if len(args) <= self._positional and tuple(kwargs) == self.names[len(args) :]:
            return dict(zip(self.names, (*args, *kwargs.values()), strict=True))
        try:
            given = dict(self._signature.bind(*args, **kwargs).arguments)
        except TypeError as error:
            raise TypeError(f"{self._name}: {error}") from None
        given.update(given.pop(self._var_keyword, {}))
        return given

    def encode(self, arguments: Mapping[str, Any]) -> bytes:
        """Encodes a task's payload. Raises TypeError if an argument doesn't match its annotation, before or after the
        round trip.
        """
        if (data := self._encode_simple(arguments)) is not None:
            return data
        try:
            data, changes = _write(arguments, lambda data: self._arrived(data, arguments))
            for change in changes:
                given = arguments.get(change.place)
                # A top-level argument that changes needs an annotation, except that a set may become a list.
                if change.is_named or (change.place in arguments and not isinstance(given, (set, frozenset))):
                    raise TypeError(str(change))
                self._warnings.warn(change)
            if data.count(b"{") > 1:
                data = self._normalized(data, arguments)
        except (msgspec.MsgspecError, TypeError, ValueError) as error:
            raise TypeError(f"{self._name}: {_plain(error)}") from None
        return data

    def _encode_simple(self, arguments: Mapping[str, Any]) -> bytes | None:
        """Returns the payload if all arguments are scalars that survive the round trip, which is the usual case."""
        if not SIMPLE.issuperset(map(type, arguments.values())):
            return None
        try:
            data = msgspec.json.encode(arguments)
            found = self._decode(data)
            for name, given in arguments.items():
                if type(value := found[name]) is not type(given) or value != given:
                    return None
        except (msgspec.MsgspecError, TypeError, ValueError):
            return None
        return data

    def _normalized(self, data: bytes, arguments: Mapping[str, Any]) -> bytes:
        """Encodes a dict that was given for a model as that model, provided that it survives the round trip. Generated
        defaults are then the same in every attempt, and keys that the model ignores are not stored.
        """
        with suppress(msgspec.MsgspecError, TypeError, ValueError):
            if any(isinstance(given, dict | list | tuple) for given in arguments.values()):
                found = {spot[1]: value for _, value, spot in self._arrived(data, arguments)}
                if found != arguments:
                    typed, changes = _write(found, lambda data: self._arrived(data, found))
                    return data if changes else typed
        return data

    def _hint(self, name: str) -> Any:
        hint = hint_of(self._function, name)
        permits_none = hint is not Any and self.defaults.get(name, ...) is None
        return Optional[hint] if permits_none else hint  # noqa: UP045  # Not every annotation supports `|`.

    def _arrived(self, data: bytes, arguments: Mapping[str, Any]) -> Iterator[_Arrival]:
        found = self._decode(data)
        other = self._types.get(self._var_keyword)
        return ((given, found[name], (None, name, self._types.get(name, other))) for name, given in arguments.items())

    def decode(self, payload: bytes) -> dict[str, Any]:
        """Decodes the arguments in a payload. Raises ValueError if they don't match the function."""
        try:
            found = self._decode(payload or b"{}")
        except (msgspec.MsgspecError, TypeError) as error:
            raise ValueError(
                f"the payload must be a JSON object with the arguments of {self._name}: {_plain(error)}"
            ) from None
        # Missing arguments take the function's own defaults.
        return {name: value for name, value in found.items() if value is not msgspec.UNSET}

    def _decode(self, data: bytes) -> dict[str, Any]:
        found = msgspec.structs.asdict(self._typed().decode(data))
        if self._var_keyword:
            for name, raw in msgspec.json.decode(data, type=dict[str, msgspec.Raw]).items():
                try:
                    if name not in found:
                        found[name] = msgspec.json.decode(raw, type=self._types[self._var_keyword], dec_hook=_from_json)
                except msgspec.ValidationError as error:
                    raise TypeError(f"{name}: {_plain(error)}") from None
        return found

    def _typed(self) -> "msgspec.json.Decoder[Any]":
        """Builds the decoder on first use: before that, the function's module may be partly imported and its types
        undefined.
        """
        if self._decoder is None:
            self._types = {name: readable(deliverable(self._hint(name)), name) for name in self._signature.parameters}
            fields: list[Any] = []
            for name in self.names:
                hint = self._types[name]
                has_default = name in self.defaults
                fields.append((name, hint | msgspec.UnsetType, msgspec.UNSET) if has_default else (name, hint))
            kind = msgspec.defstruct("Arguments", fields, kw_only=True, forbid_unknown_fields=not self._var_keyword)
            self._decoder = msgspec.json.Decoder(kind, dec_hook=_from_json)
        return self._decoder


class ReturnValueCodec(Json):
    """A codec for one function's return value, guided by its annotation. If the annotation is missing or doesn't match,
    the result is treated as plain JSON.
    """

    def __init__(self, hint: Callable[[], Any], name: str) -> None:
        """`hint` returns the annotation. It is called on first use, when the function's module has been imported."""
        self._hint = hint
        self._decoder: msgspec.json.Decoder[Any] | None = None
        self._type: Any = None
        self._warnings = ChangeWarnings(name)

    def encode(self, value: Any, /) -> bytes:
        """Encodes the result. Raises TypeError if an annotated part would lose data."""
        try:
            data, changes = _write(
                value, lambda data: [(value, self._typed().decode(data), (None, "result", self._type))]
            )
        except (msgspec.MsgspecError, TypeError, ValueError):
            data = VALUES.encode(value)
            changes = [Change("result", "result that does not match the return annotation", False)]
            plain = Comparison()
            plain.compare(value, VALUES.decode(data), (None, "result", Any))
            changes += [change for change in plain.changes if change.is_loss]
        for change in changes:
            if change.is_loss and change.what.startswith("float"):
                raise TypeError(f"{change.place}: JSON cannot represent infinity or NaN")
            if change.is_named and change.is_loss:
                raise TypeError(str(change))
            self._warnings.warn(change)
        return data

    def decode(self, data: bytes, /) -> Any:
        """Decodes the function's return value."""
        try:
            return self._typed().decode(data) if data else None
        except (msgspec.MsgspecError, TypeError, ValueError):
            return VALUES.decode(data)

    def decode_strictly(self, data: bytes) -> Any:
        """Like `decode`, but raises an error if the value doesn't match the annotation."""
        return self._typed().decode(data)

    def _typed(self) -> "msgspec.json.Decoder[Any]":
        if self._decoder is None:
            try:
                hint = self._hint()
                # An annotation such as Done or Next doesn't describe the result itself.
                hint = Any if _is_ours(hint) else readable(hint, "return")
            except TypeError:
                hint = Any
            self._type = hint
            self._decoder = msgspec.json.Decoder(hint, dec_hook=_from_json)
        return self._decoder


def _write(value: Any, arrive: Callable[[bytes], Iterable[_Arrival]]) -> tuple[bytes, list[Change]]:
    """Returns a value's JSON and the parts that change in a round trip. Raises the first try's error if no encoding can
    be decoded.
    """
    first: tuple[bytes, list[Change]] | Exception | None = None
    # A model's aliases may work in only one direction; in that case, fall back to field names.
    for by_alias in (True, False):
        writer, comparison = Writer(by_alias=by_alias), Comparison()
        try:
            data = writer.write(value)
            for given, found, spot in arrive(data):
                comparison.compare(given, found, spot)
        except (msgspec.MsgspecError, TypeError, ValueError) as error:
            first = first or error
        else:
            if untyped := writer.models.keys() - comparison.arrived:
                data = Writer(by_alias=by_alias, whole=untyped).write(value)
            if not any(change.is_named and change.is_loss for change in comparison.changes):
                return data, comparison.changes
            first = first or (data, comparison.changes)
        if not writer.models:
            break
    if isinstance(first, Exception):
        raise first
    assert first is not None
    return first


class ChangeWarnings:
    """Warns once for each unannotated part that changes in a round trip."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._said: set[tuple[str, str]] = set()

    def warn(self, change: Change) -> None:
        """Logs the change unless it was already logged. All elements of a list count as one part."""
        part = (re.sub(r"\[[^]]*\]", "[]", change.place), change.what)
        if part not in self._said:
            self._said.add(part)
            log.warning(
                "%s: %s: a %s is delivered as plain JSON, because the function's type annotations do not specify its type",
                self._name,
                change.place,
                change.what,
            )


def return_type(function: Callable[..., Any]) -> Any:
    """Returns a function's return annotation, or Any if it is missing or can't be resolved."""
    try:
        hint = hint_of(function, "return")
    except TypeError:
        return Any
    return Any if any(map(is_undefined, parts(hint))) else hint


def readable(hint: Any, name: str) -> Any:
    """Returns the type, or a substitute that msgspec can decode. Raises TypeError if there is none."""
    try:
        msgspec.json.Decoder(hint, dec_hook=_from_json)
    except TypeError as error:
        if any(is_model(each) for each in parts(hint)):
            from pydantic import TypeAdapter

            return _Any("Adapted", (_Adapted,), {"adapter": TypeAdapter(hint)})
        raise TypeError(f"{name}: {str(error).splitlines()[0]}") from None
    return hint


class _Any(type):
    def __instancecheck__(cls, _: object) -> bool:
        return True


class _Adapted(metaclass=_Any):
    """A placeholder for a type that only pydantic can decode, such as a union of models."""

    adapter: Any


def _is_ours(hint: Any) -> bool:
    return any(getattr(each, "__module__", "").startswith("corndogs_client.") for each in parts(hint))


def _plain(error: Exception) -> str:
    """Rewrites msgspec's error message so that it starts with the argument's name."""
    said, _, place = str(error).partition(" - at `$.")
    if not place:
        return said
    return f"{place.rstrip('`')}: {said[:1].lower()}{said[1:]}"


def _from_json(kind: Any, value: Any) -> Any:
    if is_undefined(kind):
        raise TypeError(f"type {kind.__name__} is not defined at run time; import it outside `if TYPE_CHECKING`")
    if isinstance(kind, type) and issubclass(kind, _Adapted):
        return kind.adapter.validate_json(msgspec.json.encode(value))
    if hasattr(kind, "model_validate_json"):
        return read(kind, msgspec.json.encode(value))
    if isinstance(kind, type) and issubclass(kind, PurePath) and isinstance(value, str):
        return kind(value)
    if isinstance(kind, type) and isinstance(value, kind):
        return value
    raise TypeError(f"a {getattr(kind, '__name__', kind)} cannot be deserialized from JSON")
