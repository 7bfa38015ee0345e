"""Schedules the tasks that one submit runs in place, on a virtual clock."""

import math
import time
import uuid
from collections import deque
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any

from .._proto import corndogs_pb2 as pb
from .._proto.steps_pb2 import Step
from .._protocol.wire import FUNCTION
from .._serialization.values import VALUES
from .._status import Code
from .._steps.memory_store import MAX_TOTAL_BYTES, Clock, MemoryStore
from .._steps.step_values import MAX_VALUE_BYTES
from .._submits.shared_keys import SHARED_KEY
from ..errors import InvalidArgument, ResourceExhausted, StepError
from ..model import Task

# A task that never ends, such as a subscription, would otherwise hang its test.
_MAX_RUNS = 20_000
_MAX_INBOX = 1000


@dataclass(frozen=True)
class SignalAt:
    """An input of `App.in_place`: a signal that is sent this long after the submit."""

    at: timedelta
    name: str
    value: Any = None


@dataclass(frozen=True)
class MessageAt:
    """An input of `App.in_place`: a message that is sent this long after the submit."""

    at: timedelta
    topic: str
    value: Any = None


@dataclass(frozen=True)
class CancelAt:
    """An input of `App.in_place`: the task is canceled this long after the submit."""

    at: timedelta


Input = SignalAt | MessageAt | CancelAt


@dataclass(eq=False)
class Entry:
    """A live task."""

    store: MemoryStore
    starts_at: float
    after: Sequence[str]
    is_under_child: bool
    """Whether it is a child or follows one. Its error then doesn't propagate to the test."""
    runs: int
    """Includes those of the tasks that it follows."""


