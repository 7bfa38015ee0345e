"""Tells the server when a function starts, and when one ends that has outlived its attempt."""

import asyncio
from collections.abc import Callable
from contextlib import suppress

from .. import errors
from .._proto import corndogs_pb2 as pb
from .._protocol import wire
from .._runtime import event_loops
from .._runtime.event_loops import wait_first
from .held_task import HeldTask, Lease, State
from .session import Session

# A task that waits or runs for longer is reported before its first heartbeat.
_RECEIPT_S = 0.5
_FIRST_PAUSE_S = 0.05
_MAX_PAUSE_S = 2.0
# The server holds a function's keys for at most this long after its attempt.
_MAX_HOLD_S = 600.0
# How long the server holds them after the process has exited.
_EXIT_HOLD_S = 3


class HandlerReports:
    """Runs in the I/O loop."""

    def __init__(self, session: Session, lease_s: int, on_lost: Callable[[HeldTask], None]) -> None:
        self._session = session
        self._lease_s = lease_s
        self._on_lost = on_lost
        self.is_exiting = False
        self._attempts: dict[str, list[HeldTask]] = {}
        """By uuid, until the function has ended and its outcome is acknowledged."""

    def heartbeat(self, held: HeldTask, state: "pb.HandlerState", only_handler: bool = False) -> pb.WorkAct:
        act = pb.WorkAct(extend=pb.ExtendTaskRequest(**wire.target(held.task), timeout=self._lease_s))
        act.extend.only_handler = only_handler
        held.describe(act.extend.handler, state)
        if held.cancelled.is_worker_stopping and self.reports_stop(held):
            act.extend.handler.is_stopping = True
        return act

    def reports_stop(self, held: HeldTask) -> bool:
        """Whether heartbeats announce a shutdown. On a stream, the drain does."""
        return self._session.stream.closed and held.message.reports_handler

    def add(self, held: HeldTask) -> list[HeldTask]:
        """Returns the earlier attempts of its task."""
        earlier = self._attempts.get(held.task.uuid, [])
        self._attempts[held.task.uuid] = [*earlier, held]
        return earlier

    def forget(self, held: HeldTask) -> None:
        is_over, uuid = held.is_forgotten and held.end_event is None, held.task.uuid
        if is_over and (others := [each for each in self._attempts.pop(uuid, ()) if each is not held]):
            self._attempts[uuid] = others

    def _running_attempt(self, held: HeldTask) -> int:
        for other in reversed(self._attempts.get(held.task.uuid, ())):
            is_hung = other.is_abandoned and other.is_overdue(event_loops.now())
            if other.began and not other.is_suspending and not is_hung:
                return other.task.attempt
        return 0

    def needs_confirmation(self, held: HeldTask) -> bool:
        message, policy = held.message, held.policy
        is_single = policy.at_most_once or (held.max_attempts == 1 and message.max_attempts != 1)
        return message.reports_handler and (message.is_reserved or is_single or self._running_attempt(held) > 0)

    async def confirm_start(self, held: HeldTask) -> float | None:
        """Returns the time from which the lease counts, or None if the task is lost or withdrawn."""
        pause_s, held.receipt = _FIRST_PAUSE_S, pb.HANDLER_STATE_RUNNING
        while held.state is State.CONFIRMING:
            asked, act = event_loops.now(), self.heartbeat(held, pb.HANDLER_STATE_STARTING)
            act.extend.handler.running_attempt = self._running_attempt(held)
            with suppress(errors.CorndogsError):
                if (answer := await self._send(held, act)) is None:
                    break
                if not answer.is_reserved and event_loops.now() - asked < self._lease_s * 2 / 3:
                    held.notify(is_task_canceling=answer.is_canceling)
                    return asked
            await asyncio.sleep(min(pause_s, self._lease_s / 3))
            pause_s = min(2 * pause_s, _MAX_PAUSE_S)
        return None

    def send_receipt(self, held: HeldTask, now: float) -> None:
        """Reports once that a task has arrived, and once that it has started."""
        state, stream = held.handler_state, self._session.stream
        is_due = held.receipt < state < pb.HANDLER_STATE_ENDED and now - (held.began or held.since) > _RECEIPT_S
        if is_due and held.message.reports_handler and not stream.closed:
            held.receipt = state
            sent = stream.act(held, self.heartbeat(held, state, only_handler=True), self._lease_s)
            sent.add_done_callback(lambda done: done.exception())

    async def follow(self, held: HeldTask, ended: asyncio.Event) -> None:
        """Keeps the lease, or the keys that the server holds instead, until the function has ended."""
        while _is_running(held) and (now := event_loops.now()) < held.follow_until:
            if now < held.renew_at:
                await wait_first(ended.wait(), asyncio.sleep(held.renew_at - now))
                continue
            is_kept = await self.renew(held) and held.lease is Lease.EXPIRED
            if is_kept and held.state is State.RUNNING and not held.cancelled.is_requested:
                # Nothing has interrupted the function, so any outcome counts again.
                held.lease, held.until, held.end_event = Lease.HELD, now + self._lease_s, None
                return

        # A timeout's failure begins the hold, and a late completion must precede the next attempt's start.
        if report := held.timeout_report or held.late_report:
            await asyncio.wait({report})
        held.end_event = None
        self.forget(held)
        with suppress(errors.CorndogsError):
            await self._session.send(held, self.heartbeat(held, pb.HANDLER_STATE_ENDED, only_handler=True))

    async def renew(self, held: HeldTask) -> bool:
        """Reports that a followed function still runs. Returns whether the server has extended its lease."""
        asked, act = event_loops.now(), self.heartbeat(held, pb.HANDLER_STATE_RUNNING)
        if self.is_exiting:
            act.extend.timeout = _EXIT_HOLD_S
        held.renew_at = asked + min(act.extend.timeout, self._lease_s) / 3
        if held.is_abandoned:
            held.follow_until = min(held.follow_until, asked + _MAX_HOLD_S)
        with suppress(errors.CorndogsError):
            if await self._send(held, act) is not None:
                return True
            held.follow_until = min(held.follow_until, asked + _MAX_HOLD_S)
            self._on_lost(held)
        return False

    async def _send(self, held: HeldTask, act: pb.WorkAct) -> pb.WorkAnswer | None:
        with suppress(errors.LeaseLost, errors.PermissionDenied):
            return await self._session.send(held, act, act.extend.timeout)
        return None


def _is_running(held: HeldTask) -> bool:
    # A coroutine that its event loop has left behind neither runs nor returns.
    return held.handler_state == pb.HANDLER_STATE_RUNNING and not (held.running and held.running.get_loop().is_closed())
