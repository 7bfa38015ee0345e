"""Builds the operations that complete, move, fail or release a task."""

import asyncio
import concurrent.futures
import contextlib
import logging
import os
import traceback
from datetime import timedelta
from typing import Any

from .._proto import corndogs_pb2 as pb
from .._proto import queues_pb2
from .._protocol import scalars, wire
from .._runtime import logs, sentry, tracing
from .._runtime.warn_once import warn_once
from .._steps.failures import leaves
from .._steps.races import UnknownWinner
from ..codec import RAW, Codec
from ..errors import Canceled, StepError, Suspended
from ..job import Dead, Done, Gather, Move, Next, Retry
from ..model import RetryBackoff, Submit, Task
from . import error_details, moves
from .held_task import HeldTask

log = logs.logger()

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


def returned(held: HeldTask, result: Any, codec: Codec[Any]) -> pb.WorkAct | None:
    """Returns the operation for a function's return value, or None to release the task."""
    if held.journal is not None and held.journal.interruption is not None:
        warn_once("a handler caught Suspended, so its return value is ignored; catch Exception, not BaseException")
        return raised(held, held.journal.interruption)
    if isinstance(result, Retry | Dead):
        return raised(held, result)
    held.close()
    if held.cancelled.was_seen and not isinstance(result, Done | Next | Move | Submit | Gather):
        # The function may have swallowed the cancellation in the middle of its work.
        return None
    was_canceled = held.journal is not None and held.journal.cancel_state.was_raised
    try:
        if isinstance(result, Move) and not was_canceled:
            return moves.operation(held, result, codec)
        # A task whose handler has received Canceled ends, instead of reaching its next stage.
        completion = _completed(held.task, None if isinstance(result, Move) else result, codec)
    except Exception as error:
        return raised(held, Rejected(error))
    if held.journal or held.steps or completion.complete.HasField("next_task"):
        completion.complete.read_signals.SetInParent()
        completion.complete.read_signals.names.extend(held.journal.names.read_signals if held.journal else ())
    if (forgotten := tracing.scope().unsubmitted) and not was_canceled:
        warn_once(f"a handler built {forgotten}.task(…), but neither returned nor submitted it")
    return completion


def raised(held: HeldTask, error: BaseException) -> pb.WorkAct | None:
    """Returns the operation for a function's exception, or None to release the task."""
    if held.journal is not None and held.journal.interruption is not None:
        error = held.journal.interruption.__cause__ or held.journal.interruption
    elif held.journal is not None and held.journal.is_cancellation(error):
        return returned(held, None, RAW)
    held.close()
    if isinstance(error, Suspended):
        return None
    was_cancelled = held.batch is None and (held.cancelled.was_seen if held.running else held.cancelled.is_requested)
    if held.is_lost or (was_cancelled and not isinstance(error, Retry | Dead)):
        # An exception raised during cancellation is not a failure.
        return None
    if isinstance(error, Canceled) and not held.cancelled.is_task_canceling:
        warn_once(
            f"{held.task.metadata.get(wire.FUNCTION, 'a handler')} raised Canceled, but its task was not canceled, so "
            "the attempt fails like any other; to end the task without retries, return or raise Dead"
        )
    if isinstance(error, SystemExit | KeyboardInterrupt):
        error = _with_cause(f"the handler exited with {error!r}", error)
    elif isinstance(error, asyncio.CancelledError):
        error = RuntimeError("the handler was cancelled")
    elif isinstance(error, StopIteration):
        error = _with_cause(
            "the function raised StopIteration, for example by calling `next` on an exhausted iterator", error
        )
    tracing.record_failure(error)
    return failed(held, error)


def _with_cause(what: str, cause: BaseException) -> RuntimeError:
    error = RuntimeError(what)
    error.__cause__ = cause
    return error


def failed(held: HeldTask, error: BaseException) -> pb.WorkAct:
    """Logs the failed attempt. Returns the operation to send to the server."""
    task = held.task
    if isinstance(error, UnknownWinner):
        error = Declined(pb.RELEASE_CAUSE_INVALID_ARGUMENTS, error)
    if isinstance(error, Declined):
        log.warning("%s, attempt %d: released for other workers: %s", held, task.attempt, error)
        text = wire.message(str(error))
        return pb.WorkAct(
            release=pb.ReleaseTaskRequest(uuid=task.uuid, attempt=task.attempt, cause=error.cause, message=text)
        )
    log_failure(str(held), held, error)
    return Failure(error).of(held)


