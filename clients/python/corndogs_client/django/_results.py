"""Converts between the server's tasks and Django's TaskResult."""

import dataclasses
import json
from collections.abc import Sequence
from datetime import datetime
from typing import Any

import msgspec
from django.conf import settings
from django.utils import timezone

from .._proto import corndogs_pb2 as pb
from .._protocol import responses, wire
from ..codec import JSON
from ..errors import ResultMissing, TaskFailed
from ..looking import Transition
from ..model import Task
from ._framework import base, normalize_json

Status = base.TaskResultStatus


class TaskResult(base.TaskResult):  # type: ignore[misc]
    """A result whose return value may have expired, or have been too large to store."""

    __slots__ = ()

    @property
    def return_value(self) -> Any:
        value = super().return_value
        if isinstance(value, ResultMissing):
            raise value
        return value


def plain(value: Any, *, allow_nan: bool = False) -> Any:
    """Returns a value as it is after a JSON round trip. Raises TypeError or ValueError if JSON can't represent it."""
    return json.loads(json.dumps(normalize_json(value), allow_nan=allow_nan, ensure_ascii=False).encode())


def update(result: Any, **fields: Any) -> None:
    """Changes a frozen dataclass, as Django's own backends do."""
    for name, value in fields.items():
        is_naive = isinstance(value, datetime) and not settings.USE_TZ and timezone.is_aware(value)
        object.__setattr__(result, name, value.astimezone().replace(tzinfo=None) if is_naive else value)


def ready(definition: Any, alias: str, uuid: str, call: dict[str, Any]) -> TaskResult:
    """Returns the result of a task that has not been submitted yet."""
    return TaskResult(
        task=definition,
        id=uuid,
        status=Status.READY,
        args=call.get("args", []),
        kwargs=call.get("kwargs", {}),
        backend=alias,
        errors=[],
        worker_ids=[],
        **dict.fromkeys(("enqueued_at", "started_at", "last_attempted_at", "finished_at")),
    )


def submitted(
    definition: Any, alias: str, task: Task, call: dict[str, Any], history: Sequence[Transition]
) -> TaskResult:
    """Returns a task's result, without its status and outcome."""
    # `using` would reject a queue or a priority that an operator has chosen.
    own = object.__new__(type(definition))
    update(own, **{field.name: getattr(definition, field.name) for field in dataclasses.fields(definition)})
    update(own, backend=alias, queue_name=task.queue, priority=task.priority, run_after=task.not_before)
    result = ready(own, alias, task.uuid, call)
    update(result, enqueued_at=task.submit_time)
    if claims := [each for each in history if each.kind == "claimed" and each.attempt <= task.attempt]:
        workers = [each.worker for each in claims]
        update(result, started_at=claims[0].time, last_attempted_at=claims[-1].time, worker_ids=workers)
    return result


def to_store(call: dict[str, Any], value: Any) -> msgspec.Raw:
    """Returns what the worker stores. It includes the arguments if they fit, because an archived task has no payload."""
    # Encoded here, because the worker's codec would turn NaN into null.
    whole = JSON.encode({"return_value": value, **call})
    return msgspec.Raw(whole if len(whole) <= wire.MAX_RESULT_BYTES else JSON.encode({"return_value": value}))


def from_response(
    definition: Any, alias: str, response: pb.GetTaskResponse, history: Sequence[Transition]
) -> TaskResult:
    """Returns a task's current result."""
    task = wire.task(response.task)
    result = submitted(definition, alias, task, JSON.decode(task.payload or response.result) or {}, history)
    if name := response.error_details.error_type:
        add_error(result, name if "." in name else f"builtins.{name}", response.error_details.stack_trace)
    if not response.is_archived and not responses.is_dead(response):
        update(result, status=Status.RUNNING if response.is_in_flight else Status.READY)
        return result

    update(result, status=Status.SUCCESSFUL, finished_at=task.update_time)
    try:
        update(result, _return_value=(responses.result(response, JSON) or {}).get("return_value"))
    except ResultMissing as missing:
        update(result, _return_value=missing)
    except TaskFailed as failed:
        update(result, status=Status.FAILED)
        if not result.errors:
            add_error(result, "corndogs_client.TaskFailed", f"corndogs_client.TaskFailed: {failed}\n")
    return result


def add_error(result: TaskResult, class_path: str, traceback: str) -> None:
    result.errors.append(base.TaskError(exception_class_path=class_path, traceback=traceback))