@dataclass
class Timeline:
    """Runs tasks depth-first. When none can run, the clock jumps to the next deadline or input."""

    create: Callable[[pb.SubmitTaskRequest], Task]
    stores: dict[str, MemoryStore]
    """All tasks of the test, by uuid."""
    signals: Mapping[str, Any]
    replays: bool
    clock: Clock = field(default_factory=lambda: Clock(time.time_ns()))

    def start(self, request: pb.SubmitTaskRequest, inputs: Iterable[Input]) -> Task:
        """Adds the first task. It receives the inputs, as do next tasks with its unique key."""
        self._inputs = deque(sorted(inputs, key=lambda each: each.at))
        self._live = [self._entry(request, False, 0)]
        self._target = self._live[0].store
        return self._target.task

    def _entry(self, request: pb.SubmitTaskRequest, is_under_child: bool, runs: int) -> Entry:
        store = MemoryStore(self.create(request), self.clock, self._submit_child, self.replays)
        self.stores[store.task.uuid] = store
        delay_s = max(round((request.not_before - time.time_ns()) / 1e9), 0)
        return Entry(store, self.clock.now + delay_s, request.after, is_under_child, runs)

    def holder(self, request: pb.SubmitTaskRequest) -> Task | None:
        """Returns the live task that has a submit's unique key, unless it is canceled."""
        stores = (each.store for each in self._live if not each.store.is_canceling)
        return next((store.task for store in stores if not store.outcome and _has_key(request, store.task)), None)

    def _submit_child(self, parent: MemoryStore, wait: pb.Wait) -> MemoryStore:
        request, ancestor = wait.child, parent
        while not _has_key(request, ancestor.task) and ancestor.parent is not None:
            ancestor = ancestor.parent[0]
        if _has_key(request, ancestor.task):
            raise StepError(f"the child {wait.name!r} has the unique key of an ancestor, which would wait for itself")
        inherited = {key: value for key, value in parent.task.metadata.items() if key != SHARED_KEY}
        request.metadata.update({**inherited, **request.metadata})
        if not wait.has_own_priority:
            request.priority = parent.task.priority
        position = next(number for number, each in enumerate(self._live) if each.store is parent)
        self._live.insert(position, self._entry(request, True, self._live[position].runs))
        return self._live[position].store

    def next(self) -> Entry | None:
        """Returns the task to run. Raises StepError if the test's own task can never end."""
        while True:
            while self._inputs and self._inputs[0].at.total_seconds() <= self.clock.now:
                self._apply(self._inputs.popleft())
            self._live = [each for each in self._live if not each.store.outcome]
            for store in (each.store for each in self._live if each.store.waits):
                for name in self.signals:
                    if name in _awaited_signals(store):
                        store.write(name, "signal", value=_encoded(self.signals[name]))
                store.time_out()
            if (entry := next(filter(self._can_run, self._live), None)) is not None:
                entry.runs += 1
                if entry.runs > _MAX_RUNS:
                    raise StepError(f"the task has not ended after {_MAX_RUNS} runs; end it with in_place(inputs=…)")
                return entry
            if not self._advance():
                return None

    def _can_run(self, entry: Entry) -> bool:
        if entry.store.suspension is not None or (entry.starts_at > self.clock.now and not entry.store.is_canceling):
            return False
        return not entry.after or {each.store.task.uuid for each in self._live}.isdisjoint(entry.after)

    def _advance(self) -> bool:
        times = [wait.deadline for each in self._live for wait in each.store.waits.values()]
        times += [each.starts_at for each in self._live if each.starts_at > self.clock.now]
        self.clock.now = min([*times, self._inputs[0].at.total_seconds() if self._inputs else math.inf])
        if self.clock.now == math.inf and not all(each.is_under_child for each in self._live):
            name = next((name for each in self._live for name in _awaited_signals(each.store)), None)
            remedy = "inputs=[MessageAt(…)]" if name is None else f"signals={{{name!r}: …}}"
            raise StepError(f"the task would wait indefinitely; pass in_place({remedy})")
        return self.clock.now < math.inf

    def _apply(self, given: Input) -> None:
        if self._target.outcome:
            return
        if isinstance(given, CancelAt):
            self._target.cancel()
        elif isinstance(given, MessageAt):
            self.send(given.topic, _encoded(given.value))
        elif self._target.accepts_signal(given.name):
            self._target.write(given.name, "signal", value=_encoded(given.value))

    def send(self, topic: str, value: bytes) -> str:
        """Sends a message to the test's task. Returns its id."""
        store, message = self._target, Step(topic=topic, value=value, message_id=str(uuid.uuid4()))
        size = sum(len(each.value) for each in (*store.inbox, message))
        if len(store.inbox) >= _MAX_INBOX or size > MAX_TOTAL_BYTES:
            raise ResourceExhausted("the task's inbox is full", Code.RESOURCE_EXHAUSTED, "inbox_full")
        message.number = next(store.numbers)
        store.inbox.append(message)
        if store.suspension is not None:
            store.take_messages(store.suspension)
        return message.message_id

    def complete(
        self, entry: Entry, done: pb.CompleteTaskRequest, then: Iterable[pb.SubmitTaskRequest], read: Collection[str]
    ) -> None:
        """Completes a task, and adds its next tasks. `read` are the signals that its waits have returned."""
        store, followers = entry.store, []
        for request in then:
            continues = _has_key(request, store.task)
            is_same_function = request.metadata.get(FUNCTION) == store.task.metadata.get(FUNCTION)
            if continues and store.is_canceling and not is_same_function:
                continue
            followers.append(self._entry(request, entry.is_under_child, entry.runs))
            if continues:
                self._hand_over(store, followers[-1].store, read)
                followers[-1].store.handles_cancel = store.handles_cancel and is_same_function
        if followers and store.parent is not None and not done.result and not done.result_missing:
            parent, name = store.parent
            parent.children[name] = followers[-1].store
            followers[-1].store.parent, store.parent = store.parent, None
        store.end("completed", done.result, done.result_missing)
        position = self._live.index(entry)
        self._live[position : position + 1] = followers

    def move(self, entry: Entry, task: Task, read: Collection[str], rests: bool) -> None:
        """Continues a task in its next stage, unless it `rests` there."""
        store = entry.store
        if task.stage == store.task.stage:
            store.task = task
        else:
            entry.store = self.stores[task.uuid] = MemoryStore(task, self.clock, self._submit_child, self.replays)
            self._hand_over(store, entry.store, read)
            if store.parent is not None:
                parent, name = entry.store.parent = store.parent
                parent.children[name] = entry.store
        if rests:
            self.rest(entry)

    def rest(self, entry: Entry) -> None:
        """Leaves a task unfinished."""
        self._live.remove(entry)

    def _hand_over(self, store: MemoryStore, successor: MemoryStore, read: Collection[str]) -> None:
        successor.inbox, successor.is_canceling = store.inbox, store.is_canceling
        successor.numbers = store.numbers
        for step in store.values.values():
            if step.source == "signal" and step.name not in read:
                # Races compare its number with those of the inherited messages.
                successor.write(step.name, "signal", value=step.value).number = step.number
        if self._target is store:
            self._target = successor


def _has_key(request: pb.SubmitTaskRequest, task: Task) -> bool:
    return bool(task.unique_key) and (request.queue, request.unique_key) == (task.queue, task.unique_key)


def _awaited_signals(store: MemoryStore) -> list[str]:
    waits = () if store.suspension is None else store.suspension.waits
    return [wait.name for wait in waits if store.accepts_signal(wait.name)]


def _encoded(value: Any) -> bytes:
    if len(data := VALUES.encode(value)) > MAX_VALUE_BYTES:
        raise InvalidArgument(f"a value may have at most 256 KiB, got {len(data)} bytes", Code.INVALID_ARGUMENT)
    return data
