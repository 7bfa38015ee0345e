"""Counts a part of a chord once in a backend that cannot share the commit.

A backend that identifies its parts counts before the commit, and again after a crash. One that only increments a counter
counts after the commit, so a crash between the two leaves the chord waiting, as it would with early acknowledgment.
"""

from collections.abc import Callable
from typing import Any

from celery.backends.base import DisabledBackend
from kombu.utils.encoding import ensure_bytes

from .._proto.looking_pb2 import GetTaskHistoryRequest, GetTaskHistoryResponse
from ._backend import Backend
from ._effects import Ticket


def is_separate(backend: Any, ticket: Ticket) -> bool:
    if isinstance(backend, Backend):
        return not ticket.endpoint.can_act_for(backend.endpoint)
    return not isinstance(backend, DisabledBackend)


def can_recount(backend: Any) -> bool:
    """Redis keeps the parts in a sorted set, unless `result_chord_ordered` is off."""
    return isinstance(backend, Backend) or bool(getattr(backend, "_chord_zset", False))


def was_dead(ticket: Ticket) -> bool:
    """A counter already includes the failure of such a part."""
    if not ticket.requeue_time:
        return False
    request = GetTaskHistoryRequest(uuid=ticket.uuid)
    history = ticket.endpoint.call("GetTaskHistory", request, GetTaskHistoryResponse, changes=False)
    return any(each.to_state == "dead" for each in history.transitions)


def recount(count: Callable[..., Any], backend: Any, request: Any, state: str, result: Any, **options: Any) -> Any:
    """Redis recognizes a part only by its whole outcome, so a part that it has counted repeats the earlier outcome."""
    if not isinstance(backend, Backend) and request.group:
        score = "+inf" if request.group_index is None else request.group_index
        for member in backend.client.zrangebyscore(backend.get_key_for_group(request.group, ".j"), score, score):
            _, celery_id, *outcome = part = backend.decode(member)
            if celery_id == request.id:
                if ensure_bytes(backend.encode(part)) != ensure_bytes(member):
                    return None
                state, result = outcome
    return count(backend, request, state, result, **options)
