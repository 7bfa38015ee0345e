"""Manages a worker's tasks: starts them, extends their leases, enforces their time limits, and reports their outcomes.

All of this runs in the I/O loop. No handler runs there, so none can block it.
"""

import asyncio
import math
from collections.abc import Collection, Coroutine
from datetime import timedelta
from functools import partial
from typing import Any, Protocol

from .. import errors
from .._proto import corndogs_pb2 as pb
from .._protocol import wire
from .._runtime import event_loops, logs
from .._steps.journal import Journal, Store
from .._task_logs.sender import Sender
from ..client import Client
from ..job import Retry
from ..messaging import load_steps
from . import outcomes, steps
from .abandoned import Abandoned
from .handler import Handler
from .handler_reports import HandlerReports
from .held_task import HeldTask, Lease, State, is_success
from .reporter import Reporter
from .session import Prefetch, Session
from .slots import Slots
from .stream import Response

log = logs.logger()

# A task that has a slot and doesn't start within this time is released. Shorter delays may be a busy event loop.
BLOCKED_S = 2.0
# The number of extensions per lease duration, so that two may fail.
_EXTENSIONS = 3
# The interval between lease checks, and the minimum number of checks within a short lease.
_TICK_S = 0.25
_TICKS_PER_LEASE = 12
_PROGRESS_INTERVAL_S = 1.0
# For this long after the process has stalled, arriving tasks may have been sent before or during the stall.
_AFTER_STALL_S = 1.0
# On an ordered queue, a lingering batch blocks the next tasks of its keys.
_ORDERED_LINGER_S = 0.05
_FLUSH_S = 1.0
# The limits of automatic prefetch: a task's wait for a slot, and the number of tasks.
_MAX_PREFETCH_WAIT_S = 0.5
_MAX_OVERDRAFT = 1000


class Runner(Protocol):
    """Runs the functions of tasks. Its methods are called in the I/O loop, and must not block."""

    can_kill: bool
    """Whether it can stop any function. An attempt is then reported only after its function has stopped."""

    def start(self, tasks: list[HeldTask]) -> None:
        """Runs a task or a batch, between the `begin` and the `end` of each task."""

    def cancel(self, held: HeldTask) -> None:
        """Asks a task's function to stop."""

    def locate(self, held: HeldTask, error: Exception) -> None:
        """Adds the function's current stack to the error, or later to `held.timeout_failure`."""

    def abandon(self, held: HeldTask) -> None:
        """Ends a task whose function has not stopped when asked."""

    def close(self) -> None:
        """Frees its resources."""


