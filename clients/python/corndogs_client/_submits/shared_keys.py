"""Recognizes a submit whose unique key belongs to another function's task, or to the task of the calling handler."""

from collections.abc import Iterable, Mapping

from .._proto import corndogs_pb2 as pb
from .._protocol.wire import FUNCTION
from .._runtime.job_context import current_job_or_none
from .._runtime.warn_once import warn_once
from ..errors import ResultMissing
from ..model import Task

SHARED_KEY = "corndogs.shared_key"
"""The metadata key that lists the functions with which a task shares its unique key, or `*` for all."""


def collide(one: Mapping[str, str], other: Mapping[str, str]) -> bool:
    """Whether tasks with this metadata have different functions, and neither shares its key with the other."""
    first, second = one.get(FUNCTION, ""), other.get(FUNCTION, "")
    return bool(first and second) and first != second and not (_shares(one, second) or _shares(other, first))


def _shares(metadata: Mapping[str, str], function: str) -> bool:
    return not {"*", function}.isdisjoint(metadata.get(SHARED_KEY, "").split(","))


def log_warnings(warnings: Iterable[str]) -> None:
    for warning in warnings:
        warn_once(warning)


def checked(request: pb.SubmitTaskRequest, task: Task) -> Task:
    """Returns the task of a submit's response, marked if its result would be that of another function."""
    if not request.unique_key:
        return task
    function = request.metadata.get(FUNCTION, "a task")
    if collide(request.metadata, task.metadata):
        object.__setattr__(task, "_requested_function", function)
    job = current_job_or_none()
    if job is not None and job.task.uuid == task.uuid and not _shares(request.metadata, "*"):
        warn_once(
            f"{task.metadata.get(FUNCTION, 'a handler')} submitted {function} with its own task's unique key, so no task "
            "was created; return it as the next task instead, or give it another key"
        )
    return task


def check_result(task: object) -> None:
    """Raises ResultMissing for a task that `checked` has marked."""
    if isinstance(task, Task) and (function := getattr(task, "_requested_function", "")):
        raise ResultMissing(
            f"{function} was not submitted, because task {task.uuid} of {task.metadata[FUNCTION]} has its unique key "
            f"{task.unique_key!r}; put the function's name into its keys, or set shares_key=True"
        )
