"""Converts the settings of queues and stages to requests."""

from collections.abc import Mapping, Sequence
from datetime import timedelta
from typing import Any, TypedDict

from .._proto import queues_pb2
from ..model import RateLimit, RetryBackoff
from . import scalars

_DURATIONS = (
    "default_timeout",
    "default_claim_timeout",
    "retention",
    "payload_retention",
    "dead_retention",
    "acceptable_wait",
    "time_limit",
)
_STAGE_DURATIONS = ("claim_timeout", "time_limit", "acceptable_wait", "max_wait")


class QueueOptions(TypedDict, total=False):
    """The settings of a queue, as `Queues.set` takes them."""

    paused: bool
    max_in_flight: int
    group_by: str
    max_in_flight_per_group: int
    rate_limit: RateLimit
    max_claims_per_s: int
    max_waiting: int
    max_waiting_per_group: int
    default_timeout: timedelta
    default_claim_timeout: timedelta
    retention: timedelta
    payload_retention: timedelta
    max_bytes: int
    dead_retention: timedelta
    default_max_attempts: int
    default_retry_backoff: RetryBackoff
    fair: bool
    weights: Mapping[str, int]
    order_by: str | Sequence[str]
    dead_stops_order: bool
    due_order: bool
    acceptable_wait: timedelta
    time_limit: timedelta
    pause_for: timedelta
    pause_reason: str


class StageOptions(TypedDict, total=False):
    """The settings of a stage, as `Queues.set_stage` takes them."""

    max_attempts: int
    retry_backoff: RetryBackoff
    claim_timeout: timedelta
    time_limit: timedelta
    max_in_flight: int
    rate_limit: RateLimit
    acceptable_wait: timedelta
    max_wait: timedelta
    after_max_wait: str
    releases_key: bool


def request(
    queue: str,
    *,
    paused: bool | None,
    weights: Mapping[str, int] | None,
    order_by: str | Sequence[str] | None,
    pause_for: timedelta | None,
    default_retry_backoff: RetryBackoff | None,
    rate_limit: RateLimit | None,
    **others: Any,
) -> queues_pb2.SetQueueRequest:
    """Builds a request that changes the settings that are not None."""
    scalars.check_duration("pause_for", pause_for)
    if pause_for is not None and paused is None:
        paused = pause_for > timedelta(0)
    spans: dict[str, Any] = {
        name: scalars.seconds(span) for name in _DURATIONS if (span := others.pop(name)) is not None
    }
    order = [order_by] if isinstance(order_by, str) else order_by
    return queues_pb2.SetQueueRequest(
        queue=queue,
        weights=weights,
        # The server treats an empty list as "unchanged".
        order_by=[""] if order is not None and not order else order,
        default_retry_backoff=None if default_retry_backoff is None else default_retry_backoff._to_message(),
        pause_for=scalars.seconds(pause_for) if paused and pause_for else 0,
        rate_limit=None if rate_limit is None else _rate_limit(rate_limit),
        **spans,
        **without_none(paused=paused, **others),
    )


def stage_request(queue: str, stage: str, clear: bool, settings: StageOptions) -> queues_pb2.SetQueueRequest:
    """Builds a request that changes the settings of a stage that are not None."""
    if unknown := settings.keys() - StageOptions.__optional_keys__:
        raise TypeError(f"{min(unknown)}: not a setting of a stage")
    fields = without_none(**settings)
    for name in fields.keys() & _STAGE_DURATIONS:
        scalars.check_duration(name, fields[name])
        fields[name] = scalars.seconds(fields[name])
    if "retry_backoff" in fields:
        fields["retry_backoff"] = fields["retry_backoff"]._to_message()
    if "rate_limit" in fields:
        fields["rate_limit"] = _rate_limit(fields["rate_limit"])
    return queues_pb2.SetQueueRequest(queue=queue, stage=queues_pb2.SetStage(stage=stage, clear=clear, **fields))


def _rate_limit(limit: RateLimit) -> queues_pb2.RateLimit:
    if not isinstance(limit, RateLimit):
        raise TypeError(f"rate_limit: must be a RateLimit, such as RateLimit(10, timedelta(seconds=1)), got {limit!r}")
    scalars.check_duration("rate_limit.per", limit.per)
    if limit.per.microseconds:
        raise ValueError(f"rate_limit.per: must be whole seconds, got {limit.per}")
    return queues_pb2.RateLimit(amount=limit.amount, per=int(limit.per.total_seconds()))


def without_none(**fields: Any) -> dict[str, Any]:
    """Returns the fields that are not None: protobuf distinguishes an unset field from 0."""
    return {name: value for name, value in fields.items() if value is not None}
