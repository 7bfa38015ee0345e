"""Specifies how a handler's functions run: in threads or coroutines, alone or in batches."""

from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from ..model import Task


@dataclass(frozen=True, eq=False)
class BatchPolicy:
    """A function that handles tasks in batches."""

    size: int
    linger: timedelta
    decode: Callable[[Task], Any]
    """Returns a task's item."""
    call: Callable[[list[Any]], Any]
    """Returns one outcome for each item, or a coroutine that does."""


class ExecutionPolicy:
    """Specifies how task functions run. A handler that dispatches to several functions subclasses this."""

    thread_name = "corndogs-handler"
    has_batches = False

    def __init__(self, is_coroutine: bool, time_limit: timedelta | None) -> None:
        self._is_coroutine = is_coroutine
        self._time_limit = time_limit

    def is_coroutine(self, task: Task) -> bool:
        """Whether the task's function runs in the application's event loop."""
        return self._is_coroutine

    def time_limit(self, task: Task) -> timedelta | None:
        """Returns the time limit of an attempt."""
        return self._time_limit

    def batch(self, task: Task) -> BatchPolicy | None:
        """Returns the policy of the task's function, if that handles batches."""
        return None
