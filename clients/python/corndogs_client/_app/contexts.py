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
    suppress,
)
from typing import Any, TypeVar

T = TypeVar("T")

Manager = AbstractContextManager[Any] | AbstractAsyncContextManager[Any]
Context = Callable[[], Manager]


def as_async(manager: Manager) -> AbstractAsyncContextManager[Any]:
    return manager if isinstance(manager, AbstractAsyncContextManager) else _Ordinary(manager)


class _Ordinary(AbstractAsyncContextManager[Any]):
    def __init__(self, manager: AbstractContextManager[Any]) -> None:
        self._manager = manager

    async def __aenter__(self) -> Any:
        return self._manager.__enter__()

    async def __aexit__(self, *error: Any) -> bool | None:
        return self._manager.__exit__(*error)


def call_within(manager: Manager, call: Callable[[], T], loop: asyncio.AbstractEventLoop) -> T | None:
    """Calls an ordinary function in this thread. An async manager runs in the loop, to which its resources belong, and
    the function sees the context variables that it sets.
    """
    if isinstance(manager, AbstractContextManager):
        with manager:
            return call()
        return None
    entered: Future[contextvars.Context | None] = Future()
    ended: Future[T] = Future()

    async def hold() -> T | None:
        async with manager:
            entered.set_result(contextvars.copy_context())
            return await asyncio.wrap_future(ended)
        return None

    held = asyncio.run_coroutine_threadsafe(hold(), loop)
    held.add_done_callback(lambda _: None if entered.done() else entered.set_result(None))
    if (context := _result(entered, loop)) is not None and ended.set_running_or_notify_cancel():
        try:
            ended.set_result(context.run(call))
        except Exception as error:
            ended.set_exception(error)
        except BaseException:
            # In a task, SystemExit would stop the whole loop.
            ended.set_exception(asyncio.CancelledError())
            with suppress(Exception, asyncio.CancelledError):
                _result(held, loop)
            raise
    return _result(held, loop)


def _result(future: "Future[T]", loop: asyncio.AbstractEventLoop) -> T:
    # A task process stops its loop while an ordinary function runs.
    return future.result() if loop.is_running() else loop.run_until_complete(asyncio.wrap_future(future, loop=loop))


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
    def is_needed(self) -> bool:
        """Whether there is a manager that nothing has entered."""
        return self._context is not None and self._opened is None

    def other_loop(self) -> asyncio.AbstractEventLoop | None:
        """Returns the event loop to which the open resources belong, unless it is this thread's."""
        with suppress(RuntimeError):
            if asyncio.get_running_loop() is self._loop:
                return None
        return self._loop if self._opened is not None else None

    @property
    def state(self) -> Any:
        if self._opened is None or not self._opened.done():
            raise RuntimeError(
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
