"""Runs an app's functions on the tasks that its worker claims."""

from datetime import timedelta
from typing import Any

from .._worker.policy import BatchPolicy, ExecutionPolicy
from ..batch import BatchFunction, outcomes_of
from ..function import TaskFunction
from ..job import Dead, Job, Retry
from ..model import Submit, Task
from .registry import Registry

# Delays for tasks whose function this worker lacks. Another worker may have the function and claim the task. If none
# does, as after a rollback, many such tasks would starve all others, so the delay grows with repeated attempts.
_FIRST_WAIT_S = 1
_SHORT_WAITS = 5
_LONGEST_WAIT_S = 60
# Arguments that no worker has accepted in this many claims, which take about a day, make the task dead.
_MAX_CLAIMS = 1500


class FunctionHandler(ExecutionPolicy):
    """The handler for all of an app's tasks. Coroutine functions run in the event loop, and others in threads."""

    thread_name = "corndogs-task"

    def __init__(self, app: Registry) -> None:
        self._app = app
        self._batches = {
            each.name: self._batch_policy(each) for each in app.functions.values() if isinstance(each, BatchFunction)
        }
        self.has_batches = bool(self._batches)

    def _batch_policy(self, function: BatchFunction[Any]) -> BatchPolicy:
        def call(items: list[Any]) -> list[Any]:
            with self._app.around():
                return list(map(checked, outcomes_of(function(items), len(items))))

        async def acall(items: list[Any]) -> list[Any]:
            with self._app.around():
                return list(map(checked, outcomes_of(await function(items), len(items))))

        def decode(task: Task) -> Any:
            return self._decode(task)[1]["item"]

        return BatchPolicy(function.size, function.linger, decode, acall if function.is_coroutine else call)

    def batch(self, task: Task) -> BatchPolicy | None:
        """Returns the policy of the task's function, if that handles batches."""
        try:
            return self._batches.get(self._app.function_of(task).name)
        except LookupError:
            return None

    def is_coroutine(self, task: Task) -> bool:
        """Whether the task's function runs in the event loop."""
        try:
            return self._app.function_of(task).is_coroutine
        except LookupError:
            return False

    def time_limit(self, task: Task) -> timedelta | None:
        """Returns the time limit of an attempt."""
        try:
            return self._app.function_of(task).time_limit
        except LookupError:
            return None

    def _decode(self, task: Task) -> tuple[TaskFunction[Any, Any], dict[str, Any]]:
        try:
            function = self._app.function_of(task)
            return function, function.arguments.decode(task.payload)
        except (LookupError, ValueError) as error:
            if isinstance(error, ValueError) and task.attempt >= _MAX_CLAIMS:
                raise Dead(f"no worker has accepted the arguments in {task.attempt} claims: {error}") from None
            # Another worker may be newer, or this one may soon be upgraded: a deployment must not use up the task's
            # attempts.
            raise Retry(_wait(task.attempt), str(error), counts=False) from None

    def __call__(self, job: Job[bytes]) -> Any:
        """Calls a task's function. For a coroutine function, returns the coroutine."""
        function, arguments = self._decode(job.task)
        if function.is_coroutine:
            return self._await(function, arguments)
        with self._app.around():
            return checked(function.function(**arguments))

    async def _await(self, function: TaskFunction[Any, Any], arguments: dict[str, Any]) -> Any:
        with self._app.around():
            return checked(await function.function(**arguments))


def checked(result: Any) -> Any:
    """Validates a function's return value. Raises TypeError for a list or tuple of tasks, which would be treated as a
    result, so that all of them would be lost.
    """
    if isinstance(result, list | tuple) and any(isinstance(each, Submit) for each in result):
        raise TypeError(
            "a function can return only one next task; return several with gather([...]), or submit them with app.client.submit_many"
        )
    return result


def _wait(attempt: int) -> timedelta:
    doublings = min(max(attempt - _SHORT_WAITS, 0), 10)
    return timedelta(seconds=min(_FIRST_WAIT_S * 2**doublings, _LONGEST_WAIT_S))
