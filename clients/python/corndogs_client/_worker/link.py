"""Manages a worker's tasks: receives them, extends their leases, and reports their outcomes to the server.

All of this runs in the I/O loop. No application function runs there, so none can block it.
"""

import asyncio
import time
from collections.abc import Iterable
from datetime import timedelta
from typing import Any
from uuid import uuid4

from .. import errors
from .._proto import corndogs_pb2 as pb
from .._proto.steps_pb2 import Step
from .._protocol import scalars, wire
from .._runtime import logs
from .._runtime.event_loops import wait_first
from .._steps.journal import Journal
from ..client import Client
from ..job import Retry
from ..model import Claim
from . import step_store
from .batch_run import BatchRun
from .batch_slots import BatchSlots
from .handler import Handler
from .held_task import HeldTask
from .policy import BatchPolicy
from .polling import Poller
from .prefetch_buffer import PrefetchBuffer
from .reporter import Reporter
from .stream import Stream

log = logs.logger()

# How long to wait during shutdown for tasks that are still in transit.
_LAST_TASKS_S = 0.5
# How long a function may take to clean up after it is cancelled.
_CLEAN_UP_S = 5.0
# How long releasing the tasks may take after that.
_LAST_S = 10.0
# The number of extensions per lease duration, so that two may fail.
_EXTENSIONS = 3
# The interval between lease checks, and the minimum number of checks within a short lease.
_TICK_S = 0.25
_TICKS_PER_LEASE = 12
# The minimum interval between progress reports.
_PROGRESS_INTERVAL_S = 1.0
# A task that has not started within this time is released to other workers. Shorter delays may be a busy event loop.
_BLOCKED_S = 2.0
# For this long after the process has stalled, arriving tasks may have been sent before or during the stall.
_AFTER_STALL_S = 1.0
_PROBE_S = 60.0
_CLIENT = "python/0.3.0"


