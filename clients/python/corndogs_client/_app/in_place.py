"""In-place execution for tests: runs tasks inline when they are submitted."""

import asyncio
import contextvars
import inspect
import threading
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from dataclasses import replace
from datetime import datetime, timedelta, timezone
from functools import partial
from typing import Any, TypeVar, cast
from uuid import UUID

from .. import errors
from .._proto import corndogs_pb2 as pb
from .._proto import looking_pb2
from .._protocol import cost_units, scalars, wire
from .._runtime import tracing
from .._runtime.event_loops import now, run_blocking
from .._runtime.job_context import is_working, job_scope
from .._runtime.warn_once import warn_once
from .._serialization.values import AppValues
from .._steps import turns
from .._steps.journal import Attempt, Journal
from .._steps.memory_store import MemoryStore
from .._submits import shared_keys
from .._worker import moves
from ..function import TaskFunction
from ..job import Dead, Done, Gather, Job, Move, Next, Retry
from ..model import Part, Submit, Task
from . import django_testing
from .contexts import InsideAround, Manager, as_async, result_in
from .function_handler import checked, declared_attempts
from .in_place_steps import InPlaceMessaging
from .key_users import KeyUsers
from .registry import DEFAULT_STATE, Registry
from .timeline import Entry, Input, Timeline

T = TypeVar("T")

_MESSAGING = ("send", "reply", "value", "steps")
_NOT_KEPT = "it was submitted without keep_result"


