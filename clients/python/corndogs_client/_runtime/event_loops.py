"""Process-wide event loops that run in background threads.

All gRPC calls are made in one of them, the I/O loop: gRPC retains every loop that has used it, and reports errors if
two use it concurrently. As a result, calls proceed even while the application's own loop is blocked.
"""

import asyncio
import contextvars
import functools
import os
import threading
import time
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from typing import Any, TypeVar

T = TypeVar("T")

_CALLS = "corndogs-calls"
_lock = threading.Lock()
_running: dict[tuple[int, str], asyncio.AbstractEventLoop] = {}
"""Keyed by process: a forked child neither uses nor closes its parent's loops, since they share wakeup descriptors."""

now: Callable[[], float] = functools.partial(time.monotonic)
"""The monotonic clock, wrapped so that freezegun doesn't replace it: a frozen timeout would never expire."""
_WALL_CLOCK_OFFSET_S = time.time() - now()


def has_wall_clock_jumped() -> bool:
    """Whether time.time() has been set or replaced since this module was imported."""
    return abs(time.time() - now() - _WALL_CLOCK_OFFSET_S) > 0.5


def _renew_lock() -> None:
    global _lock
    _lock = threading.Lock()


if hasattr(os, "register_at_fork"):
    # Another thread may have held the lock during the fork.
    os.register_at_fork(after_in_child=_renew_lock)


def loop(name: str = _CALLS) -> asyncio.AbstractEventLoop:
    """Returns the loop in the thread with this name, by default the I/O loop. Starts it on first use."""
    key = (os.getpid(), name)
    known = _running.get(key)
    if known is not None:
        return known
    with _lock:
        if key not in _running:
            made = asyncio.new_event_loop()
            if isinstance(made, asyncio.BaseEventLoop):
                made.time = now  # type: ignore[method-assign]
            threading.Thread(target=made.run_forever, name=name, daemon=True).start()
            _running[key] = made
        return _running[key]


def in_io_thread() -> bool:
    """Whether the current thread runs the I/O loop."""
    return threading.current_thread().name == _CALLS


class CallPoster:
    """Schedules calls in an event loop from any thread. Waking the loop dominates the cost, so wakeups are batched."""

    def __init__(self, to: asyncio.AbstractEventLoop, context: contextvars.Context | None = None) -> None:
        self._to = to
        self._context = context
        self._calls: deque[Callable[[], object]] = deque()
        self._is_woken = False

    def __call__(self, call: Callable[[], object]) -> None:
        """Schedules the call. It is dropped if the loop is closed."""
        self._calls.append(call)
        if not self._is_woken:
            self._is_woken = True
            with suppress(RuntimeError):
                self._to.call_soon_threadsafe(self._run, context=self._context)

    def _run(self) -> None:
        # A call that is added from now on wakes the loop again.
        self._is_woken = False
        for _ in range(len(self._calls)):
            self._calls.popleft()()


async def run(work: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine in the I/O loop, and awaits it in the caller's loop."""
    here, there = asyncio.get_running_loop(), loop()
    if here is there:
        return await work
    answer: asyncio.Future[T] = here.create_future()
    begun: list[asyncio.Task[T]] = []

    def begin() -> None:
        begun.append(there.create_task(work))
        begun[0].add_done_callback(end)

    def end(task: asyncio.Task[T]) -> None:
        if not task.cancelled():
            # Retrieve the exception, or asyncio would log it if the caller is no longer waiting.
            task.exception()
        # The caller's loop may be closed by now.
        with suppress(RuntimeError):
            here.call_soon_threadsafe(_propagate, task, answer)

    there.call_soon_threadsafe(begin)
    try:
        return await answer
    except asyncio.CancelledError:
        there.call_soon_threadsafe(lambda: begun[0].cancel())
        raise


def _propagate(task: "asyncio.Task[T]", answer: "asyncio.Future[T]") -> None:
    if answer.done():
        return
    if task.cancelled():
        answer.cancel()
    elif (error := task.exception()) is not None:
        answer.set_exception(error)
    else:
        answer.set_result(task.result())


async def wait_first(*waits: Awaitable[Any]) -> None:
    """Waits until one of these is done, and cancels the others."""
    tasks = [asyncio.ensure_future(wait) for wait in waits]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()


def run_blocking(call: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine that makes only blocking calls, and therefore never suspends."""
    try:
        call.send(None)
    except StopIteration as ended:
        result: T = ended.value
        return result
    raise RuntimeError("a synchronous call tried to wait on an event loop")