class Link:
    """A worker's tasks and its stream to the server. Falls back to unary calls if the server doesn't support
    streams.
    """

    def __init__(
        self, client: Client, claim: Claim, concurrency: int, prefetch: int, handler: Handler[Any], grace: timedelta
    ) -> None:
        self.grace = grace
        self.is_stopping = False
        self._client = client
        self._claim = claim
        self._lease_s = claim.lease.total_seconds() if claim.lease else 0.0
        self._prefetch = prefetch
        self._capacity = concurrency + prefetch
        self._handler = handler
        self._held: dict[tuple[str, int], HeldTask] = {}
        self._jobs: set[asyncio.Task[None]] = set()
        self.ended = asyncio.Event()
        headers = (
            ("corndogs-client", _CLIENT),
            ("corndogs-slots", str(concurrency)),
            ("corndogs-instance", uuid4().hex),
        )
        self._stream = Stream(client._nodes, wire.claim(claim), self, headers)
        self._poller = Poller(client._nodes, claim, self, headers)
        self._stopping = asyncio.Event()
        self._grace_over = asyncio.Event()
        self._is_hurried = asyncio.Event()
        self._grace_timer: asyncio.TimerHandle | None = None
        self._checked_at = time.monotonic()
        self._doubt_leases_until = 0.0
        self._reporter = Reporter(self._stream, self._poller, client._retry_for_s, handler.backoff, self._grace_over)
        self._batches = BatchSlots(concurrency, prefetch, self._run_function) if handler.policy.has_batches else None
        self._buffer = PrefetchBuffer(concurrency, self._run_alone) if prefetch and self._batches is None else None
        self._counts_failures = False
        """Whether the server is known to report `failed_attempts`."""
        self._pinged_at: float | None = None
        """When the outstanding ping was sent to the application's event loop."""
        self._is_blocked = False

    def __len__(self) -> int:
        return sum(not held.is_buffered for held in list(self._held.values()))

    async def run(self) -> None:
        """Processes tasks until `stop`. Raises an error if the server rejects the worker at startup."""
        if self.is_stopping:
            self.ended.set()
            return
        if self._batches is not None:
            self._start(self._probe_server())
        monitoring = asyncio.create_task(self._monitor())
        streaming = asyncio.create_task(self._stream.run())
        try:
            await wait_first(asyncio.wait({streaming}), self._stopping.wait())
            if streaming.done():
                streaming.result()
            await self._poller.run(self._stopping)
        finally:
            await self._shut_down()
            streaming.cancel()
            monitoring.cancel()
            self._handler.close()
            await logs.Log.written()
            self.ended.set()

    def stop(self, grace: timedelta | None = None, is_hurried: bool = False) -> None:
        """Stops claiming, and releases the remaining tasks after the grace period. `is_hurried` skips the time for
        cleanup.
        """
        self.is_stopping = True
        self._stopping.set()
        if is_hurried:
            self._is_hurried.set()
        if grace is not None:
            self.grace = grace
            if self._grace_timer is not None:
                self._begin_grace()

    # The Holder interface, used by the stream.

    def held(self) -> Iterable[HeldTask]:
        """Returns the tasks that are running, or whose outcome has not been acknowledged."""
        return self._held.values()

    def free(self) -> int:
        """Returns how many tasks could start now."""
        if self._is_blocked:
            return 0
        if self._batches is not None:
            return self._batches.free(len(self._held))
        # A task that is being completed no longer needs its slot, so the next claim is sent with the completion and
        # both share one log entry on the server. This applies to at most as many tasks as the worker may hold.
        return max(self._capacity + min(self._reporter.completing, self._capacity) - len(self._held), 0)

    def take(self, message: pb.Task, is_late: bool = False) -> None:
        """Starts processing a task. `is_late` means that its lease may have started long ago."""
        task = wire.task(message)
        is_coroutine, limit = self._handler.policy.is_coroutine(task), self._handler.policy.time_limit(task)
        # The task may have arrived at any time since the last check.
        held = HeldTask(task, self._checked_at, self._lease_s, is_coroutine, limit, self._when_ended, self._journal)
        self._held[task.uuid, task.attempt] = held
        held.is_buffered = self._prefetch > 0
        is_late = is_late or held.arrived < self._doubt_leases_until
        if (held.is_buffered and self.is_stopping) or (is_coroutine and self._is_blocked):
            held.withdraw()
        elif is_late or task.step_count:
            if self._buffer is not None:
                self._buffer.reserve(held)
            self._start(self._prepare(held, is_late))
        else:
            self._begin(held)

    def lose(self, uuid: str, attempt: int) -> None:
        """Handles the end of a lease, or of the task itself: cancels the function."""
        held = self._held.get((uuid, attempt))
        if held is None or held.is_lost or held.is_suspending or held.settled_at is not None:
            return
        held.is_lost = True
        held.has_expired = time.monotonic() >= held.until
        if held.withdraw():
            log.warning("task %s: lease lost before the handler started", uuid)
        else:
            log.warning("task %s: lease lost; abandoning the attempt", uuid)
            self._handler.cancel(held)

    def _notify_free(self) -> None:
        self._stream.freed()
        self._poller.freed.set()

    # Handling of a single task.

    def _journal(self, held: HeldTask, saved: Iterable[Step] = ()) -> Journal:
        return Journal(step_store.ServerStore(self._client._nodes, self._reporter, held), self._client._codec, saved)

    async def _prepare(self, held: HeldTask, is_late: bool) -> None:
        if is_late:
            await self._extend(held)
        if held.task.step_count:
            # Loading the steps doesn't count towards the time within which a task must start.
            held.arrived = float("inf")
            try:
                held.journal = self._journal(held, await step_store.load(self._client._nodes, held.task.uuid))
                if not any(step.value for step in held.journal.values.values()):
                    # The values are also empty if the task has just been canceled.
                    await self._extend(held)
            except errors.CorndogsError as error:
                self._postpone(held, f"cannot load the task's steps: {error}")
            held.arrived = time.monotonic()
        if not held.has_ended:
            self._begin(held)

    async def _probe_server(self) -> None:
        """Finds out whether the server reports `failed_attempts`, which it does if it has durable steps."""
        while not self._counts_failures:
            try:
                await step_store.load(self._client._nodes, str(uuid4()))
                self._counts_failures = True
            except errors.CorndogsError:
                await asyncio.sleep(_PROBE_S)

    def _begin(self, held: HeldTask) -> None:
        if self._buffer is not None:
            self._buffer.add(held)
        elif self._batches is not None:
            self._add_to_batch(self._batches, held)
        else:
            self._run_alone(held)

    def _add_to_batch(self, batches: BatchSlots, held: HeldTask) -> None:
        policy = self._handler.policy.batch(held.task)
        held.is_batched = policy is not None
        has_failed = held.task.failed_attempts > 0 if self._counts_failures else held.task.attempt > 1
        batches.add(held, None if has_failed else policy)
        self._notify_free()

    def _run_alone(self, held: HeldTask) -> None:
        self._run_function(None, [held])

    def _run_function(self, policy: BatchPolicy | None, tasks: list[HeldTask]) -> None:
        if self._prefetch:
            if self.is_stopping:
                # The shutdown releases them.
                return
            for held in tasks:
                held.is_buffered, held.arrived = False, time.monotonic()
        try:
            if policy is None:
                self._handler.start(tasks[0])
            else:
                BatchRun(self._handler, policy, tasks).start()
        except RuntimeError as error:
            # The system can't start another thread.
            for held in tasks:
                self._postpone(held, str(error))

    def _postpone(self, held: HeldTask, why: str) -> None:
        held.end(self._handler.failed(held, Retry(timedelta(seconds=1), why, counts=False)))

    def _when_ended(self, held: HeldTask, act: pb.WorkAct | None) -> None:
        self._start(self._finish(held, act))
        if self._buffer is not None:
            self._buffer.remove(held)

    async def _finish(self, held: HeldTask, act: pb.WorkAct | None) -> None:
        try:
            if held.timeout_report is not None:
                await held.timeout_report
            # Finished work is sent even without a lease: the server decides by the attempt whether it counts.
            elif held.settled_at is None and (not held.is_lost or (act is not None and act.HasField("complete"))):
                await self._reporter.report(held, act)
        except Exception:
            log.exception("%s: processing failed unexpectedly", held)
        finally:
            del self._held[held.task.uuid, held.task.attempt]
            if self._batches is not None:
                self._batches.remove(held)
            self._notify_free()

    # Monitoring of all tasks.

    async def _monitor(self) -> None:
        """Runs the periodic checks, with one timer for all tasks."""
        pause_s = min(_TICK_S, self._lease_s / _TICKS_PER_LEASE)
        while True:
            await asyncio.sleep(pause_s)
            now = time.monotonic()
            stalled_s = now - self._checked_at - pause_s
            self._checked_at = now
            if stalled_s > self._lease_s / _EXTENSIONS:
                self._doubt_leases_until = now + _AFTER_STALL_S
            if stalled_s > _BLOCKED_S:
                self._log_stall(stalled_s)
            try:
                for held in list(self._held.values()):
                    self._check_task(held, now, stalled_s)
                self._check_event_loop(now, stalled_s)
                self._stream.check_timeouts(now)
            except Exception:
                # Keep running: the leases of all tasks depend on this loop.
                log.exception("the worker's periodic task check failed")

    def _check_task(self, held: HeldTask, now: float, stalled_s: float) -> None:
        if held.has_begun and not held.has_ended:
            self._check_time_limit(held, now)
        if held.is_lost or held.settled_at is not None or (held.has_ended and not held.is_waiting):
            return
        if now >= held.until:
            self.lose(held.task.uuid, held.task.attempt)
        elif held.until - now < self._lease_s * (1 - 1 / _EXTENSIONS) and not held.is_extending:
            self._start(self._extend(held))
        if held.progress is not None and now - held.reported_at >= _PROGRESS_INTERVAL_S:
            held.reported_at = now
            self._start(self._report_progress(held))
        held.arrived += max(stalled_s, 0)
        may_wait = held.is_batched or held.is_buffered
        if not held.has_begun and not may_wait and now - held.arrived > _BLOCKED_S and held.withdraw():
            log.warning("%s: released because it could not be started within %g s", held, _BLOCKED_S)

    def _check_time_limit(self, held: HeldTask, now: float) -> None:
        if held.settled_at is not None:
            if now - held.settled_at > _CLEAN_UP_S:
                log.warning("task %s: handler is still running after cancellation", held.task.uuid)
                self._handler.abandon(held)
                held.end(None)
        elif held.limit is not None and now - held.began > held.limit.total_seconds():
            held.settle()
            self._handler.cancel(held)
            if not held.is_lost:
                failure = self._handler.failed(
                    held, TimeoutError(f"the attempt exceeded its time limit of {held.limit}")
                )
                held.timeout_report = self._start(self._reporter.report(held, failure))

    def _start(self, work: Any) -> "asyncio.Task[None]":
        job = asyncio.create_task(work)
        self._jobs.add(job)
        job.add_done_callback(self._jobs.discard)
        return job

    async def _extend(self, held: HeldTask) -> None:
        asked = time.monotonic()
        request = pb.ExtendTaskRequest(**wire.target(held.task), timeout=scalars.timeout(self._claim.lease))
        held.is_extending = True
        try:
            if await self._reporter.send(pb.WorkAct(extend=request), held.until - asked):
                held.until = asked + self._lease_s
            else:
                self.lose(held.task.uuid, held.task.attempt)
        except errors.LeaseLost:
            self.lose(held.task.uuid, held.task.attempt)
        except errors.CorndogsError as error:
            log.warning("task %s: cannot extend the lease: %s", held.task.uuid, error)
        finally:
            held.is_extending = False

    async def _report_progress(self, held: HeldTask) -> None:
        """Sends the latest progress."""
        progress, held.progress = held.progress, None
        try:
            if progress is not None:
                await self._reporter.send(pb.WorkAct(extend=wire.progress_request(held.task, progress)))
        except errors.LeaseLost:
            self.lose(held.task.uuid, held.task.attempt)
        except errors.CorndogsError as error:
            log.debug("task %s: cannot report progress: %s", held.task.uuid, error)
            held.progress = held.progress or progress

    # Monitoring of the application's event loop, where its coroutines run.

    def _check_event_loop(self, now: float, stalled_s: float) -> None:
        """Stops accepting tasks while the loop is unresponsive, so that they go to other workers."""
        if self._pinged_at is None:
            if any(held.is_coroutine for held in self._held.values()):
                self._pinged_at = now
                self._handler.ping_loop(self._on_loop_response)
            return
        self._pinged_at += max(stalled_s, 0)
        if now - self._pinged_at > _BLOCKED_S and not self._is_blocked:
            self._is_blocked = True
            log.warning(
                "the event loop is blocked at %s; this worker claims no more tasks until it resumes",
                self._handler.loop_location(),
            )
            for held in list(self._held.values()):
                if held.is_coroutine:
                    held.withdraw()
            self._stream.revoke_credit()

    def _on_loop_response(self) -> None:
        asked, self._pinged_at = self._pinged_at, None
        if self._is_blocked and asked is not None:
            self._is_blocked = False
            log.warning(
                "a handler blocked the event loop for %.1f s; use `def` instead of `async def` to run it in a thread",
                time.monotonic() - asked,
            )
            self._notify_free()

    def _log_stall(self, stalled_s: float) -> None:
        names = ", ".join(str(held) for held in self._held.values()) or "none"
        log.warning(
            "the process stalled for %.1f s: C code held the GIL, or the machine was paused. If a stall outlasts a lease, the task "
            "is delivered again; run such work in separate processes, for example with --processes. Running tasks: %s",
            stalled_s,
            names,
        )

    # Shutdown.

    async def _shut_down(self) -> None:
        """Waits for running tasks, releases the rest, and abandons functions that don't stop."""
        self.is_stopping = True
        self._stopping.set()
        self._begin_grace()
        if not self._stream.closed:
            self._stream.drain()
            await wait_first(self._stream.drained.wait(), asyncio.sleep(_LAST_TASKS_S))
        for held in list(self._held.values()):
            held.withdraw()
        await wait_first(self._all_ended(), self._grace_over.wait())
        self._grace_over.set()
        for held in list(self._held.values()):
            self._handler.cancel(held)
        await wait_first(self._all_ended(), asyncio.sleep(_CLEAN_UP_S), self._is_hurried.wait())
        for held in list(self._held.values()):
            if not held.has_ended:
                log.warning("task %s: handler is still running after cancellation", held.task.uuid)
                held.end(None)
        await wait_first(self._all_ended(), asyncio.sleep(_LAST_S))
        for held in self._held.values():
            log.warning(
                "task %s: cannot report the outcome to the server; the task will be delivered again", held.task.uuid
            )
        for job in self._jobs:
            job.cancel()

    async def _all_ended(self) -> None:
        while self._held:
            self._poller.freed.clear()
            await self._poller.freed.wait()

    def _begin_grace(self) -> None:
        if self._grace_timer is not None:
            self._grace_timer.cancel()
        loop = asyncio.get_running_loop()
        self._grace_timer = loop.call_later(self.grace.total_seconds(), self._grace_over.set)
