"""Lets the concurrent branches of an async handler reach their next operation before the task suspends."""

import asyncio
import gc
import inspect
import traceback
from collections.abc import Callable, Container
from contextvars import Context
from types import CodeType
from typing import Any

from .._runtime import event_loops, tracing
from .._runtime.cancellation import running_step
from .._runtime.warn_once import warn_once

_TURNS = 10
# A branch may never end, such as one that keeps a connection alive.
_PATIENCE_S = 1.0
_POLL_S = 0.01
# The coroutines in which asyncio.wait, wait_for and TaskGroup wait for other tasks.
_JOINS = ("_wait", "wait_for", "__aexit__", "_aexit")


async def yield_turns(turns: int = _TURNS) -> None:
    """Runs the coroutines that are ready, and lets their errors propagate."""
    for _ in range(turns):
        await asyncio.sleep(0)


async def settle(is_idle: Callable[[], bool], parked: Callable[[], Container[object]]) -> None:
    """Waits while the journal is idle and a branch awaits something else, such as a database query."""
    await yield_turns()
    until = event_loops.now() + _PATIENCE_S
    others: list[asyncio.Task[Any]] = []
    while is_idle() and event_loops.now() < until:
        if not (others := _busy(others, parked()) or busy(parked())):
            return
        await asyncio.sleep(_POLL_S)


def busy(parked: Container[object]) -> "list[asyncio.Task[Any]]":
    """Returns the handler's branches that await neither an operation nor other branches."""
    return _busy(_branches(), parked)


def current() -> "asyncio.Task[Any] | None":
    try:
        return asyncio.current_task()
    except RuntimeError:
        return None


def shield_from_task_groups(
    task: "asyncio.Task[Any]", is_needed: Callable[[], bool], parked: Callable[[], Container[object]]
) -> None:
    """When one branch has compensated and raises Canceled again, a TaskGroup would abort the other compensations."""

    def abort_later() -> bool:
        if task.done() or not is_needed():
            return type(task).cancel(task)
        task.get_loop().call_later(_POLL_S, abort_later)
        return True

    def cancel(msg: object = None) -> bool:
        frames = (frame for frame, _ in traceback.walk_stack(inspect.currentframe()))
        callers = {frame.f_code.co_name for frame in frames if frame.f_globals.get("__name__") == "asyncio.taskgroups"}
        if "_abort" in callers:
            return abort_later()
        # The group's own body gets Canceled from its operation instead.
        return (bool(callers) and task in parked() and is_needed()) or type(task).cancel(task, msg)

    task.cancel = cancel  # type: ignore[method-assign]


def _branches() -> "list[asyncio.Task[Any]]":
    """Returns the asyncio tasks of the current handler, except those that a step's function has left behind."""
    scope, step = tracing.scope(), running_step.get()
    contexts = ((task, _context(task)) for task in asyncio.all_tasks())
    tasks = [task for task, its in contexts if tracing.scope_in(its) is scope and its.get(running_step) is step]
    callers = [frame.f_code for frame, _ in traceback.walk_stack(None)]
    if any(code is asyncio.wait_for.__code__ for code in (*callers, *map(_innermost, tasks))):
        warn_once("asyncio.wait_for cannot time out while a task is suspended; pass `timeout` to the durable wait")
    return tasks


def _context(task: "asyncio.Task[Any]") -> Context:
    # Before Python 3.12, only the garbage collector exposes a task's context.
    candidates = [task.get_context()] if hasattr(task, "get_context") else gc.get_referents(task)
    return next((each for each in candidates if isinstance(each, Context)), None) or Context()


def _busy(tasks: "list[asyncio.Task[Any]]", parked: Container[object]) -> "list[asyncio.Task[Any]]":
    return [task for task in tasks if not task.done() and task not in parked and not _is_joining(task)]


def _is_joining(task: "asyncio.Task[Any]") -> bool:
    """Whether a task only waits for other tasks."""
    awaited, code = getattr(task, "_fut_waiter", None), _innermost(task)
    if awaited is None or awaited.done():
        return False
    if isinstance(awaited, asyncio.Task) or hasattr(awaited, "_children"):
        return True
    return code is not None and code.co_name in _JOINS and code.co_filename.startswith(asyncio.__path__[0])


def _innermost(task: "asyncio.Task[Any]") -> CodeType | None:
    coroutine: Any = task.get_coro()
    code = None
    while hasattr(coroutine, "cr_code"):
        code, coroutine = coroutine.cr_code, coroutine.cr_await
    return code
