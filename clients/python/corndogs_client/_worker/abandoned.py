"""Counts the functions that keep running after their attempts have ended, and bounds how many give up their slots."""

from .._runtime import logs
from .held_task import HeldTask

log = logs.logger()

DEFAULT_MAX_ABANDONED = 1000


class Abandoned:
    """A batch counts once, by its first task. Runs in the I/O loop."""

    def __init__(self, limit: int | None) -> None:
        self.tasks: set[HeldTask] = set()
        self._limit = DEFAULT_MAX_ABANDONED if limit is None else limit
        self._tolerated = limit or 0

    @property
    def unhealthy_count(self) -> int:
        """How many count against the worker's health. They may hold its pool, unless the program has allowed for them."""
        return len(self.tasks) - self._tolerated

    @property
    def occupied_slots(self) -> int:
        return max(len(self.tasks) - self._limit, 0)

    def add(self, held: HeldTask) -> None:
        self.tasks.add(held)
        if self.occupied_slots:
            log.error(
                "%s: handler keeps its slot, because the worker has reached its limit of %d abandoned handlers; "
                "restart the worker, and add timeouts to the calls that hang",
                held,
                self._limit,
            )
