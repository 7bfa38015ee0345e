"""Calls an application's `on_dead` hook, outside the I/O loop."""

import asyncio
import contextvars
import inspect
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from dataclasses import replace

from .._proto import corndogs_pb2 as pb
from .._runtime import logs, sentry
from ..errors import TaskFailed
from ..model import Task
from . import django_connections

log = logs.logger()


class DeadHook:
    """Runs a function in a thread, and a coroutine in the application's event loop."""

    def __init__(self, hook: Callable[[Task, TaskFailed], object], loop: asyncio.AbstractEventLoop) -> None:
        self._hook = hook
        self._loop = loop
        self._context = contextvars.copy_context()

    async def __call__(self, task: Task, failure: pb.FailTaskRequest) -> None:
        details = failure.error_details
        error = TaskFailed(failure.message, "dead", details.error_type, details.stack_trace)
        dead = replace(task, current_state="dead", last_error=failure.message, failed_attempts=task.failed_attempts + 1)
        done: Future[None] = Future()
        done.set_running_or_notify_cancel()
        arguments = (self._run, dead, error, done)
        threading.Thread(target=self._context.copy().run, args=arguments, name="corndogs-on-dead", daemon=True).start()
        await asyncio.wrap_future(done)

    def _run(self, task: Task, error: TaskFailed, done: "Future[None]") -> None:
        try:
            with sentry.isolated(task), django_connections.fresh():
                if inspect.isawaitable(result := self._hook(task, error)):
                    asyncio.run_coroutine_threadsafe(_await(result), self._loop).result()
        except Exception as hook_error:
            sentry.capture(task, hook_error)
            log.exception("task %s: on_dead failed", task.uuid, extra=sentry.REPORTED)
        finally:
            done.set_result(None)


async def _await(result: Awaitable[object]) -> None:
    await result
