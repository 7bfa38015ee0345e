"""A task that a worker holds, from its arrival until the server has acknowledged its outcome."""

import asyncio
import os
import threading
import time
from collections.abc import Callable, Mapping
from datetime import timedelta

from .._proto import corndogs_pb2 as pb
from .._protocol import cost_units
from .._runtime.cancellation import Cancellation
from .._steps.journal import Journal
from ..model import Progress, Task


class HeldTask:
    """A held task. Its lease is measured on this process's clock, from a time before the lease started, so it expires
    locally before the server can give the task to another worker.
    """

    _lock = threading.Lock()

    def __init__(
        self,
        task: Task,
        since: float,
        lease_s: float,
        is_coroutine: bool,
        limit: timedelta | None,
        when_ended: "Callable[[HeldTask, pb.WorkAct | None], None]",
        new_journal: "Callable[[HeldTask], Journal]",
    ) -> None:
        self.task = task
        self.until = since + lease_s
        self.limit = limit
        """The time limit of its function."""
        self.arrived = time.monotonic()
        self.began = 0.0
        self.is_coroutine = is_coroutine
        """Whether its function runs in the application's event loop."""
        self.is_lost = False
        self.is_extending = False
        self.is_waiting = False
        """Whether it has finished, and is held until the queue of its next task has capacity."""
        self.cancelled = Cancellation()
        self.cancel_batch: Callable[[], None] | None = None
        """Cancels the function of its batch, if all tasks of that batch are cancelled."""
        self.was_cancelled = False
        """Whether the function was cancelled before it ended."""
        self.running: asyncio.Task[None] | None = None
        """The asyncio task that runs the coroutine."""
        self.has_ended = False
        self.progress: Progress | None = None
        """The progress that has not been sent to the server yet."""
        self.reported_at = 0.0
        """When progress was last sent."""
        self.has_begun = False
        self.has_expired = False
        """Whether the lease was lost on this process's clock. The server may still accept a completion."""
        self.is_batched = False
        """Whether it is for a batch function, and may therefore wait in the worker."""
        self.is_buffered = False
        """Whether it was prefetched, and is still waiting for a slot."""
        self.is_suspending = False
        self.settled_at: float | None = None
        """When a suspension or the time limit ended the attempt. The function keeps its slot while it unwinds."""
        self.timeout_report: asyncio.Task[None] | None = None
        self.journal: Journal | None = None
        self._new_journal = new_journal
        self._used: dict[str, float] = {}
        self._process = os.getpid()
        self._is_taken_back = False
        self._when_ended = when_ended

    def begin(self) -> bool:
        """Returns whether the function may run. Must be called just before it starts."""
        with self._lock:
            self.began = time.monotonic()
            self.has_begun = not self._is_taken_back and not self.is_lost and self.began < self.until
            return self.has_begun

    def withdraw(self) -> bool:
        """Prevents the function from running, if it has not started."""
        with self._lock:
            self._is_taken_back = not self.has_begun
        if self._is_taken_back:
            self.end(None)
        return self._is_taken_back

    def end(self, how: pb.WorkAct | None) -> None:
        """Ends the work with the operation to send, or with None to release the task. Only the first call has an
        effect.
        """
        if not self.has_ended:
            self.has_ended = True
            self._when_ended(self, how)

    def settle(self) -> None:
        """Records that the attempt has ended, whatever the function returns."""
        self.settled_at = time.monotonic()

    def close(self) -> None:
        """Records that the function has ended."""
        self.cancelled.has_returned = True
        if self.journal is not None:
            self.journal.close()

    def open_journal(self) -> Journal:
        """Returns the journal of its durable steps, which most tasks never need. Thread-safe."""
        with self._lock:
            self.journal = self.journal or self._new_journal(self)
        if self.cancelled.is_requested or self.cancelled.has_returned:
            self.journal.close()
        return self.journal

    def report(self, progress: Progress) -> None:
        """Records progress; the latest value is sent at most once per second. Thread-safe."""
        self.progress = progress

    def spend(self, units: Mapping[str, float]) -> None:
        """Adds to the attempt's usage. Thread-safe."""
        if os.getpid() != self._process:
            raise RuntimeError(
                f"{self}: `used` was called in another process, which cannot report usage; return the amount from that process instead"
            )
        with self._lock:
            cost_units.add(self._used, units)

    def used(self) -> dict[str, int]:
        """Returns the attempt's usage so far."""
        if not self._used:
            return {}
        with self._lock:
            return cost_units.rounded_up("used", self._used)

    def __str__(self) -> str:
        function = self.task.metadata.get("function")
        return f"task {self.task.uuid} ({function})" if function else f"task {self.task.uuid}"
