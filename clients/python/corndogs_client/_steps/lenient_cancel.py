"""The rules of `handles_cancel=True`, under which a handler may compensate outside `uncancelable`.

The worker must then guess which steps are compensations; see proto/step-order.md. The strict rule needs none of this.
"""

import sys
import threading
from contextvars import ContextVar
from typing import NoReturn

from .._proto.steps_pb2 import ON_CANCEL_RAISE
from ..errors import Canceled
from . import branches
from .cancel_state import BRANCHES, UNPROTECTED, CancelState
from .failures import causes
from .journal import Journal
from .names import MAX_NAMES

_told: ContextVar[CancelState | None] = ContextVar("corndogs_canceled", default=None)


def _caller_knows(journal: Journal) -> bool:
    error = sys.exc_info()[1]
    has_caught = error is not None and any(isinstance(each, Canceled) for each in causes(error))
    return _told.get() is journal.cancel_state or has_caught


def tell_caller(journal: Journal) -> None:
    # A pool's thread keeps its context for the next branch.
    if branches.current() or journal.attempt.cancellation.root == threading.get_ident():
        _told.set(journal.cancel_state)


def enter_uncancelable(journal: Journal) -> None:
    state = journal.cancel_state
    if state.was_raised:
        state.is_protected = True
        if _caller_knows(journal) or journal.attempt.cancellation.root in (branches.current(), threading.get_ident()):
            tell_caller(journal)
    if journal.order.operations and not journal.enclosing_step:
        journal.errors.protect()


async def refuse_if_canceled(journal: Journal, has_begun: bool, blocks: bool) -> None:
    """Raises Canceled in a branch that was elsewhere when the others were told, for example behind a semaphore."""
    state = journal.cancel_state
    if BRANCHES not in journal.values or journal.on_cancel() != ON_CANCEL_RAISE:
        return
    if _caller_knows(journal):
        tell_caller(journal)
        return
    is_unaware = branches.current() in state.unaware
    if has_begun or (UNPROTECTED in journal.values and not is_unaware):
        return
    state.refusals += not is_unaware
    if state.refusals > MAX_NAMES:
        await _restart_unprotected(journal, blocks)
    tell_caller(journal)
    raise Canceled


async def restart_if_unprotected(journal: Journal, blocks: bool) -> None:
    """Follows the handler's end. The operations that were refused may have been its compensation."""
    if journal.cancel_state.refusals and not journal.cancel_state.is_protected and not journal.is_over:
        await _restart_unprotected(journal, blocks)


async def _restart_unprotected(journal: Journal, blocks: bool) -> NoReturn:
    journal.warn("steps that follow a cancellation are assumed to compensate; put compensations in job.uncancelable()")
    await journal.mark(UNPROTECTED, blocks)
    journal.interrupt("the handler compensates outside `uncancelable`")
