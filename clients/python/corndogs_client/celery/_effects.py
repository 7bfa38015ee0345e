"""The tasks and records that wait for the end of an attempt, to be committed with it."""

from collections.abc import Callable
from contextvars import ContextVar
from typing import Any, NamedTuple

from .._proto import corndogs_pb2 as pb
from .._proto.records_pb2 import RecordWrite
from ._endpoint import Endpoint


class Ticket(NamedTuple):
    """What a pool process needs to end an attempt."""

    endpoint: Endpoint
    uuid: str
    attempt: int
    queue: str
    requeue_time: int
    body_location: tuple[str, str] | None
    function: str
    celery_id: str
    retries: int
    options: tuple[int, Any]
    """The priority and the header `corndogs`. A retry with other ones needs a new task."""


class Effects:
    """Records are identified by their namespace and key."""

    def __init__(self, endpoint: Endpoint, ticket: Ticket | None = None) -> None:
        self.endpoint, self.ticket = endpoint, ticket
        self.is_open = False
        """False while the function runs, whose own messages and progress must not wait for its end."""
        self.tasks: list[pb.SubmitTaskRequest] = []
        self.retry: pb.SubmitTaskRequest | None = None
        self.retries_in_place = False
        self.values: dict[tuple[str, str], RecordWrite] = {}
        self.known: dict[tuple[str, str], bytes | None] = {}
        """Values that reads return without a call."""
        self.entries: dict[tuple[str, str], list[RecordWrite]] = {}
        self.chords: dict[tuple[str, str], Callable[[], bool]] = {}
        """Each adds the callback of a chord, if the attempt is its last part."""
        self.releases: dict[tuple[str, str], Callable[[], object]] = {}
        """Each frees the space of a chord, if the commit cannot succeed without that."""
        self.afterwards: list[Callable[[], object]] = []

    def is_empty(self) -> bool:
        return not (self.tasks or self.retry or self.has_records())

    def has_records(self) -> bool:
        return bool(self.values or self.entries or self.afterwards)

    def store(self, namespace: str, write: RecordWrite) -> None:
        earlier = self.values.get((namespace, write.key))
        if earlier is None or not earlier.is_final:
            self.values[namespace, write.key], self.known[namespace, write.key] = write, write.value

    def drop_records(self) -> None:
        for each in (self.values, self.known, self.entries, self.chords, self.releases, self.afterwards):
            each.clear()


current: ContextVar[Effects | None] = ContextVar("corndogs_effects", default=None)


def open_for(endpoint: Endpoint) -> Effects | None:
    effects = current.get()
    return effects if effects and effects.is_open and effects.endpoint.can_act_for(endpoint) else None
