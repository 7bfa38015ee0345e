"""Functions whose calls can be tasks."""

import copy
import functools
import inspect
import string
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from datetime import datetime, timedelta, timezone
from enum import Enum
from typing import TYPE_CHECKING, Any, Generic, Literal, ParamSpec, Protocol, TypedDict, TypeVar, cast
from uuid import UUID

from . import _units, _wire
from ._arguments import Arguments, Returned
from ._handler import is_async
from ._values import VALUES
from ._wire import FUNCTION
from .codec import RAW
from .model import RetryBackoff, Submit, Task

if TYPE_CHECKING:
    from typing_extensions import Unpack

    from .client import Client
    from .sync import SyncClient

P = ParamSpec("P")
R = TypeVar("R")


Labels = Sequence[str] | Mapping[str, Callable[..., object]]


class Home(Protocol):
    """The part of an app that its functions need."""

    @property
    def client(self) -> "SyncClient":
        """Makes calls that block."""
        ...

    @property
    def aclient(self) -> "Client":
        """Makes calls in an event loop."""
        ...

    def check_queue(self, queue: str) -> None:
        """Says so once if no worker takes it by itself."""
        ...


class Options(TypedDict, total=False):
    """The options of single tasks: see Submit."""

    queue: str
    priority: int
    not_before: datetime
    run: str
    after: Sequence[Task | str | UUID]
    before: Sequence[Task | str | UUID]
    if_part_fails: Literal["run", "wait", "cancel"]
    unique_key: str
    unique_mode: Literal["keep", "replace", "debounce"]
    uuid: str | UUID
    metadata: Mapping[str, str]
    max_attempts: int
    retry_backoff: RetryBackoff | None
    keep_result: bool
    expires_in: timedelta | None
    costs: _units.Costs


class TaskFunction(Generic[P, R]):
    """A function whose calls can be tasks. Calling it runs it here and now, as without Corndogs."""

    def __init__(
        self,
        app: Home,
        function: Callable[P, R],
        name: str,
        aliases: Sequence[str],
        unique: str | Callable[..., str],
        labels: Labels,
        options: Submit,
        costs: _units.Costs | None = None,
    ) -> None:
        functools.update_wrapper(self, function)
        self.name = _checked_name(function, name)
        self.aliases = _texts("aliases", aliases)
        self.function = function
        self.arguments = Arguments(function, self.name)
        self.time_limit: timedelta | None = None
        self.returned = Returned(function, self.name)
        self._app = app
        self._unique = unique
        self._labels = _labels(labels)
        self._delay = timedelta(0)
        self._is_elsewhere = False
        self._options = options
        self._costs = self._estimate(costs or {})
        # Mistakes are named where the task is defined.
        _wire.submit(options, VALUES)
        keys = [] if callable(unique) else [part[1] for part in string.Formatter().parse(unique) if part[1]]
        wanted = {key.split(".")[0].split("[")[0] for key in keys}.union(*(names for names, _ in self._labels.values()))
        if unknown := wanted - set(self.arguments.names):
            raise ValueError(
                f"{self.name} has no argument {', '.join(sorted(unknown))}, which `labels` or `unique` name"
            )

    @property
    def queue(self) -> str:
        """Where its tasks wait."""
        return self._options.queue

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R:
        """Calls the function."""
        return self.function(*args, **kwargs)

    def __repr__(self) -> str:
        return f"<task {self.name} of {self._app}>"

    def __reduce__(self) -> str:
        # Other processes find it where it is defined, as any function.
        return str(vars(self)["__qualname__"])

    def submit(self, *args: P.args, **kwargs: P.kwargs) -> Task:
        """Submits a task that calls the function with these arguments."""
        return self._app.client.submit(self.task(*args, **kwargs))

    async def asubmit(self, *args: P.args, **kwargs: P.kwargs) -> Task:
        """The same in an event loop."""
        return await self._app.aclient.submit(self.task(*args, **kwargs))

    def task(self, *args: P.args, **kwargs: P.kwargs) -> Submit:
        """The task without submitting it: for `gather`, `submit_many` and `every`, for its `row`, or to return it as what comes next."""
        if self._is_elsewhere:
            self._app.check_queue(self._options.queue)
        given = self.arguments.bind(args, kwargs)
        payload = self.arguments.encode(given)
        known = {**self.arguments.defaults, **given}
        key = self._unique(*args, **kwargs) if callable(self._unique) else self._unique.format(**known)
        labels = {
            label: _label(make(*(known[name] for name in names))) for label, (names, make) in self._labels.items()
        }
        return replace(
            self._options,
            payload=payload,
            codec=RAW,
            metadata={**labels, **self._options.metadata, FUNCTION: self.name},
            costs=self._costs.of(known),
            unique_key=key or self._options.unique_key,
            not_before=datetime.now(timezone.utc) + self._delay if self._delay else self._options.not_before,
        )

    def using(self, *, delay: timedelta | None = None, **options: "Unpack[Options]") -> "TaskFunction[P, R]":
        """The same function with other options for its tasks: the fields of Submit, such as priority, run or after.

        With `delay`, nobody works on a task before that time is over. `costs` take the place of the function's own.
        """
        other = copy.copy(self)
        if "costs" in options:
            other._costs = self._estimate(options.pop("costs"))
        if delay is not None:
            other._delay = delay
        other._is_elsewhere = "queue" in options or self._is_elsewhere
        other._options = replace(self._options, **cast(Any, options))
        if "unique_key" in options:
            other._unique = ""
        return other

    def _estimate(self, costs: _units.Costs) -> _units.Estimate:
        """Names mistakes before any task is submitted."""
        if not callable(costs):
            _units.check("costs", costs)
        estimate = _units.Estimate(costs)
        if unknown := estimate.needs - set(self.arguments.names):
            raise ValueError(f"{self.name} has no argument {', '.join(sorted(unknown))}, which `costs` names")
        return estimate

    # By default, copying asks `__reduce__`, and would give the function itself.
    def __copy__(self) -> "TaskFunction[P, R]":
        other = object.__new__(type(self))
        other.__dict__.update(self.__dict__)
        return other


