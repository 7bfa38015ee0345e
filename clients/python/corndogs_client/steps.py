"""Durable steps: the methods of a job that save values and suspend the task."""

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple, ParamSpec, TypeVar, cast, overload

from ._proto import corndogs_pb2 as pb
from ._proto.steps_pb2 import Step
from ._protocol import scalars, wire
from ._runtime.event_loops import run_blocking
from ._steps import step_values
from ._steps.journal import Journal, running_step
from .errors import ChildFailed, StepError, WaitTimeout
from .model import Submit, Task

P = ParamSpec("P")
R = TypeVar("R")
D = TypeVar("D")

_NO_DEFAULT: Any = object()


@dataclass(frozen=True, slots=True)
class Signal:
    """An alternative of `Job.first`: a signal whose value has the type `kind`."""

    name: str
    kind: Any = Any


@dataclass(frozen=True, slots=True)
class Sleep:
    """An alternative of `Job.first`: a timer, whose value is None."""

    name: str
    duration: timedelta


@dataclass(frozen=True, slots=True)
class Child:
    """An alternative of `Job.first`: a child task, whose value is its result."""

    name: str
    task: Submit


class Winner(NamedTuple):
    """The alternative of `Job.first` that ended first."""

    name: str
    value: Any


class Steps:
    """The durable steps of a Job. The handler always runs from the top, and a name that has a value returns it.

    A name can be used once per task. Methods that wait raise Suspended to unwind the handler, which runs again when the
    wait has ended. Durations are rounded up to whole seconds.
    """

    __slots__ = ()

    if TYPE_CHECKING:
        task: Task

        def _journal(self) -> Journal: ...

    @property
    def step_key(self) -> str:
        """An idempotency key for the running step, which is the same in every attempt."""
        if (step := running_step.get()) is None:
            raise StepError("step_key is available only inside a step's function")
        return f"{self.task.uuid}/{step[1]}"

    def step(self, name: str, function: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> R:
        """Calls the function and saves its value, unless `name` already has one.

        The value is decoded as the function's return annotation, in the first attempt too. An exception saves nothing.
        A step is at-least-once: it runs again if the worker crashes before the value is saved.
        """
        return cast(R, run_blocking(self._step(name, partial(function, *args, **kwargs), blocks=True)))

    @overload
    async def astep(
        self, name: str, function: Callable[P, Awaitable[R]], /, *args: P.args, **kwargs: P.kwargs
    ) -> R: ...
    @overload
    async def astep(self, name: str, function: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> R: ...
    async def astep(self, name: str, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """The async version of `step`. An ordinary function runs in a thread."""
        return await self._step(name, partial(function, *args, **kwargs), blocks=False)

    @overload
    def wait(self, name: str, kind: type[R], *, timeout: timedelta | None = None) -> R: ...
    @overload
    def wait(self, name: str, kind: type[R], *, timeout: timedelta, default: D) -> R | D: ...
    @overload
    def wait(self, name: str, kind: object = ..., *, timeout: timedelta | None = None, default: Any = ...) -> Any: ...
    def wait(self, name: str, kind: Any = Any, *, timeout: timedelta | None = None, default: Any = _NO_DEFAULT) -> Any:
        """Returns the value of the signal `name`. After `timeout`, returns `default` or raises WaitTimeout."""
        return run_blocking(self._wait(Signal(name, kind), timeout, default, blocks=True))

    @overload
    async def await_(self, name: str, kind: type[R], *, timeout: timedelta | None = None) -> R: ...
    @overload
    async def await_(self, name: str, kind: type[R], *, timeout: timedelta, default: D) -> R | D: ...
    @overload
    async def await_(
        self, name: str, kind: object = ..., *, timeout: timedelta | None = None, default: Any = ...
    ) -> Any: ...
    async def await_(
        self, name: str, kind: Any = Any, *, timeout: timedelta | None = None, default: Any = _NO_DEFAULT
    ) -> Any:
        """The async version of `wait`."""
        return await self._wait(Signal(name, kind), timeout, default, blocks=False)

    def sleep(self, name: str, duration: timedelta) -> None:
        """Suspends the task for a duration, which starts the first time that the handler gets here."""
        run_blocking(self._wait(Sleep(name, duration), None, None, blocks=True))

    async def asleep(self, name: str, duration: timedelta) -> None:
        """The async version of `sleep`."""
        await self._wait(Sleep(name, duration), None, None, blocks=False)

    def call(self, name: str, task: Submit, *, timeout: timedelta | None = None) -> Any:
        """Submits a child task once, and returns its result, decoded as its function's return annotation.

        Raises ChildFailed if the child is dead, canceled or expired, and WaitTimeout after `timeout`.
        """
        return run_blocking(self._wait(Child(name, task), timeout, _NO_DEFAULT, blocks=True))

    async def acall(self, name: str, task: Submit, *, timeout: timedelta | None = None) -> Any:
        """The async version of `call`."""
        return await self._wait(Child(name, task), timeout, _NO_DEFAULT, blocks=False)

    def call_all(self, name: str, tasks: Iterable[Submit]) -> list[Any]:
        """Submits child tasks named `NAME/0`, `NAME/1` and so on, and returns their results in that order.

        Once all have ended, raises ChildFailed for the first that did not complete.
        """
        return run_blocking(self._call_all(name, tasks, blocks=True))

    async def acall_all(self, name: str, tasks: Iterable[Submit]) -> list[Any]:
        """The async version of `call_all`."""
        return await self._call_all(name, tasks, blocks=False)

    def first(self, name: str, *alternatives: Signal | Sleep | Child) -> Winner:
        """Waits for any of the alternatives, and saves the winner under `name`. The others can be awaited again."""
        return run_blocking(self._first(name, alternatives, blocks=True))

    async def afirst(self, name: str, *alternatives: Signal | Sleep | Child) -> Winner:
        """The async version of `first`."""
        return await self._first(name, alternatives, blocks=False)

    async def _step(self, name: str, call: Callable[[], Any], blocks: bool) -> Any:
        journal, kind = self._journal(), step_values.type_of(call)
        journal.reserve(name)

        async def produce() -> bytes:
            value = call() if blocks or inspect.iscoroutinefunction(call) else await asyncio.to_thread(call)
            if blocks and inspect.iscoroutine(value):
                value.close()
                raise StepError(f"step {name!r}: the function is async; use `await job.astep(…)`")
            return step_values.encode(name, kind, await value if inspect.isawaitable(value) else value)

        return self._saved_value(await journal.step(name, produce, blocks), kind)

    def _saved_value(self, step: Step, kind: Any) -> Any:
        return step_values.decode(self.task.uuid, step_values.written_by(self.task.uuid, step, "worker"), kind)

    async def _wait(self, event: Signal | Sleep | Child, timeout: timedelta | None, default: Any, blocks: bool) -> Any:
        journal = self._journal()
        journal.reserve(event.name)
        request = _request(journal, event, timeout)
        if isinstance(event, Sleep) and event.duration <= timedelta(0):
            return None
        await journal.wait([request], False, blocks)
        try:
            return self._value(journal, event)
        except WaitTimeout:
            if default is _NO_DEFAULT:
                raise
            return default

    async def _call_all(self, name: str, tasks: Iterable[Submit], blocks: bool) -> list[Any]:
        journal = self._journal()
        children = [Child(f"{name}/{number}", task) for number, task in enumerate(tasks)]
        for each in (name, *(child.name for child in children)):
            journal.reserve(each)
        if children:
            await journal.wait([_request(journal, child) for child in children], True, blocks)
        return [self._value(journal, child) for child in children]

    async def _first(self, name: str, alternatives: tuple[Signal | Sleep | Child, ...], blocks: bool) -> Winner:
        journal = self._journal()
        journal.reserve(name)
        requests = [_request(journal, each) for each in alternatives]
        by_name = {each.name: each for each in alternatives}
        if not by_name or len({name, *by_name}) <= len(alternatives):
            raise StepError(f"first {name!r}: needs at least one alternative, and a different name for each")
        if name not in journal.values:
            await journal.wait(requests, False, blocks)

        async def earliest() -> bytes:
            ended = (step for step in list(journal.values.values()) if step.name in by_name)
            return step_values.encode(name, str, min(ended, key=lambda step: step.time).name)

        winner = self._saved_value(await journal.step(name, earliest, blocks), str)
        if winner not in by_name or winner not in journal.values:
            raise step_values.unusable(
                self.task.uuid, name, f"its winner, {winner!r}, is not an alternative that has ended"
            )
        if not isinstance(by_name[winner], Signal):
            # A timer or child that has ended would win every later race of a loop immediately.
            journal.reserve(winner)
        return Winner(winner, self._value(journal, by_name[winner]))

    def _value(self, journal: Journal, event: Signal | Sleep | Child) -> Any:
        source = "signal" if isinstance(event, Signal) else "child" if isinstance(event, Child) else "timeout"
        step = step_values.written_by(self.task.uuid, journal.values[event.name], source, "timeout")
        if isinstance(event, Sleep):
            return None
        if step.source == "child" and (step.child_outcome != "completed" or step.child_error):
            why = f": {step.child_error}" if step.child_error else ""
            message = f"the child task {event.name!r} ({step.child_uuid}) is {step.child_outcome}{why}"
            raise ChildFailed(message, step.child_uuid, step.child_outcome)
        if isinstance(event, Child) and step.value:
            return wire.result(step.value, journal.codec, event.task.metadata.get(wire.FUNCTION, ""))
        return step_values.decode(self.task.uuid, step, event.kind if isinstance(event, Signal) else Any)


def _request(journal: Journal, event: Signal | Sleep | Child, timeout: timedelta | None = None) -> pb.Wait:
    if not isinstance(event, Signal | Sleep | Child):
        raise TypeError(f"expected a Signal, Sleep or Child, got {event!r}")
    request = pb.Wait(name=event.name, is_sleep=isinstance(event, Sleep))
    span = event.duration if isinstance(event, Sleep) else timeout
    scalars.check_duration("duration" if request.is_sleep else "timeout", span)
    if span is not None:
        request.timeout = max(scalars.seconds(span), 1)
    if isinstance(event, Child):
        request.child.CopyFrom(wire.submit(event.task, journal.codec))
        request.child.keep_result = True
    return request
