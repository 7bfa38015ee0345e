"""Runs a batch function, and builds an outcome for each of its tasks."""

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, NoReturn

from .._proto import corndogs_pb2 as pb
from .._runtime import job_context, tracing
from .._runtime.cancellation import Cancellation
from ..errors import StepError
from ..job import Dead, Job
from ..model import Progress
from . import django_connections, outcomes
from .handler import Handler
from .held_task import HeldTask
from .policy import BatchPolicy


class BatchRun:
    """One call of a batch function."""

    def __init__(self, handler: Handler[Any], policy: BatchPolicy, tasks: list[HeldTask]) -> None:
        self._handler = handler
        self._policy = policy
        self._tasks = tasks
        self._cancelled = Cancellation()
        self._coroutine: asyncio.Task[None] | None = None
        self._outcomes: dict[HeldTask, pb.WorkAct | None] = {}

    def start(self) -> None:
        """Starts the function from the I/O loop."""
        for held in self._tasks:
            held.cancel_batch = self._cancel
        if self._tasks[0].is_coroutine:
            self._handler.post(self._create_coroutine)
        else:
            self._handler.in_thread(self._run)

    def _create_coroutine(self) -> None:
        self._coroutine = asyncio.create_task(self._arun())
        self._tasks[0].running = self._coroutine

    def _run(self) -> None:
        with self._running() as items, django_connections.fresh():
            self._record(self._policy.call(items) if items else [])

    async def _arun(self) -> None:
        with self._running() as items:
            self._record(await self._policy.call(items) if items else [])

    @contextmanager
    def _running(self) -> Iterator[list[Any]]:
        first = self._tasks[0]
        items = self._decode()
        self._tasks = list(items)
        jobs = [
            Job(held.task, item, held.cancelled, held.report, held.spend, _no_steps) for held, item in items.items()
        ]
        job_context.set_current_batch(
            Job(first.task, None, self._cancelled, self._report, self._spend, _no_steps), jobs
        )
        job_context.running.update((first, self._cancelled))
        try:
            with tracing.batch([held.task for held in self._tasks]):
                yield list(items.values())
        except BaseException as error:
            self._fail_all(error)
        finally:
            job_context.running.difference_update((first, self._cancelled))
            self._cancelled.has_returned = True
            self._handler.post_back(self._end)

    def _decode(self) -> dict[HeldTask, Any]:
        """Returns the items of the tasks that can start. An invalid payload affects only its own task."""
        items = {}
        for held in self._tasks:
            if held.begin():
                self._outcomes[held] = None
                try:
                    items[held] = self._policy.decode(held.task)
                except Exception as error:
                    self._outcomes[held] = self._handler.failed(held, error)
        return items

    def _record(self, results: Sequence[Any]) -> None:
        for held, result in zip(self._tasks, results, strict=True):
            held.cancelled.was_seen |= self._cancelled.was_seen
            # A next task inherits the run and the trace of its own task.
            with tracing.working(held.task):
                end = self._handler.raised if isinstance(result, BaseException) else self._handler.returned
                self._outcomes[held] = end(held, result)

    def _fail_all(self, error: BaseException) -> None:
        if self._cancelled.is_requested or not self._tasks:
            return
        outcomes.log_failure(f"batch of {len(self._tasks)} with {self._tasks[0]}", self._tasks[0].task.attempt, error)
        # Which task is to blame shows once each runs alone.
        is_ambiguous = isinstance(error, Dead) and len(self._tasks) > 1
        failure = outcomes.Failure(RuntimeError(str(error)) if is_ambiguous else error)
        self._outcomes.update({held: failure.of(held.task, self._handler.backoff) for held in self._tasks})

    def _end(self) -> None:
        """Ends all tasks in one iteration of the I/O loop, so that their outcomes share a message."""
        for held, outcome in self._outcomes.items():
            held.end(outcome)

    def _cancel(self) -> None:
        if not self._cancelled.is_requested and all(held.cancelled.is_requested for held in reversed(self._tasks)):
            self._cancelled.is_requested = True
            self._handler.post(self._cancel_coroutine)

    def _cancel_coroutine(self) -> None:
        if self._coroutine is not None and self._coroutine.cancel():
            self._cancelled.was_seen = True

    def _report(self, progress: Progress) -> None:
        for held in self._tasks:
            held.report(progress)

    def _spend(self, units: Mapping[str, float]) -> None:
        """Divides usage into whole shares that add up to it."""
        for number, held in enumerate(self._tasks):
            shares = {unit: divmod(amount, len(self._tasks)) for unit, amount in units.items()}
            held.spend({unit: share + (number < rest) for unit, (share, rest) in shares.items()})


def _no_steps() -> NoReturn:
    raise StepError("a batch function cannot use durable steps")
