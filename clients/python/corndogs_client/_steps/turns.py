"""Returns the values of concurrent operations in their saved order, and passes a cancellation to every branch."""

import asyncio
import math
from collections.abc import Sequence
from functools import partial
from typing import NoReturn

from .._runtime.event_loops import now
from ..errors import Canceled, Suspended
from . import branches, own_turns, suspension
from .cancel_state import BRANCHES
from .journal import Journal
from .order import Operation

_POLL_S = 0.01
_PATIENCE_S = 1.0
# Enough for the other branches to begin. Most handlers have none.
_FIRST_TURNS = 3


class InProgress:
    """Registers an operation. After `take`, the caller must return to the handler without awaiting anything."""

    def __init__(self, journal: Journal, names: Sequence[str], blocks: bool, needs_all: bool = True) -> None:
        self._journal = journal
        self._own = Operation(names, None if blocks else asyncio.current_task(), needs_all, journal.keeps_order(blocks))

    async def __aenter__(self) -> Operation:
        journal, order = self._journal, self._journal.order
        if not journal.enclosing_step:
            with journal.lock:
                order.add(self._own)
            if order.has_branches and not order.skipped.isdisjoint(self._own.names):
                journal.warn(
                    "a replay reached a step too late for its saved order, so branches that share state may behave "
                    "differently; move slow work into steps"
                )
        return self._own

    async def __aexit__(self, kind: object, error: object, trace: object) -> None:
        with self._journal.lock:
            if self._own in self._journal.order.operations:
                self._journal.order.remove(self._own)
        if isinstance(error, Suspended):
            await self._journal.join(self._own.blocks)


async def take(journal: Journal, own: Operation) -> None:
    """Waits until the operations with earlier values have returned, and their branches have reached the next ones."""
    order = journal.order
    while own.position is not None and not journal.is_over:
        woken = own.arm()
        with journal.lock:
            was_head = order.head is own
        if was_head and not own.blocks:
            await branches.yield_turns(_FIRST_TURNS)
            if order.has_branches:
                await branches.yield_turns()
                await own_turns.begin()
        with journal.lock:
            delay_s = _delay_s(journal, own) if was_head and order.head is own else None
            has_gap = len(order.operations) > 1 and own.position[0] > order.horizon
            if own.blocks and order.head and not order.head.blocks and not own.is_held:
                # Its event loop may be blocked until this thread returns.
                delay_s = order.changed_at + _PATIENCE_S - now()
        if journal.is_over:
            break
        if delay_s is None or delay_s > 0:
            await own.sleep(woken, delay_s)
        elif own.is_held:
            await _release_cancellation(journal, own)
        elif has_gap:
            await own.sleep(journal.poll())
        else:
            break
    if journal.interruption is not None:
        raise journal.interruption


async def let_replay_pass(journal: Journal) -> None:
    """Precedes an unsaved step. The handler may have cancelled it after a saved value, and will do so again."""
    order = journal.order

    def can_advance() -> bool:
        with journal.lock:
            position = order.head.position if order.head and not order.head.blocks else None
            return position is not None and position[0] <= order.loaded and not order.expects_before(position[0])

    with journal.lock:
        is_replaying = order.expects_before(math.inf) or can_advance()
    while is_replaying:
        changed_at = order.changed_at
        await branches.yield_turns()
        journal.check_open()
        is_replaying = can_advance() or order.changed_at != changed_at


def _delay_s(journal: Journal, head: Operation) -> float | None:
    """Returns how long the first operation must wait, or None until the next change."""
    assert head.position is not None
    order, number = journal.order, head.position[head.is_held]
    if order.expects_before(number):
        has_busy_task = not head.blocks and bool(branches.busy(journal.parked()))
        order.has_branches |= has_busy_task
        may_arrive = head.blocks or has_busy_task or journal.has_running_steps
        if may_arrive and order.patience_s(journal.attempt.time_limit) > 0:
            return _POLL_S
        order.skip_before(number)
    if head.is_held and not suspension.has_cancellation_spread(journal):
        return None
    return order.thread_turn_s()


async def _release_cancellation(journal: Journal, own: Operation) -> None:
    if not own.blocks:
        await branches.settle(lambda: suspension.has_cancellation_spread(journal), journal.parked)
    with journal.lock:
        if not suspension.has_cancellation_spread(journal):
            return
    await _mark_branches(journal, own.blocks)


async def _mark_branches(journal: Journal, blocks: bool) -> None:
    with journal.lock:
        # With later values, an earlier run has continued from here without the marker.
        needs_marker = not journal.order.expects_before(math.inf)
    number = await journal.mark(BRANCHES, blocks) if needs_marker else -1
    with journal.lock:
        journal.order.release_cancellation(number)


async def raise_canceled(journal: Journal, own: Operation, error: Canceled) -> NoReturn:
    """Delivers the task's cancellation, once the handler can know what it has to compensate."""
    if own.position is None:
        if not own.blocks:
            await branches.yield_turns()
        await journal.join(own.blocks)
    journal.check_open()
    state = journal.cancel_state
    if not state.was_raised and not own.keeps_order and BRANCHES not in journal.values:
        await _mark_branches(journal, own.blocks)
    if not state.was_raised and BRANCHES in journal.values and (caller := branches.current()):
        for task in {caller, *journal.parked(), *branches.busy(())}:
            branches.shield_from_task_groups(task, partial(_may_compensate, journal), journal.parked)
    state.was_raised = True
    raise error


def _may_compensate(journal: Journal) -> bool:
    if journal.interruption is not None and not journal.attempt.cancellation.is_requested:
        # A run that is released still saves its running steps.
        return journal.has_running_steps
    is_recent = now() < journal.order.changed_at + _PATIENCE_S
    return not journal.is_over and (is_recent or suspension.is_compensating(journal))


async def finish(journal: Journal, blocks: bool) -> None:
    """Ends a canceled handler. `asyncio.gather` raises its first error while the other branches still compensate."""
    if not journal.cancel_state.was_raised or BRANCHES not in journal.values:
        return
    journal.cancel_state.has_handler_ended = True
    while not blocks and not journal.is_over:
        await branches.settle(
            lambda: not suspension.is_compensating(journal), lambda: {*journal.parked(), asyncio.current_task()}
        )
        if not suspension.is_compensating(journal):
            break
        # Unlike a sleep, this doesn't count as a busy branch.
        await asyncio.wait([asyncio.Future()], timeout=_POLL_S)
    journal.check_open()