class Leases:
    """The tasks that a worker holds."""

    def __init__(
        self,
        client: Client,
        claim: pb.GetNextTaskRequest,
        concurrency: int,
        prefetch: Prefetch,
        handler: Handler[Any],
        max_abandoned: int | None,
        log_sender: Sender | None = None,
    ) -> None:
        self.log_sender = log_sender
        self.runner: Runner = handler
        self.slots = Slots(concurrency, 0 if prefetch == "auto" else prefetch, self._run)
        self.session = Session(client._nodes, claim, self, concurrency, prefetch)
        self.reporter = Reporter(self.session)
        self.is_stopping = False
        self.is_blocked = False
        """Whether the application's event loop is unresponsive."""
        self.jobs: set[asyncio.Task[Any]] = set()
        self.checked_at = event_loops.now()
        self.tick_s = min(_TICK_S, claim.override_timeout / _TICKS_PER_LEASE)
        self._reports = HandlerReports(self.session, claim.override_timeout, self._end_attempt)
        self._abandoned = Abandoned(max_abandoned)
        self._is_closed = False
        self._client = client
        self._lease_s = claim.override_timeout
        self._policy = handler.policy
        self._held: dict[tuple[str, int], HeldTask] = {}
        self._followed: dict[asyncio.Task[None], HeldTask] = {}
        self._doubt_leases_until = 0.0

    def held(self) -> list[HeldTask]:
        return list(self._held.values())

    def free(self) -> int:
        # With 0, the credit would follow the prefetched tasks, and so bring further ones.
        return -_MAX_OVERDRAFT if self.is_blocked or self.is_stopping else self.slots.free()

    def has_backlog(self) -> bool:
        return self.slots.has_backlog()

    def abandoned(self) -> tuple[int, int]:
        count = len(self._abandoned.tasks)
        # While the event loop is blocked, no idle slot can be used.
        idle = self.slots.concurrency - len(self.slots.running()) if count and self.is_blocked else 0
        return count, max(self.slots.occupied, idle)

    def is_hung(self) -> bool:
        return 0 < self.slots.concurrency <= self._abandoned.unhealthy_count

    def take(self, message: pb.Task, is_late: bool = False, is_prefetched: bool = False) -> None:
        # The task may have arrived at any time since the last check.
        held = HeldTask(message, self._policy, self, self._expiry(self.checked_at))
        self._held[held.task.uuid, held.task.attempt] = held
        if is_prefetched:
            held.slot_by, self.slots.overdraft = held.since + _MAX_PREFETCH_WAIT_S, _MAX_OVERDRAFT
        # A polling worker can receive the next attempt before it learns that it has lost a lease.
        for earlier in self._reports.add(held):
            if not earlier.began and earlier.task.attempt < held.task.attempt:
                earlier.withdraw()
        is_late = is_late or held.since < self._doubt_leases_until
        if is_late or held.task.step_count:
            self.slots.add(held, 0)
            self._spawn(self._load(held, is_late))
        else:
            self._schedule(held)
        if self.is_stopping or (self.is_blocked and held.is_coroutine):
            held.withdraw()

    def lose(self, uuid: str, attempt: int, time_limit_s: int = 0) -> None:
        held = self._held.get((uuid, attempt))
        if held is not None and time_limit_s and not held.exceeded_time_limit_s:
            held.exceeded_time_limit_s = time_limit_s
            if held.state is State.RUNNING and not held.is_suspending:
                self._overrun(held)
        if held is not None and held.lease is Lease.HELD:
            self._give_up_lease(held)
        if held is not None and not held.is_suspending:
            self._end_attempt(held)

    def _overrun(self, held: HeldTask) -> None:
        """The server has failed the attempt. The worker's own failure adds the stack, and runs the hooks."""
        if held.timeout_failure is None:
            self._time_out(held, outcomes.overrun_error(held.exceeded_time_limit_s))
        if not self.runner.can_kill and held.timeout_report is None:
            self._report_timeout(held)
        held.lease = Lease.SETTLED
        self._follow(held)

    def _give_up_lease(self, held: HeldTask) -> None:
        """This alone doesn't end the attempt: after an outage, the server may have kept the lease."""
        uuid = held.task.uuid
        held.lease = Lease.EXPIRED if event_loops.now() >= held.until else Lease.LOST
        if held.withdraw():
            log.warning("task %s: lease lost before the handler started", uuid)
        # After a reconnect, the task's own outcome may have ended the lease.
        elif held.state is not State.REPORTING:
            log.warning("task %s: lease lost; abandoning the attempt", uuid)
            if held.state is State.RUNNING:
                self.runner.cancel(held)
        self._follow(held)

    def _end_attempt(self, held: HeldTask) -> None:
        """Cancels a function that has outlived its attempt, for whatever reason. It is abandoned unless it stops."""
        if held.state is State.RUNNING and held.abandon_at == math.inf:
            held.unwind()
            if not held.cancelled.is_requested:
                self.runner.cancel(held)
            if held.lease is Lease.SETTLED:
                self._follow(held)

    def _follow(self, held: HeldTask) -> None:
        if held.message.reports_handler and held.end_event is None:
            held.end_event = asyncio.Event()
            job = self._spawn(self._reports.follow(held, held.end_event))
            self._followed[job] = held
            job.add_done_callback(self._followed.pop)

    def announce_stop(self) -> None:
        """Tells the functions and the server that a shutdown has begun, so that a kill doesn't count as a crash."""
        for held in self.held():
            held.notify(is_worker_stopping=True)
            if held.state is State.RUNNING and held.lease is Lease.HELD and self._reports.reports_stop(held):
                self._spawn(self._extend(held))

    def interrupt(self) -> None:
        """Cancels all functions, because the process is about to exit."""
        self._reports.is_exiting = True
        for held in self.held():
            if held.state is State.RUNNING:
                self.runner.cancel(held)

    async def close(self) -> None:
        """Frees the keys of ended functions. Running ones keep theirs until shortly after the process has exited."""
        last = [job if held.ended else self._spawn(self._reports.renew(held)) for job, held in self._followed.items()]
        if last:
            await asyncio.wait(last, timeout=_FLUSH_S)
        for job in self.jobs:
            job.cancel()
        self._is_closed = self.session.stream.closed = True
        # They may have been waiting for the stream, and continue with individual calls.
        for held in [held for job, held in self._followed.items() if not job.done()]:
            held.end_event = None
            self._follow(held)

    def store(self, held: HeldTask) -> Store:
        """Returns the storage of a task's durable steps."""
        # The delay lets the function unwind from the step's own exception.
        lose = partial(event_loops.loop().call_later, self.tick_s, self.lose, held.task.uuid, held.task.attempt)
        return steps.ServerStore(self._client._nodes, self.reporter, held, lose)

    def journal(self, held: HeldTask) -> Journal:
        return Journal(self.store(held), held.attempt(self._client._codec))

    async def _load(self, held: HeldTask, is_late: bool) -> None:
        try:
            if held.task.step_count:
                loaded = await load_steps(self.session.server.nodes, held.task.uuid)
                held.steps, held.open_waits = list(loaded.steps), [wait.name for wait in loaded.waits]
                # The values are also empty if the task has just been canceled.
                is_late = is_late or not any(step.value for step in held.steps)
        except errors.CorndogsError as error:
            _postpone(held, f"cannot load the task's steps: {error}")
        if is_late and held.state is State.LOADING and not await self._extend(held):
            held.withdraw()
        if held.state is State.LOADING:
            self._schedule(held)

    def _schedule(self, held: HeldTask) -> None:
        held.state = State.WAITING
        if held.policy.batch is not None and not held.message.failed_attempts:
            held.batch = held.policy.batch
            self.session.notify_free()
        self.slots.add(held, _ORDERED_LINGER_S if self.session.server.has_ordered_queue else math.inf)

    def _run(self, tasks: list[HeldTask]) -> None:
        # Workers with batches have no automatic prefetch.
        if event_loops.now() > tasks[0].slot_by:
            return self._return_prefetched()
        tasks[0].slot_by = math.inf
        reserved = [held for held in tasks if self._reports.needs_confirmation(held)]
        if not reserved or self.is_stopping:
            return self._start(tasks)
        for held in reserved:
            held.state = State.CONFIRMING
        self._spawn(self._start_when_confirmed(tasks, reserved))

    def _return_prefetched(self) -> None:
        """Also releases the later tasks, which would overtake an overdue one."""
        for held in reversed(self.held()):
            if held.slot_by < math.inf:
                held.slot_by = math.inf
                held.withdraw()

    async def _start_when_confirmed(self, tasks: list[HeldTask], reserved: list[HeldTask]) -> None:
        await asyncio.gather(*map(self._confirm_start, reserved))
        self._start([held for held in tasks if held.state is State.WAITING])

    async def _confirm_start(self, held: HeldTask) -> None:
        asked = await self._reports.confirm_start(held)
        if held.state is not State.CONFIRMING:
            return
        if asked is None:
            self.lose(held.task.uuid, held.task.attempt)
        else:
            held.state, held.until = State.WAITING, self._expiry(asked)

    def _start(self, tasks: list[HeldTask]) -> None:
        now = event_loops.now()
        for held in tasks:
            held.state, held.since = State.STARTING, now
            if self.is_stopping or now > held.start_by:
                held.withdraw()
            elif self.log_sender is not None and held.batch is None:
                held.log = self.log_sender.open(held.task.uuid, held.task.attempt)
                held.output = held.log.write
        try:
            if tasks := [held for held in tasks if held.state is State.STARTING]:
                self.runner.start(tasks)
        except RuntimeError as error:
            # The system can't start another thread.
            for held in tasks:
                _postpone(held, str(error))

    def ended(self, held: HeldTask, act: pb.WorkAct | None) -> None:
        act = held.timeout_failure or act
        if held.exceeded_time_limit_s and held.timeout_failure is not None and held.timeout_report is None:
            self._report_timeout(held)
        # A next task may have to wait for capacity in its queue.
        is_plain = act is not None and is_success(act) and not act.complete.HasField("next_task")
        is_plain = is_plain and held.lease is Lease.HELD
        if act is not None and is_plain and not held.used() and not self.session.stream.closed:
            # The usual case avoids the cost of an asyncio task.
            held.add_report(act)
            sent = self.session.stream.act(held, act, self._client._nodes.retry_for_s)
            sent.add_done_callback(partial(self._confirm, held, act))
        else:
            self._spawn(self._finish(held, act))
        self.slots.end(held, is_plain)

    def ended_late(self, held: HeldTask, act: pb.WorkAct | None) -> None:
        is_done = is_success(act) and not held.is_overdue(held.ended)
        # After a shutdown, a function is followed only while the client is open.
        if is_done and held.is_lost and (not self._is_closed or held in self._followed.values()):
            held.late_report = self._spawn(self.reporter.report(held, act))
        self._abandoned.tasks.discard(held)
        self._update_occupied()

    def _confirm(self, held: HeldTask, act: pb.WorkAct, sent: Response) -> None:
        if sent.exception() or (answer := sent.result()) is None or answer.code or answer.warnings:
            self._spawn(self._finish(held, act, sent))
        else:
            held.end_log(is_completed=True)
            self._forget(held)

    async def _finish(self, held: HeldTask, act: pb.WorkAct | None, sent: Response | None = None) -> None:
        try:
            if held.timeout_report is not None:
                await held.timeout_report
            # Finished work is sent even without a lease: the server decides by the attempt whether it counts.
            elif held.lease is not Lease.SETTLED and (is_success(act) or not held.is_lost):
                await self.reporter.report(held, act, sent)
        except Exception:
            log.exception("%s: processing failed unexpectedly", held)
        finally:
            self._forget(held)

    def _forget(self, held: HeldTask) -> None:
        del self._held[held.task.uuid, held.task.attempt]
        if held.began and held.lease is Lease.EXPIRED:
            self.session.stream.abandon(held)
        # The server has not learned of the function's end from an outcome.
        is_unreported = held.is_abandoned or held.lease is Lease.SETTLED
        if is_unreported and not held.is_suspending and held.timeout_report is None:
            self._follow(held)
        held.is_forgotten = True
        held.end_log(is_completed=False)
        self._reports.forget(held)
        self.slots.remove(held)
        self.session.notify_free()

    def check(self, now: float, stalled_s: float) -> None:
        """Enforces all deadlines, and sends heartbeats. Must be called every `tick_s`."""
        self.checked_at = now
        if stalled_s > self._lease_s / _EXTENSIONS:
            self._doubt_leases_until = now + _AFTER_STALL_S
        for held in self.held():
            if now > held.slot_by:
                self._return_prefetched()
            if held.state is State.RUNNING:
                self._check_time_limit(held, now)
            if held.lease in (Lease.HELD, Lease.SUSPENDING) and held.state not in (State.CONFIRMING, State.REPORTING):
                self._reports.send_receipt(held, now)
                self._check_lease(held, now)
            if now > held.start_by:
                held.withdraw()
            if held.state is State.STARTING and not self.runner.can_kill:
                held.since += stalled_s
                if now - held.since > BLOCKED_S and held.withdraw():
                    log.warning("%s: released because it could not be started within %g s", held, BLOCKED_S)
        for tasks in self.slots.running():
            if tasks and all(now > held.abandon_at for held in tasks):
                self._abandon_call(tasks)
        self.session.stream.check_timeouts(now)

    def _check_lease(self, held: HeldTask, now: float) -> None:
        if now >= held.until:
            if held.lease is Lease.HELD:
                self._give_up_lease(held)
        elif self._expiry(now) - held.until > self._lease_s / _EXTENSIONS and not held.is_extending:
            self._spawn(self._extend(held))
        if held.progress is not None and now - held.reported_at >= _PROGRESS_INTERVAL_S:
            held.reported_at = now
            self._spawn(self._report_progress(held))

    def _check_time_limit(self, held: HeldTask, now: float) -> None:
        limit = held.policy.time_limit
        if held.timeout_failure is None and held.lease is not Lease.SETTLED and held.is_overdue(now):
            self._time_out(held, TimeoutError(f"the attempt exceeded its time limit of {limit}"))
            # After an outage, the server has kept a lease that has expired here.
            may_be_held = not held.is_lost or (held.lease is Lease.EXPIRED and held.message.reports_handler)
            if not self.runner.can_kill and may_be_held:
                self._report_timeout(held)
            self._end_attempt(held)

    def _time_out(self, held: HeldTask, error: TimeoutError) -> None:
        self.runner.locate(held, error)
        held.timeout_failure = outcomes.failed(held, error)
        held.end_log(is_completed=False)

    def _report_timeout(self, held: HeldTask) -> None:
        held.lease = Lease.SETTLED
        held.timeout_report = self._spawn(self.reporter.report(held, held.timeout_failure))

    def _abandon_call(self, tasks: Collection[HeldTask]) -> None:
        if not self.runner.can_kill:
            self._abandoned.add(next(iter(tasks)))
            self._update_occupied()
        for held in list(tasks):
            self.abandon(held)

    def _update_occupied(self) -> None:
        self.slots.occupied = self._abandoned.occupied_slots
        self.slots.start_queued()
        self.session.notify_free()

    def abandon(self, held: HeldTask) -> None:
        """Stops waiting for a function."""
        log.warning("task %s: handler is still running after cancellation", held.task.uuid)
        held.abandon_at = math.inf
        self.runner.abandon(held)

    def _expiry(self, start: float) -> float:
        # The margin leaves time to kill the function before the server delivers its task again.
        return start + self._lease_s - (2 * self.tick_s if self.runner.can_kill else 0)

    def _spawn(self, work: Coroutine[Any, Any, Any]) -> "asyncio.Task[Any]":
        job = asyncio.create_task(work)
        self.jobs.add(job)
        job.add_done_callback(self.jobs.discard)
        if self._is_closed:
            self._client._nodes.cancel_at_close(job)
        return job

    async def _extend(self, held: HeldTask) -> bool:
        asked = event_loops.now()
        request = self._reports.heartbeat(held, held.handler_state).extend
        held.is_extending = True
        if is_extended := await self._heartbeat(held, request):
            held.until = max(held.until, self._expiry(asked))
        held.is_extending = False
        return is_extended

    async def _report_progress(self, held: HeldTask) -> None:
        progress, held.progress = held.progress, None
        if progress is not None and not await self._heartbeat(held, wire.progress_request(held.task, progress)):
            held.progress = held.progress or progress

    async def _heartbeat(self, held: HeldTask, request: pb.ExtendTaskRequest) -> bool:
        try:
            if answer := await self.session.send(held, pb.WorkAct(extend=request), held.until - event_loops.now()):
                if answer.is_canceling:
                    held.notify(is_task_canceling=True)
                return True
        except errors.LeaseLost:
            pass
        except errors.CorndogsError as error:
            if not request.only_progress and (error.reason != "disk_full" or self.reporter.full_notice.is_due()):
                log.warning("task %s: cannot extend the lease: %s", held.task.uuid, error)
            return False
        # A heartbeat that the task's own outcome has overtaken says nothing about the lease.
        if held.state is not State.REPORTING:
            self.lose(held.task.uuid, held.task.attempt)
        return False


def _postpone(held: HeldTask, why: str) -> None:
    held.end(outcomes.failed(held, Retry(timedelta(seconds=1), why, counts=False)))
