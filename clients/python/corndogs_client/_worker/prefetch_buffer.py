"""The tasks that a worker has claimed in advance."""

from collections import OrderedDict
from collections.abc import Callable

from .held_task import HeldTask


class PrefetchBuffer:
    """Starts tasks in the order of their arrival, as slots become free. Runs in the I/O loop."""

    def __init__(self, concurrency: int, start: Callable[[HeldTask], None]) -> None:
        self._concurrency = concurrency
        self._start = start
        self._waiting: OrderedDict[HeldTask, bool] = OrderedDict()
        """Whether each waiting task is ready to start."""
        self._running: set[HeldTask] = set()

    def __len__(self) -> int:
        return len(self._waiting)

    def reserve(self, held: HeldTask) -> None:
        """Keeps the position of a task that can't start yet."""
        self._waiting[held] = False

    def add(self, held: HeldTask) -> None:
        """Adds a task that is ready to start."""
        self._waiting[held] = True
        self._start_ready()

    def remove(self, held: HeldTask) -> None:
        """Forgets a task that has ended, whether or not it has started."""
        self._waiting.pop(held, None)
        self._running.discard(held)
        self._start_ready()

    def _start_ready(self) -> None:
        while len(self._running) < self._concurrency and next(iter(self._waiting.values()), False):
            held, _ = self._waiting.popitem(last=False)
            self._running.add(held)
            self._start(held)
