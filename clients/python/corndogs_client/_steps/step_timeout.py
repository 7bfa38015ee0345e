"""The timeout of one try of a step's function."""

import asyncio
import contextvars
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future, wait
from typing import Any

from .._runtime.cancellation import RunningStep, running_step
from .._runtime.event_loops import run_blocking
from ..errors import Suspended


async def limit(call: Coroutine[Any, Any, Any], running: RunningStep, timeout_s: float, blocks: bool) -> Any:
    """Raises TimeoutError after the timeout. A coroutine is then cancelled, and a thread abandoned."""
    if blocks:
        thread = in_own_thread(lambda: run_blocking(call))
        if wait([thread], min(timeout_s, threading.TIMEOUT_MAX)).done:
            return thread.result()
        running.time_out()
    else:
        task = asyncio.ensure_future(call)
        try:
            await asyncio.wait([task], timeout=timeout_s)
        except asyncio.CancelledError:
            if task.cancel():
                return await task
            raise
        if task.done():
            return task.result()
        running.time_out()
        task.cancel()
        task.add_done_callback(lambda _: task.cancelled() or task.exception())
    raise TimeoutError(f"the step has exceeded its timeout of {timeout_s:g} s")


def in_own_thread(call: Callable[[], Any]) -> "Future[Any]":
    """Hung calls would exhaust a pool, and keep the process from exiting."""
    outcome: Future[Any] = Future()
    outcome.set_running_or_notify_cancel()

    def run() -> None:
        try:
            outcome.set_result(call())
        except BaseException as error:
            outcome.set_exception(error)

    threading.Thread(target=contextvars.copy_context().run, args=[run], name="corndogs-step", daemon=True).start()
    return outcome


def guard_nested(abandon: Callable[[], None] | None = None) -> None:
    """Ends a step inside one that has timed out. Otherwise, `abandon` is called if that happens later."""
    outer = running_step.get()
    while outer is not None:
        if abandon is not None:
            outer.on_timeout.append(abandon)
        if outer.has_timed_out:
            raise Suspended(f"the step {outer.name!r} has timed out")
        outer = outer.outer