class InPlace:
    """A substitute for a client, with the calls that submit tasks and fetch their results."""

    def __init__(
        self,
        app: Registry,
        codec: AppValues,
        answers: Mapping[str, Any],
        signals: Mapping[str, Any],
        inputs: Sequence[Input],
        replay: bool,
        time_limit: timedelta | None = None,
    ) -> None:
        for each in inputs:
            if not isinstance(each, Input) or not isinstance(each.at, timedelta):
                raise TypeError(f"inputs: expected a SignalAt, MessageAt or CancelAt with a timedelta, got {each!r}")
        self.tasks: list[Task] = []
        self._app = app
        self._codec = codec
        self._answers = answers
        self._inputs = inputs
        self._time_limit = time_limit
        self._stores: dict[str, MemoryStore] = {}
        self._new_timeline = partial(Timeline, self._begin, self._stores, signals, replay)
        self._running: list[Timeline] = []
        self._one_submit = threading.RLock()
        self._keys = KeyUsers()
        self._ended: dict[str, pb.CompleteTaskRequest] = {}
        self._requests: dict[str, pb.SubmitTaskRequest] = {}
        self._blocked: set[str] = set()
        self._used: dict[str, dict[str, float]] = {}

    def submit(self, wanted: Submit) -> Task:
        """Runs a task and its follow-up tasks, with the same JSON round trip as with a server."""
        return self._blocking(partial(self._submit, wire.submit(wanted, self._codec)))

    async def asubmit(self, wanted: Submit) -> Task:
        """The async version of `submit`. Coroutine functions run in the caller's event loop."""
        return await self._submit(wire.submit(wanted, self._codec), blocks=False)

    def _blocking(self, run: Callable[[bool], Coroutine[Any, Any, T]]) -> T:
        lifespan = self._app._lifespan
        # A lifespan that one submit opens ends with its event loop, so other threads must not join it.
        with self._one_submit if lifespan.exists and not is_working() else nullcontext():
            # The resources of a lifespan belong to one event loop, in which all functions must then run.
            if (loop := lifespan.other_loop()) is None or is_working():
                return cast(T, _finished(run(False))) if lifespan.is_needed else run_blocking(run(True))
        return result_in(loop, asyncio.run_coroutine_threadsafe(run(False), loop))

    async def _submit(self, request: pb.SubmitTaskRequest, blocks: bool) -> Task:
        if (existing := self._existing(request)) is not None:
            self._keys.check(request)
            return shared_keys.checked(request, existing)
        timeline, task = self._start(request)
        await self._run(timeline, blocks)
        return self._stores[task.uuid].task

    def _existing(self, request: pb.SubmitTaskRequest) -> Task | None:
        """Returns the task that a server would return instead of creating one."""
        if (known := self._stores.get(request.uuid)) is not None:
            return known.task
        # The test's own submits must return tasks that have ended, even if they are concurrent.
        if request.unique_key and request.unique_mode == pb.UNIQUE_MODE_KEEP and is_working():
            for timeline in list(self._running):
                if (holder := timeline.holder(request)) is not None:
                    return replace(holder, existing=True)
        return None

    def messaging(self, blocks: bool) -> InPlaceMessaging:
        """Returns the calls that read values and send messages."""

        async def submit(request: pb.SendMessageRequest) -> pb.SendMessageResponse:
            timeline, task = self._start(request.submit)
            sent = pb.SendMessageResponse(uuid=task.uuid, queue=task.queue, unique_key=task.unique_key, submitted=True)
            sent.message_id = timeline.send(request.topic, request.value)
            await self._run(timeline, blocks)
            return sent

        return InPlaceMessaging(self._codec, self._stores, submit)

    def _start(self, request: pb.SubmitTaskRequest) -> tuple[Timeline, Task]:
        timeline = self._new_timeline()
        return timeline, timeline.start(request, () if is_working() else self._inputs)

    async def _run(self, timeline: Timeline, blocks: bool) -> None:
        """Runs functions until the task, its children and their follow-up tasks have ended."""
        self._running.append(timeline)
        try:
            async with nullcontext() if blocks else self._app._lifespan.open():
                await self._run_all(timeline, blocks)
        finally:
            self._running.remove(timeline)

    async def _run_all(self, timeline: Timeline, blocks: bool) -> None:
        while (entry := timeline.next()) is not None:
            if self._stop_at_failed_part(timeline, entry):
                continue
            try:
                await self._attempt(timeline, entry, blocks)
            except Exception as error:
                entry.store.end("dead", error=wire.message(f"{type(error).__name__}: {error}"))
                if not entry.is_under_child:
                    raise

    def _stop_at_failed_part(self, timeline: Timeline, entry: Entry) -> bool:
        """Applies a join's `if_part_fails`. Returns whether the join must not run."""
        store, request = entry.store, self._requests[entry.store.task.uuid]
        outcomes = {part: self._stores[part].outcome for part in request.after if part in self._stores}
        failed = {outcome: part for part, outcome in outcomes.items() if outcome in ("dead", "canceled")}
        waits = request.if_part_fails not in (pb.IF_PART_FAILS_CANCEL, pb.IF_PART_FAILS_RUN)
        if failed and request.if_part_fails == pb.IF_PART_FAILS_CANCEL:
            outcome, part = failed.popitem()
            store.end("canceled", error=f"its part {part} is {outcome}")
        elif waits and "canceled" in failed:
            store.end("dead", error=f"its part {failed['canceled']} is canceled")
        elif (waits and failed) or not self._blocked.isdisjoint(outcomes):
            store.error = "the task is blocked by a dead part"
            self._blocked.add(store.task.uuid)
            timeline.rest(entry)
        else:
            return False
        stopped = replace(store.task, current_state=store.outcome or store.task.stage)
        self.tasks[self.tasks.index(store.task)] = store.task = stopped
        return True

    async def _attempt(self, timeline: Timeline, entry: Entry, blocks: bool) -> None:
        store, result = entry.store, None
        journal, began = self._journal(store), now()
        try:
            with self._working(journal.attempt.task, journal) as (around, call):
                inside = InsideAround(self._app.around)
                if not blocks or not isinstance(around, AbstractContextManager):
                    work = _awaited(around, inside, call, journal)
                    result = _finished(work) if blocks else await work
                else:
                    with around, inside:
                        if inspect.isawaitable(result := call()):
                            result = _finished(_drained(result, journal))
        except BaseException as error:
            if journal.interruption is None and not journal.is_cancellation(error):
                raise
        finally:
            journal.close()
            self._check_time_limit(store.task, now() - max(began, store.saved_at))

        if journal.interruption is not None:
            if journal.interruption.__cause__ is not None:
                raise journal.interruption.__cause__
        elif store.was_told or (store.is_canceling and isinstance(result, Move)):
            store.end("canceled")
        elif isinstance(result, Move):
            self._move(timeline, entry, result, journal)
        else:
            then = [wire.submit(each, self._codec) for each in self._end(store.task, result)]
            done = self._ended[store.task.uuid]
            if store.parent is None and len(done.result) > wire.MAX_RESULT_BYTES:
                done.result_missing = wire.result_too_large(len(done.result))
                done.ClearField("result")
            self._keys.pass_on(store.task, then)
            timeline.complete(entry, done, then, journal.names.read_signals)

    def _move(self, timeline: Timeline, entry: Entry, move: Move, journal: Journal) -> None:
        """The task continues if a function is defined for its next stage, and otherwise rests there."""
        task = entry.store.task
        request = moves.request(replace(task, current_state=f"{task.stage}-working"), move, self._codec)
        priority = task.priority if move.priority is None else move.priority
        moved = replace(task, stage=move.state, payload=request.payload or task.payload, priority=priority)
        if (function := self._app.function_of_stage(moved)) is None:
            moved = replace(moved, current_state=move.state)
        elif moved.stage != task.stage:
            submitted = self._requests[task.uuid].max_attempts
            moved = replace(moved, max_attempts=declared_attempts(function) or submitted)
        self.tasks[self.tasks.index(task)] = moved
        timeline.move(entry, moved, journal.names.read_signals, rests=function is None)

    def _function(self, task: Task) -> TaskFunction[Any, Any] | None:
        return self._app.function_of_stage(task) or self._app.functions.get(task.metadata.get(wire.FUNCTION, ""))

    def _check_time_limit(self, task: Task, elapsed_s: float) -> None:
        function = self._function(task)
        limit = function and (function.time_limit or (self._time_limit if function._inherits_time_limit else None))
        if function and limit and elapsed_s > limit.total_seconds():
            warn_once(f"{function.name} exceeded its time limit of {limit}, which only a worker enforces")

    def _journal(self, store: MemoryStore) -> Journal:
        task = replace(store.task, step_count=len(store.values), is_canceling=store.is_canceling)
        function = self._function(task)
        handles_cancel = function is not None and function.handles_cancel
        attempt = Attempt(task, self._codec, [*store.values.values()], [*store.waits], handles_cancel=handles_cancel)
        attempt.cancellation.is_task_canceling = store.is_canceling
        return Journal(store, attempt)

    def _begin(self, request: pb.SubmitTaskRequest) -> Task:
        self._keys.check(request)
        submitted = datetime.now(timezone.utc)
        not_before = scalars.timestamp(request.not_before) if request.not_before else None
        task = Task(
            uuid=request.uuid or str(uuid.uuid4()),
            queue=request.queue,
            current_state="completed",
            stage=request.current_state or DEFAULT_STATE,
            submit_time=submitted,
            update_time=submitted,
            payload=request.payload,
            priority=request.priority,
            metadata=dict(request.metadata),
            unique_key=request.unique_key,
            max_attempts=request.max_attempts,
            keep_result=request.keep_result,
            run=request.run,
            costs=dict(request.costs),
            not_before=not_before,
            start_by=(not_before or submitted) + timedelta(seconds=request.expires_in)
            if request.expires_in > 0
            else None,
            retry_backoff=wire.backoff_of(request.retry_backoff) if request.HasField("retry_backoff") else None,
        )
        self.tasks.append(task)
        self._requests[task.uuid] = request
        return task

    @contextmanager
    def _working(self, task: Task, journal: Journal) -> Iterator[tuple[Manager, Callable[[], Any]]]:
        """Sets up the task's context, as a worker does. Yields the app's manager, and a call of the task's function."""
        if (question := task.metadata.get(wire.FUNCTION, "")) in self._answers:
            yield nullcontext(), lambda: self._answers[question]
            return
        function = self._app.function_of(task)
        arguments = function.arguments.decode(task.payload)
        around = django_testing.transactions() if django_testing.is_used() else nullcontext()
        spend = partial(self._spend, task)
        job = Job(task, task.payload, journal.attempt.cancellation, _spend=spend, _open_journal=lambda: journal)
        with job_scope(job), tracing.working(task), around:
            yield self._app.around(), partial(_called, partial(function.function, **arguments), journal)

    def _spend(self, task: Task, units: Mapping[str, float]) -> None:
        """Records reported usage on the task, which is already in the list of tasks."""
        sums = self._used.setdefault(task.uuid, {})
        cost_units.add(sums, units)
        cast(dict[str, int], task.used).update(cost_units.rounded_up("used", sums))

    def _end(self, task: Task, result: Any) -> list[Submit]:
        """Stores a function's return value. Returns the follow-up tasks."""
        checked(result)
        if isinstance(result, Retry | Dead):
            raise result
        then = result.task if isinstance(result, Next) else result
        found = result.result if isinstance(result, Next | Done) else result
        # A parent gets its child's result even without keep_result.
        kept = replace(task, keep_result=True)
        is_next = isinstance(then, Submit | Gather)
        self._ended[task.uuid] = wire.complete(kept, None, self._codec, None if is_next and found is then else found)
        if isinstance(then, Gather):
            parts = [wire.as_join_part(part) for part in then.parts]
            return parts if then.then is None else [*parts, wire.after(then.then, [part.uuid for part in parts])]
        return [then] if isinstance(then, Submit) else []

    def submit_many(self, tasks: Iterable[Submit], *, atomic: bool = True) -> list[Task]:
        """Runs tasks sequentially."""
        return [self.submit(task) for task in _batch(tasks, atomic)]

    def gather(self, parts: Iterable[Submit], then: Submit) -> Task:
        """Runs the parts, and then the fan-in task."""
        submitted = self.submit_many(map(wire.as_join_part, parts), atomic=False)
        return self.submit(wire.after(then, [part.uuid for part in submitted]))

    def parts(self, task: Task | str | UUID) -> Iterator[Part]:
        """Yields the outcomes of a task's dependencies."""
        for name in self._requests[wire.uuid_of(task)].after:
            ended, store = self._ended.get(name), self._stores[name]
            state = store.outcome or store.task.stage
            part = looking_pb2.Part(uuid=name, state=state, is_over=bool(store.outcome), last_error=store.error)
            if ended is not None:
                part.result_missing = ended.result_missing if store.task.keep_result else _NOT_KEPT
                if ended.HasField("result") and not part.result_missing:
                    part.result = ended.result
            yield wire.part(part, self._codec)

    def result(self, task: Task | str | UUID, **_: Any) -> Any:
        """Returns the return value of a task's function."""
        shared_keys.check_result(task)
        known = next((each for each in self.tasks if each.uuid == wire.uuid_of(task)), None)
        if known is None:
            raise errors.TaskFailed("task not found", "")
        if (store := self._stores[known.uuid]).outcome != "completed":
            raise errors.TaskFailed(store.error or f"the task is {store.outcome or 'still live'}", store.outcome)
        ended = self._ended[known.uuid]
        if missing := ended.result_missing or ("" if known.keep_result else errors.NOT_ASKED_FOR):
            raise errors.ResultMissing(missing)
        function = known.metadata.get(wire.FUNCTION, "")
        return wire.result(ended.result, self._codec, function) if ended.HasField("result") else None

    def __getattr__(self, name: str) -> Any:
        if name in _MESSAGING:
            return lambda *args, **kwargs: self._blocking(
                lambda blocks: getattr(self.messaging(blocks), name)(*args, **kwargs)
            )
        raise RuntimeError(
            f"`{name}` requires a server, which `in_place` does not provide; use the `corndogs` fixture to start one"
        )


