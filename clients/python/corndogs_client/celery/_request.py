"""Celery's request for a task, which follows the server's task, and reports the cause of each failure."""

import functools
import math
import os
import time
import weakref
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from datetime import datetime, timezone
from typing import Any

from billiard.einfo import ExceptionInfo
from billiard.pool import SIG_SOFT_TIMEOUT
from celery.exceptions import Ignore, Reject, Retry, TaskRevokedError, Terminated, TimeLimitExceeded, WorkerLostError
from celery.platforms import signals
from celery.worker import request, state

from .. import errors
from .._proto import corndogs_pb2 as pb
from .._runtime.event_loops import now
from . import _overruns, _patience
from ._attempts import Attempt, is_expected, unwrapped
from ._commits import has_committed
from ._deliveries import Delivery, Verdict
from ._effects import Ticket
from ._endpoint import log
from ._envelopes import REQUEUE_TIME
from ._submits import parse_time

# How long an outage may block the worker's own thread.
_PATIENCE_S = 60
_is_last_attempt = ContextVar("corndogs_is_last_attempt", default=False)


class UnlessLastAttempt:
    """A value of `reject_on_worker_lost`, which threads share. Celery stores a failure only if it doesn't requeue."""

    def __bool__(self) -> bool:
        return not _is_last_attempt.get()


def _follow_server(message: Any, task: pb.Task, options: dict[str, Any]) -> None:
    """Adjusts the arguments of a request to what operators have done with its task."""
    is_rerun = "corndogs.rerun_of" in task.metadata and "celery_id" not in task.metadata
    if not (is_rerun or task.requeue_time or task.not_before):
        return
    headers = options["headers"] = dict(options.get("headers") or message.headers)
    if is_rerun and headers.get("id") != task.uuid:
        # The original has had its place in a workflow, and its result is final.
        headers.update(id=task.uuid, root_id=task.uuid, retries=0, eta=None, expires=None, group=None)
        args, kwargs, _ = options["body"] if options.get("decoded") else message.payload
        options.update(body=(args, kwargs, dict.fromkeys(("callbacks", "errbacks", "chain", "chord"))), decoded=True)
    if task.requeue_time not in (0, message.delivery_info.get(REQUEUE_TIME)):
        headers["retries"] = 0
    # Celery reports an invalid time.
    with suppress(ValueError, TypeError, OverflowError):
        if (
            task.requeue_time
            and headers.get("expires")
            and parse_time(headers["expires"]).timestamp() * 1e9 <= task.requeue_time
        ):
            headers["expires"] = None
        # Tasks stored by 0.3.0 leave a time without a zone to the worker.
        if (
            headers.get("eta")
            and (task.not_before or task.requeue_time)
            and parse_time(headers["eta"]).timestamp() > time.time()
        ):
            headers["eta"] = datetime.now(timezone.utc).isoformat()


