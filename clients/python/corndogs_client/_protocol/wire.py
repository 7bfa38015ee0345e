"""Converts between the model and protobuf messages."""

import dataclasses
import functools
from collections.abc import Mapping, Sequence
from datetime import timedelta
from typing import Any, TypeVar, cast
from uuid import UUID

from .._proto import corndogs_pb2 as pb
from .._proto import looking_pb2, queues_pb2
from .._runtime.frozen import draft_class
from .._serialization.values import AppValues
from .._status import Code
from ..codec import Codec, Json
from ..errors import InvalidArgument
from ..model import Claim, Part, Progress, RetryBackoff, Run, Submit, Task
from . import scalars
from .outbox import new_uuid

T = TypeVar("T")

FUNCTION = "function"
"""The metadata key that names a task's function."""

_MAX_MESSAGE_BYTES = 1024
_MAX_NAME_BYTES = 255
# The server would drop a larger result, or reject the whole message.
MAX_RESULT_BYTES = 65_536
_MAX_CHILD_RESULT_BYTES = 256 << 10
# The maximum number of tasks that one call or completion can submit, and the maximum size of its message.
MAX_BATCH = 1000
_MAX_NEXT_BYTES = 4 << 20
_TaskDraft = draft_class(Task)


def message(text: str) -> str:
    """Truncates a failure message to the server's maximum length, at a character boundary."""
    return text.encode("utf-8", "replace")[:_MAX_MESSAGE_BYTES].decode("utf-8", "ignore")


def retry_after(span: timedelta | None, dead: bool) -> int:
    """Converts the retry delay of a failed task; 0 selects the task's backoff."""
    if span is not None and dead:
        raise ValueError(f"retry_after: must be None for a dead task, got {span}")
    if dead:
        return -1
    return 0 if span is None else max(scalars.seconds(span), 1)


def backoff_of(message: queues_pb2.RetryBackoff) -> RetryBackoff:
    return _backoff(message.initial, message.cap, message.factor_percent, message.jitter_percent)


@functools.lru_cache(256)
def _backoff(initial: int, cap: int, factor_percent: int, jitter_percent: int) -> RetryBackoff:
    return RetryBackoff(timedelta(seconds=initial), scalars.duration(cap), factor_percent, jitter_percent)


def progress_request(task: Task, said: Progress) -> pb.ExtendTaskRequest:
    """Builds a progress report, with its text truncated and sanitized so that the server accepts it."""
    text = said.text.encode("utf-8", "replace")[:_MAX_NAME_BYTES].decode("utf-8", "ignore")
    text = "".join(c if c.isprintable() else " " for c in text)
    progress = pb.Progress(done=said.done, total=said.total, text=text)
    return pb.ExtendTaskRequest(**target(task), progress=progress, only_progress=True)


def _progress_of(message: pb.Progress) -> Progress:
    return Progress(message.done, message.total, message.text)


def task(
    message: pb.Task, *, payload: bytes | None = None, existing: bool = False, submitted: bool = False, status: str = ""
) -> Task:
    """Converts a task from a response. `payload` replaces one that the response omits."""
    made = _TaskDraft()
    made.uuid = message.uuid
    made.queue = message.queue
    made.current_state = message.current_state
    made.auto_target_state = message.auto_target_state
    made.submit_time = scalars.timestamp(message.submit_time)
    made.update_time = (
        made.submit_time if message.update_time == message.submit_time else scalars.timestamp(message.update_time)
    )
    made.timeout = scalars.duration(message.timeout)
    made.payload = message.payload if payload is None else payload
    made.priority = message.priority
    made.attempt = message.attempt
    made.worker = message.worker
    made.expires_at = scalars.timestamp(message.expires_at) if message.expires_at else None
    made.not_before = scalars.timestamp(message.not_before) if message.not_before else None
    made.metadata = _dict(message.metadata)
    made.unique_key = message.unique_key
    made.claim_timeout = scalars.duration(message.claim_timeout)
    made.max_attempts = message.max_attempts
    made.retry_backoff = backoff_of(message.retry_backoff) if message.HasField("retry_backoff") else None
    made.last_error = message.last_error
    made.keep_result = message.keep_result
    made.start_by = scalars.timestamp(message.start_by) if message.start_by else None
    made.progress = _progress_of(message.progress) if message.HasField("progress") else None
    made.run = message.run
    made.existing = existing
    made._is_from_submit = submitted
    made.costs = _dict(message.costs)
    made.used = _dict(message.used)
    made.failed_attempts = message.failed_attempts
    made.step_count = message.step_count
    made.is_canceling = message.is_canceling
    made.status = status
    made.stage = message.stage
    made.payload_omitted = message.payload_omitted
    made.__class__ = Task
    return cast(Task, made)


def max_attempts(message: pb.Task, declared: int) -> int:
    """Returns the maximum that the server applies if a task's function declares this one; 0 is none, or unlimited."""
    # Before cluster version 11, no task is marked.
    is_unset = not message.max_attempts and not message.HasField("retry_backoff")
    return declared if declared and (message.has_default_attempts or is_unset) else message.max_attempts


def _dict(fields: Mapping[str, T]) -> dict[str, T]:
    """Copies a protobuf map. `dict()` takes several times as long."""
    return {key: fields[key] for key in fields} if fields else {}


def submit(wanted: Submit, codec: Codec[Any]) -> pb.SubmitTaskRequest:
    """Builds a submit request. `codec` is the client's codec, used if the task has none."""
    if not isinstance(wanted, Submit):
        raise TypeError(f"expected a Submit or the result of function.task(…), got {wanted!r}")
    return wanted._to_request(codec)


