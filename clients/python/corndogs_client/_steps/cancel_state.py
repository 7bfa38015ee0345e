"""What the branches of one run know about the task's cancellation."""

BRANCHES = "cancellation/branches"
"""Marks the point at which the cancellation had reached all concurrent operations."""
UNPROTECTED = "cancellation/unprotected"
"""Saved by workers up to 0.7.0. It must not count as a value that a replay has yet to reach."""


class CancelState:
    def __init__(self) -> None:
        self.was_raised = self.has_handler_ended = self.has_compensated = False
