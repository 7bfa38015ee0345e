"""An app's context managers: `around` for each task, and `lifespan` for each process. Each can be async or ordinary."""

import asyncio
import contextvars
import threading
from collections.abc import AsyncIterator, Callable
from concurrent.futures import Future
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    AsyncExitStack,
    asynccontextmanager,
    nullcontext,
    suppress,
)
from typing import Any, TypeVar, cast

from .._runtime.job_context import current_job
from .._runtime.warn_once import warn_once
from ..errors import StepError, Suspended

T = TypeVar("T")

Manager = AbstractContextManager[Any] | AbstractAsyncContextManager[Any]
Context = Callable[[], Manager]

_Outcome = tuple[Any, BaseException | None]
"""Errors pass as values: a future rejects StopIteration and replaces TimeoutError, and SystemExit would stop the loop."""


def as_async(manager: Manager) -> AbstractAsyncContextManager[Any]:
    return manager if isinstance(manager, AbstractAsyncContextManager) else _Ordinary(manager)


class _Ordinary(AbstractAsyncContextManager[Any]):
    def __init__(self, manager: AbstractContextManager[Any]) -> None:
        self._manager = manager

    async def __aenter__(self) -> Any:
        return self._manager.__enter__()

    async def __aexit__(self, *error: Any) -> bool | None:
        return self._manager.__exit__(*error)


class InsideAround(AbstractContextManager[None]):
    """Surrounds a function inside its app's `around`, which may have waited, and may be a transaction."""

    def __init__(self, around: Context) -> None:
        self._job = None if around is nullcontext else current_job()

    def __enter__(self) -> None:
        if self._job is not None and self._job.cancelled:
            raise Suspended("the attempt ended before its function started")

    def __exit__(self, kind: object, *_: object) -> None:
        # A batch has no journal.
        with suppress(StepError):
            if kind is not None and self._job is not None and self._job._journal().has_progress:
                warn_once(
                    "a wait or an error has left `around` with an exception after a step was saved; if `around` is a "
                    "transaction, it rolls back the step's writes, which no replay repeats, so commit inside each step"
                )


def call_within(manager: Manager, call: Callable[[], T], loop: asyncio.AbstractEventLoop) -> T | None:
    """Calls an ordinary function in this thread. An async manager runs in the loop, to which its resources belong, and
    the function sees the context variables that it sets.
    """
    if isinstance(manager, AbstractContextManager):
        with manager:
            return call()
        return None
    entered: Future[contextvars.Context | None] = Future()
    ended: Future[_Outcome] = Future()
    cancellation = current_job()._cancelled

    async def hold() -> _Outcome:
        if cancellation.is_requested:
            return None, Suspended("the attempt has ended")
        cancellation.entering = asyncio.current_task()
        try:
            async with manager:
                cancellation.entering = None
                entered.set_result(contextvars.copy_context())
                value, error = await asyncio.wrap_future(ended)
                if error is not None:
                    raise error
                return value, None
        except BaseException as raised:
            return None, raised
        return None, None

    held = asyncio.run_coroutine_threadsafe(hold(), loop)
    held.add_done_callback(lambda _: None if entered.done() else entered.set_result(None))
    if (context := result_in(loop, entered)) is not None and ended.set_running_or_notify_cancel():
        try:
            ended.set_result((context.run(call), None))
        except BaseException as raised:
            ended.set_result((None, raised))
    value, error = result_in(loop, held)
    if error is not None:
        raise error
    return cast(T, value)


def result_in(loop: asyncio.AbstractEventLoop, future: "Future[T]") -> T:
    """Waits for work in a loop, which a task process or a test stops while an ordinary function runs."""
    return future.result() if loop.is_running() else loop.run_until_complete(asyncio.wrap_future(future, loop=loop))


class StateUnavailable(RuntimeError, AttributeError):
    """Also an AttributeError, so that `hasattr` works in a program that assigns its own `app.state`."""


class Lifespan:
    """Enters its manager for the first user, and exits it after the last one."""

    def __init__(self, context: Context | None) -> None:
        self._context = context
        self._lock = threading.Lock()
        self._users = 0
        self._opened: Future[Any] | None = None
        self._stack = AsyncExitStack()
        self._loop: asyncio.AbstractEventLoop | None = None

    @property
    def exists(self) -> bool:
        return self._context is not None

    @property
    def is_needed(self) -> bool:
        """Whether there is a manager that nothing has entered."""
        return self.exists and self._opened is None

    def other_loop(self) -> asyncio.AbstractEventLoop | None:
        """Returns the event loop to which the open resources belong, unless it is this thread's."""
        with suppress(RuntimeError):
            if asyncio.get_running_loop() is self._loop:
                return None
        return self._loop if self._opened is not None else None

    @property
    def state(self) -> Any:
        if self._opened is None or not self._opened.done():
            raise StateUnavailable(
                "app.state exists only while the app's lifespan is open: in a worker, or inside `async with app.lifespan()`"
            )
        return self._opened.result()

    @asynccontextmanager
    async def open(self) -> AsyncIterator[Any]:
        if self._context is None:
            yield None
            return
        with self._lock:
            self._users += 1
            if is_first := self._opened is None:
                self._opened, self._stack = Future(), AsyncExitStack()
                self._opened.set_running_or_notify_cancel()
                self._loop = asyncio.get_running_loop()
            opened, stack = self._opened, self._stack
        try:
            if is_first:
                try:
                    opened.set_result(await stack.enter_async_context(as_async(self._context())))
                except BaseException as error:
                    opened.set_exception(error)
                    raise
            yield await asyncio.wrap_future(opened)
        finally:
            with self._lock:
                self._users -= 1
                if is_last := not self._users:
                    self._opened = None
            if is_last:
                await stack.aclose()
