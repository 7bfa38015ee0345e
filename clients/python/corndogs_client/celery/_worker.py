"""Adapts a Celery worker: late acknowledgment by default, the pool's size, and the cause of each failure."""

import functools
import weakref
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from billiard.einfo import ExceptionInfo, ExceptionWithTraceback
from billiard.pool import SIG_SOFT_TIMEOUT
from celery import bootsteps
from celery.concurrency import prefork
from celery.exceptions import Ignore, NotRegistered, Reject, Retry, Terminated, TimeLimitExceeded, WorkerLostError
from celery.platforms import signals
from celery.utils.imports import symbol_by_name
from celery.worker import consumer, request, state

from ._broadcasts import EventSender
from ._deliveries import MAX_PREFETCH, Capacity, Delivery

_is_last_attempt = ContextVar("corndogs_is_last_attempt", default=False)


def install(app: Any) -> None:
    """Must be called before the worker creates its consumer."""
    for step in (consumer.Mingle, consumer.Gossip):
        step.compatible_transports = {*step.compatible_transports, "corndogs"}
    app.steps["consumer"].add(Corndogs)


class Corndogs(bootsteps.StartStopStep):
    """Connects the consumer to its channel, after each connection."""

    requires = (consumer.Tasks, consumer.Events)

    def __init__(self, c: Any, **kwargs: Any) -> None:
        super().__init__(c, **kwargs)
        update_strategies = c.update_strategies

        def update() -> None:
            _adapt_tasks(c.app)
            update_strategies()

        c.update_strategies = update
        c.on_decode_error = _recording(c.on_decode_error, lambda error: error)
        c.on_invalid_task = _recording(c.on_invalid_task, lambda error: error)
        c.on_unknown_task = _recording(c.on_unknown_task, lambda error: NotRegistered(*error.args))
        if not isinstance(c.pool, prefork.TaskPool):
            apply = c.pool.on_apply
            c.pool.on_apply = lambda trace, *args, **options: apply(functools.partial(_catch, trace), *args, **options)
        # Pool processes are forked before the first update.
        _adapt_tasks(c.app)

    def start(self, c: Any) -> None:
        channel = c.task_consumer.channel
        channel.capacity, channel.occupies_slot = functools.partial(_capacity, c), _is_in_pool
        if c.event_dispatcher and (transport := c.event_dispatcher.connection.transport).driver_type == "corndogs":
            transport.events = EventSender(transport.background, transport.endpoint.namespace("events"))


