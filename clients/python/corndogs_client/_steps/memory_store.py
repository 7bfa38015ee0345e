"""The server's rules for one task's values, for tasks that run without a server."""

import itertools
import math
import threading
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Any

from .._proto import corndogs_pb2 as pb
from .._proto.queues_pb2 import RetryBackoff
from .._proto.steps_pb2 import (
    ON_CANCEL_STRICT,
    STEP_ORDER_OPTIONAL,
    STEP_ORDER_SEQUENTIAL,
    BeginStepRequest,
    CaughtError,
    SaveStepRequest,
    Step,
)
from .._runtime.event_loops import now
from .._serialization.values import VALUES
from ..errors import StepError, Suspended
from ..model import Task
from . import names
from .journal import Attempt, Journal, saves_value

MAX_TOTAL_BYTES = 4 << 20
_TOO_LARGE = "the values of a task may total at most 4 MiB"
_DEFAULT_BACKOFF = RetryBackoff(initial=1, cap=300)
_MAX_OPENED_LOSERS = 32
_MAX_DELAY_S = 365 * 86_400


@dataclass
class Clock:
    """Virtual time, in seconds since `origin_ns`."""

    origin_ns: int = 0
    now: float = 0


@dataclass
class OpenWait:
    """A name without a final value."""

    request: pb.Wait
    deadline: float
    cancels_child: bool = False
    """Whether the task's cancellation was passed to the child."""

    @property
    def is_for_child(self) -> bool:
        return self.request.HasField("child") or bool(self.request.cancel_child)


