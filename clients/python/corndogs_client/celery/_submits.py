"""Converts kombu's messages to tasks, and submits them singly or, within a group, in batches."""

import json
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from datetime import datetime, timezone
from typing import Any

from celery.utils.time import maybe_iso8601
from kombu.exceptions import OperationalError

from .. import errors
from .._proto import corndogs_pb2 as pb
from .._proto import queues_pb2
from .._protocol import cost_units, scalars
from .._runtime.event_loops import run_blocking
from . import _effects, _envelopes, _patience, _replies
from ._endpoint import Endpoint

# Only crashes use attempts. The jitter separates a task that kills its worker from the others that the worker held.
_DEFAULTS = pb.SubmitTaskRequest(
    current_state="submitted",
    max_attempts=10,
    retry_backoff=queues_pb2.RetryBackoff(initial=1, cap=300, jitter_percent=50),
    queue_max_attempts=True,
    queue_retry_backoff=True,
).SerializeToString()
_OPTIONS = ("labels", "costs", "unique_key", "max_attempts")
_LATEST_S = 9e9
_BATCH_TASKS = 100
_BATCH_BYTES = 512 << 10


def publish(endpoint: Endpoint, queue: str, message: dict[str, Any], priority_sign: int) -> None:
    """Submits a message, unless it is a retry or a successor of the running task."""
    headers = message["headers"]
    task = headers if "task" in headers else _version_1_fields(message)
    request = _to_request(queue, message, task, priority_sign)
    effects = _effects.current.get()
    ticket = effects and effects.endpoint.can_act_for(endpoint) and not effects.retry and effects.ticket
    identity = task.get("id"), task.get("task"), task.get("retries")
    is_retry = ticket and identity == (ticket.celery_id, ticket.function, ticket.retries + 1)
    in_place = False
    if (
        ticket
        and is_retry
        and (queue, (message["properties"].get("priority") or 0, headers.get("corndogs")))
        == (ticket.queue, ticket.options)
    ):
        in_place, message = True, {**message, _envelopes.RETRY_OF: [ticket.uuid, ticket.attempt]}
        if ticket.requeue_time:
            message[_envelopes.REQUEUE_TIME] = ticket.requeue_time

    request.payload = _envelopes.encode(endpoint, queue, message, request.metadata.get("celery_id"))
    if effects and is_retry:
        effects.retry, effects.retries_in_place = request, in_place
    elif effects := _effects.open_for(endpoint):
        effects.tasks.append(request)
    else:
        submit(endpoint, request)


def _to_request(queue: str, message: dict[str, Any], task: dict[str, Any], priority_sign: int) -> pb.SubmitTaskRequest:
    headers, properties = message["headers"], message["properties"]
    request = pb.SubmitTaskRequest.FromString(_DEFAULTS)
    request.queue = queue
    request.priority = priority_sign * int(properties.get("priority") or 0)
    if options := headers.get("corndogs"):
        _apply_options(request, options, bool(task.get("retries")))

    if "task" in task:
        request.metadata["function"] = str(task["task"])
        request.metadata["celery_id"] = str(task.get("id"))
        request.not_before = _not_before(task["eta"]) if task.get("eta") else 0
    elif queue.endswith(_replies.SUFFIX) or ("task_id" in task and "status" in task):
        # A result of the rpc:// backend. Tasks stored before 0.6.0 name a reply queue without the suffix.
        request.expires_in = _replies.expiry_s()
    return request


def _version_1_fields(message: dict[str, Any]) -> dict[str, Any]:
    """Celery's first message protocol has the task's fields in the body."""
    with suppress(ValueError):
        if isinstance(body := json.loads(message["body"]), dict):
            return body
    return {}


def parse_time(text: str | datetime) -> datetime:
    parsed: datetime = maybe_iso8601(text)
    return parsed if parsed.tzinfo else parsed.replace(tzinfo=timezone.utc)


def _not_before(eta: str) -> int:
    """The worker rejects an invalid time. Celery takes one without a zone as UTC."""
    with suppress(ValueError, TypeError, OverflowError):
        due = parse_time(eta)
        if due.timestamp() > time.time():
            return int(min(due.timestamp(), _LATEST_S) * 1e9)
    return 0


def _apply_options(request: pb.SubmitTaskRequest, options: object, is_retry: bool) -> None:
    if not isinstance(options, Mapping) or options.keys() - _OPTIONS:
        raise ValueError(f"the header `corndogs` must be a dict with any of {', '.join(_OPTIONS)}, got {options!r}")
    request.metadata.update({name: str(value) for name, value in options.get("labels", {}).items()})
    request.costs.update(cost_units.rounded_up("costs", options.get("costs", {})))
    if "max_attempts" in options:
        request.max_attempts, request.queue_max_attempts = scalars.max_attempts(options["max_attempts"]), False
    # A retry that needs a new task would be dropped as a duplicate of the running one.
    if options.get("unique_key") is not None and not is_retry:
        request.unique_key = str(options["unique_key"])


class _Batch:
    def __init__(self) -> None:
        self._endpoint: Endpoint | None = None
        self._tasks: list[pb.SubmitTaskRequest] = []
        self._bytes = 0
        self._patience: _patience.Patience | None = None

    def add(self, endpoint: Endpoint, request: pb.SubmitTaskRequest) -> None:
        size = len(request.payload)
        if endpoint is not self._endpoint or len(self._tasks) == _BATCH_TASKS or self._bytes + size > _BATCH_BYTES:
            self.flush()
        self._endpoint, self._patience = endpoint, _patience.current.get()
        self._tasks.append(request)
        self._bytes += size

    def flush(self) -> None:
        tasks, self._tasks, self._bytes = self._tasks, [], 0
        try:
            if tasks and self._endpoint:
                with _patience.using(self._patience):
                    self._endpoint.call("SubmitTasks", pb.SubmitTasksRequest(tasks=tasks), pb.SubmitTasksResponse)
        except errors.Unavailable as error:
            # The caller may retry its one message, and must not succeed without these.
            self._tasks, self._bytes = tasks, _BATCH_BYTES
            raise OperationalError(str(error)) from error


_batch: ContextVar[_Batch | None] = ContextVar("corndogs_batch", default=None)


@contextmanager
def batched(is_enabled: bool) -> Iterator[None]:
    """Combines the submits of a block, and sends the last of them at its end."""
    batch = _Batch()
    token = _batch.set(batch if is_enabled else None)
    try:
        yield
    finally:
        _batch.reset(token)
        batch.flush()


def submit(endpoint: Endpoint, request: pb.SubmitTaskRequest) -> None:
    if batch := _batch.get():
        batch.add(endpoint, request)
    else:
        run_blocking(endpoint.client._calls._submitter.submit(request, None))
