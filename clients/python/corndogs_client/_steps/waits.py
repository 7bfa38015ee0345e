"""Waits for signals, messages, timers and child tasks, and interprets their values."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, NamedTuple

from .._proto import corndogs_pb2 as pb
from .._proto.steps_pb2 import ON_CANCEL_STRICT, SaveStepRequest, Step
from .._protocol import scalars, wire
from ..errors import Canceled, ChildFailed, ChildResultMissing, StepError, WaitTimeout
from ..model import DefaultPriority, Submit
from . import names, races, step_values, suspension, turns
from .cancel_state import BRANCHES
from .journal import Journal
from .order import Operation

NO_DEFAULT: Any = object()


@dataclass(frozen=True, slots=True)
class Signal:
    """An alternative of `Job.first`: a signal whose value has the type `kind`."""

    name: str
    kind: Any = Any


@dataclass(frozen=True, slots=True)
class Message:
    """An alternative of `Job.first`: the next message of a topic. If it loses, the message stays in the inbox."""

    name: str
    topic: str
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


Alternative = Signal | Message | Sleep | Child
_SOURCES = {Signal: "signal", Message: "message", Sleep: "timeout", Child: "child"}


class Waits:
    """The waiting operations of a job."""

    def __init__(self, journal: Journal, blocks: bool) -> None:
        self._journal = journal
        self._blocks = blocks
        self._uuid = journal.attempt.task.uuid

    async def one(self, event: Alternative, timeout: timedelta | None = None, default: Any = NO_DEFAULT) -> Any:
        journal, request = self._journal, self._request(event, timeout)
        journal.reserve(event.name)
        if timeout is not None and event.name in journal.names.started_children:
            raise StepError(f"the child {event.name!r} has started without a timeout; race it against a Sleep instead")
        is_over = isinstance(event, Sleep) and event.duration <= timedelta(0)
        if is_over and journal.enclosing_step:
            return None
        async with turns.InProgress(journal, [event.name], self._blocks) as own:
            await suspension.wait(journal, own, [request])
            if default is not NO_DEFAULT and journal.values[event.name].source == "timeout":
                await turns.take(journal, own)
                return default
            return await self._value(own, event)

    async def call_all(self, name: str, tasks: Iterable[Submit]) -> list[Any]:
        journal, children = self._journal, [Child(f"{name}/{number}", task) for number, task in enumerate(tasks)]
        child_names = [child.name for child in children]
        for each in (name, *child_names):
            journal.reserve(each)
        if not children:
            return []
        async with turns.InProgress(journal, child_names, self._blocks) as own:
            await suspension.wait(journal, own, [self._request(child) for child in children])
            outcomes = await self._outcomes(own, children)
            # Exact types, so that a missing result doesn't hide a child that has failed.
            for kinds in ((Canceled,), (ChildFailed,), (ChildResultMissing, WaitTimeout)):
                if error := next((each for each in outcomes if type(each) in kinds), None):
                    vars(error)["outcomes"] = outcomes
                    await self._raise(own, error)
            return outcomes

    async def first(self, name: str, alternatives: Sequence[Alternative]) -> Winner:
        journal = self._journal
        names.check(name)
        journal.reserve(name)
        requests = {request.name: request for request in map(self._request, alternatives)}
        if not requests or len({name, *requests}) <= len(alternatives):
            raise StepError(f"first {name!r}: needs at least one alternative, and a different name for each")
        was_read = {each for each in requests if each in journal.names.read_signals}
        async with turns.InProgress(journal, list(requests), self._blocks, needs_all=False) as own:
            winner = await races.winner(journal, own, name, requests)
            event = next(each for each in alternatives if each.name == winner)
            if winner in was_read:
                journal.warn(f"the signal {winner!r} wins again with its only value; for repeated values, use Message")
            elif not isinstance(event, Signal) and journal.values[winner].source != "canceled":
                # It would win every later race of a loop immediately.
                journal.reserve(winner)
            return Winner(winner, await self._value(own, event))

    async def start(self, child: Child) -> Child:
        journal, name = self._journal, child.name
        journal.check_between_steps(f"start {name!r}")
        request = pb.SuspendTaskRequest(waits=[self._request(child)], keeps_lease=True)
        if name in journal.names.started_children or name in journal.names.used:
            raise names.used_twice(name)
        journal.names.started_children.add(name)
        async with turns.InProgress(journal, [], self._blocks) as own:
            if name not in journal.names.stored:
                ended = await journal.enter(name, self._blocks)
                try:
                    request.caught.extend(await journal.caught_before(name, self._blocks))
                    await journal.confirmed(journal.send(pb.WorkAct(suspend=request)), self._blocks)
                finally:
                    journal.leave(ended)
            # The outcome of a child that was submitted belongs to the operation that awaits it.
            if name in journal.values and not journal.values[name].child_uuid:
                with journal.lock:
                    journal.order.watch(own, [name])
                await self._value(own, child)
            else:
                await turns.take(journal, own)
        return child

    async def cancel_child(self, child: str) -> bool:
        journal, name = self._journal, f"{child}/cancel"
        journal.names.ask(child)
        journal.reserve(name)
        request = pb.Wait(name=name, cancel_child=child, on_cancel=journal.on_cancel(defers=True))
        async with turns.InProgress(journal, [name], self._blocks) as own:
            await suspension.wait(journal, own, [request])
            await turns.take(journal, own)
        return step_values.written_by(self._uuid, journal.values[name], "child").child_outcome != "completed"

    def _request(self, event: Alternative, timeout: timedelta | None = None) -> pb.Wait:
        if not isinstance(event, Alternative):
            raise TypeError(f"expected a Signal, Message, Sleep or Child, got {event!r}")
        journal = self._journal
        journal.names.ask(event.name)
        if isinstance(event, Message | Child) and event.name in journal.values and not journal.is_final(event.name):
            # A deploy has replaced an unfinished step, which the server drops too.
            del journal.values[event.name]
            journal.names.stored.discard(event.name)
        request = pb.Wait(name=event.name, is_sleep=isinstance(event, Sleep), on_cancel=journal.on_cancel())
        span = event.duration if isinstance(event, Sleep) else timeout
        scalars.check_duration("duration" if request.is_sleep else "timeout", span)
        if span is not None:
            may_be_immediate = isinstance(event, Sleep | Message)
            request.timeout = scalars.timeout(span) if may_be_immediate else max(scalars.seconds(span), 1)
        if isinstance(event, Message):
            names.check(event.topic, "a topic")
            request.topic = event.topic
        if isinstance(event, Child):
            request.child.CopyFrom(wire.submit(event.task, journal.attempt.codec))
            request.child.keep_result = True
            request.has_own_priority = not isinstance(event.task.priority, DefaultPriority)
        return request

    async def _outcomes(self, own: Operation, events: Sequence[Alternative]) -> list[Any]:
        """Returns each value or error, in the operation's turn."""
        journal = self._journal
        outcomes = [
            self._error(each) or (None if isinstance(each, Sleep) else await self._decoded(each)) for each in events
        ]
        await turns.take(journal, own)
        for event, outcome in zip(events, outcomes, strict=True):
            if isinstance(outcome, WaitTimeout | ChildFailed) and not isinstance(outcome, ChildResultMissing):
                journal.errors.add_saved(journal.values[event.name], outcome)
            elif journal.values[event.name].source == "signal":
                journal.names.read_signals.add(event.name)
        return outcomes

    async def _value(self, own: Operation, event: Alternative) -> Any:
        [outcome] = await self._outcomes(own, [event])
        if isinstance(outcome, StepError | Canceled):
            await self._raise(own, outcome)
        return outcome

    async def _raise(self, own: Operation, error: Exception) -> None:
        if isinstance(error, Canceled):
            await turns.raise_canceled(self._journal, own, error)
        raise error

    def _error(self, event: Alternative) -> Exception | None:
        """Returns the error that the handler gets instead of a value."""
        source = next(source for kind, source in _SOURCES.items() if isinstance(event, kind))
        step = step_values.written_by(self._uuid, self._journal.values[event.name], source, "timeout", "canceled")
        child = f"the child task {step.name!r} ({step.child_uuid}) is {step.child_outcome}"
        if step.source == "canceled" or self._passes_cancel(step):
            return Canceled()
        if step.source != source:
            return WaitTimeout(f"the wait for {step.name!r} timed out")
        if source == "child" and step.child_outcome != "completed":
            why = f": {step.child_error}" if step.child_error else ""
            return ChildFailed(child + why, step.child_uuid, step.child_outcome)
        if step.child_error:
            return ChildResultMissing(f"{child}, but its result is missing: {step.child_error}", step.child_uuid)
        return None

    def _passes_cancel(self, step: Step) -> bool:
        """The server saves a canceled child's own outcome if that child began after the task's cancellation."""
        journal, marker = self._journal, self._journal.values.get(BRANCHES)
        is_late = marker is not None and step.child_outcome == "canceled" and step.number > marker.number
        return is_late and journal.on_cancel() == ON_CANCEL_STRICT

    async def _decoded(self, event: Signal | Message | Child) -> Any:
        """Decodes a value. If that fills in defaults, which may be random, saves them for the replays."""
        journal, marker = self._journal, f"{event.name}/decoded"
        if marker not in journal.values:
            step = journal.values[event.name]
            try:
                value = self._decode(event, step)
            except StepError:
                # The next task could not decode it either.
                journal.names.read_signals.add(event.name)
                raise
            if len(marker.encode()) > names.MAX_NAME_BYTES:
                return value
            if isinstance(event, Child):
                codec = wire.result_codec(journal.attempt.codec, event.task.metadata.get(wire.FUNCTION, ""))
            else:
                codec = step_values.codec(event.kind)
            if (completed := step_values.with_defaults(codec, step.value)) is None:
                return value
            # Constant defaults must not exhaust the limits of a task with many or large values.
            saved = list(journal.values.values())
            is_costly = len(saved) > names.MAX_NAMES // 10
            is_costly = is_costly or sum(len(each.value) for each in saved) > step_values.MAX_VALUE_BYTES
            if is_costly and completed == step_values.with_defaults(codec, step.value):
                return value
            await self._mark(marker, completed)
        journal.names.ask(marker)
        return self._decode(event, step_values.written_by(self._uuid, journal.values[marker], "worker"))

    def _decode(self, event: Signal | Message | Child, step: Step) -> Any:
        if not isinstance(event, Child):
            return step_values.decode(self._uuid, step, event.kind)
        function = event.task.metadata.get(wire.FUNCTION, "")
        return wire.result(step.value, self._journal.attempt.codec, function) if step.value else None

    async def _mark(self, name: str, value: bytes) -> None:
        await self._journal.write(SaveStepRequest(name=name, value=value, is_marker=True), self._blocks)
