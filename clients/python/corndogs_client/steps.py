"""Durable steps: the methods of a job that save values and suspend the task."""

from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import contextmanager
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar, cast, overload

from ._proto.steps_pb2 import SaveStepRequest, Step
from ._runtime.cancellation import running_step
from ._runtime.event_loops import run_blocking
from ._steps import step_values, turns
from ._steps.journal import Journal, deferring_cancel
from ._steps.step_run import RetryPolicy, StepRun
from ._steps.waits import NO_DEFAULT, Alternative, Child, Message, Signal, Sleep, Waits, Winner
from .errors import Canceled, StepError
from .model import Submit, Task

__all__ = ["Child", "Message", "Retrying", "Signal", "Sleep", "Steps", "Winner"]

P = ParamSpec("P")
R = TypeVar("R")
D = TypeVar("D")


class Retrying:
    """Runs steps with a retry policy. See `Job.retrying`."""

    def __init__(self, journal: Journal, policy: RetryPolicy, timeout_s: float | None = None) -> None:
        self._run = partial(StepRun, journal, policy=policy, timeout_s=timeout_s)

    def step(self, name: str, function: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> R:
        """Like `Job.step`, but retries the function, and raises StepFailed after its last attempt."""
        return cast(R, run_blocking(self._run(name, partial(function, *args, **kwargs), blocks=True).value()))

    @overload
    async def astep(
        self, name: str, function: Callable[P, Awaitable[R]], /, *args: P.args, **kwargs: P.kwargs
    ) -> R: ...
    @overload
    async def astep(self, name: str, function: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> R: ...
    async def astep(self, name: str, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """The async version of `step`."""
        return await self._run(name, partial(function, *args, **kwargs), blocks=False).value()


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
        return f"{self.task.uuid}/{step.name}"

    def step(self, name: str, function: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> R:
        """Calls the function and saves its value, unless `name` already has one.

        The value is decoded as the function's return annotation, in the first attempt too. An exception saves nothing.
        A step is at-least-once: it runs again if the worker crashes before the value is saved.
        """
        return cast(
            R, run_blocking(StepRun(self._journal(), name, partial(function, *args, **kwargs), blocks=True).value())
        )

    @overload
    async def astep(
        self, name: str, function: Callable[P, Awaitable[R]], /, *args: P.args, **kwargs: P.kwargs
    ) -> R: ...
    @overload
    async def astep(self, name: str, function: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> R: ...
    async def astep(self, name: str, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """The async version of `step`. An ordinary function runs in a thread."""
        return await StepRun(self._journal(), name, partial(function, *args, **kwargs), blocks=False).value()

    @overload
    def wait(self, name: str, kind: type[R], *, timeout: timedelta | None = None) -> R: ...
    @overload
    def wait(self, name: str, kind: type[R], *, timeout: timedelta, default: D) -> R | D: ...
    @overload
    def wait(self, name: str, kind: object = ..., *, timeout: timedelta | None = None, default: Any = ...) -> Any: ...
    def wait(self, name: str, kind: Any = Any, *, timeout: timedelta | None = None, default: Any = NO_DEFAULT) -> Any:
        """Returns the value of the signal `name`. After `timeout`, returns `default` or raises WaitTimeout."""
        return run_blocking(self._waits(blocks=True).one(Signal(name, kind), timeout, default))

    @overload
    async def await_(self, name: str, kind: type[R], *, timeout: timedelta | None = None) -> R: ...
    @overload
    async def await_(self, name: str, kind: type[R], *, timeout: timedelta, default: D) -> R | D: ...
    @overload
    async def await_(
        self, name: str, kind: object = ..., *, timeout: timedelta | None = None, default: Any = ...
    ) -> Any: ...
    async def await_(
        self, name: str, kind: Any = Any, *, timeout: timedelta | None = None, default: Any = NO_DEFAULT
    ) -> Any:
        """The async version of `wait`."""
        return await self._waits(blocks=False).one(Signal(name, kind), timeout, default)

    def sleep(self, name: str, duration: timedelta) -> None:
        """Suspends the task for a duration, which starts the first time that the handler gets here."""
        run_blocking(self._waits(blocks=True).one(Sleep(name, duration)))

    async def asleep(self, name: str, duration: timedelta) -> None:
        """The async version of `sleep`."""
        await self._waits(blocks=False).one(Sleep(name, duration))

    def call(self, name: str, task: Submit, *, timeout: timedelta | None = None) -> Any:
        """Submits a child task once, and returns its result, decoded as its function's return annotation.

        Raises ChildFailed if the child is dead, canceled or expired, its subclass ChildResultMissing if the result was
        not stored, and WaitTimeout after `timeout`.
        """
        return run_blocking(self._waits(blocks=True).one(Child(name, task), timeout))

    async def acall(self, name: str, task: Submit, *, timeout: timedelta | None = None) -> Any:
        """The async version of `call`."""
        return await self._waits(blocks=False).one(Child(name, task), timeout)

    def call_all(self, name: str, tasks: Iterable[Submit]) -> list[Any]:
        """Submits child tasks named `NAME/0`, `NAME/1` and so on, and returns their results in that order.

        Once all have ended, raises ChildFailed for the first that did not complete, with the `outcomes` of all.
        """
        return run_blocking(self._waits(blocks=True).call_all(name, tasks))

    async def acall_all(self, name: str, tasks: Iterable[Submit]) -> list[Any]:
        """The async version of `call_all`."""
        return await self._waits(blocks=False).call_all(name, tasks)

    def first(self, name: str, *alternatives: Alternative) -> Winner:
        """Waits for any of the alternatives, and saves the winner under `name`. The others can be awaited again."""
        return run_blocking(self._waits(blocks=True).first(name, alternatives))

    async def afirst(self, name: str, *alternatives: Alternative) -> Winner:
        """The async version of `first`."""
        return await self._waits(blocks=False).first(name, alternatives)

    def start(self, name: str, task: Submit) -> Child:
        """Submits a child task once, without waiting. Pass the result to `first`, or its name and task to `call`."""
        return run_blocking(self._waits(blocks=True).start(Child(name, task)))

    async def astart(self, name: str, task: Submit) -> Child:
        """The async version of `start`."""
        return await self._waits(blocks=False).start(Child(name, task))

    def cancel_child(self, name: str) -> bool:
        """Cancels a child task, and waits for its end. Returns False if it has completed nevertheless."""
        return run_blocking(self._waits(blocks=True).cancel_child(name))

    async def acancel_child(self, name: str) -> bool:
        """The async version of `cancel_child`."""
        return await self._waits(blocks=False).cancel_child(name)

    @overload
    def receive(self, name: str, topic: str, kind: type[R], *, timeout: timedelta | None = None) -> R: ...
    @overload
    def receive(self, name: str, topic: str, kind: type[R], *, timeout: timedelta, default: D) -> R | D: ...
    @overload
    def receive(
        self, name: str, topic: str, kind: object = ..., *, timeout: timedelta | None = None, default: Any = ...
    ) -> Any: ...
    def receive(
        self, name: str, topic: str, kind: Any = Any, *, timeout: timedelta | None = None, default: Any = NO_DEFAULT
    ) -> Any:
        """Takes the next message of a topic from the inbox, and saves it under `name`. The rest is as in `wait`."""
        return run_blocking(self._waits(blocks=True).one(Message(name, topic, kind), timeout, default))

    @overload
    async def areceive(self, name: str, topic: str, kind: type[R], *, timeout: timedelta | None = None) -> R: ...
    @overload
    async def areceive(self, name: str, topic: str, kind: type[R], *, timeout: timedelta, default: D) -> R | D: ...
    @overload
    async def areceive(
        self, name: str, topic: str, kind: object = ..., *, timeout: timedelta | None = None, default: Any = ...
    ) -> Any: ...
    async def areceive(
        self, name: str, topic: str, kind: Any = Any, *, timeout: timedelta | None = None, default: Any = NO_DEFAULT
    ) -> Any:
        """The async version of `receive`."""
        return await self._waits(blocks=False).one(Message(name, topic, kind), timeout, default)

    def reply(self, name: str, value: Any) -> None:
        """Replies to the message that was received as `name`. The reply is saved as `NAME/reply`."""
        run_blocking(self._publish(f"{name}/reply", value, self._message_id(name), blocks=True))

    async def areply(self, name: str, value: Any) -> None:
        """The async version of `reply`."""
        await self._publish(f"{name}/reply", value, self._message_id(name), blocks=False)

    def publish(self, name: str, value: Any) -> None:
        """Saves a value for `App.value`. Like a result, it stays readable after the task has finished."""
        run_blocking(self._publish(name, value, "", blocks=True))

    async def apublish(self, name: str, value: Any) -> None:
        """The async version of `publish`."""
        await self._publish(name, value, "", blocks=False)

    def patched(self, name: str) -> bool:
        """Returns False if the task passed this point before the call was added to the code. The result is saved."""
        return run_blocking(self._patched(name, blocks=True))

    async def apatched(self, name: str) -> bool:
        """The async version of `patched`."""
        return await self._patched(name, blocks=False)

    @contextmanager
    def uncancelable(self) -> Iterator[None]:
        """Lets the block's steps and waits run although the task is canceled. Put compensations and cleanup in it."""
        journal = self._journal()
        journal.cancel_state.has_compensated |= journal.cancel_state.was_raised
        token = deferring_cancel.set(journal)
        try:
            yield
        finally:
            deferring_cancel.reset(token)

    def _waits(self, blocks: bool) -> Waits:
        return Waits(self._journal(), blocks)

    def _message_id(self, name: str) -> str:
        step = self._journal().values.get(name)
        if step is None or step.source != "message":
            raise StepError(f"cannot reply to {name!r}: no message was received under that name")
        return step.message_id

    async def _publish(self, name: str, value: Any, reply_to: str, blocks: bool) -> None:
        journal = self._journal()
        journal.reserve(name)
        data = step_values.encode_for_clients(name, value)
        request = SaveStepRequest(name=name, value=data, is_published=not reply_to, reply_to=reply_to)
        step_values.written_by(self.task.uuid, await _write(journal, request, blocks), "worker")

    async def _patched(self, name: str, blocks: bool) -> bool:
        journal = self._journal()
        request = SaveStepRequest(name=name, value=b"false" if journal.names.is_replaying else b"true", is_marker=True)
        return bool(step_values.decode_saved(self.task.uuid, await _write(journal, request, blocks), bool))


async def _write(journal: Journal, request: SaveStepRequest, blocks: bool) -> Step:
    async with turns.InProgress(journal, [request.name], blocks) as own:
        request.order = journal.step_order()
        step = await journal.write(request, blocks)
        # Such a patch was saved later than the values that follow it in the code.
        if not (request.is_marker and step.value == b"false"):
            await turns.take(journal, own)
        if step.source == "canceled" and journal.attempt.handles_cancel and not request.is_marker:
            await turns.raise_canceled(journal, own, Canceled())
        return step
