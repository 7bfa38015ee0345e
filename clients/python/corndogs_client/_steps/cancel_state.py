"""What the branches of one run know about the task's cancellation."""

BRANCHES = "cancellation/branches"
"""Marks the point at which the cancellation had reached all concurrent operations."""
UNPROTECTED = "cancellation/unprotected"
"""Marks a handler that compensates outside `uncancelable`; see lenient_cancel.py."""


class CancelState:
    def __init__(self) -> None:
        self.was_raised = self.has_handler_ended = self.has_compensated = False

        # The rest is for lenient_cancel.py.
        self.is_protected = False
        """Whether the handler has entered `uncancelable` since it was told."""
        self.refusals = 0
        """The operations that did not begin, although they may have been compensations."""
        self.unaware: set[object] = set()
        """The asyncio tasks that were doing their own work when the first one was told."""
