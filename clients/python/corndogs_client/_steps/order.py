"""Decides which of a handler's concurrent operations returns next; see proto/step-order.md."""

import asyncio
import concurrent.futures
import heapq
import itertools
import math
import threading
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import timedelta

from .._proto import corndogs_pb2 as pb
from .._proto.steps_pb2 import STEP_ORDER_CONCURRENT, STEP_ORDER_SEQUENTIAL, Step
from .._runtime.event_loops import now
from .names import Names

Position = tuple[float, int]
"""The number at which an operation returns, and that of its value. They differ only for a cancellation."""

THREAD_TURN_S = 0.005
"""How long a thread may take from one operation to its next."""
_BRANCH_PATIENCE_S = 5.0
_START_PATIENCE_S = 0.02


@dataclass(eq=False)
class Operation:
    """One call of a job's method, until it returns to the handler."""

    names: Sequence[str]
    """Without any, it precedes all other operations."""
    task: "asyncio.Task[object] | None"
    """None if it blocks its thread."""
    needs_all: bool = True
    keeps_order: bool = True
    thread: int = field(default_factory=threading.get_ident)
    position: Position | None = None
    waits: Sequence[pb.Wait] = ()
    """What it is blocked on."""
    was_polled: bool = False
    _woken: "Future[None] | None" = None

    @property
    def blocks(self) -> bool:
        return self.task is None

    @property
    def is_held(self) -> bool:
        """Whether it has received the cancellation, which has yet to reach the other branches."""
        return self.position is not None and self.position[0] == math.inf

    def arm(self) -> "Future[None]":
        """Returns the next wakeup. This must precede the checks that the wakeup concerns."""
        self._woken = Future()
        return self._woken

    def wake(self) -> None:
        if (woken := self._woken) is not None and not woken.done():
            woken.set_result(None)

    async def sleep(self, event: "Future[None]", timeout_s: float | None = None) -> None:
        if self.blocks or event.done():
            concurrent.futures.wait([event], timeout_s)
        else:
            waiter = asyncio.get_running_loop().create_future()
            event.add_done_callback(lambda _: self._resolve(waiter))
            await asyncio.wait([waiter], timeout=timeout_s)
        if event.done():
            event.result()

    def _resolve(self, waiter: "asyncio.Future[None]") -> None:
        # The loop may be closed by now.
        with suppress(RuntimeError):
            if threading.get_ident() == self.thread:
                # Unlike the call below, this stays in the handler's own turns.
                waiter.set_result(None)
            else:
                waiter.get_loop().call_soon_threadsafe(waiter.set_result, None)


class Order:
    """The operations in progress. The caller must hold the journal's lock."""

    def __init__(self, values: Mapping[str, Step], names: Names) -> None:
        self.operations: dict[Operation, None] = {}
        self.blocked: dict[Operation, None] = {}
        self.has_branches = any(step.order == STEP_ORDER_CONCURRENT for step in values.values())
        self.loaded = max((step.number for step in values.values()), default=-1)
        self.horizon = self.loaded
        """All values up to this number are known."""
        self.skipped: set[str] = set()
        self._values, self._names = values, names
        self._cancel_number = math.inf
        self._watchers: dict[str, list[Operation]] = {}
        self._ready: list[tuple[Position, int, Operation]] = []
        self._ties = itertools.count()
        self._numbers: set[int] = set()
        self._expected: list[tuple[int, str]] = []
        self.changed_at, self._returned_to = now(), 0
        self.record(values.values())

    def add(self, operation: Operation) -> None:
        self.has_branches |= bool(self.operations)
        self.operations[operation] = None
        self.changed_at = now()
        if self._returned_to == operation.thread:
            self._returned_to = 0
        self.watch(operation, operation.names)

    def watch(self, operation: Operation, names: Sequence[str]) -> None:
        operation.names = names
        for name in names:
            self._watchers.setdefault(name, []).append(operation)
        self._place(operation)
        self.notify()

    def remove(self, operation: Operation) -> None:
        del self.operations[operation]
        operation.position, operation._woken = None, None
        self.changed_at, self._returned_to = now(), operation.thread if operation.blocks else 0
        self.notify()

    def record(self, steps: Iterable[Step]) -> None:
        """Takes note of new values."""
        affected: dict[Operation, None] = {}
        for step in steps:
            self._numbers.add(step.number)
            affected.update(dict.fromkeys(self._watchers.get(step.name, ())))
            if step.order in (STEP_ORDER_SEQUENTIAL, STEP_ORDER_CONCURRENT) and self._names.is_ahead(step.name):
                heapq.heappush(self._expected, (step.number, step.name))
        while self.horizon + 1 in self._numbers:
            self.horizon += 1
        for operation in affected:
            self._place(operation)
            operation.wake()

    def release_cancellation(self, number: int) -> None:
        """Lets canceled operations return, after the values up to this number."""
        self._cancel_number = number
        for operation in self.operations:
            self._place(operation)
        self.notify()

    def _place(self, operation: Operation) -> None:
        known = filter(None, map(self._values.get, operation.names))
        steps = sorted((step for step in known if step.source != "pending"), key=lambda step: step.number)
        needed = len(operation.names) if operation.needs_all else 1
        steps, position = steps[:needed], None
        if operation in self.operations and operation.keeps_order and len(steps) == needed:
            number = steps[-1].number if steps else -1
            is_canceled = any(step.source == "canceled" for step in steps)
            if not steps or steps[-1].order:
                position = max(number, self._cancel_number if is_canceled else -1), number
        if position is not None and position != operation.position:
            heapq.heappush(self._ready, (position, next(self._ties), operation))
        operation.position = position

    @property
    def head(self) -> Operation | None:
        """The operation with the earliest value."""
        while self._ready and self._ready[0][0] != self._ready[0][2].position:
            heapq.heappop(self._ready)
        return self._ready[0][2] if self._ready else None

    @property
    def driver(self) -> Operation | None:
        """The blocked operation that polls and suspends for all. It is the last, which may block the others' thread."""
        return next(reversed(self.blocked), None)

    def notify(self) -> None:
        for operation in filter(None, (self.head, self.driver)):
            operation.wake()

    def expects_before(self, number: float) -> bool:
        """Whether this run has yet to reach a name with an earlier value."""
        while self._expected and not self._names.is_ahead(self._expected[0][1]):
            heapq.heappop(self._expected)
        return bool(self._expected) and self._expected[0][0] < number

    def patience_s(self, time_limit: timedelta | None) -> float:
        """How much longer to wait for such a name. A deploy may have removed it, and then many more."""
        limits = (_BRANCH_PATIENCE_S, _START_PATIENCE_S) if self.has_branches else (_START_PATIENCE_S, 0)
        most_s = time_limit.total_seconds() / 4 if time_limit else math.inf
        return self.changed_at + min(limits[bool(self.skipped)], most_s) - now()

    def skip_before(self, number: float) -> None:
        while self.expects_before(number):
            self.skipped.add(heapq.heappop(self._expected)[1])

    def thread_turn_s(self) -> float:
        """How much longer the thread that got the last value may use it undisturbed."""
        return self.changed_at + THREAD_TURN_S - now() if self._returned_to and self.has_branches else 0
