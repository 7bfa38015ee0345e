"""Converts responses into tasks, results and errors."""

from typing import Any

from .. import errors
from .._proto import corndogs_pb2 as pb
from .._runtime.warn_once import warn_once
from ..codec import Codec
from ..model import Completion, QueueCounts, Task
from . import wire

_TaskResponse = (
    pb.GetNextTaskResponse | pb.UpdateTaskResponse | pb.ExtendTaskResponse | pb.CancelTaskResponse | pb.FailTaskResponse
)


def task_of(answer: _TaskResponse) -> Task | None:
    """Returns the task in a response, or None if nothing was done."""
    for warning in getattr(answer, "warnings", ()):
        warn_once(warning)
    return wire.task(answer.task) if answer.HasField("task") else None


def is_dead(answer: pb.GetTaskResponse) -> bool:
    """Whether a task is dead and not in flight."""
    return answer.task.current_state == "dead" and not answer.is_in_flight


def result(answer: pb.GetTaskResponse, codec: Codec[Any]) -> Any:
    """Returns the result of a finished task."""
    if not answer.HasField("task"):
        raise errors.TaskFailed("task not found: the uuid is unknown, or the task is no longer retained", "")
    state = answer.task.current_state
    if state != "completed":
        why = answer.task.last_error or f"the task is {state}"
        if state != "dead" and answer.task.last_error:
            why = f"the task is {state}; last error: {why}"
        if state == "dead" and not answer.task.last_error:
            why += f": its last lease, held by {answer.task.worker or 'an unnamed worker'}, expired before completion"
        raise errors.TaskFailed(why, state, answer.error_details.error_type, answer.error_details.stack_trace)
    if answer.result_missing:
        raise errors.ResultMissing(answer.result_missing)
    if not answer.task.keep_result:
        raise errors.ResultMissing(errors.NOT_ASKED_FOR)
    return (
        wire.result(answer.result, codec, answer.task.metadata.get(wire.FUNCTION, ""))
        if answer.HasField("result")
        else None
    )


def completion(answer: pb.CompleteTaskResponse) -> Completion | None:
    """Converts the response to a completion. Returns None if nothing was done."""
    if not answer.HasField("task"):
        return None
    for warning in answer.warnings:
        warn_once(warning)
    then = wire.task(answer.next_task) if answer.HasField("next_task") else None
    return Completion(wire.task(answer.task), then)


def counts(counts: pb.QueueAndStateCounts | pb.GetTaskStateCountsResponse) -> QueueCounts:
    """Converts the counts of a queue's live tasks."""
    return QueueCounts(counts.queue, counts.count, dict(counts.state_counts))