def check_batch_size(count: int) -> None:
    """Rejects more tasks than the server submits atomically."""
    if count > MAX_BATCH:
        raise InvalidArgument(
            f"tasks: at most {MAX_BATCH} can be submitted atomically, got {count}; pass atomic=False to submit them in batches",
            Code.INVALID_ARGUMENT,
        )


def after(then: Submit, parts: Sequence[str | UUID]) -> Submit:
    """Returns `then` with `parts` added to its existing dependencies."""
    return dataclasses.replace(then, after=[*then.after, *parts])


def uuid_of(task: Task | str | UUID) -> str:
    """Returns the uuid of a task that is given as a Task or as a uuid."""
    return task.uuid if isinstance(task, Task) else str(task)


def run(message: looking_pb2.GetRunResponse) -> Run:
    """Converts the status of a run."""
    return Run(
        is_over=message.is_over,
        is_canceled=message.is_canceled,
        submitted=message.submitted,
        completed=message.completed,
        canceled=message.canceled,
        expired=message.expired,
        live={(line.queue, line.state): line.live for line in message.lines},
    )


def part(message: looking_pb2.Part, codec: Codec[Any]) -> Part:
    """Converts a part of a join, with its result."""
    return Part(
        uuid=message.uuid,
        state=message.state,
        is_over=message.is_over,
        _result=result(message.result, codec) if message.HasField("result") else None,
        # If the task eventually succeeded, the error of an earlier attempt is not part of its outcome.
        error=message.result_missing or ("" if message.state == "completed" else message.last_error),
    )


def result(data: bytes, codec: Codec[Any], function: str = "") -> Any:
    """Decodes a result of this function. A person's answer may not be JSON, in which case it is returned as a
    string.
    """
    codec = result_codec(codec, function)
    try:
        return codec.decode(data)
    except Exception:
        if isinstance(codec, Json):
            return data.decode("utf-8", "replace")
        raise


def result_codec(codec: Codec[Any], function: str) -> Codec[Any]:
    """Returns the codec for the results of a function."""
    return codec.of_results(function) if isinstance(codec, AppValues) else codec


def claim(wanted: Claim) -> pb.GetNextTaskRequest:
    """Builds the request to claim one task, which is also embedded in a batch claim."""
    return pb.GetNextTaskRequest(
        queue=wanted.queue,
        queues=list(wanted.queues),
        current_state=wanted.current_state,
        override_timeout=scalars.timeout(wanted.lease),
        override_current_state=wanted.override_current_state,
        override_auto_target_state=wanted.override_auto_target_state,
        worker=wanted.worker,
        wait_ms=scalars.milliseconds(wanted.wait),
    )


def complete(held: Task, then: Submit | None, codec: Codec[Any], result: Any = None) -> pb.CompleteTaskRequest:
    """Builds a completion, with the next task if there is one, and the result if the task has keep_result."""
    request = pb.CompleteTaskRequest(
        **target(held),
        next_task=None if then is None else submit(then, codec),
    )
    if held.keep_result and result is not None:
        try:
            encoded = result_codec(codec, held.metadata.get(FUNCTION, "")).encode(result)
            # Only the server knows whether the task is a child.
            if len(encoded) <= _MAX_CHILD_RESULT_BYTES:
                request.result = encoded
            else:
                request.result_missing = result_too_large(len(encoded))
        except Exception as error:
            # The task is still completed, because the work is done.
            request.result_missing = message(f"the result cannot be encoded: {type(error).__name__}: {error}")
    return request


def result_too_large(size: int) -> str:
    """Explains why a result is missing."""
    limits = f"maximum {MAX_RESULT_BYTES} ({_MAX_CHILD_RESULT_BYTES} for a child task)"
    return f"the result is too large to store: {size} bytes, {limits}"


def complete_gathered(
    held: Task, parts: Sequence[Submit], then: Submit | None, codec: Codec[Any], result: Any
) -> pb.CompleteTaskRequest:
    """Builds a completion with several next tasks. Raises ValueError if they are too many or too large for one
    message.
    """
    wanted = list(parts)
    if then is not None:
        wanted = [as_join_part(part) for part in parts]
        wanted.append(after(then, [part.uuid for part in wanted]))
    if len(wanted) > MAX_BATCH:
        raise ValueError(f"gather: at most {MAX_BATCH} next tasks are allowed, got {len(wanted)}")
    request = complete(held, wanted.pop() if wanted else None, codec, result)
    request.further_tasks.extend(submit(part, codec) for part in wanted)
    return within_message_size(request)


def within_message_size(request: pb.CompleteTaskRequest) -> pb.CompleteTaskRequest:
    """Raises ValueError for a completion that is too large. The server would reject it like one for a full queue."""
    if (size := request.ByteSize()) > _MAX_NEXT_BYTES:
        raise ValueError(f"the next tasks must total at most {_MAX_NEXT_BYTES} bytes, got {size}")
    return request


def as_join_part(part: Submit) -> Submit:
    """Prepares a part of a join: assigns its uuid before it is sent, and sets keep_result."""
    return dataclasses.replace(part, uuid=part.uuid or new_uuid(), keep_result=True)


def target(held: Task) -> dict[str, Any]:
    """Returns the fields that identify a task in every request that changes one."""
    return {
        "uuid": held.uuid,
        "queue": held.queue,
        "current_state": held.current_state,
        "attempt": held.attempt,
    }
