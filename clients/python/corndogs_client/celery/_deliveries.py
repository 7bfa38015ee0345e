"""Runs the worker's session and leases for a kombu channel, which takes the place of the handler."""

import asyncio
import os
import socket
from collections.abc import Callable, Container, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import timedelta
from enum import Enum, auto
from functools import partial
from typing import Any

from .. import errors
from .._proto import corndogs_pb2 as pb
from .._proto.looking_pb2 import GetTaskHistoryRequest, GetTaskHistoryResponse
from .._protocol import wire
from .._runtime import logs
from .._runtime.event_loops import now
from .._worker import error_details, outcomes
from .._worker.handler import Handler
from .._worker.held_task import HeldTask, Lease, State
from .._worker.leases import Leases
from .._worker.link import Link
from .._worker.policy import Policy
from .._worker.session import Prefetch
from ..codec import RAW
from . import _ended
from ._background import Background, Inbox, wait_until

log = logs.logger()

MAX_PREFETCH = 1000
# A `retry_at` for "now" that doesn't depend on this clock.
PAST_NS = 1
# The transitions with which a worker ends its attempt.
OWN_ENDINGS = ("completed", "failed")
# Celery decides how long a shutdown waits for running tasks.
_GRACE = timedelta(days=365)
_CLOSE_S = 12.0
# A pool process usually returns this soon after its commit.
_RETURN_S = 0.3


@dataclass
class Capacity:
    """How many tasks a consumer runs concurrently, and how many more it claims."""

    slots: int
    prefetch: int = 0
    name: str = field(default_factory=lambda: f"{socket.gethostname()}-{os.getpid()}")
    reports_lost_attempts: bool = False
    """Whether it fails a delivery that `is_exhausted`."""
    acknowledges_early: Callable[[str], bool] = field(default=lambda _: False)
    """Whether it acknowledges the tasks of a function as they start, so that they never repeat."""
    is_prefetch_automatic: bool = False
    """Whether the server decides what to prefetch. `prefetch` then limits only the tasks that wait inside Celery."""


def claim(queues: Mapping[str, str], worker: Capacity, options: Mapping[str, Any]) -> pb.GetNextTaskRequest:
    """`queues` maps the server's names to Celery's. They have equal weights by default, because Celery serves them in turn."""
    order = None if options.get("queue_weights") else options.get("queue_order_strategy")
    names = sorted(queues, key=queues.__getitem__) if order == "sorted" else queues
    weights = {name: options.get("queue_weights", {}).get(queues[name], 1) for name in names}
    first, *others = weights
    return pb.GetNextTaskRequest(
        queue=first,
        queues=others,
        queue_weights=weights if others else {},
        strict_order=order in ("priority", "sorted"),
        current_state="submitted",
        override_timeout=max(int(options.get("lease", 30)), 1),
        worker=worker.name,
        reports_lost_attempts=worker.reports_lost_attempts,
        wait_ms=20_000,
    )


class Overrun(Exception):
    """The cause of a WorkerLostError that only reports that the last attempt has exceeded its queue's time limit."""

    def __init__(self, failure: pb.FailTaskRequest) -> None:
        super().__init__(failure.error_details.stack_trace or failure.message)
        self.failure = failure


def failure_of(error: BaseException, traceback: str | None = None) -> pb.FailTaskRequest:
    """`traceback` may come from another process."""
    if isinstance(cause := getattr(error, "__cause__", None), Overrun):
        return pb.FailTaskRequest(message=cause.failure.message, error_details=cause.failure.error_details)
    details = error_details.of(error)
    if traceback:
        details.stack_trace, details.location = error_details.shortened_trace(traceback), ""
    return pb.FailTaskRequest(message=wire.message(outcomes.describe_error(error)), error_details=details)


class Verdict(Enum):
    """The result of an attempt's own commit."""

    COMMITTED = auto()
    CANCELED = auto()  # Committed, but without a report of the function's end.
    SUPERSEDED = auto()
    POSTPONED = auto()


