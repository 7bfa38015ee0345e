"""Cooperation with clients of 0.3.0, which ignore `global_keyprefix`, and use the names without it.

Another application may use those names too, so only two things cross over. The descendants of a task from an unprefixed
queue go to unprefixed queues, which the workers of all versions read. Revocations are sent and obeyed under both names.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from hashlib import sha256
from typing import Any, NamedTuple

from celery import current_app
from kombu.serialization import prepare_accept_content
from kombu.transport import virtual
from kombu.utils.json import dumps

from .. import errors
from .._proto.records_pb2 import RecordWrite
from . import _broadcasts
from ._endpoint import APPLICATION, Endpoint
from ._records import Records

# Marks a revocation for the workers of earlier versions. Others obey it only if it names their application.
_COPY = "is_copy"
_RELAY_LOCK_S = 5
_REVOCATIONS = ("revoke", "terminate", "revoke_by_stamped_headers")
# Marks a descendant that is in a prefixed queue, because the worker that sent it reads that queue.
DESCENDANT = "has_unprefixed_origin"


class Lineage(NamedTuple):
    application: str
    own_queues: tuple[str, ...]


_lineage: ContextVar[Lineage | None] = ContextVar("corndogs_unprefixed_lineage", default=None)


@contextmanager
def continuing(lineage: Lineage | None) -> Iterator[None]:
    """Treats the block's tasks as descendants. None has no effect."""
    token = _lineage.set(lineage)
    try:
        yield
    finally:
        _lineage.reset(token)


def current(endpoint: Endpoint) -> Lineage | None:
    lineage = _lineage.get()
    return lineage if lineage and lineage.application == endpoint.application else None


def destination(endpoint: Endpoint, queue: str, message: dict[str, Any]) -> tuple[str, dict[str, Any]]:
    """Returns the server's name of a queue, and the message for it."""
    name = endpoint.full_name(queue)
    if (lineage := current(endpoint)) is None:
        return name, message
    if name in lineage.own_queues:
        return name, {**message, DESCENDANT: True}
    return endpoint.unprefixed(queue) or name, message


def is_own(endpoint: Endpoint, message: dict[str, Any]) -> bool:
    """Whether a message under an unprefixed name may belong to this application."""
    return bool(message.get(APPLICATION, endpoint.application) == endpoint.application)


def is_wanted(endpoint: Endpoint, message: dict[str, Any]) -> bool:
    return _COPY not in message or is_own(endpoint, message)


def copy_revocation(channel: Any, unprefixed: Records, exchange: str, command: dict[str, Any]) -> None:
    """Sends this process's command to the workers of 0.3.0 too, if it is a revocation."""
    if _is_revocation(channel, command, [command["content-type"]]):
        with suppress(errors.PermissionDenied):
            _broadcasts.send(unprefixed, exchange, "fanout", "", {**command, _COPY: True})


def relay_revocation(channel: Any, prefixed: Records, exchange: str, command: dict[str, Any]) -> bool:
    """Returns whether a command under the unprefixed name is a revocation of 0.3.0, which workers of 0.4.0 then get too.

    A command that names its application is either foreign, or has also been sent under the prefixed name.
    """
    if APPLICATION in command or not _is_revocation(channel, command, current_app.conf.accept_content):
        return False
    lock = RecordWrite(key=f"relayed/{sha256(dumps(command).encode()).hexdigest()}", ttl=_RELAY_LOCK_S, is_final=True)
    with suppress(errors.CorndogsError):
        if prefixed.try_write(lock):
            _broadcasts.send(prefixed, exchange, "fanout", "", {**command, _COPY: True, APPLICATION: None})
    return True


def _is_revocation(channel: Any, command: dict[str, Any], accepted_content: list[str]) -> bool:
    with suppress(Exception):
        message = virtual.Message(command, channel=channel)
        message.accept = prepare_accept_content(accepted_content)
        return message.decode()["method"] in _REVOCATIONS
    return False
