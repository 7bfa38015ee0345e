"""A task that a worker holds, from its arrival until the server has acknowledged its outcome."""

import asyncio
import math
import os
import threading
from collections.abc import Callable, Mapping, Sequence
from enum import Enum, auto
from typing import Any, Protocol

from .._proto import corndogs_pb2 as pb
from .._proto.steps_pb2 import Step
from .._protocol import cost_units, wire
from .._runtime import event_loops
from .._runtime.cancellation import Cancellation
from .._steps.journal import Attempt, Journal
from .._task_logs.capture import Sink
from .._task_logs.sender import TaskLog
from .._transport.nodes import new_key
from ..codec import Codec
from ..model import Progress, Task
from .policy import BatchPolicy, Policy

# How long a function may take to clean up after it is cancelled.
CLEAN_UP_S = 5.0


class State(Enum):
    """The stages of a task, in order. Only `HeldTask.begin` changes one outside the I/O loop."""

    LOADING = auto()  # Its steps are being read, or its lease confirmed.
    WAITING = auto()  # For a slot, or for its batch to fill.
    CONFIRMING = auto()  # Its start may be committed without a response, so its lease cannot expire locally.
    STARTING = auto()
    RUNNING = auto()
    REPORTING = auto()
    DEFERRED = auto()  # A full queue or disk has rejected its outcome, so heartbeats continue.


class Lease(Enum):
    """What the worker knows about a lease. A function can outlive its lease."""

    HELD = auto()
    SUSPENDING = auto()  # The server may end it at any moment, which is not a loss.
    SETTLED = auto()  # A suspension or the time limit has ended the attempt.
    LOST = auto()
    EXPIRED = auto()  # Given up by this process; the server may still hold it, and accept a completion.


_ENDED = (State.REPORTING, State.DEFERRED)


def is_success(act: pb.WorkAct | None) -> bool:
    """Whether an operation reports finished work: it is a completion or a move."""
    return act is not None and act.WhichOneof("act") in ("complete", "update")


class Owner(Protocol):
    """The receiver of a task's outcome and steps."""

    def ended(self, held: "HeldTask", act: pb.WorkAct | None) -> None: ...
    def ended_late(self, held: "HeldTask", act: pb.WorkAct | None) -> None: ...
    def journal(self, held: "HeldTask") -> Journal: ...