class Request(request.Request):
    """Reports outcomes directly. Celery would leave them to its event loop, which doesn't run during a shutdown."""

    _is_deferring = _is_interrupted = _has_own_process = False

    def __init_subclass__(cls, **kwargs: Any) -> None:
        """Celery derives a class for each task, whose `on_success` doesn't call the inherited one."""
        super().__init_subclass__(**kwargs)
        on_success, execute = cls.on_success, cls.execute_using_pool

        def on_return(self: Request, outcome: Any, **options: Any) -> Any:
            self._free_slot()
            # Pools without processes report a BaseException this way. Celery can't unpack it, and never frees the slot.
            if isinstance(outcome, ExceptionInfo):
                return self.on_failure(outcome)
            return on_success(self, outcome, **options)

        def execute_using_pool(self: Request, pool: Any, **options: Any) -> Any:
            if self._is_skipped():
                raise TaskRevokedError(self.id)
            return execute(self, pool, **options)

        cls.on_success, cls.execute_using_pool = on_return, execute_using_pool

    def __init__(self, message: Any, *args: Any, **kwargs: Any) -> None:
        delivery: Delivery | None = getattr(message, "delivery", None)
        if delivery is not None:
            _follow_server(message, delivery.task, kwargs)
        super().__init__(message, *args, **kwargs)
        self._delivery = delivery
        self._free_slot: Callable[[], object] = lambda: None
        self._outcome: Callable[[], object] | None = None
        self._ticket: Ticket | None = None
        if delivery is None:
            return

        if self.eta and self.eta <= datetime.now(timezone.utc):
            # Otherwise, it would wait for Celery's timer without a slot.
            self._eta = None
        delivery.awaits_pool, delivery.celery_id = True, self.id
        self._on_ack, self._on_reject = message.ack_log_error, message.reject_log_error
        if delivery.can_commit and self.task.acks_late:
            task, headers = delivery.task, self.request_dict
            delivery.interrupt = functools.partial(_interrupt, weakref.ref(self))
            delivery.locate = functools.partial(_overruns.report, delivery.number)
            options = message.properties.get("priority") or 0, message.headers.get("corndogs")
            self._ticket = Ticket(
                message.channel.connection.endpoint,
                task.uuid,
                task.attempt,
                task.queue,
                task.requeue_time,
                delivery.body_location,
                self.type,
                self.id,
                headers.get("retries") or 0,
                options,
            )

            if (
                self.delivery_info["redelivered"]
                and self.app.conf.worker_deduplicate_successful_tasks
                and self._is_linked()
            ):
                self.delivery_info["redelivered"] = False

    def _is_linked(self) -> bool:
        """Whether a stored success doesn't prove that its part was counted and its successors were submitted."""
        return bool(self.chord or (self._ticket and (self._context.chain or self._context.callbacks)))

    def on_accepted(self, *args: Any, **kwargs: Any) -> Any:
        if self._delivery is not None:
            self._delivery.awaits_pool = False
        if self._delivery is not None and not self.task.acks_late and not self.acknowledged:
            self._delivery.occupy_slots(1)
            # This runs only once, at the latest when Celery drops the request.
            self._free_slot = weakref.finalize(self, self._delivery.occupy_slots, -1)
        return super().on_accepted(*args, **kwargs)

    def _is_skipped(self) -> bool:
        """Ends a task that must not run, because it was canceled while it waited here, or has no attempts left."""
        if self._delivery is not None and self._delivery.is_lost:
            state.task_ready(self)
            self._delivery.conclude(Verdict.SUPERSEDED)
            self.acknowledge()
            return True
        if self._delivery is None or not self._delivery.is_exhausted:
            return False
        overrun = _overruns.of_last_attempt(self.message.channel.connection.endpoint, self._delivery.task)
        try:
            raise WorkerLostError(self._delivery.task.last_error) from overrun
        except WorkerLostError:
            self.on_failure(ExceptionInfo())
        # Without `acks_late`, Celery assumes that it has acknowledged the task.
        self.acknowledge()
        return True

    def terminate(self, pool: Any, signal: Any = None) -> None:
        """SIGUSR1 only raises an exception in the task, which therefore keeps its lease until it returns."""
        self._is_deferring = self._delivery is not None and signals.signum(signal or "TERM") == SIG_SOFT_TIMEOUT
        try:
            super().terminate(pool, signal)
        finally:
            if self._outcome is not None and not self.acknowledged:
                self._free_slot = self._outcome
            self._outcome, self._is_deferring = None, False

    def cancel(self, pool: Any, *args: Any, **kwargs: Any) -> None:
        self._is_interrupted = pool.is_green
        super().cancel(pool, *args, **kwargs)

    def acknowledge(self) -> None:
        # The gevent pool reports a task that a cold shutdown has killed as successful.
        if self._is_interrupted:
            if self._delivery is not None:
                self._delivery.reject(requeue=True)
            return self.reject(requeue=True)
        self._settle(super().acknowledge)

    def reject(self, requeue: bool = False) -> None:
        self._settle(functools.partial(super().reject, requeue=requeue))

    def _settle(self, outcome: Callable[[], object]) -> None:
        if self._is_deferring:
            self._outcome = self._outcome or outcome
        else:
            outcome()

    @contextmanager
    def _failing(self, error: BaseException, traceback: str | None) -> Iterator[None]:
        if delivery := self._delivery:
            delivery.record(error, traceback)
        token = _is_last_attempt.set(delivery is not None and (delivery.is_last_attempt or delivery.is_committed))
        is_final = getattr(self.task, "acks_on_timeout", self.task.acks_on_failure_or_timeout) or not isinstance(
            error, TimeLimitExceeded
        )
        try:
            with self._deferring(), self._committing(self._ticket if is_final else None, error):
                yield
        finally:
            _is_last_attempt.reset(token)

    @contextmanager
    def _deferring(self) -> Iterator[None]:
        """Celery acknowledges before it stores a failure. A crash between the two would leave a chord waiting."""
        self._is_deferring = True
        try:
            yield
        except BaseException:
            self._outcome = functools.partial(self.reject, requeue=True)
            raise
        finally:
            outcome, self._outcome, self._is_deferring = self._outcome, None, False
            if outcome is not None:
                outcome()

    @contextmanager
    def _committing(self, ticket: Ticket | None, error: BaseException | None = None) -> Iterator[None]:
        """Makes an outcome atomic that the worker stores in place of the pool process."""
        if ticket is None or self._delivery is None:
            yield
            return
        patience = _patience.Patience(math.inf, now() + _PATIENCE_S)
        with _patience.using(patience), Attempt(ticket, patience.deadline, None, self.task) as attempt:
            attempt.began -= max(time.time() - self.time_start, 0) if self.time_start else 0
            if self._delivery.is_settled:
                attempt.verdict = Verdict.SUPERSEDED
            else:
                attempt.effects.is_open = True
            yield
            attempt.conclude_rest(Retry(exc=error) if attempt.effects.retry else Reject(), None)
        if attempt.verdict is not None:
            self._delivery.conclude(attempt.verdict)

    def on_failure(self, exc_info: Any, *args: Any, **kwargs: Any) -> Any:
        self._free_slot()
        error = unwrapped(exc_info.exception)
        if isinstance(error, Terminated) and self._already_cancelled and self._delivery is not None:
            # Celery never settles such a task, so it would count as running.
            self._delivery.reject(requeue=True)
        if isinstance(error, MemoryError) and self._delivery is not None:
            # Celery stops the worker without settling the task, which would then stop the next worker.
            self._delivery.record(error, exc_info.traceback)
            self._delivery.reject(requeue=False)
        if isinstance(error, Reject) and isinstance(error.reason, errors.Unavailable):
            # Celery gives up on a task whose retry it could not send.
            error.requeue = True
        is_requeue = isinstance(error, Reject) and error.requeue
        # `return_ok` means that the task itself has raised the error.
        is_declared = kwargs.get("return_ok") and is_expected(self.task, error)
        if is_requeue or is_declared or isinstance(error, Retry | Ignore | Terminated):
            return super().on_failure(exc_info, *args, **kwargs)
        if not kwargs.get("return_ok"):
            self._adopt_commit()
        with self._failing(error, exc_info.traceback):
            return super().on_failure(exc_info, *args, **kwargs)

    def _adopt_commit(self) -> None:
        """A process may be lost after its commit. Celery then reports the loss, but neither stores nor repeats anything."""
        if self._ticket and self._delivery and not self._delivery.is_settled and has_committed(self._ticket):
            self._delivery.conclude(Verdict.COMMITTED)

    def on_timeout(self, soft: bool, timeout: float) -> Any:
        if soft:
            return super().on_timeout(soft, timeout)
        self._free_slot()
        self._adopt_commit()
        with self._failing(TimeLimitExceeded(timeout), None):
            return super().on_timeout(soft, timeout)

    def _success_was_stored(self) -> Any:
        return (self._is_committed() or not self._is_linked()) and self._clear_failure_if(super()._success_was_stored())

    def _retry_worker_lost(self, *args: Any) -> Any:
        return not self._is_committed() and self._clear_failure_if(super()._retry_worker_lost(*args))

    def _is_committed(self) -> bool:
        return self._delivery is not None and self._delivery.is_committed

    def _clear_failure_if(self, is_recovered: Any) -> Any:
        if is_recovered and self._delivery is not None:
            self._delivery.failure = None
        return is_recovered

    def _announce_revoked(self, *args: Any, **kwargs: Any) -> None:
        if self._delivery is not None:
            self._delivery.is_revoked = True
        if self._is_deferring:
            super()._announce_revoked(*args, **kwargs)
            return
        self._free_slot()
        with self._deferring(), self._committing(self._ticket):
            super()._announce_revoked(*args, **kwargs)


def _interrupt(reference: "weakref.ref[Request]") -> None:
    """Raises SoftTimeLimitExceeded in a canceled or overdue task, which can then clean up."""
    if (running := reference()) is None or running not in state.active_requests:
        return
    if running._has_own_process and SIG_SOFT_TIMEOUT:
        with suppress(ProcessLookupError):
            os.kill(running.worker_pid, SIG_SOFT_TIMEOUT)
    else:
        log.warning("task %s was canceled or has timed out, but only the prefork pool can interrupt it", running.id)
