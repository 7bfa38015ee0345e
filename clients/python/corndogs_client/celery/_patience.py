"""How long calls wait for an unavailable cluster. A task outlasts an outage, and a web request only a failover."""

import math
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, NamedTuple

from .._runtime.event_loops import now
from .._transport.nodes import Call

FAILOVER_S = 6.0
# The reason for rejecting a write to a namespace in which nothing can be evicted.
ENTRIES_FULL = "entries_full"
# A try takes at most a third of a call's patience.
_NEXT_TRY_S = 15.0


class Patience(NamedTuple):
    retry_for_s: float
    """No try begins later, except on a node that has not been tried."""
    deadline: float = math.inf
    """When all calls must have ended."""


current: ContextVar[Patience | None] = ContextVar("corndogs_patience", default=None)
"""None leaves the decision to each call."""


@contextmanager
def using(patience: Patience | None) -> Iterator[None]:
    token = current.set(patience)
    try:
        yield
    finally:
        current.reset(token)


_waits_for_entries = ContextVar("corndogs_waits_for_entries", default=True)


@contextmanager
def without_waiting_for_entries(is_enabled: bool = True) -> Iterator[None]:
    """Raises ENTRIES_FULL immediately, for a caller whose own entries may fill the namespace."""
    token = _waits_for_entries.set(not is_enabled)
    try:
        yield
    finally:
        _waits_for_entries.reset(token)


def of_caller(options: Mapping[str, Any], retry: bool = True, policy: Mapping[str, Any] | None = None) -> Patience:
    """Follows the transport's options and Celery's retry policy, unless a task or beat makes the call."""
    policy = policy or {}
    retries = policy.get("max_retries", 1)
    if outer := current.get():
        return outer
    if not retry or retries == 0:
        return Patience(options.get("retry_for", 0))
    if retries is None:
        return Patience(math.inf)
    start, step, most = (policy.get(f"interval_{name}") or 0 for name in ("start", "step", "max"))
    pauses_s = retries * min(start + step * (retries - 1) / 2, max(most, start))
    return Patience(max(options.get("retry_for", FAILOVER_S), pauses_s))


def adjust(nodes: int, call: Call) -> None:
    if call.reason == ENTRIES_FULL and not _waits_for_entries.get():
        call.patience_s = 0
    elif patience := current.get():
        elapsed_s = now() - call.began
        has_time = elapsed_s < patience.retry_for_s or (call.tries < nodes and elapsed_s < FAILOVER_S)
        call.patience_s = elapsed_s + min(_NEXT_TRY_S, patience.deadline - now()) if has_time else 0
