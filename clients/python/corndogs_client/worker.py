"""Workers claim tasks, run a handler on each, and extend the leases while the handlers run."""

import asyncio
import functools
import logging
import os
import socket
import sys
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future, InvalidStateError
from contextlib import AsyncExitStack, nullcontext, suppress
from datetime import timedelta
from typing import Any, Generic, Literal, TypeVar

from ._protocol import scalars, wire
from ._runtime import event_loops, logs
from ._task_logs import capture
from ._task_logs.sender import Sender, mode_of
from ._worker.handler import Handler, is_async
from ._worker.health import Health
from ._worker.held_task import State
from ._worker.leases import Leases
from ._worker.link import Link
from ._worker.policy import Policy
from ._worker.shutdown import stop_on_signals
from .client import Client
from .codec import JSON, Codec
from .job import Job
from .model import Claim

T = TypeVar("T")

log = logging.getLogger("corndogs_client.worker")

_BACKOFF_CAP_S = 300
_MAX_PREFETCH = 10_000


def backoff(attempt: int) -> timedelta:
    """Returns a retry delay like the server's default: one second, doubling with each failure, up to five minutes."""
    return timedelta(seconds=min(2 ** min(max(attempt, 1) - 1, 30), _BACKOFF_CAP_S))


class Worker(Generic[T]):
    """Claims tasks from a queue and runs `handler` on up to `concurrency` of them concurrently.

    The handler is a coroutine function, or an ordinary function, which runs in a thread. When it returns, the task is
    completed, whatever the return value. If it returns Next, another task is submitted atomically; while that task's
    queue is full, the worker keeps the finished task and its slot. If it returns Move, the task moves to another stage.

    If the handler raises, the attempt fails: the task returns to the state it was claimed from, with the error as its
    last_error. It can be claimed again after the delay of a Retry, else after the backoff of its submit, stage or queue,
    else after `backoff(number of failures)`, else after the default backoff. If it has exhausted its max_attempts, or
    the handler raises Dead, it moves to the state `dead` (the dead-letter queue) instead.

    The server pushes tasks over a stream as soon as they are available, and reports lost leases immediately.
    If the server doesn't support streams, the worker long-polls for up to `wait`. The
    worker extends each `lease` (the visibility timeout, rounded up to whole seconds) when a third of it has elapsed. If
    a lease is lost, the handler is cancelled; if it finishes anyway, its result counts unless the task was claimed again.

    With `prefetch`, the worker claims up to that many tasks beyond its free slots. With "auto", the server instead
    sends those that will start within a few commits, during a backlog of short tasks. The default is no prefetch.
    Such tasks start in order, keep their leases while they wait, and are released at the start of a shutdown. A fixed
    prefetch holds concurrency limits. A worker that long-polls doesn't prefetch.

    Delivery is at-least-once: a handler may run twice for one task, for example after a crash between its side effect
    and the completion. Handlers should therefore be idempotent.

    An attempt fails if it exceeds `time_limit`. Whatever ends an attempt, its handler is cancelled; if it still runs
    five seconds later, it is abandoned, and its slot is reused. Beyond `max_abandoned` such handlers (default: 1,000),
    further ones keep their slots, so with 0, the worker never exceeds its concurrency.

    The worker claims from `queues` in addition to `queue`, always taking the next task across all of them. With
    `queue_weights`, it also claims from the queues named there, and serves all in proportion to their weights (default:
    1). `state` is the state to claim from (default: submitted).

    With `logs="all"`, the server stores what each attempt logs and prints; "failed" omits attempts that complete their
    task. The default is the environment variable CORNDOGS_TASK_LOGS, or "off".
    """

    def __init__(
        self,
        client: Client,
        queue: str,
        handler: Callable[[Job[T]], Any],
        *,
        concurrency: int = 8,
        lease: timedelta = timedelta(seconds=30),
        state: str = "",
        queues: Sequence[str] = (),
        codec: Codec[T] = JSON,
        name: str = "",
        wait: timedelta = timedelta(seconds=20),
        grace: timedelta = timedelta(seconds=20),
        backoff: Callable[[int], timedelta] | None = None,
        time_limit: timedelta | None = None,
        prefetch: int | Literal["auto"] | None = None,
        queue_weights: Mapping[str, int] | None = None,
        max_abandoned: int | None = None,
        logs: Literal["off", "failed", "all"] | None = None,
    ) -> None:
        if (monkey := sys.modules.get("gevent.monkey")) and monkey.is_module_patched("threading"):
            raise ValueError(
                "a worker needs real threads, but gevent has patched them; don't call monkey.patch_all() in a worker"
            )
        if prefetch is not None and prefetch != "auto":
            if not isinstance(prefetch, int) or isinstance(prefetch, bool):
                raise TypeError(f'prefetch: must be an integer or "auto", got {prefetch!r}')
            if not 0 <= prefetch <= _MAX_PREFETCH:
                raise ValueError(f"prefetch: must be from 0 to {_MAX_PREFETCH:,}, got {prefetch}")
        if max_abandoned is not None and (not isinstance(max_abandoned, int) or max_abandoned < 0):
            raise ValueError(f"max_abandoned: must be an integer of at least 0, got {max_abandoned!r}")
        if concurrency < 1:
            raise ValueError(f"concurrency: must be at least 1, got {concurrency}")
        if lease <= timedelta(0):
            raise ValueError(f"lease: must be greater than zero, got {lease}")
        scalars.check_time_limit(time_limit)
        weights = dict(queue_weights or {})
        if not all(isinstance(name, str) and isinstance(weight, int) for name, weight in weights.items()):
            raise TypeError(f"queue_weights: must map queue names to integers, got {queue_weights!r}")

        self._client = client
        self._claim = Claim(
            queue,
            queues=(*queues, *sorted(weights.keys() - {queue, *queues})),
            current_state=state,
            lease=lease,
            worker=name or f"{socket.gethostname()}-{os.getpid()}",
            wait=wait,
        )
        claim = wire.claim(self._claim)
        claim.queue_weights.update(weights)
        policy = Policy(is_async(handler), time_limit, backoff)
        self._handler = Handler(handler, codec, client._codec, concurrency, policy)
        mode = mode_of(logs)
        # The program may fork before it runs the worker.
        poster = functools.cache(lambda: event_loops.CallPoster(event_loops.loop()))
        log_sender = None if mode == "off" else Sender(client._nodes, mode, lambda call: poster()(call))
        leases = Leases(client, claim, concurrency, prefetch or 0, self._handler, max_abandoned, log_sender)
        self._link = Link(leases, self._handler, grace)
        self._ran = False
        self._stop_requested: Future[None] = Future()
        self._stop_requested.set_running_or_notify_cancel()

    async def run(self, *, handle_signals: bool = True) -> None:
        """Processes tasks until `stop()`, SIGTERM or SIGINT. See `run_workers` for signals and for several workers.

        Raises an error if the server rejects the worker at startup. Other errors are logged, and the worker retries.
        """
        await run_workers(self, handle_signals=handle_signals)

    def stop(self, *, grace: timedelta | None = None) -> None:
        """Starts a graceful shutdown: the worker stops claiming, lets handlers continue for the grace period, and then
        immediately releases unfinished tasks.

        May be called from any thread, and again to shorten the grace period.
        """
        self._link.leases.is_stopping = True
        with suppress(InvalidStateError):
            self._stop_requested.set_result(None)
        event_loops.loop().call_soon_threadsafe(self._link.stop, grace)

    def health(self) -> Health:
        """Whether the worker can run tasks, for a liveness probe. It is not healthy before it has started, after it has
        stopped, or while it is stuck: its event loop has been blocked for 30 seconds, or it has as many abandoned
        handlers as slots, beyond an explicit `max_abandoned`. A server outage doesn't count, because a restart would
        not help. May be called from any thread.
        """
        return self._link.health()

    @property
    def client(self) -> Client:
        """The client through which the worker calls the server."""
        return self._client

    @property
    def stopping(self) -> bool:
        """Whether `stop()` was called."""
        return self._link.leases.is_stopping

    @property
    def held(self) -> int:
        """How many tasks the worker is working on."""
        return sum(held.state is not State.WAITING for held in self._link.leases.held())

    @property
    def grace(self) -> timedelta:
        """How long handlers may continue after `stop()`."""
        return self._link.grace

    async def _run(self) -> None:
        if self._ran:
            raise RuntimeError("a worker can run only once")
        self._ran = True
        logs.enable_loggers()
        async with AsyncExitStack() as stack:
            # Task processes have their own.
            if self._link.leases.runner.can_kill or await self._open_lifespan(stack):
                await self._work()
                self._link.is_closing_lifespan = True
        self._link.is_closing_lifespan = False

    async def _open_lifespan(self, stack: AsyncExitStack) -> bool:
        """Returns False if `stop()` has interrupted it, for example while a database is unreachable."""
        task, loop, is_opening, was_interrupted = asyncio.current_task(), asyncio.get_running_loop(), True, False

        def interrupt() -> None:
            nonlocal was_interrupted
            was_interrupted = is_opening and task is not None and task.cancel()

        def schedule(_: object) -> None:
            if is_opening:
                loop.call_soon_threadsafe(interrupt)

        self._stop_requested.add_done_callback(schedule)
        try:
            await stack.enter_async_context(self._handler.lifespan())
        except asyncio.CancelledError:
            if not was_interrupted:
                raise
            return False
        finally:
            is_opening = False
        return True

    async def _work(self) -> None:
        queues = ", ".join(dict.fromkeys(name for name in (self._claim.queue, *self._claim.queues) if name))
        log.info(
            "started: claiming tasks of %s from %s", queues or "the default queue", ", ".join(self._client.addresses)
        )
        if self._link.leases.log_sender is not None and not self._link.leases.runner.can_kill:
            capture.install()
        self._handler.open(asyncio.get_running_loop())
        work = asyncio.create_task(event_loops.run(self._link.run()))
        try:
            await asyncio.shield(work)
        except asyncio.CancelledError:
            self.stop(grace=timedelta(0))
            await asyncio.wait({work})
            raise
        finally:
            self._handler.leave()


async def run_workers(*workers: Worker[Any], handle_signals: bool = True) -> None:
    """Runs workers until all of them have stopped.

    SIGTERM and SIGINT start a graceful shutdown, and a second signal ends the grace period. Workers log to stderr
    unless the application has configured logging. With `handle_signals=False`, the application is responsible for
    signals and logging.

    If one worker fails, the others stop too, and its error is raised.
    """
    if handle_signals:
        logs.log_to_stderr()
    with stop_on_signals(workers) if handle_signals else nullcontext():
        runs = [asyncio.ensure_future(worker._run()) for worker in workers]
        try:
            await asyncio.wait(runs, return_when=asyncio.FIRST_EXCEPTION)
            for worker in workers:
                worker.stop()
            await asyncio.wait(runs)
        except asyncio.CancelledError:
            for run in runs:
                run.cancel()
            await asyncio.wait(runs)
            raise
    for run in runs:
        run.result()
