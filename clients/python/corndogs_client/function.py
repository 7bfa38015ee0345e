"""Task functions: functions whose calls can be submitted as tasks."""

import asyncio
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

from ._protocol import cost_units, wire
from ._protocol.wire import FUNCTION
from ._runtime import tracing
from ._runtime.warn_once import warn_once
from ._serialization.arguments import Arguments, ReturnValueCodec, return_type
from ._serialization.values import VALUES
from ._steps.journal import HandlesCancel
from ._submits.shared_keys import SHARED_KEY
from ._worker.handler import is_async
from .messaging import Receipt
from .model import RetryBackoff, Submit, Task

if TYPE_CHECKING:
    from typing_extensions import Unpack

    from .client import Client
    from .sync import SyncClient

P = ParamSpec("P")
R = TypeVar("R")


Labels = Sequence[str] | Mapping[str, Callable[..., object]]


class Home(Protocol):
    """The subset of an app that its task functions use."""

    on_submit: Callable[[Submit], Submit | None] | None

    @property
    def client(self) -> "SyncClient":
        """The blocking client."""
        ...

    @property
    def aclient(self) -> "Client":
        """The async client."""
        ...

    def check_queue(self, queue: str) -> None:
        """Logs a warning once if workers don't claim from the queue by default."""
        ...


class Options(TypedDict, total=False):
    """Per-task options; see Submit."""

    queue: str
    state: str
    priority: int
    not_before: datetime
    run: str
    after: Sequence[Task | str | UUID]
    before: Sequence[Task | str | UUID]
    if_part_fails: Literal["wait", "cancel", "run"]
    unique_key: str
    unique_mode: Literal["keep", "replace", "debounce"]
    shares_key: bool
    uuid: str | UUID
    metadata: Mapping[str, str]
    max_attempts: int
    retry_backoff: RetryBackoff | None
    keep_result: bool
    expires_in: timedelta | None
    costs: cost_units.Costs


