"""One attempt's view of its task's named values: which steps are running, and what the store has confirmed.

The coroutines of this package serve threads too. With `blocks`, they never yield to an event loop, but block instead.
"""

import asyncio
import sys
import threading
from collections.abc import Sequence
from concurrent.futures import Future
from contextvars import ContextVar
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any, Literal, NoReturn, Protocol

from .._proto import corndogs_pb2 as pb
from .._proto import steps_pb2
from .._proto.steps_pb2 import BeginStepRequest, SaveStepRequest, Step
from .._protocol.wire import FUNCTION
from .._runtime import thread_context
from .._runtime.cancellation import Cancellation, running_step
from .._runtime.event_loops import now
from .._runtime.warn_once import warn_once
from ..codec import Codec
from ..errors import Canceled, StepError, Suspended
from ..model import Task
from . import branches, names
from .cancel_state import BRANCHES, UNPROTECTED, CancelState
from .failures import RaisedErrors, leaves
from .order import Order

HandlesCancel = Literal[False, "strict"]

deferring_cancel: ContextVar["Journal | None"] = ContextVar("corndogs_uncancelable", default=None)
thread_context.inherited_variables.append(deferring_cancel)


class Store(Protocol):
    """The storage of a task's values."""

    def send(self, act: pb.WorkAct) -> "Future[Sequence[Step]]":
        """Begins or saves a step, or suspends the task. Any thread may call it. The result contains the stored values;
        the future fails with Suspended to end the attempt.
        """
        ...


@dataclass(frozen=True)
class Attempt:
    """What a journal starts with."""

    task: Task
    codec: Codec[Any]
    """Encodes the payloads of children, and decodes their results."""
    steps: Sequence[Step] = ()
    open_waits: Sequence[str] = ()
    cancellation: Cancellation = field(default_factory=Cancellation)
    handles_cancel: HandlesCancel = False
    fallback_max_attempts: int = 0
    time_limit: timedelta | None = None


