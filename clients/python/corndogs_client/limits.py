"""Calls that manage concurrency limits, rate limits and quotas, which can apply per customer, user or run."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from enum import Enum
from typing import Any
from uuid import UUID

from . import errors
from ._proto import limits_pb2
from ._protocol import scalars
from ._protocol.dataclass_mapping import to_dataclass
from ._protocol.queue_settings import without_none
from ._status import Code
from ._transport.nodes import Nodes

Key = str | int | UUID | Sequence[str | int | UUID]
"""A key of a limit: the values of its metadata keys, such as ("acme", "ann"). A string is a key in the server's display
format, such as "acme/ann", with %2F for a slash and %25 for a percent sign inside a value.
"""

# Neither None nor an empty string, so that a missing customer id can't silently pause all customers.
_WHOLE: Any = object()


@dataclass(frozen=True, slots=True, kw_only=True)
class LimitUse:
    """One key's usage of a limit, and the tasks that are waiting for capacity."""

    limit: str
    key: str
    queue: str
    """For a limit without `by`: if set, this entry is the usage by the tasks of this queue."""
    amount: int
    """The capacity; 0 means unlimited."""
    reserved: int
    """The units reserved by in-flight tasks."""
    spent: int
    """The units that were consumed and have not been released yet."""
    waiting: int
    paused_until: datetime | None
    pause_reason: str
    next_back: datetime | None
    """When the next units will be released, if known."""
    first_uuid: str
    """The first task that waits for this key."""
    first_needs: int
    oversized_uuid: str = ""
    """A waiting task that costs more than the whole amount, and can't be claimed until the amount is raised."""
    oversized_needs: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class UncountedClaims:
    """Recent claims that a limit did not restrict, which often indicates a misspelled label or unit."""

    missing_key: int
    missing_cost: int
    last_uuid: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Limit:
    """A limit and its current usage."""

    name: str
    queues: tuple[str, ...]
    """The queues it applies to; empty means all queues."""
    by: tuple[str, ...]
    unit: str
    """The unit it counts; if empty, each claim counts as 1."""
    amount: int
    """The capacity; 0 means unlimited, so the limit only has an effect when paused."""
    per: timedelta | None
    """The time window; if None, units are released when the attempt ends."""
    amounts: Mapping[str, int]
    """Per-key overrides of `amount`; 0 is an unlimited key."""
    is_preparing: bool
    """Whether the limit is not enforced yet, because existing tasks are still being indexed by its keys."""
    uses: tuple[LimitUse, ...]
    """Without `by`: the total, followed by the usage of each queue. With `by`: the requested number of keys, paused
    ones first and then by highest usage.
    """
    smooth: bool = False
    count_from_end: bool = False
    tiers: Mapping[str, int] = field(default_factory=dict)
    uncounted: UncountedClaims | None = None
    stage: str = ""
    """The stage whose claims it counts; empty means all stages."""


