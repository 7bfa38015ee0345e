"""Graceful shutdown of workers on SIGTERM and SIGINT."""

import asyncio
import os
import signal
import socket
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import timedelta
from typing import Any, Protocol

from .. import _fork
from .._runtime import event_loops, logs, sentry
from .link import Link

log = logs.logger()

# How long a blocked event loop may take to notice that its workers have stopped.
_NOTICE_S = 5.0
# How long releasing tasks may take after the last signal.
_LAST_S = 2.0
# One Ctrl-C arrives twice if the terminal signals the process group, and a wrapper also forwards the signal.
_DUPLICATE_S = 1.0


class Stoppable(Protocol):
    """The part of a worker that a shutdown uses."""

    _link: Link

    @property
    def stopping(self) -> bool: ...
    @property
    def held(self) -> int: ...
    @property
    def grace(self) -> timedelta: ...
    def stop(self, *, grace: timedelta | None = None) -> None: ...


class ShutdownSignals:
    """Stops the workers on a signal, even while a handler blocks the main thread.

    Python runs signal handlers only in the main thread, between bytecode instructions, and not during a long call into
    C code. Each signal is therefore also written to a socket, which the I/O loop reads.
    """

    def __init__(self) -> None:
        self.workers: list[Stoppable] = []
        self._program = asyncio.get_running_loop()
        self._calls = event_loops.loop()
        self._came = {"by a handler": 0, "by the socket": 0}
        self._seen = 0
        self._requests = 0
        self._requested_at = 0.0
        self._unacknowledged = 0
        self._before: dict[signal.Signals, Any] = {}
        self._sockets: tuple[socket.socket, ...] = ()
        for signum in (signal.SIGTERM, signal.SIGINT):
            try:
                self._before[signum] = signal.signal(signum, self._handle)
            except ValueError:
                log.warning("signals will not stop this worker, because it is not running in the main thread")
                return
            _fork.handled.add(signum)
        if sys.platform != "win32":
            self._sockets = socket.socketpair()
            for each in self._sockets:
                each.setblocking(False)
            self._next = signal.set_wakeup_fd(self._sockets[1].fileno(), warn_on_full_buffer=False)
            self._calls.call_soon_threadsafe(self._calls.add_reader, self._sockets[0], self._read)

    def _handle(self, signum: int, _: object) -> None:
        self._calls.call_soon_threadsafe(self._on_signal, "by a handler", signum)

    def _read(self) -> None:
        with suppress(OSError):
            came = self._sockets[0].recv(4096)
            for signum in came:
                if signum in self._before:
                    self._on_signal("by the socket", signum)
            if self._next >= 0:
                # Forward the signals to the application's event loop, which has its own handlers.
                os.write(self._next, came)

    def _on_signal(self, way: str, signum: int) -> None:
        """Handles a signal. Each signal arrives by two routes, but counts once."""
        self._came[way] += 1
        if self._came[way] <= self._seen:
            return
        self._seen += 1
        if self._requests and event_loops.now() - self._requested_at < _DUPLICATE_S:
            return
        self._requests += 1
        self._requested_at = event_loops.now()
        workers = tuple(self.workers)
        _log_shutdown(workers)
        for worker in workers:
            worker.stop(grace=timedelta(0) if worker.stopping else None)
            if self._requests > 2:
                worker._link.stop(is_hurried=True)
        if self._unacknowledged == 1:
            os.write(
                2, b"a handler is blocking the event loop, so the worker cannot stop; send a third signal to exit\n"
            )
        if self._unacknowledged in (0, 2):
            self._ending = self._calls.create_task(self._end_process(signum, _LAST_S if self._unacknowledged else None))
        self._unacknowledged += 1
        with suppress(RuntimeError):
            self._program.call_soon_threadsafe(self._acknowledge)

    def _acknowledge(self) -> None:
        self._unacknowledged = 0

    async def _end_process(self, signum: int, patience_s: float | None) -> None:
        """Exits a process whose event loop or lifespan is stuck, after its tasks have been released to other workers."""
        workers = set(self.workers)
        ended = asyncio.gather(*(worker._link.ended.wait() for worker in workers))
        await asyncio.wait([ended], timeout=patience_s)
        if patience_s is None:
            await asyncio.sleep(_NOTICE_S)
            for link in (worker._link for worker in workers):
                if link.is_closing_lifespan:
                    await link.grace_elapsed.wait()
        if workers.intersection(self.workers):
            is_closing = any(worker._link.is_closing_lifespan for worker in workers)
            why = (
                b"the lifespan has not closed within the grace period"
                if is_closing
                else b"the event loop is still blocked"
            )
            os.write(2, why + b"; exiting without waiting for it\n")
            if patience_s is None:
                sentry.flush()
            os._exit(128 + signum)

    def end(self) -> None:
        """Restores the previous signal handlers."""
        for signum, handler in self._before.items():
            signal.signal(signum, handler)
            _fork.handled.discard(signum)
        if self._sockets:
            signal.set_wakeup_fd(self._next)
            self._calls.call_soon_threadsafe(self._close)

    def _close(self) -> None:
        self._calls.remove_reader(self._sockets[0])
        for each in self._sockets:
            each.close()


_installed: dict[asyncio.AbstractEventLoop, ShutdownSignals] = {}


@contextmanager
def stop_on_signals(workers: tuple[Stoppable, ...]) -> Iterator[None]:
    """Handles signals within the block. Overlapping blocks share the handlers, so they can end in any order."""
    loop = asyncio.get_running_loop()
    signals = _installed[loop] = _installed.get(loop) or ShutdownSignals()
    signals.workers += workers
    try:
        yield
    finally:
        for worker in workers:
            signals.workers.remove(worker)
        if not signals.workers:
            _installed.pop(loop).end()


def _log_shutdown(workers: tuple[Stoppable, ...]) -> None:
    held = sum(worker.held for worker in workers)
    if held == 0:
        log.info("stopping: no tasks are running")
    elif any(worker.stopping for worker in workers):
        log.info("stopping immediately: releasing unfinished tasks: %d", held)
    else:
        grace_s = max(worker.grace for worker in workers).total_seconds()
        log.info("stopping: waiting up to %g s for running tasks: %d; press Ctrl-C to release them", grace_s, held)
