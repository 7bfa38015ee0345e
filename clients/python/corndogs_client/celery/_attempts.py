"""Makes the outcome of a task atomic, in the process that runs it.

Once the function has ended, Celery's writes and messages are collected. They are committed under the lease before any hook
runs, with or without a result backend, so a hook can neither repeat the function nor change its outcome.
"""

import asyncio
import functools
import inspect
import math
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, NamedTuple

from billiard import common, pool
from billiard.einfo import ExceptionInfo, ExceptionWithTraceback
from celery import Task, signals, states
from celery.app.trace import task_has_custom
from celery.backends import base
from celery.exceptions import Ignore, Retry, WorkerLostError
from celery.loaders.base import BaseLoader
from celery.worker import state as worker_state

from .. import errors
from .._proto import corndogs_pb2 as pb
from .._proto.frameworks_pb2 import FinishAttemptRequest
from .._runtime.event_loops import now
from . import _effects, _ended, _envelopes, _other_backends, _overruns, _patience, _submits
from ._commits import Commit, is_superseded
from ._deliveries import PAST_NS, Verdict, failure_of
from ._effects import Effects, Ticket
from ._endpoint import log
from ._patches import patch

# No lease is shorter, so an attempt rarely loses its task earlier.
_SAFE_S = 1.0
# It polls by retrying, which is not a failure.
_CHORD_UNLOCK = "celery.chord_unlock"
Original = Callable[..., Any]


class Attempt:
    """`task` is Celery's object for the function."""

    def __init__(self, ticket: Ticket, deadline: float, own_queues: tuple[str, ...] | None, task: Any = None) -> None:
        self.ticket, self.task = ticket, task
        self.effects = Effects(ticket.endpoint, ticket)
        self.verdict: Verdict | None = None
        self.has_run = self.is_concluding = self.is_concluded = self.was_interrupted = False
        self.began = now()
        self.delivery_number: int | None = None
        self._deadline, self._own_queues = deadline, own_queues

    def __enter__(self) -> "Attempt":
        self._tokens = _current.set(self), _effects.current.set(self.effects)
        return self

    def __exit__(self, *_: object) -> None:
        # A context that the function has copied outlives it.
        self._close()
        _current.reset(self._tokens[0])
        _effects.current.reset(self._tokens[1])

    def _close(self) -> None:
        self.effects.is_open, self.effects.ticket, self.is_concluded = False, None, True

    def skip_if_ended(self) -> None:
        """A hook may have waited before the function, and Celery swallows the interruption of a signal's receiver."""
        if self.delivery_number is not None and _ended.includes(self.delivery_number):
            self.verdict = Verdict.SUPERSEDED
            self._close()
            raise Ignore

    def conclude(
        self, state: str, error: Any, traceback: str | None, store: Callable[[], object] | None = None
    ) -> None:
        """Commits the outcome, with everything that `store` adds to it."""
        self.is_concluding = self.effects.is_open = True
        try:
            if store and self._may_be_superseded(state) and is_superseded(self.ticket):
                self.verdict = Verdict.SUPERSEDED
            else:
                state = states.REVOKED if self._was_revoked() else state
                if store:
                    self._store(state, store)
                self._commit(state, error, traceback)
        except errors.Unavailable as outage:
            log.warning(
                "task %s: cannot store its outcome in time, so it will run again: %s", self.ticket.celery_id, outage
            )
            self.verdict = Verdict.POSTPONED
        except Exception:
            # Celery stores this error instead.
            self.effects.drop_records()
            raise
        finally:
            self.is_concluding = False
        self._close()
        if self.verdict in (Verdict.COMMITTED, Verdict.CANCELED):
            for action in self.effects.afterwards:
                action()

    def _store(self, state: str, store: Callable[[], object]) -> None:
        try:
            store()
        except Exception as error:
            # Before Celery 5.7, an error callback can raise after the failure has been stored.
            if state != states.FAILURE or not self.effects.has_records() or isinstance(error, errors.Unavailable):
                raise
            log.exception("task %s: an error callback has failed", self.ticket.celery_id)

    def _may_be_superseded(self, state: str) -> bool:
        """The lease doesn't protect other backends, or error callbacks that run in this process."""
        is_protected = state != states.FAILURE and not _other_backends.is_separate(self.task.backend, self.ticket)
        return not is_protected and (self.was_interrupted or not self.has_run or now() - self.began > _SAFE_S)

    def _was_revoked(self) -> bool:
        backend = self.task.backend if self.was_interrupted and self.task else None
        if backend is None or not backend.persistent or isinstance(backend, base.DisabledBackend):
            return False
        return bool(backend.get_state(self.ticket.celery_id) == states.REVOKED)

    def _commit(self, state: str, error: Any, traceback: str | None) -> None:
        effects = self.effects
        if state == states.SUCCESS and effects.is_empty() and not (self.ticket.body_location or _has_hooks(self.task)):
            # The worker's acknowledgment is the same commit, and shares its stream.
            return
        outcome = self._outcome(state, error, traceback)
        commit = Commit(self.ticket, effects, outcome, self._deadline)
        try:
            is_finished = commit.run(self._own_queues)
        except errors.CorndogsError as rejection:
            had_tasks, effects.tasks = effects.tasks, []
            if state != states.FAILURE or not had_tasks or isinstance(rejection, errors.Unavailable):
                raise
            log.error("task %s: cannot submit its error callbacks: %s", self.ticket.celery_id, rejection)
            is_finished = commit.run(self._own_queues)
        committed = Verdict.CANCELED if outcome.HasField("cancel") else Verdict.COMMITTED
        self.verdict = committed if is_finished else Verdict.SUPERSEDED

    def _outcome(self, state: str, error: Any, traceback: str | None) -> FinishAttemptRequest:
        ticket, effects, outcome = self.ticket, self.effects, FinishAttemptRequest()
        retry, effects.retry = effects.retry, None
        is_retry = retry is not None and state == states.RETRY and ticket.function != _CHORD_UNLOCK
        is_dead = state == states.FAILURE and not (self.has_run and is_expected(self.task, error))
        target: Any = outcome.cancel if is_retry or state == states.REVOKED else outcome.complete
        if retry is not None and is_retry and effects.retries_in_place:
            target = outcome.fail
            target.CopyFrom(failure_of(error or Retry("the task requested a retry"), traceback))
            target.payload, target.retry_at = retry.payload, retry.not_before or PAST_NS
        elif retry is not None:
            effects.tasks.append(retry)
        if is_dead:
            target = outcome.fail
            target.CopyFrom(failure_of(error, traceback))
            target.retry_after = -1
        elif ticket.body_location:
            effects.entries[ticket.body_location] = _envelopes.body_deletions(ticket.body_location[1])

        target.uuid, target.attempt = ticket.uuid, ticket.attempt
        if not outcome.HasField("cancel"):
            target.handler.state, target.handler.run_time_us = (
                pb.HANDLER_STATE_ENDED,
                math.ceil((now() - self.began) * 1e6),
            )
        return outcome

    def conclude_raised(self, error: BaseException) -> None:
        """Handles the exceptions of a function after which Celery runs hooks without having stored anything."""
        task, request = self.task, self.task.request
        stores_errors = task.store_errors_even_if_ignored or not (task.ignore_result or request.ignore_result)
        if isinstance(error, Ignore):
            self.conclude(states.SUCCESS, None, None)
        elif isinstance(error, Retry) and not (stores_errors and self.effects.retry):
            self.conclude(states.RETRY, error.exc, ExceptionInfo().traceback)
        elif _is_final_exit(task, error):
            failure, traceback = WorkerLostError(f"the task raised {error!r}"), ExceptionInfo().traceback
            task.backend.mark_as_failure(request.id, failure, traceback, request=request, store_result=stores_errors)

    def conclude_rest(self, error: Any, traceback: str | None) -> None:
        """Handles an outcome for which Celery stores nothing."""
        if self.is_concluded or self.effects.is_empty():
            return
        if isinstance(error, Retry):
            self.conclude(states.RETRY, error.exc, traceback)
        elif error is None or isinstance(error, Ignore):
            self.conclude(states.SUCCESS, None, None)
        else:
            for request in filter(None, (self.effects.retry, *self.effects.tasks)):
                _submits.submit(self.ticket.endpoint, request)


