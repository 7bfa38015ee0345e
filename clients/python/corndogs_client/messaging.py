"""The calls that send signals and messages to a task with durable steps, and read its values."""

import math
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, Protocol
from uuid import UUID

from ._proto import corndogs_pb2 as pb
from ._proto import steps_pb2
from ._protocol import scalars, wire
from ._runtime.event_loops import now
from ._runtime.warn_once import warn_once
from ._serialization.values import VALUES
from ._steps import step_values
from .codec import Codec
from .errors import TaskFailed
from .model import Submit, Task

Target = Task | str | UUID | tuple[str, str]
"""A task, its uuid, or its queue and unique key."""


@dataclass(frozen=True, slots=True)
class Receipt:
    """Identifies a message that was sent, for `reply`."""

    uuid: str
    """The task whose inbox received the message."""
    queue: str
    unique_key: str
    message_id: str
    submitted: bool
    """Whether the send submitted the task."""


@dataclass(frozen=True, slots=True)
class SavedStep:
    """A named value of a task."""

    name: str
    source: str
    """worker, signal, message, child, timeout, failure, canceled, or pending for a step that must run again."""
    value: Any
    """The value as plain JSON; None once the task has finished."""
    time: datetime
    error: str
    """The last error of a step or child."""
    child_uuid: str


class _Server(Protocol):
    @property
    def call(self) -> Callable[..., Awaitable[Any]]: ...
    @property
    def longest_wait_s(self) -> float: ...
    @property
    def retry_for_s(self) -> float: ...


class Messaging:
    """The part of Client that talks to tasks with durable steps."""

    _nodes: _Server
    _codec: Codec[Any]

    async def signal(self, task: Target, name: str, value: Any = None) -> bool:
        """Sends a value to `Job.wait`, whether or not the task is waiting yet. `task` may be (queue, unique key).

        Returns False if the name already has a value, or has timed out. Raises TaskFailed if no such task is live.
        """
        request = steps_pb2.SignalTaskRequest(**target_fields(task), name=name, value=VALUES.encode(value))
        answer = await self._nodes.call("SignalTask", request, steps_pb2.SignalTaskResponse)
        if not answer.HasField("step"):
            raise TaskFailed(f"cannot signal {name!r}: task {request.uuid or task} has finished or does not exist", "")
        return bool(answer.accepted)

    async def send(
        self, task: Target | Submit, topic: str, value: Any = None, *, idempotency_key: str | None = None
    ) -> Receipt:
        """Appends a message to a task's inbox, for `Job.receive`. A Submit is submitted first, unless a live task has
        its unique key.

        Raises TaskFailed if no such task is live, and ResourceExhausted while its inbox is full.
        """
        target = {"submit": wire.submit(task, self._codec)} if isinstance(task, Submit) else target_fields(task)
        request = pb.SendMessageRequest(topic=topic, value=VALUES.encode(value), **target)
        sent = await self._nodes.call("SendMessage", request, pb.SendMessageResponse, key=idempotency_key)
        if not sent.uuid:
            raise TaskFailed(
                f"cannot send to {topic!r}: task {request.uuid or task} has finished or does not exist", ""
            )
        for warning in sent.warnings:
            warn_once(warning)
        return Receipt(sent.uuid, sent.queue, sent.unique_key, sent.message_id, sent.submitted)

    async def reply(self, receipt: Receipt, kind: Any = Any, *, timeout: timedelta | None = None) -> Any:
        """Waits for the value that the handler passes to `Job.reply`. Raises the same errors as `value`."""
        request = steps_pb2.GetStepRequest(
            uuid=receipt.uuid, queue=receipt.queue, unique_key=receipt.unique_key, message_id=receipt.message_id
        )
        return await self._await_value(request, f"reply to the message {receipt.message_id}", kind, timeout)

    async def value(
        self, task: Target, name: str, kind: Any = Any, *, timeout: timedelta | None = None, prefix: bool = False
    ) -> Any:
        """Waits until a task has a named value, and returns it as the type `kind`. With `prefix`, returns the newest
        value whose name begins with `name`.

        Raises TaskFailed if the task ends without the value, and TimeoutError after `timeout` (None waits indefinitely).
        """
        request = steps_pb2.GetStepRequest(**target_fields(task), name=name, is_prefix=prefix)
        return await self._await_value(request, f"value {name!r}", kind, timeout)

    async def steps(self, task: Task | str | UUID) -> list[SavedStep]:
        """Returns a task's values, in the order in which they were written."""
        return list(map(_saved, (await load_steps(self._nodes, wire.uuid_of(task))).steps))

    async def _await_value(
        self, request: steps_pb2.GetStepRequest, what: str, kind: Any, timeout: timedelta | None
    ) -> Any:
        scalars.check_duration("timeout", timeout)
        until = math.inf if timeout is None else now() + timeout.total_seconds()
        missing = f"task {request.uuid or request.unique_key} has no {what}"
        while True:
            wait_s = min(max(until - now(), 0), self._nodes.longest_wait_s)
            request.wait_ms = math.ceil(1000 * wait_s)
            found = await self._get_step(request, wait_s=wait_s, retry_for_s=self._patience_s(until))
            if found.HasField("step"):
                break
            if found.has_ended:
                raise TaskFailed(f"{missing}, and is {found.state or 'not live'}", found.state)
            if now() >= until:
                raise TimeoutError(f"{missing} after {timeout}")
        step = found.step
        outcome = step.child_outcome or step.source
        if step.child_error or outcome not in ("worker", "signal", "message", "completed"):
            raise TaskFailed(f"{missing}: {step.failure.message or step.child_error or outcome}", found.state)
        return step_values.codec(kind).decode_strictly(step.value or b"null")

    async def _get_step(self, request: steps_pb2.GetStepRequest, **options: Any) -> Any:
        return await self._nodes.call("GetStep", request, steps_pb2.GetStepResponse, changes=False, **options)

    def _patience_s(self, until: float | None) -> float:
        """Returns how long to retry for a caller whose deadline is `until`."""
        return min(self._nodes.retry_for_s, math.inf if until is None else max(until - now(), 1))


async def load_steps(nodes: _Server, uuid: str) -> steps_pb2.GetStepsResponse:
    """Returns all pages of a task's values and open waits."""
    request, whole = steps_pb2.GetStepsRequest(uuid=uuid), steps_pb2.GetStepsResponse()
    while True:
        page = await nodes.call("GetSteps", request, steps_pb2.GetStepsResponse, changes=False)
        whole.MergeFrom(page)
        request.page_token = page.next_page_token
        if not page.next_page_token:
            return whole


def target_fields(task: Target) -> dict[str, Any]:
    """Returns the fields of a request that identify a task."""
    return {"queue": task[0], "unique_key": task[1]} if isinstance(task, tuple) else {"uuid": wire.uuid_of(task)}


def _saved(step: steps_pb2.Step) -> SavedStep:
    value = None if step.source in ("failure", "pending") else wire.result(step.value, VALUES)
    error = step.failure.message or step.child_error
    return SavedStep(step.name, step.source, value, scalars.timestamp(step.time), error, step.child_uuid)
