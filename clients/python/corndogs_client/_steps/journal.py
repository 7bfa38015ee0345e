"""One attempt's view of its task's named values: which steps are running, and when the task may suspend.

The coroutines here serve threads too. With `blocks`, they never yield to an event loop, but block instead.
"""

import asyncio
import threading
from collections.abc import Awaitable, Callable, Iterable, Sequence
from concurrent.futures import Future
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any, Protocol, TypeVar

from .._proto import corndogs_pb2 as pb
from .._proto.steps_pb2 import Step
from .._runtime import thread_context, tracing
from ..codec import Codec
from ..errors import StepError, Suspended

T = TypeVar("T")

_MAX_NAME_BYTES = 255
_MAX_VALUE_BYTES = 256 << 10
# How often a wait yields to the event loop before it suspends, so that sibling coroutines can start their steps.
_SETTLE_TURNS = 10

running_step: ContextVar[tuple["Journal", str] | None] = ContextVar("corndogs_step", default=None)
thread_context.inherited_variables.append(running_step)


class Store(Protocol):
    """The storage of a task's values. Any thread may call it; a future fails with Suspended to end the attempt."""

    def save(self, name: str, value: bytes) -> "Future[Sequence[Step]]":
        """Saves a step. The result contains the stored one."""
        ...

    def suspend(self, waits: Sequence[pb.Wait], for_all: bool) -> "Future[Sequence[Step]]":
        """Suspends the task, unless its condition already holds. The result then contains the awaited values."""
        ...


@dataclass(eq=False)
class _Condition:
    waits: Sequence[pb.Wait]
    for_all: bool


class Journal:
    """Runs steps and waits against a store. Thread-safe."""

    def __init__(self, store: Store, codec: Codec[Any], saved: Iterable[Step] = ()) -> None:
        self.codec = codec
        """Encodes the payloads of children, and decodes their results."""
        self.values = {step.name: step for step in saved}
        self.has_saved = False
        self.interruption: Suspended | None = None
        """Set once the handler was told to unwind. Whatever it returns or raises afterwards is ignored."""
        self._store = store
        self._lock = threading.RLock()
        self._names: set[str] = set()
        self._running: dict[Future[None], int] = {}
        """The end of each running step, and its thread."""
        self._conditions: list[_Condition] = []
        self._suspension: Future[None] | None = None
        self._is_closed = False

    def reserve(self, name: str) -> None:
        """Raises StepError if the name is invalid, or was already used in this attempt."""
        if not isinstance(name, str) or not 0 < len(name.encode(errors="replace")) <= _MAX_NAME_BYTES:
            raise StepError(f"a step's name must be a string of 1 to {_MAX_NAME_BYTES} bytes, got {name!r}")
        with self._lock:
            self._check_open()
            if name in self._names:
                raise StepError(f'the step name {name!r} is used twice; in a loop, number it, as in f"page-{{n}}"')
            self._names.add(name)

    def close(self) -> None:
        """Prevents further steps and waits. Running steps are still saved."""
        self._is_closed = True

    async def drain(self) -> None:
        """Closes the journal, and waits until the running steps are saved."""
        self.close()
        for ended in list(self._running):
            await _result(ended, blocks=False)

    async def step(self, name: str, produce: Callable[[], Awaitable[bytes]], blocks: bool) -> Step:
        """Returns the value of a reserved name. If there is none, produces and saves it first."""
        if name in self.values:
            return self.values[name]
        ended: Future[None] = Future()
        while (suspension := self._begin_step(ended)) is not None:
            await _result(suspension, blocks)
        token = running_step.set((self, name))
        try:
            with tracing.span(f"step {name}"):
                value = await produce()
                if len(value) > _MAX_VALUE_BYTES:
                    raise StepError(f"step {name!r}: a value may have at most 256 KiB, got {len(value)} bytes")
                await _result(self._recorded(self._store.save(name, value)), blocks)
        except Exception:
            # Nothing was saved, so the handler may try the step again.
            self._names.discard(name)
            raise
        finally:
            running_step.reset(token)
            with self._lock:
                del self._running[ended]
            ended.set_result(None)
        if self.interruption is not None:
            raise self.interruption
        self.has_saved = True
        return self.values[name]

    async def wait(self, waits: Sequence[pb.Wait], for_all: bool, blocks: bool) -> None:
        """Returns once any or all of the names have a value. Raises Suspended if they don't yet."""
        if (inside := running_step.get()) is not None and inside[0] is self:
            raise StepError(f"cannot wait for {waits[0].name!r} inside the step {inside[1]!r}; wait between steps")
        condition = _Condition(waits, for_all)
        with self._lock:
            self._conditions.append(condition)
        try:
            while not self._holds(condition):
                for _ in range(0 if blocks else _SETTLE_TURNS):
                    await asyncio.sleep(0)
                if (event := self._next_event(condition, blocks)) is not None:
                    await _result(event, blocks)
        finally:
            with self._lock:
                self._conditions.remove(condition)

    def _holds(self, condition: _Condition) -> bool:
        return (all if condition.for_all else any)(wait.name in self.values for wait in condition.waits)

    def _check_open(self) -> None:
        if self._is_closed and self.interruption is None:
            self.interruption = Suspended("the attempt was cancelled or has ended")
        if self.interruption is not None:
            raise self.interruption

    def _pending_suspension(self) -> "Future[None] | None":
        # In this order: a suspension records its interruption before it is done.
        pending = None if self._suspension is None or self._suspension.done() else self._suspension
        self._check_open()
        return pending

    def _begin_step(self, ended: "Future[None]") -> "Future[None] | None":
        """Registers a running step, or returns the suspension whose response must arrive first."""
        with self._lock:
            if (suspension := self._pending_suspension()) is None:
                self._running[ended] = threading.get_ident()
            return suspension

    def _next_event(self, condition: _Condition, blocks: bool) -> "Future[None] | None":
        """Returns the end of a running step or, if there is none, the suspension for all current waits."""
        with self._lock:
            if blocks and threading.get_ident() in self._running.values():
                raise StepError("a blocking wait would stop this event loop's steps; use await_, asleep or acall")
            if event := self._pending_suspension() or next(iter(self._running), None):
                return event
            if self._holds(condition):
                return None
            unmet = [each for each in self._conditions if not self._holds(each)]
            waits = {wait.name: wait for each in unmet for wait in each.waits if wait.name not in self.values}
            for_all = len(unmet) == 1 and condition.for_all
            self._suspension = self._recorded(self._store.suspend(list(waits.values()), for_all))
            return self._suspension

    def _recorded(self, call: "Future[Sequence[Step]]") -> "Future[None]":
        """Records the store's response, even if the caller is cancelled in the meantime."""
        recorded: Future[None] = Future()

        def record(_: object) -> None:
            try:
                with self._lock:
                    self.values.update({step.name: step for step in call.result()})
            except Suspended as interruption:
                self.interruption = interruption
            except Exception as error:
                recorded.set_exception(error)
                return
            recorded.set_result(None)

        call.add_done_callback(record)
        return recorded


async def _result(future: "Future[T]", blocks: bool) -> T:
    return future.result() if blocks or future.done() else await asyncio.shield(asyncio.wrap_future(future))
