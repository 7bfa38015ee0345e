"""Describes how an app's declarations differ from the server's schedules and queue settings."""

from collections.abc import Iterator, Mapping
from datetime import timedelta
from typing import Any

from .._proto import schedules_pb2 as pb
from .._protocol import scalars
from ..looking import QueueSettings, StageSettings
from ..model import RateLimit, RetryBackoff

PROGRAM = "corndogs.owner"
"""The metadata key that identifies the program that created a schedule, by its module and some of its functions. The
server doesn't copy it to tasks."""
RELEASED_PROGRAM = "program"
"""The key in schedules that earlier versions stored."""
_DEFAULT_CAP_S = 365 * 86_400


def queue_differences(current: QueueSettings | StageSettings, declared: Mapping[str, Any]) -> Iterator[str]:
    """Yields the settings that would change, with their current values."""
    for name, new in declared.items():
        old = getattr(current, name, None)
        if new is None:
            continue
        if name == "weights" and isinstance(current, QueueSettings):
            old = {group: current.weights.get(group, 1) for group in new}
        elif name == "order_by":
            new = tuple(filter(None, [new] if isinstance(new, str) else new))
        if _comparable(name, old) != _comparable(name, new):
            yield f"{name}={new} (now {old or 'unset'})"


def _comparable(name: str, value: Any) -> Any:
    if isinstance(value, RetryBackoff):
        return _backoff(value._to_message()) if value.initial else None
    if isinstance(value, RateLimit) and value.amount < 0:
        return None
    value = scalars.seconds(value) if isinstance(value, timedelta) else value
    # The server reports a removed limit as unset.
    return None if value == -1 and name not in ("payload_retention", "acceptable_wait") else value or None


def _backoff(backoff: Any) -> str:
    cap, factor = backoff.cap or _DEFAULT_CAP_S, backoff.factor_percent or 200
    return f"{backoff.initial}s to {cap}s, factor {factor} %, jitter {backoff.jitter_percent} %"


def schedule_differences(current: pb.Schedule, wanted: pb.Schedule) -> Iterator[str]:
    """Yields the options that would change, with their current values."""
    old, new = _options(current), _options(wanted)
    for name in {**new, **old}:
        if old.get(name) != new.get(name):
            yield f"{name}={new.get(name, 'unset'):.200} (now {old.get(name, 'unset'):.200})"


def _options(schedule: pb.Schedule) -> dict[str, str]:
    options: dict[str, Any] = {
        "cron": schedule.cron,
        "time_zone": schedule.time_zone or "UTC",
        "missed": pb.MissedTicks.Name(schedule.missed).rpartition("_")[2].lower(),
        "current_state": "submitted",
    }
    for field, value in schedule.task.ListFields():
        if isinstance(value, Mapping):
            options.update({f"{field.name}[{key!r}]": value[key] for key in sorted(value) if key != PROGRAM})
        else:
            options[field.name] = _backoff(value) if field.name == "retry_backoff" else value
    return {name: repr(value) for name, value in options.items()}