_current: ContextVar[Attempt | None] = ContextVar("corndogs_attempt", default=None)


def unwrapped(error: Any) -> Any:
    return error.exc if isinstance(error, ExceptionWithTraceback) else error


def is_expected(task: Any, error: Any) -> bool:
    """Whether the task declares an error. `throws` may also be a list or a class."""
    return isinstance(error, task.throws if isinstance(task.throws, type) else tuple(task.throws or ()))


def _has_hooks(task: Any) -> bool:
    """Whether the application's code runs after a success."""
    return bool(signals.task_success.receivers or signals.task_postrun.receivers) or _overrides_hooks(task)


@functools.cache
def _overrides_hooks(task: Any) -> bool:
    return (
        task is None
        or any(task_has_custom(task, name) for name in ("on_success", "after_return"))
        or type(task.app.loader).on_process_cleanup is not BaseLoader.on_process_cleanup
    )


def _is_final_exit(task: Any, error: BaseException) -> bool:
    """Whether the function itself has exited, not a signal's handler, and the application hasn't asked for a redelivery."""
    return (
        isinstance(error, SystemExit | KeyboardInterrupt | asyncio.CancelledError)
        and not common._should_have_exited[0]
        and worker_state.should_terminate is None
        # The class has the application's setting, and the instance the worker's.
        and not (type(task).reject_on_worker_lost or getattr(task, "retry_on_worker_lost", False))
    )


class Concluded(NamedTuple):
    """The return value of Celery's tracer, for an attempt that needs no acknowledgment."""

    verdict: Verdict
    result: Any
    successors: list[str]
    """Their Celery ids."""


def _ignored() -> ExceptionInfo:
    try:
        raise Ignore
    except Ignore:
        return ExceptionInfo(internal=True)


