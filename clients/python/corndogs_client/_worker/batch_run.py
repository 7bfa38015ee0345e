"""Runs a batch function, and builds an outcome for each of its tasks."""

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, NoReturn

from .._proto import corndogs_pb2 as pb
from .._runtime import job_context, sentry, tracing
from .._runtime.cancellation import Cancellation
from .._runtime.event_loops import CallPoster
from ..codec import Codec
from ..errors import StepError
from ..job import Dead, Job
from ..model import Progress
from . import django_connections, outcomes
from .held_task import HeldTask
from .policy import BatchPolicy


class BatchRun:
    """One call of a batch function."""

    def __init__(
        self, policy: BatchPolicy, tasks: list[HeldTask], codec: Codec[Any], post: CallPoster, post_back: CallPoster
    ) -> None:
        self._codec = codec
        self._post = post
        self._post_back = post_back
        self._policy = policy
        self._tasks = tasks
        self._cancelled = Cancellation()
        self._coroutine: asyncio.Task[None] | None = None
        self._outcomes: dict[HeldTask, pb.WorkAct | None] = {}
        for held in tasks:
            held.cancel_batch = self._cancel

    def run(self) -> None:
        with sentry.isolated(self._tasks[0].task), self._running() as items, django_connections.fresh():
            self._record(self._policy.call(items) if items else [])

    async def arun(self) -> None:
        self._coroutine = asyncio.current_task()
        with sentry.isolated(self._tasks[0].task), self._running() as items:
            self._record(await self._policy.call(items) if items else [])

    @contextmanager
    def _running(self) -> Iterator[list[Any]]:
        first = self._tasks[0]
        items = self._decode()
        self._tasks = list(items)
        jobs = [
            Job(held.task, item, held.cancelled, held.report, held.spend, _no_steps, held.max_attempts)
            for held, item in items.items()
        ]
        job_context.set_current_batch(
            Job(first.task, None, self._cancelled, self._report, self._spend, _no_steps, first.max_attempts),
            jobs,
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
            self._post_back(self._end)

    def _decode(self) -> dict[HeldTask, Any]:
        """Returns the items of the tasks that can start. An invalid payload affects only its own task."""
        items = {}
        self._outcomes = dict.fromkeys(held for held in self._tasks if held.begin())
        for held in self._outcomes:
            try:
                items[held] = self._policy.decode(held.task)
            except Exception as error:
                self._outcomes[held] = outcomes.failed(held, error)
        return items

    def _record(self, results: Sequence[Any]) -> None:
        for held, result in zip(self._tasks, results, strict=True):
            held.cancelled.was_seen |= self._cancelled.was_seen
            # A next task inherits the run and the trace of its own task.
            with tracing.working(held.task):
                if isinstance(result, BaseException):
                    self._outcomes[held] = outcomes.raised(held, result)
                else:
                    self._outcomes[held] = outcomes.returned(held, result, self._codec)

    def _fail_all(self, error: BaseException) -> None:
        if self._cancelled.is_requested or not self._tasks:
            return
        outcomes.log_failure(f"batch of {len(self._tasks)} with {self._tasks[0]}", self._tasks[0], error)
        # Which task is to blame shows once each runs alone.
        is_ambiguous = isinstance(error, Dead) and len(self._tasks) > 1
        failure = outcomes.Failure(RuntimeError(str(error)) if is_ambiguous else error)
        self._outcomes.update({held: failure.of(held) for held in self._tasks})

    def _end(self) -> None:
        """Ends all tasks in one iteration of the I/O loop, so that their outcomes share a message."""
        for held, outcome in self._outcomes.items():
            held.end(outcome)

    def _cancel(self) -> None:
        if not self._cancelled.is_requested and all(held.cancelled.is_requested for held in reversed(self._tasks)):
            self._cancelled.is_requested = True
            self._post(self._cancel_coroutine)

    def _cancel_coroutine(self) -> None:
        self._cancelled.interrupt_entering()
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
