"""A worker's life cycle in the I/O loop: its start, its periodic checks, and its shutdown."""

import asyncio
import math
from collections.abc import Awaitable, Callable
from datetime import timedelta
from typing import Any

from .._runtime import event_loops, logs
from .._runtime.event_loops import wait_first
from .handler import Handler
from .health import STUCK_S, Health
from .held_task import CLEAN_UP_S, HeldTask, State
from .leases import BLOCKED_S, Leases

log = logs.logger()

# How long to wait during shutdown for tasks that are still in transit.
_LAST_TASKS_S = 0.5
# How long releasing the tasks may take after their functions have stopped.
_LAST_S = 10.0


class Link:
    """Drives the session and the leases."""

    def __init__(self, leases: Leases, handler: Handler[Any], grace: timedelta) -> None:
        self.leases = leases
        self.grace = grace
        self.ended = asyncio.Event()
        self.grace_elapsed = asyncio.Event()
        """Set at the end of the grace period, even if the tasks have ended sooner."""
        self.is_closing_lifespan = False
        self.close_processes: Callable[[], Awaitable[None]] | None = None
        self._handler = handler
        self._session = leases.session
        self._stream = leases.session.stream
        self._stopping = asyncio.Event()
        self._grace_over = leases.reporter.grace_over
        self._is_hurried = asyncio.Event()
        self._has_started = False
        self._no_slots_since: float | None = None
        """Since when no task process has been ready; minus infinity if none ever was."""
        self._grace_timer: asyncio.TimerHandle | None = None
        self._pinged_at: float | None = None
        """When the outstanding ping was sent to the application's event loop."""

    async def run(self) -> None:
        """Processes tasks until `stop`. Raises an error if the server rejects the worker at startup."""
        if self.leases.is_stopping:
            self._begin_grace()
            self.ended.set()
            return
        self.leases.checked_at, self._has_started = event_loops.now(), True
        if self.leases.log_sender is not None:
            self.leases.log_sender.start()
        monitoring = asyncio.create_task(self._monitor())
        streaming = asyncio.create_task(self._stream.run())
        try:
            await wait_first(asyncio.wait({streaming}), self._stopping.wait())
            if streaming.done():
                streaming.result()
            # Only on a stream can the server tell prefetch from free slots, as rate limits require.
            self.leases.slots.prefetch = 0
            await self._session.poller.run(self._stopping)
        finally:
            await self._shut_down()
            streaming.cancel()
            monitoring.cancel()
            self.leases.runner.close()
            if self.close_processes is not None:
                await self.close_processes()
            if self.leases.log_sender is not None:
                await self.leases.log_sender.stop()
            await logs.Log.written()
            self.ended.set()

    def health(self) -> Health:
        """Thread-safe."""
        now, pinged_at, slots = event_loops.now(), self._pinged_at, self.leases.slots
        if not self._has_started or self.ended.is_set():
            return Health("the worker is not running")
        if now - self.leases.checked_at > STUCK_S + self.leases.tick_s:
            return Health(f"the worker's own thread has not run for {now - self.leases.checked_at:.0f} s")
        if pinged_at is not None and now - pinged_at > STUCK_S:
            return Health(f"the event loop has been blocked for {now - pinged_at:.0f} s")
        if (since := self._no_slots_since) is not None and now - since > STUCK_S:
            return Health("no task process has started")
        if 0 < slots.concurrency <= slots.occupied:
            return Health(f"all {slots.concurrency} slots are occupied by handlers whose attempts have ended")
        if self.leases.is_hung():
            return Health(f"the worker has at least as many abandoned handlers as slots ({slots.concurrency})")
        return Health()

    def resize(self, concurrency: int) -> None:
        """Changes the number of usable slots."""
        if concurrency:
            self._no_slots_since = None
        elif self._no_slots_since is None:
            self._no_slots_since = event_loops.now() if self._has_started else -math.inf
        self.leases.slots.concurrency = concurrency
        self.leases.slots.start_queued()
        self._session.notify_free()

    def stop(self, grace: timedelta | None = None, is_hurried: bool = False) -> None:
        """Stops claiming, and releases the remaining tasks after the grace period. `is_hurried` skips the time for
        cleanup.
        """
        self.leases.is_stopping = True
        if not self._stopping.is_set():
            self._stopping.set()
            self.leases.announce_stop()
        if is_hurried:
            self._is_hurried.set()
        if grace is not None:
            self.grace = grace
            if self._grace_timer is not None:
                self._begin_grace()

    async def _monitor(self) -> None:
        """Runs the periodic checks, with one timer for all tasks."""
        while True:
            await asyncio.sleep(self.leases.tick_s)
            now = event_loops.now()
            stalled_s = max(now - self.leases.checked_at - self.leases.tick_s, 0)
            if stalled_s > BLOCKED_S:
                self._log_stall(stalled_s)
            try:
                self.leases.check(now, stalled_s)
                if not self.leases.runner.can_kill:
                    self._check_event_loop(now, stalled_s)
            except Exception:
                # Keep running: the leases of all tasks depend on this loop.
                log.exception("the worker's periodic task check failed")

    def _check_event_loop(self, now: float, stalled_s: float) -> None:
        """Stops accepting tasks while the loop is unresponsive, so that they go to other workers."""
        if self._pinged_at is None:
            if any(held.is_coroutine for held in self.leases.held()):
                self._pinged_at = now
                self._handler.ping_loop(self._on_loop_response)
            return
        self._pinged_at += stalled_s
        if now - self._pinged_at > BLOCKED_S and not self.leases.is_blocked:
            self.leases.is_blocked = True
            log.warning(
                "the event loop is blocked at %s; this worker claims no more tasks until it resumes",
                self._handler.loop_location(),
            )
            for held in self.leases.held():
                if held.is_coroutine:
                    held.withdraw()
            self._stream.revoke_credit()
            self._stream.write_soon()

    def _on_loop_response(self) -> None:
        asked, self._pinged_at = self._pinged_at, None
        if self.leases.is_blocked and asked is not None:
            self.leases.is_blocked = False
            log.warning(
                "a handler blocked the event loop for %.1f s; use `def` instead of `async def` to run it in a thread",
                event_loops.now() - asked,
            )
            self._session.notify_free()

    def _log_stall(self, stalled_s: float) -> None:
        names = ", ".join(str(held) for held in self.leases.held()) or "none"
        log.warning(
            "the process stalled for %.1f s: C code held the GIL, or the machine was paused. If a stall outlasts a lease, the task "
            "is delivered again; run such work with --processes N --concurrency 1. Running tasks: %s",
            stalled_s,
            names,
        )

    async def _shut_down(self) -> None:
        """Waits for running tasks, releases the rest, and abandons functions that don't stop."""
        self.stop()
        self._begin_grace()
        if not self._stream.closed:
            self._stream.drain()
            await wait_first(self._stream.drained.wait(), asyncio.sleep(_LAST_TASKS_S))
        for held in self.leases.held():
            held.withdraw()
        await wait_first(self._all_ended(), self._grace_over.wait())
        self._grace_over.set()
        self.leases.interrupt()
        await wait_first(self._all_ended(), asyncio.sleep(CLEAN_UP_S), self._is_hurried.wait())
        for held in self._running():
            self.leases.abandon(held)
        await wait_first(self._all_ended(), asyncio.sleep(_LAST_S))
        for held in self.leases.held():
            if held.is_in_dead_hook:
                log.warning("task %s: the worker stops before its on_dead hook has finished", held.task.uuid)
            else:
                log.warning(
                    "task %s: cannot report the outcome to the server; the task will be delivered again", held.task.uuid
                )
        await self.leases.close()

    def _running(self) -> list[HeldTask]:
        return [held for held in self.leases.held() if held.state is State.RUNNING]

    async def _all_ended(self) -> None:
        while self.leases.held():
            self._session.freed.clear()
            await self._session.freed.wait()

    def _begin_grace(self) -> None:
        if self._grace_timer is not None:
            self._grace_timer.cancel()
        loop = asyncio.get_running_loop()
        self._grace_timer = loop.call_later(self.grace.total_seconds(), self._end_grace)

    def _end_grace(self) -> None:
        self._grace_over.set()
        self.grace_elapsed.set()