class MemoryStore:
    """One task and its values. With `replays`, each new step ends the attempt."""

    def __init__(
        self,
        task: Task,
        clock: Clock,
        submit_child: "Callable[[MemoryStore, pb.Wait], MemoryStore]",
        replays: bool = False,
    ) -> None:
        self.task = task
        self.values: dict[str, Step] = {}
        self.waits: dict[str, OpenWait] = {}
        self.inbox: list[Step] = []
        self.numbers = itertools.count(1)
        """Orders the values and the messages."""
        self.replies: dict[str, Step] = {}
        self.published: set[str] = set()
        self.children: dict[str, MemoryStore] = {}
        self.parent: tuple[MemoryStore, str] | None = None
        self.suspension: pb.SuspendTaskRequest | None = None
        self.outcome = self.error = ""
        """Empty while the task is live."""
        self.handles_cancel = self.is_canceling = self.was_told = False
        self.saved_at = 0.0
        """When a step last restarted the time limit, in real time."""
        self._order, self._opened_losers = STEP_ORDER_SEQUENTIAL, 0
        self._clock = clock
        self._submit_child = submit_child
        self._replays = replays
        self._lock = threading.Lock()

    def send(self, act: pb.WorkAct) -> "Future[Sequence[Step]]":
        with self._lock:
            if act.HasField("suspend"):
                steps = self._suspend(act.suspend)
            else:
                steps = [self._begin(act.begin_step) if act.HasField("begin_step") else self._save(act.save_step)]
        if saves_value(act):
            self.saved_at = now()
        response: Future[Sequence[Step]] = Future()
        if self.suspension is not None or (self._replays and saves_value(act)):
            response.set_exception(Suspended("the task is suspended"))
        else:
            response.set_result(steps)
        return response

    def write(self, name: str, source: str, **fields: Any) -> Step:
        """Writes a value, and resumes the task if that ends its suspension."""
        time = self._clock.origin_ns + round(self._clock.now * 1e9)
        step = Step(name=name, source=source, number=next(self.numbers), time=time, **fields)
        step.was_awaited = self.waits.pop(name, None) is not None
        if source not in ("worker", "failure", "pending"):
            step.order = self._order if step.was_awaited or source != "signal" else STEP_ORDER_OPTIONAL
        step.child_uuid = self.children[name].task.uuid if name in self.children else ""
        if (earlier := self.values.pop(name, None)) and source == "pending":
            step.number = earlier.number
        self.values[name] = step
        if self.suspension is not None and self._holds(self.suspension):
            self.suspension = None
        return step

    def has_capacity(self, value: bytes) -> bool:
        return len(value) + sum(len(step.value) for step in self.values.values()) <= MAX_TOTAL_BYTES

    def _is_final(self, name: str) -> bool:
        return name in self.values and self.values[name].source != "pending"

    def _begin(self, request: BeginStepRequest) -> Step:
        self.handles_cancel |= bool(request.on_cancel)
        self._record_caught(request.caught)
        step = self.values.get(request.name, Step())
        later = (each for each in self.values.values() if each.number > step.number and each.source != "canceled")
        must_run = step.failure.count and not step.failure.has_policy and any(later)
        if not self._is_final(request.name) and self._may_tell(request.on_cancel):
            if not must_run:
                self.was_told = True
                return self.write(request.name, "canceled")
            return self.write(request.name, "failure", failure=step.failure, value=step.value, is_handled=True)
        return self.values.get(request.name) or self.write(request.name, "pending")

    def _may_tell(self, on_cancel: int) -> bool:
        return self.is_canceling and on_cancel == ON_CANCEL_STRICT

    def _record_caught(self, errors: Iterable[CaughtError]) -> None:
        for caught in errors:
            if caught.HasField("failure") and not self._is_final(caught.name):
                source = "failure" if 0 < self.task.max_attempts <= caught.failure.count else "pending"
                self.write(caught.name, source, failure=caught.failure, value=caught.value)
            self.values[caught.name].is_handled = self._is_final(caught.name)

    def _save(self, request: SaveStepRequest) -> Step:
        name, failure = request.name, request.failure
        if self._is_final(name) and self.values[name].source != "failure":
            return self.values[name]
        if request.HasField("failure"):
            failure.has_policy = True
            if 0 < request.retry.max_attempts <= failure.count:
                return self.write(name, "failure", failure=failure, order=request.order)
            step = self.write(name, "pending", failure=failure, is_backing_off=True)
            backoff = request.retry.backoff if request.retry.backoff.initial else _DEFAULT_BACKOFF
            delay = backoff.initial * ((backoff.factor_percent or 200) / 100) ** min(failure.count - 1, 100)
            self.waits[name] = OpenWait(pb.Wait(name=name), self._clock.now + min(delay, backoff.cap or _MAX_DELAY_S))
            return step
        if not self.has_capacity(request.value):
            raise StepError(f"step {name!r}: {_TOO_LARGE}")
        step = self.write(name, "worker", value=request.value, order=request.order)
        if request.reply_to:
            self.replies[request.reply_to] = step
        if request.is_published or request.reply_to:
            self.published.add(name)
        return step

    def _unmet(self, request: pb.SuspendTaskRequest) -> list[pb.Wait]:
        return [wait for wait in request.waits if wait.name in self.waits or wait.name not in self.values]

    def _holds(self, request: pb.SuspendTaskRequest) -> bool:
        return len(self._unmet(request)) < (1 if request.wait_for_all else len(request.waits))

    def _suspend(self, request: pb.SuspendTaskRequest) -> list[Step]:
        self._order = request.order
        if request.race:
            return self._race(request)
        if len({*self.values, *self.waits, *(wait.name for wait in request.waits)}) > names.MAX_NAMES:
            raise names.too_many(request.waits[-1].name if request.waits else "")
        if request.HasField("poll"):
            return self._poll(request)
        self.handles_cancel = any(wait.on_cancel for wait in request.waits)
        self._record_caught(request.caught)
        if not self._holds(request) and not self._deliver_cancellation(request):
            for wait in self._unmet(request):
                self._open(wait)
            self.take_messages(request)
            self.time_out()
        if not request.keeps_lease and not self._holds(request):
            self.suspension = request
        return [self.values[wait.name] for wait in request.waits if wait.name in self.values]

    def _race(self, request: pb.SuspendTaskRequest) -> list[Step]:
        ended = (self.values[wait.name] for wait in request.waits if wait.name in self.values)
        winner = min(ended, key=lambda step: (step.source != "message", step.number))
        if winner.source != "message":
            [winner] = self._receive(self._unmet(request), before=winner.number) or [winner]
        for wait in self._unmet(request):
            if (
                wait.name not in self.waits
                and not wait.topic
                and wait.timeout >= 0
                and self._opened_losers < _MAX_OPENED_LOSERS
            ):
                self._opened_losers += 1
                self._open(wait)
        return [
            winner,
            self._save(SaveStepRequest(name=request.race, value=VALUES.encode(winner.name), order=STEP_ORDER_OPTIONAL)),
        ]

    def _poll(self, request: pb.SuspendTaskRequest) -> list[Step]:
        self._record_caught(request.caught)
        for wait in self._unmet(request):
            if not self._may_tell(wait.on_cancel):
                self._open(wait)
        return [
            step
            for step in self.values.values()
            if step.number >= request.poll.from_number and step.source != "pending"
        ]

    def _deliver_cancellation(self, request: pb.SuspendTaskRequest) -> bool:
        """Returns whether the cancellation replaces the waits. The handler is told once their children have ended."""
        told = [wait.name for wait in self._unmet(request) if self._may_tell(wait.on_cancel)]
        children = {name: self.children[name] for name in told if name in self.children}
        for name, child in children.items():
            self.waits[name].cancels_child = True
            child.cancel()
        if told and all(child.outcome for child in children.values()):
            self.was_told = True
            for name in told:
                self.write(name, "canceled")
        return bool(told)

    def _open(self, wait: pb.Wait) -> None:
        if (known := self.waits.get(wait.name)) and (known.is_for_child or known.deadline < math.inf):
            return
        self.waits[wait.name] = OpenWait(wait, self._clock.now + max(wait.timeout or math.inf, 0))
        if wait.HasField("child"):
            self.children[wait.name] = self._submit_child(self, wait)
            self.children[wait.name].parent = self, wait.name
        elif (child := self.children.get(wait.cancel_child)) is not None:
            child.cancel()
            if child.outcome and wait.name in self.waits:
                self.write(wait.name, "child", child_outcome=child.outcome)
        elif wait.cancel_child:
            for name in (wait.cancel_child, wait.name):
                if name not in self.values:
                    self.write(name, "child", child_outcome="canceled")

    def take_messages(self, request: pb.SuspendTaskRequest) -> None:
        """Binds the oldest awaited message to its wait."""
        if not self._holds(request):
            self._receive([wait for wait in self._unmet(request) if wait.name in self.waits])

    def _receive(self, waits: Sequence[pb.Wait], before: float = math.inf) -> list[Step]:
        topics = {wait.topic: wait.name for wait in reversed(waits)}
        message = next((each for each in self.inbox if each.topic in topics), None)
        if message is None or message.number >= before:
            return []
        if not self.has_capacity(message.value):
            raise StepError(f"step {topics[message.topic]!r}: {_TOO_LARGE}")
        self.inbox.remove(message)
        return [self.write(topics[message.topic], "message", value=message.value, message_id=message.message_id)]

    def accepts_signal(self, name: str) -> bool:
        wait = self.waits.get(name)
        is_other_wait = wait is not None and (wait.is_for_child or wait.request.is_sleep or wait.request.topic)
        return name not in self.values and not is_other_wait

    def time_out(self) -> None:
        """Ends the waits whose deadlines have passed."""
        for name in [name for name, wait in self.waits.items() if wait.deadline <= self._clock.now]:
            if name in self.values:
                self.write(name, "pending", failure=self.values[name].failure)
            else:
                self.write(name, "timeout")

    def cancel(self) -> None:
        """Ends the task, or resumes it if its handler handles cancellation."""
        if not self.outcome and not self.handles_cancel:
            self.end("canceled")
        elif not self.outcome and not self.is_canceling:
            self.is_canceling, self.suspension = True, None

    def end(self, outcome: str, result: bytes = b"", error: str = "") -> None:
        """Ends the task, and passes its outcome to its parent."""
        self.outcome, self.error = outcome, error
        if outcome == "canceled":
            for child in self.children.values():
                child.cancel()
        if self.parent is None:
            return
        parent, name = self.parent
        if not parent.has_capacity(result):
            result, error = b"", _TOO_LARGE
        for wait in list(parent.waits.values()):
            if wait.request.cancel_child == name:
                parent.write(wait.request.name, "child", child_outcome=outcome)
        if name in parent.waits:
            if cancels := parent.waits[name].cancels_child:
                parent.suspension = None
            if not cancels or outcome != "canceled":
                parent.write(name, "child", child_outcome=outcome, value=result, child_error=error)


class _DirectStore(MemoryStore):
    def _suspend(self, request: pb.SuspendTaskRequest) -> list[Step]:
        """Skips backoffs and sleeps of zero, and rejects other waits."""
        for wait in request.waits:
            if wait.name in self.waits:
                self.waits[wait.name].deadline = 0
            elif wait.timeout >= 0:
                _reject(self, wait)
        return super()._suspend(request)


def _reject(_: MemoryStore, wait: pb.Wait) -> MemoryStore:
    raise StepError(f"cannot wait for {wait.name!r} outside a task; in a test, submit within app.in_place()")


def direct_journal() -> Journal:
    """Returns the journal of a function that was called directly: its steps run, but it can't wait."""
    return Journal(_DirectStore(Task(), Clock(), _reject), Attempt(Task(), VALUES))