class Limits:
    """Manages concurrency limits, rate limits and quotas, and reports their usage."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes

    async def set(
        self,
        name: str,
        amount: float | None = None,
        *,
        per: timedelta | None = None,
        by: str | Sequence[str] = (),
        queues: str | Sequence[str] | None = None,
        stage: str = "",
        unit: str = "",
        amounts: Mapping[Any, float] | None = None,
        tiers: Mapping[Any, float] | None = None,
        unlimited_keys: Sequence[Key] = (),
        unlimited_tiers: Sequence[Key] = (),
        smooth: bool | None = None,
        count_from_end: bool | None = None,
    ) -> Limit:
        """Creates a limit, or changes the given properties of an existing one, except `by`, `unit`, `per` and `stage`.

        `amount` is how much tasks may use concurrently (a concurrency limit), or within any window of length `per` (a
        rate limit). `by` lists metadata keys, such as the labels of a task function; each value gets its own amount.
        Without `queues`, the limit applies to all queues. Without a `unit`, each claim counts as 1; with one (a quota),
        a task counts as its `costs` at first, and later as what it has `used`. `amounts` are per-key overrides, such as
        {"acme": 500}; `unlimited_keys` and `unlimited_tiers` are exempt from `amount`. -1 removes the amount, an override
        or a tier. 0 is rejected; to stop work, use `pause`.

        `tiers` are amounts for patterns of keys, such as {"*/paid": 300} with by=["customer", "plan"]. `smooth` spreads
        claims evenly over `per`. With `count_from_end`, a claim counts until `per` after its attempt has ended.
        With `stage`, the limit applies only to claims from that stage of its `queues`.
        """
        scalars.check_duration("per", per)
        if per is not None and per.microseconds:
            raise ValueError(f"per: must be whole seconds, got {per}; multiply the amount, and pass smooth=True")
        if queues is not None and not queues:
            raise ValueError("queues: must not be empty; omit it to cover all queues")
        limit = limits_pb2.Limit(
            name=name,
            queues=_texts(queues or ()),
            stage=stage,
            by=_texts(by),
            unit=unit,
            amount=None if amount is None else _whole(amount),
            per=0 if per is None else scalars.seconds(per),
            amounts={_key(key): _whole(value) for key, value in (amounts or {}).items()},
            tiers={_key(key): _whole(value) for key, value in (tiers or {}).items()},
            unlimited_keys=map(_key, _texts(unlimited_keys)),
            unlimited_tiers=map(_key, _texts(unlimited_tiers)),
            **without_none(smooth=smooth, count_from_end=count_from_end),
        )
        return _limits(await self._change("SetLimit", limits_pb2.SetLimitRequest(limit=limit)))[0]

    async def remove(self, name: str) -> bool:
        """Removes a limit, which immediately unblocks its tasks. Returns whether it existed."""
        request = limits_pb2.SetLimitRequest(limit=limits_pb2.Limit(name=name), remove=True)
        return bool((await self._change("SetLimit", request)).limits)

    async def get(self, name: str, *, keys: int = 100, key: Key | None = None) -> Limit | None:
        """Returns a limit with the usage of up to `keys` keys, or of exactly `key`. None if it doesn't exist."""
        if key is None:
            return next(iter(await self._get(name, keys)), None)
        # For an empty key, the server returns the other keys too.
        for limit in await self._get(name, 1000, _key(key)):
            return replace(limit, uses=tuple(use for use in limit.uses if use.key == _key(key)))
        return None

    async def list(self, *, keys: int = 0) -> AsyncIterator[Limit]:
        """Yields all limits, each with the usage of up to `keys` keys."""
        for limit in await self._get("", keys):
            yield limit

    async def pause(self, name: str, duration: timedelta | None = None, *, key: Key = _WHOLE, reason: str = "") -> None:
        """Pauses a limit, or one of its keys, for `duration` or until it is resumed. A longer existing pause is kept."""
        scalars.check_duration("duration", duration)
        if duration is not None and duration <= timedelta(0):
            raise ValueError(f"duration: must be greater than zero, got {duration}")
        await self._pause(name, key, pause_for=-1 if duration is None else scalars.seconds(duration), reason=reason)

    async def resume(self, name: str, *, key: Key = _WHOLE, all_keys: bool = False) -> None:
        """Ends the pause of the whole limit, or of one key. With `all_keys`, also ends the pauses of all keys."""
        await self._pause(name, key, all_keys=all_keys)

    async def _pause(self, name: str, key: Key, **fields: Any) -> None:
        request = limits_pb2.PauseLimitRequest(name=name, key="" if key is _WHOLE else _key(key), **fields)
        if key is not _WHOLE and not request.key:
            raise ValueError("key: must not be empty; omit it to select the whole limit")
        if not (await self._change("PauseLimit", request)).limits:
            raise errors.CorndogsError(f"limit {name!r} not found", Code.NOT_FOUND)

    async def _change(
        self, method: str, request: limits_pb2.SetLimitRequest | limits_pb2.PauseLimitRequest
    ) -> limits_pb2.GetLimitsResponse:
        return await self._nodes.call(method, request, limits_pb2.GetLimitsResponse)

    async def _get(self, name: str, keys: int, key: str = "") -> tuple[Limit, ...]:
        request = limits_pb2.GetLimitsRequest(name=name, max_keys=keys, key=key)
        return _limits(await self._nodes.call("GetLimits", request, limits_pb2.GetLimitsResponse, changes=False))


def _limits(answer: limits_pb2.GetLimitsResponse) -> tuple[Limit, ...]:
    uses: dict[str, list[LimitUse]] = {}
    for use in answer.uses:
        uses.setdefault(use.limit, []).append(to_dataclass(LimitUse, use))
    uncounted = {each.limit: to_dataclass(UncountedClaims, each) for each in answer.uncounted}
    return tuple(
        Limit(
            name=limit.name,
            queues=tuple(limit.queues),
            stage=limit.stage,
            by=tuple(limit.by),
            unit=limit.unit,
            amount=limit.amount,
            per=timedelta(seconds=limit.per) or None,
            amounts=dict(limit.amounts),
            is_preparing=limit.name in answer.preparing,
            uses=tuple(uses.get(limit.name, ())),
            smooth=limit.smooth,
            count_from_end=limit.count_from_end,
            tiers=dict(limit.tiers),
            uncounted=uncounted.get(limit.name),
        )
        for limit in answer.limits
    )


def _whole(amount: float) -> int:
    """Converts an amount to an integer. Also accepts whole floats, such as 2e6."""
    if not isinstance(amount, int | float) or amount != int(amount):
        raise TypeError(f"amount: must be an integer, got {amount!r}")
    return int(amount)


def _texts(given: str | Sequence[Any]) -> Sequence[Any]:
    return (given,) if isinstance(given, str) else given


def _key(key: Key) -> str:
    if isinstance(key, str):
        return key
    parts = [part.value if isinstance(part, Enum) else part for part in (key if isinstance(key, Sequence) else [key])]
    if None in parts:
        raise TypeError(f"key: must not be or contain None, got {key!r}")
    return "/".join(str(part).replace("%", "%25").replace("/", "%2F") for part in parts)
