"""The request that a handler should stop."""


class Cancellation:
    """Records whether the handler has seen the request: if it hasn't, whatever it returns is finished work."""

    __slots__ = ("has_returned", "is_requested", "was_seen")

    def __init__(self) -> None:
        self.is_requested = False
        self.was_seen = False
        self.has_returned = False
        """Whether the handler has ended. Threads and coroutines that it started then no longer belong to its task."""

    def check(self) -> bool:
        """Tells the handler whether it should stop."""
        if self.is_requested:
            self.was_seen = True
        return self.was_seen
