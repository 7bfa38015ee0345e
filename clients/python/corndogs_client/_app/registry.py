"""An app's functions, indexed by the names that tasks use for them."""

from collections.abc import Callable
from typing import Any

from .._protocol.wire import FUNCTION
from .._runtime.warn_once import warn_once
from ..errors import TaskFailed
from ..function import TaskFunction, is_same
from ..model import Task
from .contexts import Context, Lifespan


class Registry:
    """Looks up the function of a task, and the context manager in which it runs."""

    def __init__(self, name: str, around: Context, lifespan: Context | None = None) -> None:
        self.name = name
        self.around = around
        self._lifespan = Lifespan(lifespan)
        self.on_dead: Callable[[Task, TaskFailed], object] | None = None
        self.functions: dict[str, TaskFunction[Any, Any]] = {}

    def add(self, function: TaskFunction[Any, Any]) -> None:
        """Registers a function. Raises ValueError if another function has the same name."""
        for known in self.functions.values():
            if known.name != function.name and function.has_keys_of(known):
                warn_once(
                    f"{known.name} and {function.name} have the same unique keys in queue {function.queue}, so a live "
                    "task of one prevents the other's; put each function's name into its keys, or set shares_key=True"
                )
        for name in (function.name, *function.aliases):
            other = self.functions.get(name)
            if other is not None and not is_same(other.function, function.function):
                raise ValueError(f"{self.name} has two tasks named {name}; give one of them a different `name`")
            self.functions[name] = function

    def function_of(self, task: Task) -> TaskFunction[Any, Any]:
        """Returns the function that a task names. A task without a name, such as one from the command line, gets the
        queue's only function.
        """
        name = task.metadata.get(FUNCTION)
        if name in self.functions:
            return self.functions[name]
        here = {known.name: known for known in self.functions.values() if known.queue == task.queue}
        if name is None and len(here) == 1:
            return next(iter(here.values()))
        names = ", ".join(sorted(here)) or "none"
        if name is None:
            raise LookupError(
                f"the task does not specify a function; set {FUNCTION}=NAME in its metadata (for this queue, {self.name} has: {names})"
            )
        raise LookupError(
            f"{self.name} has no function {name} (functions for this queue: {names}); "
            f"this worker may be outdated, or if the function was renamed, add aliases=[{name!r}]"
        )
