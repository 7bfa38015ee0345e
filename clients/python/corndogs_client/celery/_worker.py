"""Adapts a Celery worker: late acknowledgment by default, the pool's size, and atomic outcomes."""

import functools
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from billiard.einfo import ExceptionInfo
from celery import bootsteps, signals
from celery.concurrency import prefork, solo
from celery.exceptions import NotRegistered
from celery.utils.imports import symbol_by_name
from celery.worker import consumer, control, state

from .. import errors
from . import _attempts, _logs, _revocations
from ._broadcasts import EventSender
from ._cancellations import Cancellations
from ._deliveries import MAX_PREFETCH, Capacity, Delivery
from ._endpoint import Endpoint
from ._patches import patch
from ._request import Request, UnlessLastAttempt

_DEFAULT_STRATEGY = "celery.worker.strategy:default"


def install(app: Any) -> None:
    """Must be called before the worker creates its consumer."""
    try:
        _logs.mode(app)
    except ValueError as error:
        # Celery would only log an Exception, and start the worker.
        raise SystemExit(f"error: {error}") from None
    for step in (consumer.Mingle, consumer.Gossip):
        step.compatible_transports = {*step.compatible_transports, "corndogs"}
    app.steps["consumer"].add(Corndogs)
    _attempts.install()
    patch(control, "_revoke", _revoke)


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
        c.corndogs_logs = _logs.mode(c.app)
        self._cancellations: Cancellations | None = None
        c.pool.apply_async = functools.partial(_apply, c, c.pool.apply_async)
        # Celery cancels its consumer only after a soft shutdown's wait, or after the solo pool's task.
        self._consumer = c
        signals.worker_shutting_down.connect(self._stop_claiming)
        if wait := getattr(c.controller, "wait_for_soft_shutdown", None):
            c.controller.wait_for_soft_shutdown = functools.partial(self._shut_down_softly, wait)
        # Pool processes are forked before the first update.
        _adapt_tasks(c.app)

    def _stop_claiming(self, **_: Any) -> None:
        if consuming := getattr(self._consumer, "task_consumer", None):
            consuming.channel.stop_claiming()

    def _shut_down_softly(self, wait: Callable[[], None]) -> None:
        self._stop_claiming()
        wait()

    def start(self, c: Any) -> None:
        channel = c.task_consumer.channel
        channel.capacity, channel.occupies_slot = functools.partial(_capacity, c), _is_in_pool
        channel.on_settle = _record_invalid
        if c.event_dispatcher and (transport := c.event_dispatcher.connection.transport).driver_type == "corndogs":
            transport.events = EventSender(transport.background, transport.endpoint.namespace("events"))
        self._cancellations = Cancellations(c)

    def stop(self, c: Any) -> None:
        if self._cancellations is not None:
            self._cancellations.stop()

    shutdown = stop


def _apply(
    c: Any, apply: Callable[..., Any], target: Callable[..., Any], args: Any = None, *more: Any, **options: Any
) -> Any:
    """Passes a job to the pool."""
    request = getattr(options.get("accept_callback"), "__self__", None)
    if not isinstance(request, Request) or (delivery := request._delivery) is None:
        if getattr(target, "__name__", "") == "apply_batches_task" and c.task_consumer:
            # celery-batches ignores the loss of a pool process, so its tasks would keep their leases.
            channel, ids = c.task_consumer.channel, {each.id for each in args[1][0]}
            options.setdefault(
                "error_callback", lambda info: channel.retry_batch(ids, _attempts.unwrapped(info.exception))
            )
        return apply(_guarded(c.pool, target), args, *more, **options)

    def on_return(result: Any, callback: Callable[[Any], Any] = options["callback"]) -> Any:
        if isinstance(result, _attempts.Concluded):
            delivery.conclude(result.verdict)
            _cancel_revoked(c.app, request.message.channel.connection.endpoint, [request.id, *result.successors])
            result = result.result
        return callback(result)

    request._has_own_process = isinstance(c.pool, prefork.TaskPool)
    has_limits = request._has_own_process or c.pool.is_green
    time_limit = (options.get("timeout") or c.controller.time_limit) if has_limits else None
    queues = tuple(request.message.channel.queues)
    context = target, delivery.number, request._ticket, time_limit, queues
    run = functools.partial(_attempts.run, *context)
    if c.corndogs_logs != "off":
        attempt = request.message.channel.connection.endpoint, delivery.task.uuid, delivery.task.attempt
        run = functools.partial(_logs.with_subprocesses, run) if request._has_own_process else run
        run = functools.partial(_logs.run, c.corndogs_logs, *attempt, delivery.number, run)
    return apply(_guarded(c.pool, run), args, *more, **{**options, "callback": on_return})


