"""What the branches of one run know about the task's cancellation."""

import asyncio
import sys
from contextvars import ContextVar

from ..errors import Canceled
from .failures import causes

BRANCHES = "cancellation/branches"
"""Marks the point at which the cancellation had reached all concurrent operations."""
UNPROTECTED = "cancellation/unprotected"
"""Marks a handler that compensates outside `uncancelable`."""

_told: ContextVar["CancelState | None"] = ContextVar("corndogs_canceled", default=None)


class CancelState:
    def __init__(self) -> None:
        self.was_raised = self.has_handler_ended = False
        self.is_protected = False
        """Whether the handler has entered `uncancelable` since it was told."""
        self.refusals = 0
        """The operations that did not begin, although they may have been compensations."""
        self.unaware: set[asyncio.Task[object]] = set()
        """The branches that were doing their own work when the first one was told."""

    def tell_caller(self) -> None:
        _told.set(self)

    def caller_knows(self) -> bool:
        error = sys.exc_info()[1]
        return _told.get() is self or (error is not None and any(isinstance(each, Canceled) for each in causes(error)))
