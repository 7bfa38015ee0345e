"""Runs Django's tasks in the ordinary worker."""

import inspect
import traceback
from typing import Any

from asgiref.sync import async_to_sync
from django.utils import timezone

from .._protocol.wire import FUNCTION
from .._runtime.job_context import current_job
from .._worker.outcomes import describe_error
from ..app import App
from ..errors import Suspended
from ..function import TaskFunction
from ..job import Dead, Job, Retry
from ..model import Task
from . import _framework, _registry, _results
from ._backend import Backend
from ._results import Status, TaskResult


class WorkerApp(App):
    """An app with one function, which runs any of the project's tasks."""

    def __init__(self, backend: Backend) -> None:
        super().__init__(backend.alias, **backend._select("time_limit", "logs"), **backend._connection)
        _registry.discover(backend.options.get("imports", ()))
        declared = {each.queue_name for each in _registry.definitions.values() if each.backend == backend.alias}
        for queue in backend.queues or declared or ["default"]:
            self.queue(queue)

        def run(args: tuple[Any, ...] = (), kwargs: dict[str, Any] | None = None) -> Any:
            return _attempt(backend, current_job(), {"args": args, "kwargs": kwargs or {}})

        options = backend._select("max_attempts", "backoff")
        self._function: TaskFunction[Any, Any] = self.task(queue=min(self.queues), **options)(run)

    def function_of(self, task: Task) -> TaskFunction[Any, Any]:
        _registry.find(task.metadata.get(FUNCTION, ""))
        return self._function


def _attempt(backend: Backend, job: Job[Any], call: dict[str, Any]) -> object:
    result = _running(backend, job.task, call)
    function = result.task.func
    if inspect.iscoroutinefunction(function):
        function = async_to_sync(function)
    context = [_framework.base.TaskContext(task_result=result)] if result.task.takes_context else []

    _framework.send("task_started", type(backend), result)
    try:
        value = _results.plain(function(*context, *result.args, **result.kwargs), allow_nan=True)
    except Suspended:
        raise
    except BaseException as error:
        if _is_retried(backend, job, error):
            raise
        _results.add_error(result, f"{type(error).__module__}.{type(error).__qualname__}", traceback.format_exc())
        _finish(backend, result, Status.FAILED)
        if isinstance(error, Dead | Retry):
            raise
        raise Dead(describe_error(error)) from error
    _results.update(result, _return_value=value)
    if not job._cancelled.was_seen:
        _finish(backend, result, Status.SUCCESSFUL)
    return _results.to_store(call, value)


def _running(backend: Backend, task: Task, call: dict[str, Any]) -> TaskResult:
    # Reading the history of earlier attempts would cost a call, which could fail.
    result = _results.submitted(_registry.find(task.metadata[FUNCTION]), backend.alias, task, call, ())
    _results.update(result, status=Status.RUNNING, started_at=task.update_time, last_attempted_at=task.update_time)
    result.worker_ids.extend([""] * (task.attempt - 1) + [task.worker])
    return result


def _is_retried(backend: Backend, job: Job[Any], error: BaseException) -> bool:
    if isinstance(error, Retry):
        return not error.counts or not job.is_last_attempt
    if isinstance(error, Dead):
        return False
    return job.cancelled or (bool(backend.options.get("retry_exceptions")) and not job.is_last_attempt)


def _finish(backend: Backend, result: TaskResult, status: Any) -> None:
    _results.update(result, status=status, finished_at=timezone.now())
    _framework.send("task_finished", type(backend), result)