class Delivery:
    """A claimed task. Its methods are thread-safe, and only its first outcome counts."""

    def __init__(self, task: pb.Task, send: Callable[[pb.WorkAct | Verdict | None], object]) -> None:
        self.task, self.number = task, _ended.new_number()
        self.is_settled = False
        self.is_revoked = self.is_lost = self.is_committed = False
        self.can_commit = False
        """Whether the server accepts tasks and records with its outcome."""
        self.celery_id = ""
        self.body_location: tuple[str, str] | None = None
        self.interrupt: Callable[[], object] = lambda: None
        """Called in Celery's thread if the task is canceled, or exceeds its queue's time limit."""
        self.locate: Callable[[], object] = lambda: None
        """Called before that in the background thread, because the solo pool's task blocks Celery's."""
        self.awaits_pool = False
        """Whether a Celery worker has it, but has not started it."""
        self.failure: pb.FailTaskRequest | None = None
        self.occupy_slots: Callable[[int], object] = lambda _: None
        """Takes or returns a slot, for a task that runs after its acknowledgment."""
        self._send = send

    @property
    def is_last_attempt(self) -> bool:
        return 0 < self.task.max_attempts <= self.task.failed_attempts + 1

    @property
    def is_exhausted(self) -> bool:
        """Whether the last attempt has lost its worker, and this delivery only serves to report that."""
        task = self.task
        # A task that an operator has moved out of `dead` also has no attempts left.
        return 0 < task.max_attempts <= task.failed_attempts and task.is_lease_expired

    def record(self, error: BaseException, traceback: str | None = None) -> None:
        """Turns the acknowledgment or rejection into a failure."""
        self.failure = failure_of(error, traceback)

    def lose(self, time_limit_s: int = 0) -> None:
        """Keeps its function from starting. An early acknowledgment also ends the lease, but is no loss."""
        self.is_lost = True
        if not self.is_settled:
            _ended.add(self.number, time_limit_s)

    def conclude(self, verdict: Verdict) -> None:
        """Takes the place of Celery's acknowledgment."""
        if verdict is Verdict.POSTPONED:
            self.failure, self.is_revoked = None, False
            self.reject(requeue=True)
        elif not self.is_settled:
            self.is_settled, self.is_committed = True, verdict is not Verdict.SUPERSEDED
            self._send(verdict)

    def acknowledge(self) -> None:
        if self.failure is not None:
            return self.reject(requeue=False)
        self._settle(pb.WorkAct(complete=pb.CompleteTaskRequest(uuid=self.task.uuid, attempt=self.task.attempt)))

    def requeue(self) -> None:
        """Puts the task behind the waiting ones, at its consumer's request. A release would keep its position."""
        if self.failure is not None or self.awaits_pool or not self.can_commit:
            return self.reject(requeue=True)
        failure = pb.FailTaskRequest(uuid=self.task.uuid, attempt=self.task.attempt, retry_at=PAST_NS)
        failure.message = "the consumer requeued the message"
        self._settle(pb.WorkAct(fail=failure))

    def reject(self, requeue: bool) -> None:
        """A requeue uses an attempt only after a recorded error."""
        if requeue and self.failure is None:
            release = pb.ReleaseTaskRequest(
                uuid=self.task.uuid, attempt=self.task.attempt, has_begun=not self.awaits_pool
            )
            return self._settle(pb.WorkAct(release=release))
        failure = self.failure or pb.FailTaskRequest(message="the consumer rejected the message")
        failure.uuid, failure.attempt, failure.retry_after = self.task.uuid, self.task.attempt, 1 if requeue else -1
        self._settle(pb.WorkAct(fail=failure))

    def _settle(self, act: pb.WorkAct) -> None:
        if not self.is_settled:
            self.is_settled = True
            self._send(None if self.is_revoked else act)


def _release_unstarted(held: HeldTask) -> None:
    held.began = 0.0
    held.end(None)


