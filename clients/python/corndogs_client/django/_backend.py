"""Enqueues Django's tasks, and reads their results."""

from collections.abc import Mapping, Sequence
from typing import Any
from uuid import UUID

from django.core.exceptions import ImproperlyConfigured
from django.db import connections

from .._proto import corndogs_pb2 as pb
from .._proto import looking_pb2
from .._protocol.outbox import new_uuid
from .._protocol.wire import FUNCTION
from .._runtime.event_loops import run_blocking
from ..app import App
from ..model import DEFAULT_BACKOFF, Submit
from ..sync import SyncClient
from . import _framework, _registry, _results
from ._transactions import after_commits

_CONNECTION_OPTIONS = ("addresses", "token_file", "tls_ca", "retry_for")
_OPTIONS = (*_CONNECTION_OPTIONS, "retry_exceptions", "max_attempts", "backoff", "time_limit", "imports", "logs")

_apps: dict[str, App] = {}
"""By connection options. Django creates a backend for each thread, and under ASGI for each request."""


class Backend(_framework.backends.BaseTaskBackend):  # type: ignore[misc]
    """Stores tasks and their results in Corndogs. `manage.py corndogs_worker` runs them."""

    supports_defer = supports_async_task = supports_get_result = supports_priority = True

    def __init__(self, alias: str, params: Mapping[str, Any]) -> None:
        super().__init__(alias, params)
        if unknown := sorted(self.options.keys() - _OPTIONS):
            raise ImproperlyConfigured(
                f"TASKS[{alias!r}]: unknown option {unknown[0]!r}; the options are {', '.join(_OPTIONS)}"
            )
        if isinstance(self.options.get("imports"), str):
            raise ImproperlyConfigured(f"TASKS[{alias!r}]: the option `imports` must be a list of module names")
        self._connection = self._select(*_CONNECTION_OPTIONS)
        self._app = _apps.setdefault(repr(self._connection), App(alias, **self._connection))

    def _select(self, *names: str) -> dict[str, Any]:
        return {name: self.options[name] for name in names if self.options.get(name) is not None}

    @property
    def client(self) -> SyncClient:
        """The blocking client, for other calls, such as `cancel(result.id)`."""
        return self._app.client

    def validate_task(self, task: Any) -> None:
        """Validates and registers a task. Django calls this for each definition."""
        super().validate_task(task)
        _registry.definitions.setdefault(task.module_path, task)

    def enqueue(self, task: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
        """Submits a task: immediately, or after the open transactions have committed."""
        self.validate_task(task)
        call = _results.plain({"args": args, "kwargs": kwargs})
        result = _results.ready(task, self.alias, new_uuid(), call)
        wanted = Submit(
            task.queue_name,
            call,
            uuid=result.id,
            metadata={FUNCTION: task.module_path},
            priority=int(task.priority),
            not_before=task.run_after and task.run_after.astimezone(),
            keep_result=True,
            retry_backoff=self.options.get("backoff", DEFAULT_BACKOFF),
            **self._select("max_attempts"),
        )

        def submit() -> None:
            _results.update(result, enqueued_at=self.client.submit(wanted).submit_time)
            _framework.send("task_enqueued", type(self), result)

        after_commits([each for each in connections.all(initialized_only=True) if each.in_atomic_block], submit)
        return result

    def get_result(self, result_id: str) -> Any:
        """Returns a task's current result. Raises TaskResultDoesNotExist if the server doesn't have the task."""
        try:
            request = looking_pb2.GetTaskRequest(uuid=str(UUID(str(result_id))))
        except ValueError:
            raise _framework.does_not_exist(result_id) from None
        response = run_blocking(self.client._calls._nodes.call("GetTask", request, pb.GetTaskResponse, changes=False))
        if not response.HasField("task"):
            raise _framework.does_not_exist(result_id)

        path = response.task.metadata.get(FUNCTION, "")
        if path not in _registry.definitions:
            _registry.discover(self.options.get("imports", ()))
        try:
            definition = _registry.find(path)
        except LookupError as error:
            raise _framework.does_not_exist(result_id) from error
        history = self.client.tasks.history(request.uuid) if response.task.attempt else ()
        return _results.from_response(definition, self.alias, response, history)