class AsyncInPlace:
    """The async version of InPlace."""

    def __init__(self, calls: InPlace) -> None:
        self._calls = calls
        self.submit = calls.asubmit

    async def submit_many(self, tasks: Iterable[Submit], *, atomic: bool = True) -> list[Task]:
        """Runs tasks sequentially."""
        return [await self.submit(task) for task in _batch(tasks, atomic)]

    async def gather(self, parts: Iterable[Submit], then: Submit) -> Task:
        """Runs the parts, and then the fan-in task."""
        submitted = await self.submit_many(map(wire.as_join_part, parts), atomic=False)
        return await self.submit(wire.after(then, [part.uuid for part in submitted]))

    async def parts(self, task: Task | str | UUID) -> AsyncIterator[Part]:
        """Yields the outcomes of a task's dependencies."""
        for part in self._calls.parts(task):
            yield part

    async def result(self, task: Task | str | UUID, **_: Any) -> Any:
        """Returns the return value of a task's function."""
        return self._calls.result(task)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._calls.messaging(blocks=False) if name in _MESSAGING else self._calls, name)


def _batch(tasks: Iterable[Submit], is_atomic: bool) -> list[Submit]:
    batch = list(tasks)
    if is_atomic and len(batch) > wire.MAX_BATCH:
        warn_once(f"with a server, submit_many rejects more than {wire.MAX_BATCH} tasks unless it has atomic=False")
    return batch


