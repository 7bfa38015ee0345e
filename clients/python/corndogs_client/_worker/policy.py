"""Specifies how a task's function runs: in a thread or a coroutine, alone or in batches, and with which retries."""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from .._steps.journal import HandlesCancel
from ..model import RetryBackoff, Task
from .dead_hook import DeadHook


@dataclass(frozen=True, eq=False)
class BatchPolicy:
    """A function that handles tasks in batches."""

    size: int
    linger: timedelta
    decode: Callable[[Task], Any]
    """Returns a task's item."""
    call: Callable[[list[Any]], Any]
    """Returns one outcome for each item, or a coroutine that does."""


@dataclass(frozen=True)
class Policy:
    """The options of one function. `backoff` and `max_attempts` replace a task's unset or default values."""

    is_coroutine: bool = False
    time_limit: timedelta | None = None
    backoff: RetryBackoff | Callable[[int], timedelta] | None = None
    max_attempts: int = 0
    batch: BatchPolicy | None = None
    on_dead: DeadHook | None = None
    handles_cancel: HandlesCancel = False
    at_most_once: bool = False
    """Whether a task must not be delivered again after its lease has expired."""


class Dispatcher(ABC):
    """A handler that consists of several functions."""

    def open(self, loop: asyncio.AbstractEventLoop) -> None:  # noqa: B027  # It is optional.
        """Receives the application's event loop, before the first task."""

    def lifespan(self) -> AbstractAsyncContextManager[Any]:
        """Returns the context in which a process runs the functions."""
        return nullcontext()

    @abstractmethod
    def policy(self, task: Task) -> Policy:
        """Returns the policy of the task's function."""
