"""The thread that receives messages and extends leases, and the queue through which it reaches Celery's thread."""

import asyncio
import functools
import os
import selectors
import socket
import sys
import time
from collections import deque
from collections.abc import Callable, Coroutine
from contextlib import suppress
from datetime import timedelta
from typing import Any, TypeVar

from .._runtime import event_loops
from .._submits.group import Submitter
from .._transport.nodes import Nodes
from ..client import Client
from ..codec import RAW
from ._endpoint import Endpoint
from ._extra import requiring_extra

T = TypeVar("T")


def wait_until(is_done: Callable[[], object], timeout_s: float) -> None:
    """Polls, because gevent's locks are not reliable between threads."""
    until = event_loops.now() + timeout_s
    while not is_done() and event_loops.now() < until:
        time.sleep(0.005)


def _native_thread_starter() -> Callable[..., object] | None:
    """Returns the original function if gevent or eventlet has replaced threads with greenlets."""
    start = None
    if (monkey := sys.modules.get("gevent.monkey")) and monkey.is_module_patched("threading"):
        start = monkey.get_original("_thread", "start_new_thread")
    elif (patcher := sys.modules.get("eventlet.patcher")) and patcher.is_monkey_patched("thread"):
        start = patcher.original("_thread").start_new_thread
    return start


@functools.cache
def _loop(pid: int) -> asyncio.AbstractEventLoop:
    if (start_thread := _native_thread_starter()) is None:
        return event_loops.loop()
    # In a greenlet, a busy task would stop the heartbeats, and Django would treat every task as asynchronous code.
    loops: list[asyncio.AbstractEventLoop] = []

    def run() -> None:
        loops.append(asyncio.new_event_loop())
        loops[0].run_forever()

    start_thread(run, ())
    wait_until(lambda: loops, 60)
    return loops[0]


class _LoopNodes(Nodes):
    async def _run(self, work: Coroutine[Any, Any, T]) -> T:
        return await work


class Background(Client):
    """A client for use in the background thread. `post` runs a function there."""

    def __init__(self, endpoint: Endpoint) -> None:
        with requiring_extra():
            from ._sockets import StreamingNode

        if stream_tls := endpoint.tls and endpoint.new_tls_context():
            stream_tls.set_alpn_protocols(["h2", "http/1.1"])
        self.nodes = _LoopNodes(
            endpoint.addresses,
            lambda address: StreamingNode(address, endpoint.tls, stream_tls),
            retry_for=timedelta(seconds=60),
            try_timeout=timedelta(seconds=5),
            token=endpoint.nodes.token,
        )
        self._set_up(endpoint.addresses, RAW, self.nodes, Submitter(self.nodes))
        self.pid = os.getpid()
        self.post = event_loops.CallPoster(_loop(self.pid))


@functools.cache
def background(endpoint: Endpoint, pid: int) -> Background:
    return Background(endpoint)


class Inbox:
    """Calls that wait for the thread that drains a connection. `reader` is readable while there are any."""

    def __init__(self) -> None:
        self.calls: deque[Callable[[], object]] = deque()
        self.reader, self._writer = socket.socketpair()
        self.reader.setblocking(False)
        self._writer.setblocking(False)
        self._is_woken = False

    def put(self, call: Callable[[], object]) -> None:
        """Thread-safe. The call returns whether it has delivered a message."""
        self.calls.append(call)
        self._wake()

    def _wake(self) -> None:
        if not self._is_woken:
            self._is_woken = True
            with suppress(OSError):
                self._writer.send(b".")

    def _reset(self) -> None:
        with suppress(OSError):
            self.reader.recv(4096)
        self._is_woken = False

    def run_all(self) -> None:
        self._reset()
        try:
            for _ in range(len(self.calls)):
                self.calls.popleft()()
        finally:
            if self.calls:
                self._wake()

    def deliver_one(self, timeout_s: float | None) -> None:
        """Raises TimeoutError, as kombu's `drain_events` does."""
        began = event_loops.now()
        while True:
            while self.calls:
                if self.calls.popleft()():
                    return
            left_s = None if timeout_s is None else began + timeout_s - event_loops.now()
            with selectors.DefaultSelector() as selector:
                selector.register(self.reader, selectors.EVENT_READ)
                if not selector.select(left_s):
                    raise TimeoutError
            self._reset()
            if len(self.calls) > 1:
                # An event loop may have to run the calls after the first.
                self._wake()

    def close(self) -> None:
        self.reader.close()
        self._writer.close()