class Journal:
    """Orders the operations of a handler, and sends them to a store. Thread-safe."""

    def __init__(self, store: Store, attempt: Attempt) -> None:
        task = attempt.task
        self.attempt = attempt
        self.values = {step.name: step for step in attempt.steps}
        self.names = names.Names(attempt.steps, attempt.open_waits, task.attempt - 1 if task.failed_attempts else None)
        self.errors = RaisedErrors()
        self.has_progress = False
        """Whether the server has reset the task's count of failures."""
        self.order = Order(self.values, self.names)
        self.cancel_state = CancelState()
        self.polled_at = now()
        self.is_polling = False
        self.interruption: Suspended | None = None
        """Set once the handler was told to unwind. Whatever it returns or raises afterwards is ignored."""
        self._store = store
        self.lock = threading.RLock()
        self._running: dict[Future[None], tuple[str, int]] = {}
        """The end of each running operation, with its name and thread."""
        self._poll: Future[None] = Future()
        self._suspension: Future[None] | None = None
        self._is_suspended = False
        self._is_closed = False
        for marker in BRANCHES, UNPROTECTED:
            self.names.ask(marker)
        if BRANCHES in self.values:
            self.order.release_cancellation(self.values[BRANCHES].number)

    def warn(self, text: str) -> None:
        """Logs a warning once for each function."""
        warn_once(f"{self.attempt.task.metadata.get(FUNCTION, self.attempt.task.queue)}: {text}")

    @property
    def enclosing_step(self) -> str:
        """The name of the step whose function is the caller, or an empty string."""
        step = running_step.get()
        return step.name if step is not None and step.cancellation is self.attempt.cancellation else ""

    def check_between_steps(self, action: str) -> None:
        if self.enclosing_step:
            raise StepError(f"cannot {action} inside the step {self.enclosing_step!r}; do that between steps")

    def on_cancel(self, defers: bool = False) -> "steps_pb2.OnCancel":
        """Returns how the caller's next operation responds to the task's cancellation."""
        if not self.attempt.handles_cancel:
            return steps_pb2.ON_CANCEL_STOP
        if defers or deferring_cancel.get() is self or self.enclosing_step:
            return steps_pb2.ON_CANCEL_DEFER
        return steps_pb2.ON_CANCEL_STRICT

    def keeps_order(self, blocks: bool) -> bool:
        """Whether the caller can wait for its turn. In an event loop, a blocking call would stop the other branches."""
        return not self.enclosing_step and not (blocks and branches.current())

    def step_order(self, is_optional: bool = False) -> "steps_pb2.StepOrder":
        if is_optional or self.enclosing_step:
            return steps_pb2.STEP_ORDER_OPTIONAL
        return steps_pb2.STEP_ORDER_CONCURRENT if self.order.has_branches else steps_pb2.STEP_ORDER_SEQUENTIAL

    def reserve(self, name: str) -> None:
        """Raises StepError if the name is invalid, or was already used in this attempt."""
        self.names.ask(name)
        with self.lock:
            self.check_open(name)
            if name in self.names.used:
                raise names.used_twice(name)
            self.names.used.add(name)

    def is_final(self, name: str) -> bool:
        return name in self.values and self.values[name].source != "pending"

    def close(self) -> None:
        """Prevents further steps and waits. Running steps are still saved."""
        with self.lock:
            self._is_closed = True
            self.order.notify()

    async def drain(self) -> None:
        """Closes the journal, and waits until the running steps are saved."""
        self.close()
        await self.join(blocks=False)

    async def join(self, blocks: bool) -> None:
        """Waits until the steps of other branches are saved. An error would make a TaskGroup cancel them."""
        while not self.enclosing_step:
            blocked = threading.get_ident() if blocks else None
            others = [ended for ended, (_, thread) in self._running.copy().items() if thread != blocked]
            if not others:
                return
            await _result(others[0], blocks)
            if not blocks:
                await branches.yield_turns()

    def interrupt(self, why: str, cause: Exception | None = None) -> NoReturn:
        """Unwinds the handler. The task fails with `cause`, or else is released."""
        with self.lock:
            if self.interruption is None and not self._is_closed:
                self.interruption = Suspended(why)
                self.interruption.__cause__ = cause
        raise self.interruption or Suspended(why)

    def is_cancellation(self, error: BaseException) -> bool:
        """Whether the handler ends with the cancellation that it was told of, which is not a failure. Warns if the
        handler has probably meant something else.
        """
        state = self.cancel_state
        if not all(isinstance(each, Canceled) for each in leaves(error)):
            return False
        if state.was_raised and not isinstance(error, Canceled) and not state.has_compensated:
            self.warn(
                "Canceled left the handler inside an exception group, and nothing was compensated in "
                "job.uncancelable(); around a TaskGroup, catch it with `except* Canceled`"
            )
        return state.was_raised

    async def enter(self, name: str, blocks: bool) -> "Future[None]":
        """Admits an operation that writes a name. The task doesn't suspend until `leave`."""
        while True:
            with self.lock:
                if (suspension := self.pending_suspension(name)) is None:
                    self._check_capacity(name)
                    return self.hold(name)
            await _result(suspension, blocks)

    def hold(self, name: str) -> "Future[None]":
        """Like `enter`, for an operation that is already running."""
        ended: Future[None] = Future()
        with self.lock:
            self._running[ended] = name, threading.get_ident()
            self.order.notify()
        return ended

    def leave(self, ended: "Future[None]") -> None:
        with self.lock:
            was_running = self._running.pop(ended, None)
            self.order.notify()
        if was_running:
            ended.set_result(None)

    def _check_capacity(self, name: str) -> None:
        stored = self.names.stored
        if name not in stored and len(stored) + len(self._running) >= names.MAX_NAMES:
            running = (each for each, _ in self._running.values())
            if len(stored.union(running)) >= names.MAX_NAMES:
                raise names.too_many(name)

    async def caught_before(self, name: str, blocks: bool) -> list[steps_pb2.CaughtError]:
        """Returns the errors that the server must know before the work of this name begins."""
        if not self.errors.unreported():
            return []
        if not blocks:
            # The error of another branch may be about to end the handler.
            await branches.yield_turns()
            self.check_open()
        caught = self.errors.unreported()
        return caught if name not in self.names.stored or any(each.HasField("failure") for each in caught) else []

    async def report_caught(self, name: str, blocks: bool) -> None:
        """Reports the errors before a step that won't run. If it were begun, it would run despite a cancellation."""
        while caught := await self.caught_before(name, blocks):
            await self.confirmed(self.poll(caught=caught), blocks)

    async def begin(self, name: str, blocks: bool) -> None:
        """Announces a step, if the server needs to know."""
        caught, on_cancel = await self.caught_before(name, blocks), self.on_cancel()
        if caught or on_cancel != steps_pb2.ON_CANCEL_STOP:
            request = BeginStepRequest(name=name, on_cancel=on_cancel, caught=caught)
            await self.confirmed(self.send(pb.WorkAct(begin_step=request)), blocks)
            if self.attempt.cancellation.is_requested:
                self.check_open()

    def save(self, request: SaveStepRequest) -> "Future[None]":
        request.order = request.order or self.step_order(is_optional=request.is_marker)
        request.has_diverged = self.names.has_diverged
        return self.send(pb.WorkAct(save_step=request))

    async def write(self, request: SaveStepRequest, blocks: bool) -> Step:
        """Saves a value that needs no function, unless its name has one. Returns the stored value."""
        self.names.ask(request.name)
        if not self.is_final(request.name):
            ended = await self.enter(request.name, blocks)
            try:
                if not request.is_marker:
                    await self.begin(request.name, blocks)
                if not self.is_final(request.name):
                    await self.confirmed(self.save(request), blocks)
            finally:
                self.leave(ended)
        return self.values[request.name]

    async def mark(self, name: str, blocks: bool) -> int:
        """Saves a marker, and returns its number."""
        return (await self.write(SaveStepRequest(name=name, value=b"true", is_marker=True), blocks)).number

    def parked(self) -> "set[asyncio.Task[object]]":
        """The asyncio tasks that are inside an operation."""
        with self.lock:
            return {each.task for each in self.order.operations if each.task is not None}

    @property
    def has_running_steps(self) -> bool:
        return bool(self._running)

    @property
    def is_idle(self) -> bool:
        return self.pending_suspension() is None and not self._running and not self.is_polling

    @property
    def is_over(self) -> bool:
        return self.interruption is not None or self._is_closed or self.attempt.cancellation.is_requested

    def check_thread_is_free(self) -> None:
        if any(thread == threading.get_ident() for _, thread in self._running.values()):
            raise StepError("a blocking wait would stop this event loop's steps; use await_, asleep or acall")

    def check_open(self, name: str = "") -> None:
        if not self.is_over:
            return
        is_unwinding = not isinstance(sys.exc_info()[1], Exception | None)
        if name and self._is_suspended and name not in self.names.stored and not is_unwinding:
            self.warn(f"{name!r} was reached after the task had suspended, and runs only once the task resumes")
        self.interrupt("the attempt was cancelled or has ended")

    def pending_suspension(self, name: str = "") -> "Future[None] | None":
        # In this order: a suspension records its interruption before it is done.
        pending = None if self._suspension is None or self._suspension.done() else self._suspension
        self.check_open(name)
        return pending

    def suspend(self, waits: Sequence[pb.Wait], for_all: bool) -> "Future[None]":
        self._suspension = self._send_waits(pb.SuspendTaskRequest(waits=waits, wait_for_all=for_all))
        return self._suspension

    def poll(self, waits: Sequence[pb.Wait] = (), caught: Sequence[steps_pb2.CaughtError] = ()) -> "Future[None]":
        """Opens the waits, and fetches the values of other writers. Joins a call that is in progress instead."""
        with self.lock:
            if suspension := self.pending_suspension():
                return suspension
            if not self.is_polling:
                self.is_polling = True
                poll = steps_pb2.StepPoll(from_number=self.order.horizon + 1)
                request = pb.SuspendTaskRequest(waits=waits, caught=caught, keeps_lease=True, poll=poll)
                self._poll = self._send_waits(request)
            return self._poll

    def _send_waits(self, request: pb.SuspendTaskRequest) -> "Future[None]":
        if not self.names.stored.issuperset(wait.name for wait in request.waits):
            request.caught.extend(self.errors.unreported())
        return self.send(pb.WorkAct(suspend=request))

    def send(self, act: pb.WorkAct) -> "Future[None]":
        """Sends an operation, and records its response even if the caller is cancelled in the meantime."""
        caught = (*act.begin_step.caught, *act.suspend.caught)
        if any(each.HasField("failure") for each in caught):
            self.warn("a step whose error was caught may run again in a replay; run it with job.retrying(…).step")
        if act.HasField("suspend"):
            act.suspend.order = self.step_order()
        recorded: Future[None] = Future()
        known = (
            max((step.number for step in self.values.values()), default=-1) if act.suspend.HasField("poll") else None
        )

        def record(call: "Future[Sequence[Step]]") -> None:
            with self.lock:
                if known is not None:
                    self.is_polling, self.polled_at = False, now()
                try:
                    self._record(act, call.result() if known is None else self._polled(call.result(), known))
                except Suspended as interruption:
                    self._is_suspended = act.HasField("suspend") and interruption.__cause__ is None
                    self.interruption = interruption
                except Exception as error:
                    recorded.set_exception(error)
                if not recorded.done():
                    recorded.set_result(None)
                self.order.notify()

        self._store.send(act).add_done_callback(record)
        return recorded

    async def confirmed(self, sent: "Future[None]", blocks: bool) -> None:
        """Waits for the response to an operation. Raises Suspended if the attempt has ended."""
        await _result(sent, blocks)
        if self.interruption is not None:
            raise self.interruption

    def _polled(self, steps: Sequence[Step], known: int) -> list[Step]:
        """Returns the new values of a poll. Its response may be truncated, but not to nothing."""
        self.order.horizon = max(self.order.horizon, steps[-1].number if steps else known)
        return [step for step in steps if not self.is_final(step.name)]

    def _record(self, act: pb.WorkAct, steps: Sequence[Step]) -> None:
        self.values.update({step.name: step for step in steps})
        opened = () if act.suspend.race else act.suspend.waits
        self.names.stored.update((step.name for step in steps), (wait.name for wait in opened))
        self.order.record(steps)
        self.errors.confirm((*act.begin_step.caught, *act.suspend.caught))
        if saves_value(act) and not act.save_step.has_diverged and not self.errors.has_reported_plain_failure:
            self.has_progress = True


def saves_value(act: pb.WorkAct) -> bool:
    """Whether an operation saves finished work of the handler."""
    return act.HasField("save_step") and not act.save_step.is_marker and not act.save_step.HasField("failure")


async def _result(future: "Future[None]", blocks: bool) -> None:
    return future.result() if blocks or future.done() else await asyncio.shield(asyncio.wrap_future(future))