class _Leases(Leases):
    """A pool process ends its own lease, which the stream reports like a loss."""

    runner: "Deliveries"

    def lose(self, uuid: str, attempt: int, time_limit_s: int = 0) -> None:
        held = self._held.get((uuid, attempt))
        delivery = self.runner.delivered.get(held) if held else None
        if held is not None and delivery is not None and time_limit_s and not held.exceeded_time_limit_s:
            held.exceeded_time_limit_s, held.lease = time_limit_s, Lease.LOST
            delivery.lose(time_limit_s)
            self._follow(held)
            return self._abandon_delivery(held, delivery, str(outcomes.overrun_error(time_limit_s)), interrupts=True)
        if held is None or delivery is None or held.lease is not Lease.HELD or now() >= held.until:
            return super().lose(uuid, attempt)
        held.lease = Lease.LOST
        delivery.lose()
        asyncio.get_running_loop().call_later(_RETURN_S, self._check_loss, held, delivery)

    def _end_attempt(self, held: HeldTask) -> None:
        """Only Celery can stop a function, or reuse its slot."""
        if delivery := self.runner.delivered.get(held):
            delivery.lose()

    def _check_loss(self, held: HeldTask, delivery: Delivery) -> None:
        if not delivery.is_committed:
            self._follow(held)
            self._spawn(self._explain_loss(held, delivery))

    async def _explain_loss(self, held: HeldTask, delivery: Delivery) -> None:
        request = GetTaskHistoryRequest(uuid=held.task.uuid)
        with suppress(errors.CorndogsError):
            history = await self._client._nodes.call("GetTaskHistory", request, GetTaskHistoryResponse, changes=False)
            kinds = {each.kind for each in history.transitions if each.attempt == held.task.attempt}
            if kinds and kinds.isdisjoint(OWN_ENDINGS):
                self._abandon_delivery(held, delivery, "lease lost", interrupts="canceled" in kinds)

    def _abandon_delivery(self, held: HeldTask, delivery: Delivery, why: str, interrupts: bool) -> None:
        log.warning("task %s: %s; abandoning the attempt", held.task.uuid, why)
        if delivery.celery_id and not delivery.awaits_pool and held not in self.runner._parked:
            # If it keeps running, its slot is shown as occupied.
            held.unwind()
        if interrupts:
            delivery.locate()
            self.runner.inbox.put(delivery.interrupt)


