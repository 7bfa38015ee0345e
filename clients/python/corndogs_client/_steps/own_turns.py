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
        loop.call_soon(queue.run)
        await resumed


class _Queue:
    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._handles: deque[asyncio.Handle] = deque()

    def call_soon(
        self, callback: Callable[..., object], *args: Any, context: contextvars.Context | None = None
    ) -> asyncio.Handle:
        self._handles.append(handle := asyncio.Handle(callback, args, self._loop, context))
        return handle

    def run(self) -> None:
        until = now() + _SLICE_S
        vars(self._loop)["call_soon"] = self.call_soon
        try:
            while self._handles and now() < until:
                if not (handle := self._handles.popleft()).cancelled():
                    handle._run()
        finally:
            del vars(self._loop)["call_soon"]
            if self._handles:
                self._loop.call_soon(self.run)