def _catch(trace: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
    """Threads and greenlets drop the errors of a result backend, so the task would keep its lease and its slot."""
    try:
        return trace(*args, **kwargs)
    except Exception:
        return ExceptionInfo()


def _capacity(c: Any) -> Capacity:
    slots = getattr(c.controller, "max_concurrency", None) or c.pool.num_processes or 1
    if c.pool.is_green:
        # Such a pool reports its running greenlets as its processes.
        slots = c.pool.limit
    multiplier = 1 if c.app.conf.get("worker_disable_prefetch") else c.prefetch_multiplier
    prefetch = min(slots * (multiplier - 1), MAX_PREFETCH) if multiplier else MAX_PREFETCH

    def acknowledges_early(name: str) -> bool:
        # Under Celery's rate limit, a task may wait for long after its start was confirmed.
        task = c.app.tasks.get(name)
        return task is not None and not task.acks_late and not task.rate_limit

    return Capacity(slots, prefetch, c.hostname, reports_lost_attempts=True, acknowledges_early=acknowledges_early)


def _is_in_pool(message: Any) -> bool:
    found = state.requests.get(message.properties.get("correlation_id"))
    return found is not None and found in state.reserved_requests


def _recording(handle: Callable[..., Any], convert: Callable[[Exception], Exception]) -> Callable[..., Any]:
    """Wraps a handler of invalid messages, whose last arguments are the message and the error."""

    def record_and_handle(*args: Any) -> Any:
        if delivery := getattr(args[-2], "delivery", None):
            delivery.record(convert(args[-1]))
        return handle(*args)

    return record_and_handle


class _UnlessLastAttempt:
    """A value of `reject_on_worker_lost`, which threads share. Celery stores a failure only if it doesn't requeue."""

    def __bool__(self) -> bool:
        return not _is_last_attempt.get()


def _adapt_tasks(app: Any) -> None:
    for task in app.tasks.values():
        if task.acks_late is None:
            task.acks_late = True
        if task.reject_on_worker_lost is None or task.reject_on_worker_lost:
            task.reject_on_worker_lost = _UnlessLastAttempt()
        task.Request = _request_class(symbol_by_name(task.Request))


@functools.cache
def _request_class(base: type) -> type:
    return base if issubclass(base, Request) else type(base.__name__, (Request, base), {})


class Request(request.Request):
    """Reports outcomes directly. Celery would leave them to its event loop, which doesn't run during a shutdown."""

    _is_deferring = _is_interrupted = False

    def __init_subclass__(cls, **kwargs: Any) -> None:
        """Celery derives a class for each task, whose `on_success` doesn't call the inherited one."""
        super().__init_subclass__(**kwargs)
        on_success = cls.on_success

        def on_return(self: Request, outcome: Any, **options: Any) -> Any:
            self._free_slot()
            # Pools without processes report a BaseException this way. Celery can't unpack it, and never frees the slot.
            if isinstance(outcome, ExceptionInfo):
                return self.on_failure(outcome)
            return on_success(self, outcome, **options)

        cls.on_success = on_return

    def __init__(self, message: Any, *args: Any, **kwargs: Any) -> None:
        super().__init__(message, *args, **kwargs)
        self._delivery: Delivery | None = getattr(message, "delivery", None)
        self._free_slot: Callable[[], object] = lambda: None
        self._outcome: Callable[[], object] | None = None
        if self._delivery is not None:
            self._delivery.awaits_pool = True
            self._on_ack, self._on_reject = message.ack_log_error, message.reject_log_error

    def on_accepted(self, *args: Any, **kwargs: Any) -> Any:
        if self._delivery is not None:
            self._delivery.awaits_pool = False
        if self._delivery is not None and not self.task.acks_late and not self.acknowledged:
            self._delivery.occupy_slots(1)
            # This runs only once, at the latest when Celery drops the request.
            self._free_slot = weakref.finalize(self, self._delivery.occupy_slots, -1)
        return super().on_accepted(*args, **kwargs)

    def revoked(self) -> bool:
        """Celery asks this before it runs a task, and skips the task if it is true."""
        if super().revoked():
            return True
        if self._delivery is None or not self._delivery.is_exhausted:
            return False
        try:
            raise WorkerLostError(self._delivery.task.last_error)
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
        """Celery acknowledges before it stores a failure. A crash between the two would leave a chord waiting."""
        if self._delivery is not None:
            self._delivery.record(error, traceback)
        token = _is_last_attempt.set(self._delivery is not None and self._delivery.is_last_attempt)
        self._is_deferring = True
        try:
            yield
        except BaseException:
            self._outcome = functools.partial(self.reject, requeue=True)
            raise
        finally:
            _is_last_attempt.reset(token)
            outcome, self._outcome, self._is_deferring = self._outcome, None, False
            if outcome is not None:
                outcome()

    def on_failure(self, exc_info: Any, *args: Any, **kwargs: Any) -> Any:
        self._free_slot()
        error = exc_info.exception
        error = error.exc if isinstance(error, ExceptionWithTraceback) else error
        is_requeue = isinstance(error, Reject) and error.requeue
        # `return_ok` means that the task itself has raised the error.
        is_expected = kwargs.get("return_ok") and isinstance(error, self._expected_errors())
        if is_requeue or is_expected or isinstance(error, Retry | Ignore | Terminated):
            return super().on_failure(exc_info, *args, **kwargs)
        with self._failing(error, exc_info.traceback):
            return super().on_failure(exc_info, *args, **kwargs)

    def _expected_errors(self) -> Any:
        # A list would raise a TypeError here, and the task would never be acknowledged.
        return self.task.throws if isinstance(self.task.throws, type) else tuple(self.task.throws or ())

    def on_timeout(self, soft: bool, timeout: float) -> Any:
        if soft:
            return super().on_timeout(soft, timeout)
        self._free_slot()
        with self._failing(TimeLimitExceeded(timeout), None):
            return super().on_timeout(soft, timeout)

    def _success_was_stored(self) -> Any:
        # The process may have died before it counted this part of its chord.
        return not self.chord and self._clear_failure_if(super()._success_was_stored())

    def _retry_worker_lost(self, *args: Any) -> Any:
        return self._clear_failure_if(super()._retry_worker_lost(*args))

    def _clear_failure_if(self, is_recovered: Any) -> Any:
        if is_recovered and self._delivery is not None:
            self._delivery.failure = None
        return is_recovered

    def _announce_revoked(self, *args: Any, **kwargs: Any) -> None:
        if self._delivery is not None:
            self._delivery.is_revoked = True
        if not self._is_deferring:
            self._free_slot()
        super()._announce_revoked(*args, **kwargs)