class TaskFunction(Generic[P, R]):
    """A function whose calls can be submitted as tasks. Calling it directly runs it locally, like any function."""

    def __init__(
        self,
        app: Home,
        function: Callable[P, R],
        name: str,
        aliases: Sequence[str],
        unique: str | Callable[..., str],
        labels: Labels,
        options: Submit,
        costs: cost_units.Costs | None = None,
    ) -> None:
        functools.update_wrapper(self, function)
        self.name = _checked_name(function, name)
        self.aliases = _texts("aliases", aliases)
        self.function = function
        self.arguments = Arguments(function, self.name)
        self.time_limit: timedelta | None = None
        self._inherits_time_limit = True
        self.handles_cancel: HandlesCancel = False
        self.shares_key = False
        self.returned = ReturnValueCodec(lambda: return_type(function), self.name)
        self.is_coroutine = isinstance(self, CoroutineFunction)
        self._app = app
        self._unique = unique
        self._labels = _labels(labels)
        self._delay = timedelta(0)
        self._is_elsewhere = False
        self._options = options
        self._costs = self._estimate(costs or {})
        # Validate the options now, so that errors point to the task's definition.
        wire.submit(options, VALUES)
        keys = [] if callable(unique) else [part[1] for part in string.Formatter().parse(unique) if part[1]]
        wanted = {key.split(".")[0].split("[")[0] for key in keys}.union(*(names for names, _ in self._labels.values()))
        if unknown := wanted - set(self.arguments.names):
            raise ValueError(
                f"{self.name} has no argument {', '.join(sorted(unknown))}, referenced by `labels` or `unique`"
            )

    @property
    def queue(self) -> str:
        """The queue to which its tasks are submitted."""
        return self._options.queue

    @property
    def state(self) -> str:
        """The state in which its tasks are submitted, and whose tasks it handles. Empty for the default state."""
        return self._options.current_state

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R:
        """Calls the function."""
        return self.function(*args, **kwargs)

    def __repr__(self) -> str:
        return f"<task {self.name} of {self._app}>"

    def __reduce__(self) -> str:
        # Pickle by name, as for any function: other processes look it up in its module.
        return str(vars(self)["__qualname__"])

    def submit(self, *args: P.args, **kwargs: P.kwargs) -> Task:
        """Submits a task that calls the function with these arguments."""
        return self._app.client.submit(self.task(*args, **kwargs))

    async def asubmit(self, *args: P.args, **kwargs: P.kwargs) -> Task:
        """The async version of `submit`."""
        return await self._app.aclient.submit(self.task(*args, **kwargs))

    def task(self, *args: P.args, **kwargs: P.kwargs) -> Submit:
        """Builds the task without submitting it. Pass it to `gather`, `submit_many` or `every`, call its `row`, or
        return it from a task function as the next task.
        """
        if self._is_elsewhere:
            self._app.check_queue(self._options.queue)
        given = self.arguments.bind(args, kwargs)
        payload = self.arguments.encode(given)
        known = {**self.arguments.defaults, **given}
        key = self._unique(*args, **kwargs) if callable(self._unique) else self._unique.format(**known)
        metadata = {}
        for label, (names, make) in self._labels.items():
            metadata[label] = _label(make(*(known[name] for name in names)))
        metadata.update(self._options.metadata)
        metadata[FUNCTION] = self.name
        tracing.scope().unsubmitted = self.name
        not_before = datetime.now(timezone.utc) + self._delay if self._delay else self._options.not_before
        key = key or self._options.unique_key
        if key and (self.shares_key or self.aliases):
            metadata.setdefault(SHARED_KEY, ",".join(("*", *self.aliases) if self.shares_key else self.aliases))
        if self._options.unique_mode != "keep":
            self._check_unique_mode(bool(key or self._unique), not_before is not None)
        built = self._options._for_call(payload, metadata, self._costs.of(known), key, not_before)
        if self._app.on_submit is None or (replacement := self._app.on_submit(built)) is None:
            return built
        if not isinstance(replacement, Submit):
            raise TypeError(f"on_submit: must return a Submit or None, got {replacement!r}")
        return replacement

    def _check_unique_mode(self, has_key: bool, has_delay: bool) -> None:
        mode = self._options.unique_mode
        if self._app.on_submit is not None:
            # The hook may add what is missing.
            return
        if not has_key:
            warn_once(f'{self.name}: unique_mode="{mode}" has no effect without `unique`')
        elif mode == "debounce" and not has_delay:
            warn_once(f'{self.name}: unique_mode="debounce" needs a delay; submit with {self.name}.using(delay=…)')

    def has_keys_of(self, other: "TaskFunction[Any, Any]") -> bool:
        """Whether two functions can be seen to build the same unique keys for the same queue."""
        if not self._unique or self.queue != other.queue or self.shares_key or other.shares_key:
            return False
        if callable(self._unique) or callable(other._unique):
            return self._unique == other._unique
        return _pattern(self._unique) == _pattern(other._unique)

    def signal(self, arguments: Mapping[str, Any], name: str, value: Any = None) -> bool:
        """Sends a signal to the live task whose `unique` key these arguments give. See `Client.signal`."""
        return self._app.client.signal(self._key_of(arguments), name, value)

    async def asignal(self, arguments: Mapping[str, Any], name: str, value: Any = None) -> bool:
        """The async version of `signal`."""
        return await self._app.aclient.signal(self._key_of(arguments), name, value)

    def send(
        self,
        arguments: Mapping[str, Any],
        topic: str,
        value: Any = None,
        *,
        submit: bool = False,
        idempotency_key: str | None = None,
    ) -> Receipt:
        """Sends a message to the live task whose `unique` key these arguments give. If there is none, `submit`
        submits a task with these arguments. See `Client.send`.
        """
        return self._app.client.send(
            self._message_target(arguments, submit), topic, value, idempotency_key=idempotency_key
        )

    async def asend(
        self,
        arguments: Mapping[str, Any],
        topic: str,
        value: Any = None,
        *,
        submit: bool = False,
        idempotency_key: str | None = None,
    ) -> Receipt:
        """The async version of `send`."""
        return await self._app.aclient.send(
            self._message_target(arguments, submit), topic, value, idempotency_key=idempotency_key
        )

    def value(
        self,
        arguments: Mapping[str, Any],
        name: str,
        kind: Any = Any,
        *,
        timeout: timedelta | None = None,
        prefix: bool = False,
    ) -> Any:
        """Waits for a value of the task whose `unique` key these arguments give. See `Client.value`."""
        return self._app.client.value(self._key_of(arguments), name, kind, timeout=timeout, prefix=prefix)

    async def avalue(
        self,
        arguments: Mapping[str, Any],
        name: str,
        kind: Any = Any,
        *,
        timeout: timedelta | None = None,
        prefix: bool = False,
    ) -> Any:
        """The async version of `value`."""
        return await self._app.aclient.value(self._key_of(arguments), name, kind, timeout=timeout, prefix=prefix)

    def cancel(self, arguments: Mapping[str, Any], *, force: bool = False) -> Task | None:
        """Cancels the live task whose `unique` key these arguments give. See `Client.cancel`."""
        return self._app.client.cancel(self._key_of(arguments), force=force)

    async def acancel(self, arguments: Mapping[str, Any], *, force: bool = False) -> Task | None:
        """The async version of `cancel`."""
        return await self._app.aclient.cancel(self._key_of(arguments), force=force)

    def _message_target(self, arguments: Mapping[str, Any], submit: bool) -> tuple[str, str] | Submit:
        key = self._key_of(arguments)
        return cast(Callable[..., Submit], self.task)(**arguments) if submit else key

    def _key_of(self, arguments: Mapping[str, Any]) -> tuple[str, str]:
        if callable(self._unique):
            return self.queue, self._unique(**arguments)
        try:
            key = self._unique.format(**{**self.arguments.defaults, **arguments}) or self._options.unique_key
        except KeyError as missing:
            raise TypeError(f"{self.name}: its unique key needs the argument {missing}") from None
        if not key:
            raise TypeError(
                f"{self.name} has no `unique` key; identify the task by its uuid, as in app.signal(task, …)"
            )
        return self.queue, key

    def using(self, *, delay: timedelta | None = None, **options: "Unpack[Options]") -> "TaskFunction[P, R]":
        """Returns a copy of the function with different task options: fields of Submit, such as priority, run or after.

        With `delay`, a task can't be claimed until that duration has elapsed. `costs` replaces the function's own.
        `state` is the state in which the task is submitted.
        """
        other = copy.copy(self)
        if "costs" in options:
            other._costs = self._estimate(options.pop("costs"))
        other.shares_key = options.pop("shares_key", self.shares_key)
        if delay is not None:
            other._delay = delay
        other._is_elsewhere = "queue" in options or self._is_elsewhere
        fields = {"current_state" if name == "state" else name: value for name, value in options.items()}
        other._options = replace(self._options, **cast(Any, fields))
        if "unique_key" in options:
            other._unique = ""
        return other

    def _estimate(self, costs: cost_units.Costs) -> cost_units.Estimate:
        """Validates `costs` before any task is submitted."""
        if not callable(costs):
            cost_units.check("costs", costs)
        estimate = cost_units.Estimate(costs)
        if unknown := estimate.needs - set(self.arguments.names):
            raise ValueError(f"{self.name} has no argument {', '.join(sorted(unknown))}, referenced by `costs`")
        return estimate

    # The default copy uses `__reduce__`, which would return the original function.
    def __copy__(self) -> "TaskFunction[P, R]":
        other = object.__new__(type(self))
        other.__dict__.update(self.__dict__)
        return other