class CoroutineFunction(TaskFunction[P, R]):
    """One that is awaited, also by those who look whether it must be."""

    async def __call__(self, *args: P.args, **kwargs: P.kwargs) -> Any:  # type: ignore[override]
        """Calls the function."""
        return await cast(Any, self.function(*args, **kwargs))


def kind_of(function: Callable[..., Any]) -> type[TaskFunction[..., Any]]:
    """The class that makes a function a task."""
    if not callable(function):
        raise TypeError(
            f"@app.task goes above a function, and its options have names, as in @app.task(queue={function!r})"
        )
    return CoroutineFunction if is_async(inspect.unwrap(function)) else TaskFunction


def is_same(one: Callable[..., Any], other: Callable[..., Any]) -> bool:
    """Whether a function was only defined again, as when a module is read anew."""
    places = [(function.__module__, function.__qualname__) for function in (one, other)]
    return places[0] == places[1] and "<" not in one.__qualname__


def _checked_name(function: Callable[..., Any], name: str) -> str:
    name = name or getattr(function, "__name__", "")
    if not name:
        raise TypeError(f"{function!r} has no name of its own: give it one, as in @app.task(name=…)")
    inner = inspect.unwrap(function)
    if inspect.isgeneratorfunction(inner) or inspect.isasyncgenfunction(inner):
        raise TypeError(f"{name}: a task's function must not yield, as nothing would run it")
    if "." in getattr(inner, "__qualname__", "").rpartition("<locals>.")[2]:
        raise TypeError(f"{name}: a method can't be a task, as its object would be missing: use a function")
    return name


def _labels(given: Labels) -> dict[str, tuple[Sequence[str], Callable[..., object]]]:
    """For each label, the arguments that it is made of, and how."""
    if isinstance(given, Mapping):
        return {label: (tuple(inspect.signature(make).parameters), make) for label, make in given.items()}
    return {name: ((name,), _label) for name in _texts("labels", given)}


def _label(value: object) -> str:
    """A value as text; that of an enumeration's member, as in its JSON."""
    return str(value.value if isinstance(value, Enum) else value)


def _texts(name: str, given: Sequence[str]) -> tuple[str, ...]:
    if isinstance(given, str):
        raise TypeError(f"{name}: must be a list, as in [{given!r}]")
    return tuple(given)
