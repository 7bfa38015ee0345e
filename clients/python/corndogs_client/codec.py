"""Codecs convert payloads to and from bytes. Any object with `encode` and `decode` methods is a codec."""

import dataclasses
import json
from typing import Any, Generic, Protocol, TypeVar

from ._serialization import plain_dataclasses, pydantic_models
from ._serialization.round_trip import Comparison

T = TypeVar("T")


class Codec(Protocol[T]):
    """Converts a payload to and from bytes. An exception fails the submit call or the attempt."""

    def encode(self, payload: T, /) -> bytes:
        """Returns the bytes to store."""
        ...

    def decode(self, data: bytes, /) -> T:
        """Returns the payload that the bytes represent."""
        ...


class Json:
    """A codec for anything that the json module can encode. An empty payload decodes to None."""

    def encode(self, payload: Any, /) -> bytes:
        """Encodes the payload as compact JSON."""
        return json.dumps(payload, ensure_ascii=False, separators=(",", ":")).encode()

    def decode(self, data: bytes, /) -> Any:
        """Parses the JSON."""
        return json.loads(data) if data else None


class Raw:
    """A codec that passes bytes through unchanged."""

    def encode(self, payload: bytes, /) -> bytes:
        """Returns the bytes unchanged."""
        return payload

    def decode(self, data: bytes, /) -> bytes:
        """Returns the bytes unchanged."""
        return data


class Dataclass(Generic[T]):
    """A codec for instances of one dataclass, as JSON objects. Dataclasses may be nested; for richer types, use
    Pydantic.
    """

    def __init__(self, kind: type[T]) -> None:
        if not dataclasses.is_dataclass(kind):
            raise TypeError(f"{kind!r} is not a dataclass")
        self._kind = kind

    def encode(self, payload: T, /) -> bytes:
        """Encodes the fields as a JSON object. Raises TypeError if they would be decoded differently."""
        if not isinstance(payload, self._kind):
            raise TypeError(f"the payload must be a {self._kind.__name__}, got {type(payload).__name__}")
        data = JSON.encode(dataclasses.asdict(payload))  # type: ignore[call-overload]
        comparison = Comparison()
        comparison.compare(payload, self.decode(data), (None, self._kind.__name__, self._kind))
        if comparison.changes:
            change = comparison.changes[0]
            raise TypeError(f"{change.place}: a {change.what} would be decoded as a different value; annotate its type")
        return data

    def decode(self, data: bytes, /) -> T:
        """Builds an instance. An unknown field is an error."""
        built: T = plain_dataclasses.build(self._kind, JSON.decode(data))
        return built


class _Model(Protocol):
    """The subset of pydantic.BaseModel that the codec uses."""

    def model_dump_json(self) -> str: ...

    @classmethod
    def model_validate_json(cls, json_data: bytes, /) -> Any: ...


M = TypeVar("M", bound=_Model)


class Pydantic(Generic[M]):
    """A codec for instances of one pydantic model, which are validated when they are decoded."""

    def __init__(self, kind: type[M]) -> None:
        self._kind = kind

    def encode(self, payload: M, /) -> bytes:
        """Encodes the model as JSON."""
        return pydantic_models.dump_by_field_name(payload).encode()

    def decode(self, data: bytes, /) -> M:
        """Returns a validated instance."""
        model: M = pydantic_models.read(self._kind, data)
        return model


JSON = Json()
"""The default codec."""
RAW = Raw()
"""The codec that passes bytes through unchanged."""
