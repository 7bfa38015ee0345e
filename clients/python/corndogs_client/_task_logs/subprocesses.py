"""Copies what a task's subprocesses write to the standard streams that they would inherit.

Each subprocess gets pipes of its own. Redirecting this process's descriptors instead would store its records twice,
and would deadlock C code that fills the pipe while it holds the GIL.
"""

import codecs
import os
import select
import subprocess
import sys
import threading
from contextlib import ExitStack, suppress
from typing import Any

from . import capture

# How long the output of an exited subprocess may take if this process's own stream is blocked.
_DRAIN_S = 0.2
# One read empties a pipe.
_READ_BYTES = 1 << 20
_relays: set["_Relay"] = set()


def install() -> None:
    """For a process that runs one task at a time."""
    capture.intercept(subprocess.Popen, "__init__", _start)
    capture.intercept(subprocess.Popen, "wait", _wait)
    capture.intercept(os, "system", _system)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_relays.clear)


class _Relay(threading.Thread):
    """Passes the contents of a pipe to a task's log, and to the descriptor that the pipe replaces."""

    def __init__(self, process: "subprocess.Popen[Any]", sink: capture.Sink, descriptor: int, stack: ExitStack) -> None:
        super().__init__(name="corndogs-subprocess", daemon=True)
        self.process, self._sink, self.was_awaited = process, sink, False
        self._progress = threading.Condition()
        self._reads = self._copied_reads = 0
        self._source = id(self), 0
        with ExitStack() as files:
            self.target = files.enter_context(open(os.dup(descriptor), "wb", 0))
            reader, self.writer = os.pipe()
            stack.callback(os.close, self.writer)
            self.reader = files.enter_context(open(reader, "rb", 0))
            self.start()
            files.pop_all()
        _relays.add(self)

    def run(self) -> None:
        decode = codecs.getincrementaldecoder("utf-8")("replace").decode
        # If the target is closed, the subprocess gets SIGPIPE, as it would without capture.
        with self.reader, self.target, suppress(OSError):
            while data := self._read():
                capture.copy(self._sink, self._source, decode(data))
                while data := data[self.target.write(data) or 0 :]:
                    select.select([], [self.target], [])
                self._mark_copied(self._reads)
        capture.copy(self._sink, self._source, "\r\n")
        self._mark_copied(sys.maxsize)
        _relays.discard(self)

    def _is_readable(self, timeout_ms: int | None) -> bool:
        poll = select.poll()
        poll.register(self.reader, select.POLLIN)
        return bool(poll.poll(timeout_ms))

    def _read(self) -> bytes:
        self._is_readable(None)
        with self._progress:
            self._reads += 1
            return self.reader.read(_READ_BYTES)

    def _mark_copied(self, reads: int) -> None:
        with self._progress:
            self._copied_reads = reads
            self._progress.notify_all()

    def catch_up(self) -> None:
        """Waits for what is in the pipe now, and not for its end: a background process may keep it open."""
        with self._progress:
            reads = self._reads
            # The pipe may have been closed.
            with suppress(ValueError):
                reads += self._is_readable(0)
            self._progress.wait_for(lambda: self._copied_reads >= reads, _DRAIN_S)
        capture.call_muted(capture.copy, self._sink, self._source, "\r\n")


def _start(start: capture.Original, process: "subprocess.Popen[Any]", /, *args: Any, **options: Any) -> None:
    with ExitStack() as stack:
        # The fifth positional argument is `stdout`.
        if (sink := capture.current.get()) is not None and len(args) < 5:
            writers: dict[tuple[int, int], int] = {}
            for name, inherited in ("stdout", 1), ("stderr", 2):
                # Without descriptors or threads to spare, the subprocess runs without capture.
                with suppress(OSError, RuntimeError, ValueError, AttributeError):
                    given = inherited if options.get(name) is None else options[name]
                    if (descriptor := given if isinstance(given, int) else given.fileno()) in (1, 2):
                        # Streams with the same destination share a pipe, which keeps their order.
                        if (file := os.fstat(descriptor)[1:3]) not in writers:
                            writers[file] = _Relay(process, sink, descriptor, stack).writer
                        options[name] = writers[file]
        start(process, *args, **options)


def _wait(wait: capture.Original, /, *args: Any, **options: Any) -> Any:
    code = wait(*args, **options)
    drain()
    return code


def _system(system: capture.Original, command: Any) -> Any:
    if capture.current.get() is None:
        return system(command)
    try:
        process = subprocess.Popen(os.fsdecode(command), shell=True, close_fds=False, restore_signals=False)
    except OSError as error:
        # Without a number, it comes from a signal handler. The original reports a failure to start as a status.
        if error.errno is None:
            raise
        return system(command)
    with process:
        code = process.wait()
    return code << 8 if code >= 0 else -code


def drain() -> None:
    """Lets the output of exited subprocesses precede whatever the task does next."""
    for relay in _relays.copy():
        if getattr(relay.process, "returncode", None) is not None and not relay.was_awaited:
            relay.was_awaited = True
            relay.catch_up()


def detach() -> None:
    """Keeps the subprocesses that outlive this process from getting SIGPIPE."""
    for relay in _relays.copy():
        with suppress(OSError, ValueError):
            capture.call_with(
                None, subprocess.Popen, "cat", stdin=relay.reader, stdout=relay.target, start_new_session=True
            )
