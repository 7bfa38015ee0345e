"""Blocks operations on their waits. They share one suspension, or polls while other branches run steps."""

from collections.abc import Sequence
from concurrent.futures import Future

from .._proto import corndogs_pb2 as pb
from .._proto.steps_pb2 import ON_CANCEL_STRICT
from .._runtime.event_loops import now
from . import branches
from .journal import Journal
from .order import Operation

_MIN_POLL_S, _MAX_POLL_S = 1.0, 10.0
_POLLS_PER_TIMEOUT = 20


async def wait(journal: Journal, own: Operation, waits: Sequence[pb.Wait]) -> None:
    """Returns once any or all of the names have a value. Raises Suspended if they don't yet."""
    journal.check_between_steps(f"wait for {waits[0].name!r}")
    order = journal.order

    def may_suspend() -> bool:
        with journal.lock:
            return order.driver is own and _may_suspend(journal, own)

    with journal.lock:
        own.waits, order.blocked[own] = waits, None
        order.notify()
    try:
        while not _holds(journal, own):
            woken = own.arm()
            if not own.blocks:
                await branches.settle(may_suspend, journal.parked)
            with journal.lock:
                if _holds(journal, own):
                    return
                event, timeout_s = _next_event(journal, own, is_settled=not woken.done())
            await own.sleep(event or woken, timeout_s)
    finally:
        with journal.lock:
            own.waits = ()
            del order.blocked[own]
            order.notify()


def _unmet(journal: Journal, operation: Operation) -> list[pb.Wait]:
    values = journal.values
    return [wait for wait in operation.waits if wait.name not in values or values[wait.name].is_backing_off]


def _holds(journal: Journal, operation: Operation) -> bool:
    unmet = len(_unmet(journal, operation))
    return not unmet or (not operation.needs_all and unmet < len(operation.waits))


def _next_event(journal: Journal, own: Operation, is_settled: bool) -> "tuple[Future[None] | None, float | None]":
    """Returns a call to wait for, or else how long to wait for a change."""
    if own.blocks:
        journal.check_thread_is_free()
    if call := journal.pending_suspension():
        return call, None
    if journal.order.driver is not own or not is_settled:
        return None, None
    if journal.has_running_steps:
        return _poll_if_due(journal)
    if not _may_suspend(journal, own):
        return None, None
    if (delay_s := journal.order.thread_turn_s()) > 0:
        return None, delay_s
    blocked = [each for each in journal.order.blocked if not _holds(journal, each)]
    waits = {wait.name: wait for each in blocked for wait in _unmet(journal, each)}
    return journal.suspend(list(waits.values()), for_all=len(blocked) == 1 and own.needs_all), None


def _poll_if_due(journal: Journal) -> "tuple[Future[None] | None, float | None]":
    if journal.is_polling:
        return None, None
    timed = [each for each in journal.order.blocked if any(wait.timeout for wait in each.waits)]
    new = [each for each in timed if not each.was_polled and not _holds(journal, each)]
    intervals = (wait.timeout / _POLLS_PER_TIMEOUT for each in timed for wait in each.waits if wait.timeout > 0)
    delay_s = journal.polled_at + max(min([_MAX_POLL_S, *intervals]), _MIN_POLL_S) - now()
    if delay_s > 0 and not new:
        return None, delay_s
    # The server must know which signals were awaited, because those that lose don't pass on to a next task.
    new += (each for each in journal.order.blocked if not each.was_polled and _awaits_signals(journal, each))
    for each in new:
        each.was_polled = True
    return journal.poll(list({wait.name: wait for each in new for wait in _unmet(journal, each)}.values())), None


def _awaits_signals(journal: Journal, operation: Operation) -> bool:
    return not any(
        wait.topic or wait.cancel_child or wait.HasField("child") or wait.name in journal.values
        for wait in operation.waits
    )


def _is_stalled(journal: Journal, blocked_thread: int = 0) -> bool:
    """Whether no operation can continue without a suspension or the cancellation."""
    others = (each for each in journal.order.operations if each.thread != blocked_thread)
    return journal.is_idle and all(each.is_held or not _holds(journal, each) for each in others)


def _may_suspend(journal: Journal, own: Operation) -> bool:
    if not _is_stalled(journal, own.thread if own.blocks else 0):
        return False
    if (head := journal.order.head) and head.is_held and own.keeps_order:
        return not has_cancellation_spread(journal)
    return not journal.cancel_state.has_handler_ended or is_compensating(journal)


def has_cancellation_spread(journal: Journal) -> bool:
    """Whether each operation has received the cancellation, or waits inside `uncancelable`."""
    with journal.lock:
        waits = (wait for each in journal.order.blocked if not each.is_held for wait in each.waits)
        return _is_stalled(journal) and all(wait.on_cancel != ON_CANCEL_STRICT for wait in waits)


def is_compensating(journal: Journal) -> bool:
    """Includes all waits: they soon raise Canceled, and their branches may then compensate."""
    with journal.lock:
        return bool(journal.order.operations)
