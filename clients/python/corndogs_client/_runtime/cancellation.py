"""The requests that a handler should stop, and which of its steps have seen them."""

import asyncio
from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any

from . import thread_context


class Cancellation:
    """Records whether the handler has seen the request: if it hasn't, whatever it returns is finished work."""

    is_requested = False
    was_seen = False
    was_seen_between_steps = False
    """If so, the handler may have told any of its running steps."""
    has_returned = False
    """Whether the handler has ended. Threads and coroutines that it started then no longer belong to its task."""
    is_worker_stopping = False
    is_task_canceling = False
    """Whether the task was canceled, and its handler is to compensate. This doesn't interrupt the attempt."""
    entering: "asyncio.Task[Any] | None" = None
    """The asyncio task that is entering an async `around` for an ordinary function, whose thread can't be cancelled."""

    def interrupt_entering(self) -> None:
        """Must be called in the application's event loop."""
        if self.entering is not None:
            self.entering.cancel()

    def check(self) -> bool:
        """Tells the handler whether it should stop."""
        if self.is_requested:
            self.was_seen = True
            if (step := running_step.get()) is None:
                self.was_seen_between_steps = True
            while step is not None:
                step.was_interrupted, step = True, step.outer
        return self.was_seen or ((step := running_step.get()) is not None and step.has_timed_out)


@dataclass(eq=False)
class RunningStep:
    """One call of a step's function."""

    name: str
    cancellation: Cancellation
    outer: "RunningStep | None"
    was_interrupted: bool = False
    on_timeout: list[Callable[[], None]] = field(default_factory=list)
    _has_timed_out: bool = False

    def time_out(self) -> None:
        self._has_timed_out = True
        for call in self.on_timeout:
            call()

    @property
    def has_timed_out(self) -> bool:
        return self._has_timed_out or (self.outer is not None and self.outer.has_timed_out)

    @property
    def may_be_partial(self) -> bool:
        """Whether the function may have returned early because of an interruption."""
        return self.was_interrupted or self.cancellation.was_seen_between_steps


running_step: ContextVar[RunningStep | None] = ContextVar("corndogs_step", default=None)
thread_context.inherited_variables.append(running_step)
