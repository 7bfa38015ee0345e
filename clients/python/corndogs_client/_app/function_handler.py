"""Runs an app's functions on the tasks that its worker claims."""

import asyncio
from contextlib import AbstractAsyncContextManager
from datetime import timedelta
from itertools import compress
from typing import Any

from .._proto import corndogs_pb2 as pb
from .._protocol import scalars
from .._runtime.job_context import current_batch, current_job, set_current_batch
from .._worker.dead_hook import DeadHook
from .._worker.outcomes import Declined
from .._worker.policy import BatchPolicy, Dispatcher, Policy
from ..batch import BatchFunction, outcomes_of
from ..errors import Suspended
from ..function import TaskFunction
from ..job import Job
from ..model import DEFAULT_BACKOFF, DefaultAttempts, Submit, Task
from .contexts import InsideAround, as_async, call_within
from .registry import Registry


def declared_attempts(function: TaskFunction[Any, Any]) -> int:
    """Returns the max_attempts that a function declares, or 0. Unlimited attempts are therefore a large number."""
    attempts = function._options.max_attempts
    return 0 if isinstance(attempts, DefaultAttempts) else scalars.max_attempts(attempts) or 2**32 - 1


class FunctionHandler(Dispatcher):
    """The handler for all of an app's tasks. Coroutine functions run in the event loop, and others in threads."""

    def __init__(self, app: Registry, time_limit: timedelta | None) -> None:
        self._app = app
        self._time_limit = time_limit
        self._policies: dict[TaskFunction[Any, Any], Policy] = {}
        self._on_dead: DeadHook | None = None

    def open(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        if self._app.on_dead is not None:
            self._on_dead = DeadHook(self._app.on_dead, loop)

    def lifespan(self) -> AbstractAsyncContextManager[Any]:
        return self._app._lifespan.open()

    def policy(self, task: Task) -> Policy:
        try:
            function = self._app.function_of(task)
        except LookupError:
            return Policy()
        if function not in self._policies:
            declared = function._options
            self._policies[function] = Policy(
                function.is_coroutine,
                function.time_limit or (self._time_limit if function._inherits_time_limit else None),
                None if declared.retry_backoff is DEFAULT_BACKOFF else declared.retry_backoff,
                declared_attempts(function),
                self._batch_policy(function) if isinstance(function, BatchFunction) else None,
                on_dead=self._on_dead,
                handles_cancel=function.handles_cancel,
            )
        return self._policies[function]

    def _batch_policy(self, function: BatchFunction[Any]) -> BatchPolicy:
        def outcomes(items: list[Any]) -> list[Any]:
            live = _LiveItems(items)
            with function._keeping_order(live.items) as given:
                return live.outcomes(function(given))

        def call(items: list[Any]) -> Any:
            return call_within(self._app.around(), lambda: outcomes(items), self._loop)

        async def acall(items: list[Any]) -> list[Any]:
            async with as_async(self._app.around()):
                live = _LiveItems(items)
                with function._keeping_order(live.items) as given:
                    return live.outcomes(await function(given))

        def decode(task: Task) -> Any:
            return self._decode(task)[1]["item"]

        return BatchPolicy(function.size, function.linger, decode, acall if function.is_coroutine else call)

    def _decode(self, task: Task) -> tuple[TaskFunction[Any, Any], dict[str, Any]]:
        try:
            function = self._app.function_of(task)
            return function, function.arguments.decode(task.payload)
        except LookupError as error:
            raise Declined(pb.RELEASE_CAUSE_UNKNOWN_FUNCTION, error) from None
        except ValueError as error:
            raise Declined(pb.RELEASE_CAUSE_INVALID_ARGUMENTS, error) from None

    def __call__(self, job: Job[bytes]) -> Any:
        """Calls a task's function. For a coroutine function, returns the coroutine."""
        function, arguments = self._decode(job.task)
        if function.is_coroutine:
            return self._await(function, arguments)
        return call_within(self._app.around(), lambda: self._call(function, arguments), self._loop)

    def _call(self, function: TaskFunction[Any, Any], arguments: dict[str, Any]) -> Any:
        with InsideAround(self._app.around):
            return checked(function.function(**arguments))

    async def _await(self, function: TaskFunction[Any, Any], arguments: dict[str, Any]) -> Any:
        async with as_async(self._app.around()):
            with InsideAround(self._app.around):
                return checked(await function.function(**arguments))


class _LiveItems:
    """The items of the current batch whose attempts have not ended while `around` waited."""

    def __init__(self, items: list[Any]) -> None:
        jobs = current_batch()
        self._is_live = [not job.cancelled for job in jobs]
        self.items = list(compress(items, self._is_live))
        if not self.items:
            raise Suspended("all attempts ended before their function started")
        set_current_batch(current_job(), list(compress(jobs, self._is_live)))

    def outcomes(self, returned: Any) -> list[Any]:
        """Returns an outcome for each original item."""
        given = map(checked, outcomes_of(returned, len(self.items)))
        return [next(given) if is_live else Suspended("the attempt has ended") for is_live in self._is_live]


def checked(result: Any) -> Any:
    """Validates a function's return value. Raises TypeError for a list or tuple of tasks, which would be treated as a
    result, so that all of them would be lost.
    """
    if isinstance(result, list | tuple) and any(isinstance(each, Submit) for each in result):
        raise TypeError(
            "a function can return only one next task; return several with gather([...]), or submit them with app.client.submit_many"
        )
    return result