class Deliveries:
    """The session for one set of queues. Prefetched tasks stay here until a slot is free, so they can still be canceled
    or released. `deliver` runs in the draining thread, and returns whether the task occupies a slot.
    """

    can_kill = False

    def __init__(
        self,
        background: Background,
        inbox: Inbox,
        request: pb.GetNextTaskRequest,
        capacity: Capacity,
        deliver: Callable[[Delivery], bool],
    ) -> None:
        self._background, self.inbox, self._deliver = background, inbox, deliver
        self._slots, self._prefetch = capacity.slots, capacity.prefetch
        self._undelivered: dict[HeldTask, bool] = {}
        """Tasks in the inbox. The thread that removes one is responsible for it."""
        self.delivered: dict[HeldTask, Delivery] = {}
        self._parked: set[HeldTask] = set()
        """Tasks that wait inside Celery, for example for its own rate limit. They count as prefetched."""
        handler = Handler(lambda _: None, RAW, RAW, 1, Policy())
        policies = Policy(), Policy(at_most_once=True)
        handler.policy = lambda task: policies[capacity.acknowledges_early(task.metadata.get(wire.FUNCTION, ""))]
        self._occupied = 0
        self._has_buffer = not capacity.is_prefetch_automatic
        prefetch: Prefetch = capacity.prefetch if self._has_buffer else "auto"
        self._leases = _Leases(background, request, capacity.slots, prefetch, handler, max_abandoned=0)
        self._leases.runner = self
        self._link = Link(self._leases, handler, _GRACE)
        self.has_ended = self._link.ended.is_set
        background.post(self._run)

    def _run(self) -> None:
        self._running = asyncio.create_task(self._link.run())
        self._running.add_done_callback(lambda task: self.inbox.put(task.result) if task.exception() else None)

    def start(self, tasks: list[HeldTask]) -> None:
        for held in tasks:
            if held.begin():
                self._undelivered[held] = True
                self.inbox.put(partial(self._dispatch, held))

    def _dispatch(self, held: HeldTask) -> bool:
        post = self._background.post
        if not self._undelivered.pop(held, False):
            return False
        if held.is_lost or now() >= held.until or self._leases.is_stopping:
            post(partial(_release_unstarted, held))
            return False
        delivery = Delivery(held.message, lambda act: post(partial(self._end, held, act)))
        self.delivered[held] = delivery
        if held.message.reports_handler:
            delivery.can_commit = True
            delivery.occupy_slots = lambda count: post(partial(self._occupy, count))
        if not self._deliver(delivery) and not delivery.is_settled:
            post(partial(self._park, held))
        return True

    def _occupy(self, count: int) -> None:
        """Without this, the next task would have its start confirmed while it still waits for the pool."""
        self._occupied += count
        self._resize(self._slots)

    def _park(self, held: HeldTask) -> None:
        if held.state is State.RUNNING:
            self._parked.add(held)
            self._resize(self._slots)

    def _end(self, held: HeldTask, act: pb.WorkAct | Verdict | None) -> None:
        self.delivered.pop(held, None)
        if held in self._parked:
            self._parked.remove(held)
            self._resize(self._slots)
        if act is None:
            self._leases._spawn(self._cancel_task(held))
        elif isinstance(act, Verdict):
            # Only a settled lease reports the function's end, which a commit has done already.
            held.lease = Lease.LOST if act is Verdict.COMMITTED else Lease.SETTLED
            held.end(None)
        else:
            held.end(act)

    def cancel_prefetched(self, celery_ids: Container[str]) -> None:
        """Otherwise, another worker could run a revoked task after this one has stopped. Thread-safe."""

        async def cancel(held: HeldTask) -> None:
            with suppress(errors.CorndogsError):
                await self._background.nodes.call(
                    "CancelTask", pb.CancelTaskRequest(uuid=held.task.uuid), pb.CancelTaskResponse
                )
            # The server cannot tell that it has not started.
            self._leases._follow(held)

        def find() -> None:
            for held in self._leases.held():
                if (
                    not held.began
                    and held.message.reports_handler
                    and held.task.metadata.get("celery_id") in celery_ids
                ):
                    held.lease = Lease.LOST
                    held.withdraw()
                    self._leases._spawn(cancel(held))

        self._background.post(find)

    async def _cancel_task(self, held: HeldTask) -> None:
        held.lease = Lease.SETTLED
        request = pb.CancelTaskRequest(uuid=held.task.uuid, attempt=held.task.attempt)
        # After an error, the lease expires, and the next worker discards the task.
        with suppress(errors.CorndogsError):
            await self._background.nodes.call("CancelTask", request, pb.CancelTaskResponse, fenced=True)
        held.end(None)

    def resize(self, slots: int) -> None:
        """Thread-safe."""
        if slots != self._slots:
            self._background.post(partial(self._resize, slots))

    def _resize(self, slots: int) -> None:
        self._slots, parked = slots, min(len(self._parked), self._prefetch)
        if self._has_buffer and not self._leases.session.stream.closed:
            self._leases.slots.prefetch = self._prefetch - parked
        self._link.resize(max(slots + parked - self._occupied, 0))

    def cancel(self, held: HeldTask) -> None:
        """A running task continues without its lease. Only a closing channel releases it."""
        if not held.is_lost:
            self.abandon(held)

    def locate(self, held: HeldTask, error: Exception) -> None:
        """Celery enforces its own time limits."""

    def abandon(self, held: HeldTask) -> None:
        if delivery := self.delivered.pop(held, None):
            delivery.lose()
        if delivery is not None and delivery.awaits_pool:
            _release_unstarted(held)
        else:
            # Other consumers than Celery never settle the messages of a closed channel.
            held.end(None, is_running=delivery is not None and bool(delivery.celery_id))

    def close(self) -> None:
        pass

    def drain(self) -> None:
        """Stops claiming, and releases prefetched tasks. Running tasks keep their leases. Thread-safe."""
        self._leases.is_stopping = True
        self._background.post(self._stop)

    def _stop(self) -> None:
        self._link.stop()
        for held in list(self._undelivered):
            if self._undelivered.pop(held, False):
                _release_unstarted(held)

    def finish(self) -> None:
        """Releases all tasks, and waits until the server has confirmed the outcomes."""
        if self._background.pid == os.getpid():
            self._background.post(partial(self._link.stop, timedelta(0), True))
            wait_until(self.has_ended, _CLOSE_S)
