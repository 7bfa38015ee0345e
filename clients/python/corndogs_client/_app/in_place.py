"""In-place execution for tests: runs tasks inline when they are submitted."""

import asyncio
import contextvars
import inspect
import threading
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from datetime import datetime, timezone
from functools import partial
from typing import Any, cast
from uuid import UUID

from .. import errors
from .._proto import corndogs_pb2 as pb
from .._proto.steps_pb2 import Step
from .._protocol import cost_units, wire
from .._runtime import tracing
from .._runtime.event_loops import run_blocking
from .._runtime.job_context import job_scope
from .._serialization.values import AppValues
from .._steps.journal import Journal
from .._steps.memory_store import MemoryStore
from ..job import Dead, Done, Gather, Job, Next, Retry
from ..model import Part, Submit, Task
from . import django_testing, in_place_steps
from .function_handler import checked
from .registry import Registry

_INTERRUPTED = object()


class InPlace:
    """A substitute for a client, with the calls that submit tasks and fetch their results."""

    def __init__(
        self, app: Registry, codec: AppValues, answers: Mapping[str, Any], signals: Mapping[str, Any], replay: bool
    ) -> None:
        self.tasks: list[Task] = []
        self._app = app
        self._codec = codec
        self._answers = answers
        self._signals = signals
        self._replay = replay
        self._ended: dict[str, pb.CompleteTaskRequest] = {}
        self._parts: dict[str, list[str]] = {}
        self._used: dict[str, dict[str, float]] = {}

    def submit(self, wanted: Submit) -> Task:
        """Runs a task and its follow-up tasks, with the same JSON round trip as with a server."""
        task = self._begin(wire.submit(wanted, self._codec))
        run_blocking(self._run(task, blocks=True))
        return task

    async def asubmit(self, wanted: Submit) -> Task:
        """The async version of `submit`. Coroutine functions run in the caller's event loop."""
        task = self._begin(wire.submit(wanted, self._codec))
        await self._run(task, blocks=False)
        return task

    async def _run(self, task: Task, blocks: bool) -> Task:
        """Runs a task's function again after each suspension, and then its follow-up tasks. Returns the last of them."""
        store = MemoryStore(self._replay)
        while (result := await self._attempt(task, store, blocks)) is _INTERRUPTED:
            for wait in in_place_steps.resume(store, task, self._signals):
                store.values[wait.name] = await self._run_child(wait, blocks)
        for then in self._end(task, result):
            task = await self._run(self._begin(wire.submit(then, self._codec)), blocks)
        return task

    async def _attempt(self, task: Task, store: MemoryStore, blocks: bool) -> Any:
        journal = Journal(store, self._codec, store.values.values())
        try:
            with self._working(task, journal) as call:
                result = await django_testing.called(call) if not blocks and django_testing.is_used() else call()
                if inspect.isawaitable(result):
                    result = _finished(_drained(result, journal)) if blocks else await _drained(result, journal)
        except BaseException:
            if journal.interruption is None:
                raise
        return result if journal.interruption is None else _INTERRUPTED

    async def _run_child(self, wait: pb.Wait, blocks: bool) -> Step:
        child = self._begin(wait.child)
        step = Step(name=wait.name, source="child", child_uuid=child.uuid, child_outcome="completed")
        try:
            ended = self._ended[(await self._run(child, blocks)).uuid]
            step.value, step.child_error = ended.result, ended.result_missing
        except Exception as error:
            step.child_outcome, step.child_error = "dead", wire.message(f"{type(error).__name__}: {error}")
        return step

    def _begin(self, request: pb.SubmitTaskRequest) -> Task:
        now = datetime.now(timezone.utc)
        task = Task(
            uuid=request.uuid or str(uuid.uuid4()),
            queue=request.queue,
            current_state="completed",
            submit_time=now,
            update_time=now,
            payload=request.payload,
            priority=request.priority,
            metadata=dict(request.metadata),
            unique_key=request.unique_key,
            keep_result=request.keep_result,
            run=request.run,
            costs=dict(request.costs),
        )
        self.tasks.append(task)
        self._parts[task.uuid] = list(request.after)
        return task

    @contextmanager
    def _working(self, task: Task, journal: Journal) -> Iterator[Callable[[], Any]]:
        """Sets up the task's context, as a worker does. Yields a callable that runs the task's function."""
        if (question := task.metadata.get(wire.FUNCTION, "")) in self._answers:
            yield lambda: self._answers[question]
            return
        function = self._app.function_of(task)
        arguments = function.arguments.decode(task.payload)
        around = django_testing.transactions() if django_testing.is_used() else nullcontext()
        job = Job(task, task.payload, _spend=partial(self._spend, task), _open_journal=lambda: journal)
        with job_scope(job), tracing.working(task), around, self._app.around():
            yield lambda: function.function(**arguments)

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
        # Always keep the result: dependent tasks read it even without keep_result.
        kept = replace(task, keep_result=True)
        is_next = isinstance(then, Submit | Gather)
        self._ended[task.uuid] = wire.complete(kept, None, self._codec, None if is_next and found is then else found)
        if isinstance(then, Gather):
            parts = [wire.as_join_part(part) for part in then.parts]
            return parts if then.then is None else [*parts, wire.after(then.then, [part.uuid for part in parts])]
        return [then] if isinstance(then, Submit) else []

    def submit_many(self, tasks: Iterable[Submit]) -> list[Task]:
        """Runs tasks sequentially."""
        return [self.submit(task) for task in tasks]

    def gather(self, parts: Iterable[Submit], then: Submit) -> Task:
        """Runs the parts, and then the fan-in task."""
        return self.submit(wire.after(then, [part.uuid for part in self.submit_many(parts)]))

    def parts(self, task: Task | str | UUID) -> Iterator[Part]:
        """Yields the outcomes of a task's dependencies."""
        for part in self._parts[wire.uuid_of(task)]:
            ended = self._ended[part]
            result = wire.result(ended.result, self._codec) if ended.HasField("result") else None
            yield Part(uuid=part, state="completed", is_over=True, result=result, error=ended.result_missing)

    def result(self, task: Task | str | UUID, **_: Any) -> Any:
        """Returns the return value of a task's function."""
        known = next((each for each in self.tasks if each.uuid == wire.uuid_of(task)), None)
        if known is None:
            raise errors.TaskFailed("task not found", "")
        ended = self._ended[known.uuid]
        if missing := ended.result_missing or ("" if known.keep_result else errors.NOT_ASKED_FOR):
            raise errors.ResultMissing(missing)
        function = known.metadata.get(wire.FUNCTION, "")
        return wire.result(ended.result, self._codec, function) if ended.HasField("result") else None

    def __getattr__(self, name: str) -> Any:
        raise RuntimeError(
            f"`{name}` requires a server, which `in_place` does not provide; use the `corndogs` fixture to start one"
        )


class AsyncInPlace:
    """The async version of InPlace."""

    def __init__(self, calls: InPlace) -> None:
        self._calls = calls
        self.submit = calls.asubmit

    async def submit_many(self, tasks: Iterable[Submit]) -> list[Task]:
        """Runs tasks sequentially."""
        return [await self.submit(task) for task in tasks]

    async def gather(self, parts: Iterable[Submit], then: Submit) -> Task:
        """Runs the parts, and then the fan-in task."""
        return await self.submit(wire.after(then, [part.uuid for part in await self.submit_many(parts)]))

    async def parts(self, task: Task | str | UUID) -> AsyncIterator[Part]:
        """Yields the outcomes of a task's dependencies."""
        for part in self._calls.parts(task):
            yield part

    async def result(self, task: Task | str | UUID, **_: Any) -> Any:
        """Returns the return value of a task's function."""
        return self._calls.result(task)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._calls, name)


async def _drained(call: Awaitable[Any], journal: Journal) -> Any:
    """Awaits a function, and the steps that are still running when it is interrupted."""
    try:
        return await call
    finally:
        if journal.interruption is not None:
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
