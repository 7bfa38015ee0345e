"""Reports failed attempts to Sentry, if the application has initialized version 2 or later of its SDK."""

import functools
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import Any

from ..model import Task
from . import logs

REPORTED = {"corndogs_reported": True}
"""The `extra` of a log record that Sentry's logging integration must not turn into a second event."""
_NO_SCOPE = nullcontext()


def _sdk() -> Any:
    sdk: Any = sys.modules.get("sentry_sdk")
    return sdk if sdk is not None and hasattr(sdk, "is_initialized") and sdk.is_initialized() else None


def isolated(task: Task) -> AbstractContextManager[None]:
    """Keeps the user, tags and breadcrumbs of one attempt apart from those of others."""
    sdk = _sdk()
    return _NO_SCOPE if sdk is None else _isolation_scope(sdk, task)


@contextmanager
def _isolation_scope(sdk: Any, task: Task) -> Iterator[None]:
    with sdk.isolation_scope() as scope:
        scope.clear_breadcrumbs()
        scope.add_event_processor(functools.partial(_add_task, task))
        yield


def capture(task: Task, error: BaseException) -> None:
    """Sends one event for a failure."""
    if (sdk := _sdk()) is not None:
        _ignore_reported_records(sdk)
        logs.outside_io_thread(functools.partial(_capture, sdk, task, error))


def flush() -> None:
    """Sends the pending events, before an exit that skips Sentry's `atexit` handler."""
    if (sdk := _sdk()) is not None:
        sdk.flush()


def _capture(sdk: Any, task: Task, error: BaseException) -> None:
    # Time limits and crashes are detected outside the attempt's scope.
    with sdk.new_scope() as scope:
        scope.add_event_processor(functools.partial(_add_task, task))
        sdk.capture_exception(error)


def _add_task(task: Task, event: dict[str, Any], _: object) -> dict[str, Any]:
    event.setdefault("transaction", task.metadata.get("function", task.queue))
    tags = {"corndogs.task": task.uuid, "corndogs.queue": task.queue, "corndogs.attempt": str(task.attempt)}
    event.setdefault("tags", {}).update(tags)
    return event


@functools.cache
def _ignore_reported_records(sdk: Any) -> None:
    sdk.scope.add_global_event_processor(
        lambda event, hint: None if hasattr(hint.get("log_record"), "corndogs_reported") else event
    )
