"""An app's functions, indexed by the names that tasks use for them."""

from collections.abc import Callable, Collection
from typing import Any

from .._protocol.wire import FUNCTION
from .._runtime.warn_once import warn_once
from ..errors import TaskFailed
from ..function import TaskFunction, is_same
from ..model import Task
from .contexts import Context, Lifespan

DEFAULT_STATE = "submitted"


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

    def _functions_in(self, queue: str, state: str) -> dict[str, TaskFunction[Any, Any]]:
        return {each.name: each for each in self.functions.values() if (each.queue, each.state) == (queue, state)}

    def function_of_stage(self, task: Task) -> TaskFunction[Any, Any] | None:
        """Returns the function that is defined for a task's stage. A task keeps the name of its first stage's function,
        so the only function of a stage gets tasks of any name.
        """
        named = self.functions.get(task.metadata.get(FUNCTION, ""))
        if named is not None and (named.state or DEFAULT_STATE) == (task.stage or DEFAULT_STATE):
            return named
        staged = self._functions_in(task.queue, task.stage) if task.stage else {}
        return next(iter(staged.values())) if len(staged) == 1 else None

    def states(self, queues: Collection[str]) -> list[str]:
        """Returns the states of the functions of these queues, or of all. The default state is empty."""
        return sorted({each.state for each in self.functions.values() if not queues or each.queue in queues}) or [""]

    def default_state(self, queues: Collection[str]) -> str:
        """Returns the state of a worker that specifies none. Raises ValueError if that is ambiguous."""
        first, *others = self.states(queues)
        if first and others:
            states = ", ".join([first, *others])
            raise ValueError(f"a worker claims from one state, but {self.name} has {states}; select one with --state")
        if others:
            warn_once(
                f"this worker claims only from the default state; start others with --state for {', '.join(others)}"
            )
        return first

    def function_of(self, task: Task) -> TaskFunction[Any, Any]:
        """Returns the function of a task's stage, or else the one that the task names. A task without a name, such as
        one from the command line, gets the queue's only function.
        """
        name = task.metadata.get(FUNCTION)
        if (staged := self.function_of_stage(task)) is not None:
            return staged
        if name in self.functions and not self.functions[name].state:
            return self.functions[name]
        here = self._functions_in(task.queue, task.stage) or self._functions_in(task.queue, "")
        if name is None and len(here) == 1:
            return next(iter(here.values()))
        names = ", ".join(sorted(here)) or "none"
        if name is None:
            raise LookupError(
                f"the task does not specify a function; set {FUNCTION}=NAME in its metadata (for this queue, {self.name} has: {names})"
            )
        if name in self.functions or task.stage not in ("", DEFAULT_STATE):
            raise LookupError(
                f"{self.name} has no function {name} for the stage {task.stage} (functions for this queue: {names}); "
                f"to handle all tasks of that stage, give exactly one function of this queue state={task.stage!r}"
            )
        raise LookupError(
            f"{self.name} has no function {name} (functions for this queue: {names}); "
            f"this worker may be outdated, or if the function was renamed, add aliases=[{name!r}]"
        )
