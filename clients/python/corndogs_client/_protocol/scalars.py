"""Validates and converts single protobuf fields: durations, timestamps and payloads."""

import functools
import math
from collections.abc import Mapping
from datetime import datetime, timedelta, timezone
from typing import Any

from ..codec import Codec

_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
_MICROSECOND = timedelta(microseconds=1)
_MILLISECOND = timedelta(milliseconds=1)


def check_types(values: Mapping[str, object], kinds: Mapping[str, type]) -> None:
    """Raises a TypeError that names the field with the wrong type; errors from protobuf and timedelta wouldn't."""
    for name, value in values.items():
        kind = kinds.get(name, object)
        if value is not None and not isinstance(value, kind):
            raise TypeError(f"{name}: must be a {kind.__name__}, got {value!r}")


def check_duration(name: str, span: object) -> None:
    """Rejects a duration that is not a timedelta, because a plain number has no unit."""
    if span is not None and not isinstance(span, timedelta):
        raise TypeError(f"{name}: must be a timedelta, as in timedelta(seconds=5), got {span!r}")


def check_time_limit(span: object) -> None:
    """Rejects a time limit that is not a positive timedelta."""
    check_duration("time_limit", span)
    if isinstance(span, timedelta) and span <= timedelta(0):
        raise ValueError(f"time_limit: must be greater than zero, got {span}")


def seconds(span: timedelta) -> int:
    """Rounds up to whole seconds, so that a short timeout doesn't become 0. Negative values become -1 (no timeout)."""
    return -1 if span < timedelta(0) else math.ceil(span / timedelta(seconds=1))


def max_attempts(attempts: int) -> int:
    """Converts a maximum of attempts, where -1 is unlimited. The protocol's 0 is unlimited too, so 0 is rejected."""
    if not isinstance(attempts, int) or attempts == 0 or attempts < -1:
        raise ValueError(f"max_attempts: must be at least 1, which never retries, or -1 for no limit, got {attempts!r}")
    return max(attempts, 0)


def timeout(span: timedelta | None) -> int:
    """Converts the timeout of a submit, a claim or an extension; 0 selects the server's default."""
    return 0 if span is None else (seconds(span) or -1)


def nanoseconds(moment: datetime | None) -> int:
    """Nanoseconds since 1970; None is 0."""
    if moment is None:
        return 0
    if moment.tzinfo is None:
        raise ValueError("a datetime must have a time zone, as in datetime.now(timezone.utc)")
    return (moment - _EPOCH) // _MICROSECOND * 1000


def milliseconds(span: timedelta) -> int:
    """Milliseconds, rounded up."""
    return math.ceil(span / _MILLISECOND)


def timestamp(nanoseconds: int) -> datetime:
    """Converts a timestamp. One beyond datetime's range becomes the maximum datetime, since it effectively means
    never.
    """
    try:
        return _EPOCH + _MICROSECOND * (nanoseconds // 1000)
    except OverflowError:
        return datetime.max.replace(tzinfo=timezone.utc)


@functools.lru_cache(256)
def duration(seconds: int) -> timedelta | None:
    if seconds == 0:
        return None
    try:
        return timedelta(seconds=seconds)
    except OverflowError:
        return timedelta.max


def payload(value: Any, codec: Codec[Any]) -> bytes:
    """Encodes a payload; None becomes empty bytes."""
    return b"" if value is None else codec.encode(value)
