"""Builds the operations that complete, fail or release a task."""

import asyncio
import concurrent.futures
import contextlib
import logging
import os
import traceback
from collections.abc import Callable, Mapping
from datetime import timedelta
from typing import Any

from .._proto import corndogs_pb2 as pb
from .._protocol import scalars, wire
from .._runtime import logs
from ..codec import Codec
from ..errors import StepError
from ..job import Dead, Done, Gather, Next, Retry
from ..model import NO_TIMEOUT, Submit, Task
from . import error_details

log = logs.logger()

Backoff = Callable[[int], timedelta]

# The directories of the worker's own code, and of the libraries with which it runs functions.
_PACKAGE_DIR = os.path.dirname(os.path.dirname(__file__))
LIBRARY_DIRS = (
    _PACKAGE_DIR,
    contextlib.__file__,
    os.path.dirname(concurrent.futures.__file__),
    os.path.dirname(asyncio.__file__),
)
# The longest delay that the server accepts.
_MAX_DELAY = timedelta(days=365)
# A chain of causes may contain a cycle.
_MAX_CAUSES = 10


def completed(task: Task, result: Any, codec: Codec[Any]) -> pb.WorkAct:
    """Builds the completion for a function's return value. Raises an error if its next tasks are invalid."""
    then = result.task if isinstance(result, Next) else result
    found = result.result if isinstance(result, Next | Done) else result
    if not isinstance(then, Submit | Gather):
        return pb.WorkAct(complete=wire.complete(task, None, codec, found))
    found = None if found is then else found
    if isinstance(then, Gather):
        return pb.WorkAct(complete=wire.complete_gathered(task, then.parts, then.then, codec, found))
    return pb.WorkAct(complete=wire.within_message_size(wire.complete(task, then, codec, found)))


def add_usage(act: pb.WorkAct, used: Mapping[str, int]) -> None:
    """Adds the attempt's usage to a completion or failure."""
    if act.HasField("complete"):
        act.complete.used.update(used)
    elif act.HasField("fail") and not act.fail.used:
        act.fail.used.update(used)


def released(task: Task, used: Mapping[str, int], has_begun: bool) -> pb.WorkAct:
    """Builds the operation that releases an unfinished task without failing it, so that it can be claimed
    immediately.
    """
    if task.costs or used:
        # Only a failure can report usage to limits. The usage is zero if the work never started.
        message = "released unfinished" if has_begun else "released before the handler started"
        request = pb.FailTaskRequest(**wire.target(task), retry_after=1, message=message, not_tried=True)
        request.used.update({**task.costs, **used} if has_begun else {})
        return pb.WorkAct(fail=request)
    # A claim has swapped the two states.
    return pb.WorkAct(
        update=pb.UpdateTaskRequest(
            **wire.target(task),
            new_state=task.auto_target_state,
            auto_target_state=task.current_state,
            priority=task.priority,
            timeout=scalars.timeout(NO_TIMEOUT),
        )
    )


class Rejected(Exception):
    """The handler has finished, but its completion can never be accepted. A retry would only repeat the work."""

    def __init__(self, error: Exception) -> None:
        super().__init__(f"the handler finished, but its completion was rejected: {error}")


class Failure:
    """An exception that ends the attempts of one or more tasks."""

    def __init__(self, why: BaseException) -> None:
        self._why = why
        self._request = pb.FailTaskRequest(
            message=wire.message(str(why) if isinstance(why, Retry | Dead | Rejected) else describe_error(why)),
            not_tried=isinstance(why, Retry) and not why.counts,
            pause_limits=why.pause if isinstance(why, Retry) else (),
        )
        # These three say nothing about the cause, so their failures are grouped by message.
        cause = why.__cause__ if isinstance(why, Retry | Dead | Rejected) else why
        if cause is not None:
            self._request.error_details.CopyFrom(error_details.of(_trim_traceback(cause)))

    def of(self, task: Task, backoff: Backoff) -> pb.WorkAct:
        """Builds the operation that fails a task. `backoff` applies if the task has none."""
        is_dead = isinstance(self._why, Dead | Rejected) or _is_step_error(self._why)
        delay = None if is_dead else _delay(task, self._why, backoff)
        request = pb.FailTaskRequest(**wire.target(task), retry_after=wire.retry_after(delay, is_dead))
        request.MergeFrom(self._request)
        return pb.WorkAct(fail=request)


def _is_step_error(error: BaseException) -> bool:
    """Whether an error is a StepError, or an exception group that contains one."""
    inside = getattr(error, "exceptions", None)
    return isinstance(error, StepError) or (isinstance(inside, tuple) and any(map(_is_step_error, inside)))


def log_failure(name: str, attempt: int, why: BaseException) -> None:
    """Logs a failure."""
    if isinstance(why, Retry | Dead):
        level = logging.WARNING if isinstance(why, Retry) and not why.counts else logging.INFO
        log.log(level, "%s, attempt %d: ended by the handler: %s", name, attempt, why)
    else:
        log.error("%s, attempt %d: failed", name, attempt, exc_info=_trim_traceback(why))


def describe_error(error: BaseException, causes: int = _MAX_CAUSES) -> str:
    """Describes an error briefly, with its causes. For an exception group, includes the contained errors."""
    said = "".join(traceback.format_exception_only(error)).strip()
    inside = getattr(error, "exceptions", None)
    if isinstance(inside, tuple):
        said = f"{said}: {'; '.join(map(describe_error, inside))}"
    if error.__cause__ is None or causes == 0:
        return said
    return f"{said}, caused by {describe_error(error.__cause__, causes - 1)}"


def _trim_traceback(error: BaseException) -> BaseException:
    """Removes the worker's own frames from the start of an error's traceback."""
    first = error.__traceback__
    while (
        first is not None and first.tb_next is not None and first.tb_frame.f_code.co_filename.startswith(LIBRARY_DIRS)
    ):
        first = first.tb_next
    return error.with_traceback(first)


def _delay(task: Task, why: BaseException, backoff: Backoff) -> timedelta | None:
    """Returns the delay to request. None means the task's own backoff, or no delay if it has none."""
    delay = why.delay if isinstance(why, Retry) else None
    pauses = isinstance(why, Retry) and bool(why.pause)
    if delay is None and task.retry_backoff is not None and not pauses:
        return None
    if delay is None:
        # Earlier attempts don't count if none failed: they changed the task's state, or were released at shutdown.
        attempt = task.attempt if task.last_error else 1
        try:
            delay = backoff(task.failed_attempts + 1 if task.step_count else attempt)
        except Exception:
            log.exception("the worker's `backoff` function failed; retrying the task in one minute")
            delay = timedelta(minutes=1)
    if delay <= timedelta(0) and task.retry_backoff is None and not pauses:
        return None
    return min(delay, _MAX_DELAY)
