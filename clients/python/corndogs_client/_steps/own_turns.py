"""Gives a handler its turns of the event loop back to back.

Each saved value needs a dozen iterations of the loop, so that its branch can use it before the next one returns. If all handlers
shared those iterations, one that computes for 20 ms in each would delay a replay of 100 steps by half a minute.
"""

import asyncio
import contextvars
from collections import deque
from collections.abc import Callable
from typing import Any

from .._runtime.event_loops import now

# The loop's other work waits for at most this long, plus one callback.
_SLICE_S = 0.05


async def begin() -> None:
    """Resumes the caller in a private queue of callbacks. Whatever it schedules joins that queue, until all of it
    waits for I/O, a timer or another thread.
    """
    loop = asyncio.get_running_loop()
    if hasattr(loop, "__dict__") and "call_soon" not in vars(loop):
        resumed, queue = loop.create_future(), _Queue(loop)
        queue.call_soon(lambda: None if resumed.done() else resumed.set_result(None))
        await resumed


class _Queue:
    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop, self._call_in_loop = loop, loop.call_soon
        self._handles: deque[asyncio.Handle] = deque()
        self._is_scheduled = False

    def call_soon(
        self, callback: Callable[..., object], *args: Any, context: contextvars.Context | None = None
    ) -> asyncio.Handle:
        self._handles.append(handle := asyncio.Handle(callback, args, self._loop, context))
        # The current run may not get to it: the caller may have saved this method, or may nest the loop with nest_asyncio.
        self._schedule()
        return handle

    def _schedule(self) -> None:
        if self._handles and not self._is_scheduled:
            self._is_scheduled = True
            self._call_in_loop(self._run)

    def _run(self) -> None:
        self._is_scheduled = False
        until, attributes = now() + _SLICE_S, vars(self._loop)
        is_outermost = "call_soon" not in attributes
        attributes.setdefault("call_soon", self.call_soon)
        try:
            while self._handles and now() < until:
                if not (handle := self._handles.popleft()).cancelled():
                    handle._run()
        finally:
            if is_outermost:
                del attributes["call_soon"]
            self._schedule()