class CoroutineFunction(TaskFunction[P, R]):
    """An async task function. Its `__call__` is async, so that introspection recognizes it as a coroutine function."""

    async def __call__(self, *args: P.args, **kwargs: P.kwargs) -> Any:  # type: ignore[override]
        """Calls the function."""
        return await cast(Any, self.function(*args, **kwargs))


def kind_of(function: Callable[..., Any]) -> type[TaskFunction[..., Any]]:
    """Returns the TaskFunction class that wraps this kind of function."""
    if not callable(function):
        raise TypeError(
            f"@app.task must decorate a function, and takes only keyword options, as in @app.task(queue={function!r})"
        )
    # Most synchronous wrappers of a coroutine function return its coroutine, and may rely on the running loop.
    deciding = inspect.unwrap(function, stop=lambda each: is_async(each) or _runs_event_loop(each))
    return CoroutineFunction if is_async(deciding) else TaskFunction


def _runs_event_loop(wrapper: Callable[..., Any]) -> bool:
    names = set(getattr(getattr(wrapper, "__code__", None), "co_names", ()))
    # It starts a loop only if none is running.
    if "get_running_loop" in names:
        return False
    if "run" in names and getattr(wrapper, "__globals__", {}).get("run") is asyncio.run:
        return True
    is_runner = "run" in names and not names.isdisjoint({"asyncio", "anyio", "trio", "uvloop"})
    return is_runner or not names.isdisjoint({"run_until_complete", "async_to_sync", "AsyncToSync"})


def _pattern(template: str) -> str:
    """A key template without the names of its arguments."""
    return "".join(text + "{}" * (name is not None) for text, name, _, _ in string.Formatter().parse(template))


def is_same(one: Callable[..., Any], other: Callable[..., Any]) -> bool:
    """Whether one function is a redefinition of the other, as after a module reload."""
    places = [(function.__module__, function.__qualname__) for function in (one, other)]
    return places[0] == places[1] and "<" not in one.__qualname__


def _checked_name(function: Callable[..., Any], name: str) -> str:
    name = name or getattr(function, "__name__", "")
    if not name:
        raise TypeError(f"{function!r} has no name; specify one, as in @app.task(name=…)")
    inner = inspect.unwrap(function)
    if inspect.isgeneratorfunction(inner) or inspect.isasyncgenfunction(inner):
        raise TypeError(f"{name}: a task function must not be a generator, because its body would never run")
    if "." in getattr(inner, "__qualname__", "").rpartition("<locals>.")[2]:
        raise TypeError(f"{name}: a method cannot be a task, because the worker would have no instance; use a function")
    return name


def _labels(given: Labels) -> dict[str, tuple[Sequence[str], Callable[..., object]]]:
    """Maps each label to the names of its arguments and the function that computes it."""
    if isinstance(given, Mapping):
        return {label: (tuple(inspect.signature(make).parameters), make) for label, make in given.items()}
    return {name: ((name,), _label) for name in _texts("labels", given)}


def _label(value: object) -> str:
    """Converts a value to a string. An enum member is represented by its value, as in JSON."""
    return str(value.value if isinstance(value, Enum) else value)


def _texts(name: str, given: Sequence[str]) -> tuple[str, ...]:
    if isinstance(given, str):
        raise TypeError(f"{name}: must be a list, as in [{given!r}]")
    return tuple(given)