def run(
    trace: Original,
    number: int,
    ticket: Ticket | None,
    time_limit: float | None,
    own_queues: tuple[str, ...],
    *args: Any,
) -> Any:
    """Runs Celery's tracer in the pool, unless the delivery with this number has ended meanwhile.

    Without a ticket, the tracer's writes only wait for the server.
    """
    if _ended.includes(number):
        return Concluded(Verdict.SUPERSEDED, (True, _ignored(), 0.0), [])
    # A hard time limit would turn the wait into a failure.
    deadline = now() + time_limit - 1 if time_limit else math.inf
    token = _patience.current.set(_patience.Patience(math.inf, deadline))
    try:
        if ticket is None:
            return trace(*args)
        with Attempt(ticket, deadline, own_queues) as attempt:
            attempt.delivery_number = number
            result = trace(*args)
            has_failed, info, _ = result
            attempt.conclude_rest(*((unwrapped(info.exception), info.traceback) if has_failed else (None, None)))
        if attempt.verdict is None:
            return result
        return Concluded(
            attempt.verdict, result, [task.metadata.get("celery_id", "") for task in attempt.effects.tasks]
        )
    finally:
        _patience.current.reset(token)


def install() -> None:
    for name, state in (
        ("done", states.SUCCESS),
        ("failure", states.FAILURE),
        ("retry", states.RETRY),
        ("revoked", states.REVOKED),
    ):
        patch(base.Backend, f"mark_as_{name}", functools.partial(_mark, state))
    patch(Task, "replace", _replace)
    # Pool processes install this handler when they start.
    patch(pool, "soft_timeout_sighandler", _interrupt)


def adapt(task: Any) -> None:
    """Celery has no hook between a function's end and its successors. Must precede the creation of the task's tracer."""
    if task_has_custom(task, "__call__"):
        patch(type(task), "__call__", lambda call, self, /, *args, **kwargs: _call(self, call, self, *args, **kwargs))
    elif not inspect.iscoroutinefunction(task.run):
        patch(task, "run", functools.partial(_call, task))


def _call(task: Any, function: Original, /, *args: Any, **kwargs: Any) -> Any:
    attempt = _current.get()
    if attempt is None or attempt.task is not None or attempt.ticket.function != task.name:
        return function(*args, **kwargs)
    attempt.task = task
    attempt.skip_if_ended()
    try:
        result = _overruns.call(attempt.delivery_number or 0, attempt.ticket, function, *args, **kwargs)
    except BaseException as error:
        attempt.effects.is_open = attempt.has_run = True
        attempt.conclude_raised(error)
        raise
    attempt.effects.is_open = attempt.has_run = True
    return result


def _mark(state: str, mark: Original, backend: Any, /, task_id: str, *args: Any, **kwargs: Any) -> Any:
    attempt, store = _current.get(), functools.partial(mark, backend, task_id, *args, **kwargs)
    if attempt is None or attempt.is_concluding or task_id != attempt.ticket.celery_id:
        return store()
    if attempt.verdict in (Verdict.SUPERSEDED, Verdict.POSTPONED):
        return None
    if not attempt.effects.is_open or (state == states.RETRY and attempt.effects.retry is None):
        with _opened(attempt, False):
            return store()
    if _other_backends.is_separate(backend, attempt.ticket):
        patch(type(backend), "on_chord_part_return", _count_part)
    given = dict(zip(("exc", "traceback"), args, strict=False)) | kwargs
    return attempt.conclude(state, given.get("exc"), given.get("traceback"), store)


def _count_part(count: Original, backend: Any, *args: Any, **kwargs: Any) -> Any:
    attempt = _current.get()
    if attempt is None or not attempt.effects.is_open or not _other_backends.is_separate(backend, attempt.ticket):
        return count(backend, *args, **kwargs)
    if not _other_backends.can_recount(backend):
        if not _other_backends.was_dead(attempt.ticket):
            attempt.effects.afterwards.append(functools.partial(count, backend, *args, **kwargs))
        return None
    # Such a backend deletes its chord after it has sent the callback, which therefore cannot wait.
    with _opened(attempt, False):
        is_first = attempt.ticket.attempt == 1 and now() - attempt.began < _SAFE_S
        return count(backend, *args, **kwargs) if is_first else _other_backends.recount(count, backend, *args, **kwargs)


def _replace(replace: Original, task: Any, *args: Any, **kwargs: Any) -> Any:
    attempt = _current.get()
    if attempt is None or attempt.is_concluded or task.request.is_eager:
        return replace(task, *args, **kwargs)
    with _opened(attempt, True):
        return replace(task, *args, **kwargs)


@contextmanager
def _opened(attempt: Attempt, is_open: bool) -> Iterator[None]:
    was_open, attempt.effects.is_open = attempt.effects.is_open, is_open
    try:
        yield
    finally:
        attempt.effects.is_open = was_open


def _interrupt(handler: Original, signum: int, frame: Any) -> None:
    """A soft time limit, a revocation or a cancellation interrupts the function, but not the wait for its commit."""
    if attempt := _current.get():
        attempt.was_interrupted = True
        if attempt.has_run and (not attempt.is_concluded or attempt.verdict is Verdict.CANCELED):
            return
        _overruns.report(attempt.delivery_number or 0, frame)
    handler(signum, frame)