async def _awaited(around: Manager, inside: InsideAround, call: Callable[[], Any], journal: Journal) -> Any:
    async with as_async(around), as_async(inside):
        result = await django_testing.called(call) if django_testing.is_used() else call()
        return await _drained(result, journal) if inspect.isawaitable(result) else result
    return None


def _called(call: Callable[[], Any], journal: Journal) -> Any:
    try:
        return call()
    finally:
        run_blocking(turns.finish(journal, blocks=True))


async def _drained(call: Awaitable[Any], journal: Journal) -> Any:
    """Awaits a function, and the steps that are still running when it ends."""
    try:
        return await call
    finally:
        with suppress(errors.Suspended):
            await turns.finish(journal, blocks=False)
        await journal.drain()


def _finished(result: Any) -> Any:
    """Runs a coroutine to completion, even if an event loop is already running. Returns other values unchanged."""
    if not inspect.iscoroutine(result):
        return result
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return django_testing.finished(result) if django_testing.is_used() else asyncio.run(result)
    ended: list[Any] = []

    def run() -> None:
        try:
            ended.append(asyncio.run(result))
        except BaseException as error:
            ended.append(error)

    thread = threading.Thread(target=contextvars.copy_context().run, args=[run])
    thread.start()
    thread.join()
    if isinstance(ended[0], BaseException):
        raise ended[0]
    return ended[0]