def _cancel_revoked(app: Any, endpoint: Endpoint, celery_ids: list[str]) -> None:
    """A retry or a successor that was revoked in advance may wait for longer than this worker remembers that."""
    if revoked := [each for each in celery_ids if each in state.revoked]:
        with suppress(errors.CorndogsError):
            _revocations.cancel_waiting(app, endpoint, revoked)


def _revoke(
    revoke: Callable[..., Any], panel: Any, task_ids: Any, terminate: bool = False, *args: Any, **kwargs: Any
) -> Any:
    """Celery makes two calls for each id, which block the worker."""
    channel = getattr(getattr(panel.consumer, "task_consumer", None), "channel", None)
    if hasattr(channel, "cancel_prefetched") and channel:
        channel.cancel_prefetched(set(task_ids))
    if len(task_ids) < 2 or not hasattr(panel.app.backend, "combining_calls"):
        return revoke(panel, task_ids, terminate, *args, **kwargs)
    held = {each for each in task_ids if each in state.requests}
    reply = revoke(panel, held, terminate, *args, **kwargs) if held or terminate else None
    state.revoked.update(task_ids)
    with panel.app.backend.combining_calls(others := set(task_ids) - held):
        revoke(panel, others)
    return reply if terminate else task_ids


def _guarded(pool: Any, trace: Callable[..., Any]) -> Callable[..., Any]:
    return trace if isinstance(pool, prefork.TaskPool) else functools.partial(_catch, trace)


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
        # Under Celery's rate limit or in a batch, a task may wait for long after its start was confirmed.
        task = c.app.tasks.get(name)
        return task is not None and not task.acks_late and not task.rate_limit and task.Strategy == _DEFAULT_STRATEGY

    capacity = Capacity(slots, prefetch, c.hostname, reports_lost_attempts=True, acknowledges_early=acknowledges_early)
    # With other brokers, the solo pool's task blocks the consumer, so the next tasks go to idle workers.
    capacity.is_prefetch_automatic = prefetch > 0 and isinstance(c.pool, solo.TaskPool)
    return capacity


def _is_in_pool(message: Any) -> bool:
    found = state.requests.get(message.delivery.celery_id)
    return found is not None and found in state.reserved_requests


def _record_invalid(delivery: Delivery) -> None:
    """Celery settles a message that it cannot turn into a request while it handles that error."""
    if not delivery.celery_id and isinstance(error := sys.exc_info()[1], Exception):
        is_unknown = isinstance(error, KeyError) and error.args == (delivery.task.metadata.get("function"),)
        delivery.record(NotRegistered(*error.args) if is_unknown else error)


def _adapt_tasks(app: Any) -> None:
    for task in app.tasks.values():
        if task.acks_late is None:
            task.acks_late = True
        if task.reject_on_worker_lost is None or task.reject_on_worker_lost:
            task.reject_on_worker_lost = UnlessLastAttempt()
        task.Request = _request_class(symbol_by_name(task.Request))
        _attempts.adapt(task)


@functools.cache
def _request_class(base: type) -> type:
    return base if issubclass(base, Request) else type(base.__name__, (Request, base), {})
