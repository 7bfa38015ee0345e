"""Adapts the code that sends tasks and commands. Other brokers and backends are not affected."""

from collections.abc import Callable
from contextlib import suppress
from typing import Any

from celery import Task, group, signals
from celery.app import base
from celery.app.control import Control
from celery.backends.rpc import RPCBackend
from kombu import Producer
from kombu.exceptions import OperationalError
from kombu.utils.functional import maybe_list

from .. import errors
from .._celery_schemes import SCHEMES
from . import _effects, _patience, _replies, _revocations
from ._patches import patch
from ._submits import batched

# Beat doesn't repeat a task that it has failed to send.
_BEAT_RETRY_FOR_S = 3600
Original = Callable[..., Any]


class PublishFailed(errors.Unavailable, OperationalError):
    """Applications catch either of these."""


def install() -> None:
    patch(group, "apply_async", _apply_in_batches)
    patch(Task, "add_to_chord", _submit_to_chord)
    patch(Producer, "publish", _publish)
    patch(Control, "broadcast", _broadcast)
    # Without it, replies still arrive, and only count as a backlog.
    with suppress(AttributeError):
        patch(base, "oid_from", _name_reply_queue)
    signals.beat_init.connect(_on_beat_init)


def _on_beat_init(**_: Any) -> None:
    _patience.current.set(_patience.Patience(_BEAT_RETRY_FOR_S))


def _is_ours(connection: Any) -> bool:
    return getattr(connection, "transport_cls", None) in SCHEMES


def _name_reply_queue(oid_from: Original, app: Any, threads: bool = True) -> Any:
    """Celery calls this once for each thread, and uses that id both as `reply_to` and as the backend's queue."""
    has_replies = threads and isinstance(app.backend, RPCBackend) and _is_ours(app.connection_for_read())
    return oid_from(app, threads=threads) + (_replies.SUFFIX if has_replies else "")


def _apply_in_batches(apply_async: Original, self: Any, /, *args: Any, **kwargs: Any) -> Any:
    # A generator may be slow, or wait for its earlier tasks.
    with batched(type(self.tasks) in (list, tuple)):
        return apply_async(self, *args, **kwargs)


def _submit_to_chord(add_to_chord: Original, self: Any, sig: Any, lazy: bool = False) -> Any:
    if lazy or not self.request.chord or not hasattr(type(self.backend), "submit_to_chord"):
        return add_to_chord(self, sig, lazy)
    return self.backend.submit_to_chord(self.request, sig)


def _is_declared(connection: Any, entity: Any) -> bool:
    return bool(entity and entity.can_cache_declaration and hash(entity) in connection.declared_entities)


def _publish(publish: Original, self: Any, /, *args: Any, **options: Any) -> Any:
    """Retries a task in the client instead of kombu, whose retry would duplicate a task after a lost response."""
    connection, policy = self.connection, options.get("retry_policy") or {}
    if not _is_ours(connection) or "task" not in (options.get("headers") or ()):
        return publish(self, *args, **options)
    retry, transport = options.get("retry", False), connection.transport
    options["retry"] = retry and bool(policy.get("retry_errors"))
    # kombu copies a queue before it consults this cache, which takes a seventh of a submit's CPU time.
    options["declare"] = [each for each in options.get("declare") or () if not _is_declared(connection, each)]
    token = _patience.current.set(_patience.of_caller(connection.transport_options, retry, policy))
    transport.is_publishing = True
    try:
        return publish(self, *args, **options)
    except errors.Unavailable as error:
        raise PublishFailed(str(error), error._code, error.reason) from error
    finally:
        transport.is_publishing = False
        _patience.current.reset(token)


def _broadcast(
    broadcast: Original,
    self: Any,
    command: str,
    arguments: Any = None,
    destination: Any = None,
    *args: Any,
    **options: Any,
) -> Any:
    effects = _effects.current.get()
    if command == "revoke" and effects and effects.ticket and effects.is_open and not options.get("reply"):
        # Celery revokes a failed chord's body, whose failures the workers must see by then.
        options.pop("connection", None)
        effects.afterwards.append(lambda: self.broadcast(command, arguments, destination, *args, **options))
        return None
    replies = broadcast(self, command, arguments, destination, *args, **options)
    if command == "revoke" and not destination and not options.get("pattern"):
        connection = options.get("connection") or self.app.pool.connection
        if _is_ours(connection):
            ids = maybe_list({**(arguments or {}), **options}.get("task_id")) or ()
            _revocations.cancel_waiting(self.app, connection.transport.endpoint, list(map(str, ids)))
    return replies