def overrun_error(limit_s: int) -> TimeoutError:
    """Returns the error of an attempt that has exceeded its queue's time limit, in the server's words."""
    amounts = limit_s // 86_400, limit_s // 3600 % 24, limit_s // 60 % 60, limit_s % 60
    limit = "".join(f"{amount}{unit}" for amount, unit in zip(amounts, "dhms", strict=True) if amount)
    return TimeoutError(f"the attempt exceeded its queue's time limit of {limit}")


def _completed(task: Task, result: Any, codec: Codec[Any]) -> pb.WorkAct:
    """Builds the completion for a function's return value. Raises an error if its next tasks are invalid."""
    then = result.task if isinstance(result, Next) else result
    found = result.result if isinstance(result, Next | Done) else result
    if not isinstance(then, Submit | Gather):
        return pb.WorkAct(complete=wire.complete(task, None, codec, found))
    found = None if found is then else found
    if isinstance(then, Gather):
        return pb.WorkAct(complete=wire.complete_gathered(task, then.parts, then.then, codec, found))
    return pb.WorkAct(complete=wire.within_message_size(wire.complete(task, then, codec, found)))


class Declined(Exception):
    """This worker cannot run the task. Another one may be newer, so a deployment must not use up its attempts."""

    def __init__(self, cause: "pb.ReleaseCause", error: Exception) -> None:
        super().__init__(str(error))
        self.cause = cause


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
            self._request.error_details.CopyFrom(details_of(cause))
        elif isinstance(why, Retry):
            # Tells the server that nothing is wrong, so that polling causes no notification.
            self._request.error_details.error_type = "Retry"

    def of(self, held: HeldTask) -> pb.WorkAct:
        """Builds the operation that fails a task."""
        request = pb.FailTaskRequest(**wire.target(held.task), fallback_max_attempts=held.policy.max_attempts)
        request.MergeFrom(self._request)
        if held.journal is not None:
            request.failed_step = held.journal.errors.step_of(self._why)
        if isinstance(self._why, Dead | Rejected) or _is_step_error(self._why):
            request.retry_after = -1
        elif isinstance(self._why, Retry) and self._why.delay is not None:
            # Zero would select the task's backoff.
            request.retry_after = max(_seconds(self._why.delay), 1 if held.task.retry_backoff else 0)
        elif (backoff := _fallback_backoff(held)) is not None:
            request.fallback_backoff.CopyFrom(backoff)
        if request.pause_limits and not request.HasField("fallback_backoff"):
            request.retry_after = request.retry_after or 1
        return pb.WorkAct(fail=request)


def details_of(error: BaseException) -> pb.ErrorDetails:
    return error_details.of(_trim_traceback(error))


def _is_step_error(error: BaseException) -> bool:
    """Whether an error is a StepError, or an exception group that contains one."""
    return any(isinstance(each, StepError) for each in (error, *leaves(error)))


def log_failure(name: str, held: HeldTask, why: BaseException) -> None:
    """Logs a failure. Reports it to Sentry too, unless the handler has asked for a retry and gets one."""
    task, attempt = held.task, held.task.attempt
    if not isinstance(why, Retry) or (why.counts and 0 < held.max_attempts <= task.failed_attempts + 1):
        sentry.capture(task, _trim_traceback((why.__cause__ or why) if isinstance(why, Retry | Dead) else why))
    if isinstance(why, Retry | Dead):
        level = logging.WARNING if isinstance(why, Retry) and not why.counts else logging.INFO
        log.log(level, "%s, attempt %d: ended by the handler: %s", name, attempt, why)
    else:
        log.error("%s, attempt %d: failed", name, attempt, exc_info=_trim_traceback(why), extra=sentry.REPORTED)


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


def _fallback_backoff(held: HeldTask) -> queues_pb2.RetryBackoff | None:
    """Returns the backoff that the user chose. An empty one means no choice, and None asks for no delay."""
    chosen = held.policy.backoff
    if isinstance(chosen, RetryBackoff):
        return chosen._to_message()
    has_backoff = held.task.retry_backoff is not None
    if chosen is None or (has_backoff and not held.message.has_default_backoff):
        return queues_pb2.RetryBackoff()
    try:
        delay_s = _seconds(chosen(held.message.failed_attempts + 1))
    except Exception:
        log.exception("the worker's `backoff` function failed; retrying the task in one minute")
        delay_s = 60
    return queues_pb2.RetryBackoff(initial=max(delay_s, 1), factor_percent=100) if delay_s > 0 or has_backoff else None


def _seconds(delay: timedelta) -> int:
    return scalars.seconds(min(delay, _MAX_DELAY))