class HeldTask:
    """A held task. Its lease is measured on this process's clock, from a time before the lease started, so it expires
    locally before the server can give the task to another worker.
    """

    open_waits: Sequence[str] = ()
    saved_at = 0.0
    """When its latest step was saved, which restarts the time limit."""
    latest_progress: Progress | None = None
    log: TaskLog | None = None
    output: Sink | None = None
    """Receives what its function logs and prints."""
    thread_id = 0
    batch_head: "HeldTask | None" = None
    """The first task of its batch, which knows the function's thread or coroutine."""
    forward_notices: Callable[[], None] | None = None
    """Passes the effect of `notify` to the process that runs its function."""
    ended = 0.0
    """When its function ended, which may be after its attempt."""
    end_event: asyncio.Event | None = None
    """Present while its function is followed beyond its lease."""
    renew_at = 0.0
    follow_until = math.inf
    abandon_at = math.inf
    is_abandoned = False
    """Whether the worker has stopped waiting for its function."""
    late_report: "asyncio.Task[None] | None" = None
    """Sends the completion of an abandoned function."""
    receipt = -1
    """The last state of its function that was reported before a heartbeat."""
    is_suspending = False
    """A suspended function only unwinds, so the next attempt doesn't wait for it."""
    is_forgotten = is_in_dead_hook = False
    exceeded_time_limit_s = 0
    """Its queue's time limit, if the server has ended the attempt for that reason."""
    slot_by = math.inf
    """When an automatically prefetched task is released, unless it has a slot."""

    def __init__(
        self, message: pb.Task, policy: Callable[[Task], Policy], owner: Owner, until: float = math.inf
    ) -> None:
        # A lock that all handler threads share can form a convoy, in which every task costs several context switches.
        self._lock = threading.Lock()
        self.message = message
        self.task = wire.task(message)
        self.policy = policy(self.task)
        self.max_attempts = wire.max_attempts(message, self.policy.max_attempts)
        self.batch: BatchPolicy | None = None
        """None if it runs alone."""
        self.state = State.LOADING
        self.lease = Lease.HELD
        self.until = until
        self.is_extending = False

        self.since = event_loops.now()
        """When it arrived, or got its slot."""
        left_ns = message.start_by - message.update_time
        self.start_by = self.since + left_ns / 1e9 if left_ns > 0 else math.inf
        self.began = 0.0
        self.timeout_failure: pb.WorkAct | None = None
        self.timeout_report: asyncio.Task[None] | None = None

        self.cancelled = Cancellation()
        self.cancelled.is_task_canceling = self.task.is_canceling
        self.cancel_batch: Callable[[], None] | None = None
        """Cancels the function of its batch, if all tasks of that batch are cancelled."""
        self.running: asyncio.Task[None] | None = None
        """The asyncio task that runs the coroutine."""
        self.progress: Progress | None = None
        """The progress that has not been sent to the server yet."""
        self.reported_at = 0.0
        self.steps: Sequence[Step] = ()
        self.journal: Journal | None = None
        self._used: dict[str, float] = {}
        self._process = os.getpid()
        self._owner = owner

    @property
    def is_lost(self) -> bool:
        return self.lease in (Lease.LOST, Lease.EXPIRED)

    @property
    def is_coroutine(self) -> bool:
        """Whether its function runs in the application's event loop."""
        return self.policy.is_coroutine or self.running is not None

    @property
    def handler_state(self) -> "pb.HandlerState":
        if self.ended:
            return pb.HANDLER_STATE_ENDED
        return pb.HANDLER_STATE_RUNNING if self.began else pb.HANDLER_STATE_WAITING

    def is_overdue(self, now: float) -> bool:
        """Whether its function, which must have begun, has exceeded its time limit."""
        limit, run_s = self.policy.time_limit, (self.ended or now) - max(self.began, self.saved_at)
        return self.timeout_failure is not None or (limit is not None and run_s > limit.total_seconds())

    def describe(self, report: pb.HandlerReport, state: "pb.HandlerState") -> None:
        """Fills in the report about its function, if the server takes one."""
        if self.message.reports_handler:
            report.state = state
            if self.began:
                report.run_time_us = math.ceil(((self.ended or event_loops.now()) - self.began) * 1e6)
            if state != pb.HANDLER_STATE_ENDED:
                report.fallback_max_attempts = self.policy.max_attempts
                report.at_most_once = self.policy.at_most_once

    def add_report(self, act: pb.WorkAct) -> None:
        """Adds the usage and the report about its function to an operation that ends the attempt."""
        request = getattr(act, act.WhichOneof("act") or "")
        if used := self.used():
            request.used.update(used)
        self.describe(request.handler, self.handler_state)

    def begin(self) -> bool:
        """Returns whether the function may run. Must be called just before it starts."""
        with self._lock:
            now = event_loops.now()
            if self.state in _ENDED or self.is_lost or now >= self.until or now > self.start_by:
                return False
            self.began, self.state = now, State.RUNNING
            return True

    def withdraw(self) -> bool:
        """Releases the task, unless its function has started."""
        with self._lock:
            if self.began:
                return False
            self.start_by = -math.inf
        self.end(None)
        return True

    def end(self, how: pb.WorkAct | None, is_running: bool = False) -> None:
        """Ends the work with the operation to send, or with None to release the task. Only the first call counts."""
        if not is_running and not self.ended:
            self.ended = event_loops.now()
            if self.log is not None:
                self.log.close()
            if self.end_event is not None:
                self.end_event.set()
            if self.is_abandoned:
                self._owner.ended_late(self, how)
        if self.state not in _ENDED:
            self.state, self.is_abandoned = State.REPORTING, is_running
            self._owner.ended(self, how)

    def end_log(self, is_completed: bool) -> None:
        if self.log is not None:
            # The server archives the completion of a task that is being canceled as a cancellation.
            self.log.end(is_completed and not self.cancelled.is_task_canceling)

    def drop_stale_guard(self, act: pb.WorkAct) -> bool:
        """Makes a completion or a move depend only on its attempt once a timeout may have changed the task's state."""
        is_expired = self.lease is Lease.EXPIRED or (self.lease is not Lease.LOST and event_loops.now() >= self.until)
        request = act.update if act.HasField("update") else act.complete
        if not is_expired or not request.current_state:
            return False
        request.queue = request.current_state = ""
        # A changed request needs a new idempotency key.
        act.key = act.key and new_key()
        return True

    def unwind(self) -> None:
        """Limits how long the function keeps its slot, now that its attempt has ended."""
        self.abandon_at = event_loops.now() + CLEAN_UP_S

    def close(self) -> None:
        """Records that the function has ended."""
        self.cancelled.has_returned = True
        if self.journal is not None:
            self.journal.close()

    def open_journal(self) -> Journal:
        """Returns the journal of its durable steps, which most tasks never need. Thread-safe."""
        with self._lock:
            self.journal = self.journal or self._owner.journal(self)
        if self.cancelled.has_returned:
            self.journal.close()
        return self.journal

    def attempt(self, codec: Codec[Any]) -> Attempt:
        """Returns what its journal starts with."""
        options = self.policy.handles_cancel, self.policy.max_attempts, self.policy.time_limit
        return Attempt(self.task, codec, self.steps, self.open_waits, self.cancelled, *options)

    def notify(self, is_worker_stopping: bool = False, is_task_canceling: bool = False) -> None:
        """Informs its durable steps, without interrupting its function."""
        self.cancelled.is_worker_stopping |= is_worker_stopping
        self.cancelled.is_task_canceling |= is_task_canceling
        if self.forward_notices is not None and self.state is State.RUNNING:
            self.forward_notices()

    def report(self, progress: Progress) -> None:
        """Records progress; the latest value is sent at most once per second. Thread-safe."""
        self.progress = self.latest_progress = progress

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
