"""Runs a worker in several processes. Restarts any that exit, and all of them when the code changes."""

import logging
import os
import select
import signal
import subprocess
import sys
import sysconfig
import threading
import time
import traceback
from collections.abc import Callable, Sequence
from contextlib import suppress

from .._runtime import event_loops

if sys.platform == "win32":
    import msvcrt

log = logging.getLogger("corndogs_client.worker")

REFUSED = 2
"""The exit code of a worker that can't run with its current configuration."""
CHANGED = 3
"""The exit code of a worker whose code has changed."""
_POLL_S = 0.2
# A process that exits sooner than this would probably fail again if it were restarted immediately.
_SHORT_S = 10.0
_LONGEST_PAUSE_S = 30.0
# On Windows, `terminate` kills a process.
_HAS_SIGNALS = sys.platform != "win32"


def _start_worker(command: Sequence[str], lifeline: int) -> subprocess.Popen[bytes]:
    """In its own session or group, the worker receives Ctrl-C only through this process, and therefore only once."""
    if sys.platform == "win32":
        os.set_inheritable(lifeline, True)
        command = [*command, "--lifeline", str(msvcrt.get_osfhandle(lifeline))]
        return subprocess.Popen(command, close_fds=False, creationflags=subprocess.CREATE_NEW_PROCESS_GROUP)
    return subprocess.Popen([*command, "--lifeline", str(lifeline)], pass_fds=[lifeline], start_new_session=True)


class _ChildProcess:
    """One worker process, which is restarted as needed."""

    def __init__(self, command: Sequence[str]) -> None:
        self._command = command
        self._pause_s = 1.0
        self._due = 0.0
        self.process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        if self.process is None and time.monotonic() >= self._due:
            self._began = time.monotonic()
            theirs, self._lifeline = os.pipe()
            self.process = _start_worker(self._command, theirs)
            os.close(theirs)

    def stop(self) -> None:
        """Requests a graceful shutdown. A second call requests an immediate one."""
        if self.process is None:
            return
        if _HAS_SIGNALS:
            self.process.terminate()
        else:
            with suppress(OSError):
                os.write(self._lifeline, b".")

    def ended(self) -> int | None:
        """Returns the exit code once after each exit, and None otherwise."""
        code = None if self.process is None else self.process.poll()
        if code is None:
            return None
        self.process = None
        os.close(self._lifeline)
        if code == CHANGED or time.monotonic() - self._began > _SHORT_S:
            self._pause_s = 1.0
            self._due = 0.0
        else:
            self._due = time.monotonic() + self._pause_s
            self._pause_s = min(2 * self._pause_s, _LONGEST_PAUSE_S)
        return code


def own_command() -> list[str]:
    """Returns the command that starts this program again."""
    # With -m, a file such as queue.py in the current directory would shadow the standard library.
    installed = os.path.basename(sys.argv[0]) == "corndogs-worker"
    # On Windows, the name lacks its suffix, .exe.
    program = [sys.argv[0]] if installed and os.path.isfile(sys.argv[0]) else ["-m", "corndogs_client"]
    return [sys.executable, *program, *sys.argv[1:]]


def supervise(command: Sequence[str], count: int, reloads: bool, own_options: Sequence[Sequence[str]] = ()) -> int:
    """Runs `count` workers, optionally each with its own options, until a signal ends them. Returns the exit code."""
    places = [_ChildProcess([*command, *options]) for options in own_options or [()] * count]
    # Signals are forwarded only between process starts, so that no process misses one.
    signals: list[int] = []
    for signum in (signal.SIGTERM, signal.SIGINT):
        signal.signal(signum, lambda signum, _: signals.append(signum))
    is_stopping = False
    result = 0
    while not is_stopping or any(place.process for place in places):
        for place in places:
            code = place.ended()
            if code == REFUSED and not reloads and not is_stopping:
                # The child has already printed its error, and the others have the same problem.
                result = REFUSED
                signals.append(signal.SIGTERM)
            elif code is not None and code != CHANGED and not is_stopping:
                log.error("a worker process exited with %s; starting a replacement", describe_exit(code))
        if signals:
            signals.pop()
            is_stopping = True
            for place in places:
                place.stop()
        elif not is_stopping:
            for place in places:
                place.start()
        time.sleep(_POLL_S)
    return result


def describe_exit(code: int) -> str:
    """Describes an exit code, which is negative for a signal."""
    names = {-each.value: each.name for each in signal.Signals}
    return names.get(code, f"code {code}")


class ParentWatcher:
    """Stops a worker when its supervisor writes to their pipe, or closes it by exiting.

    The parent's process id would not do: on Windows, a virtual environment puts a launcher between the two.
    """

    has_requested_stop = False

    def watch(self, lifeline: int) -> None:
        """Starts reading the pipe that `_start_worker` has passed."""
        if sys.platform == "win32":
            lifeline = msvcrt.open_osfhandle(lifeline, os.O_RDONLY)
        os.set_inheritable(lifeline, False)
        threading.Thread(target=self._read, args=[lifeline], name="corndogs-lifeline", daemon=True).start()

    def _read(self, lifeline: int) -> None:
        is_open = True
        while is_open:
            if sys.platform != "win32":
                # With gevent, this thread is a greenlet, in which `os.read` would block the whole worker.
                select.select([lifeline], [], [])
            is_open = bool(os.read(lifeline, 1))
            self.has_requested_stop = True
            if sys.platform == "win32":
                signal.raise_signal(signal.SIGTERM)
            else:
                os.kill(os.getpid(), signal.SIGTERM)


class FileWatcher:
    """Detects changes to the application's own files."""

    def __init__(self) -> None:
        self.found = False
        # A file that changes after this time may have been loaded before the change.
        self._began_ns = time.time_ns()
        self._seen: dict[str, int] = {}
        library = sysconfig.get_paths()
        self._others = tuple(library[name] for name in ("stdlib", "platstdlib", "purelib", "platlib"))

    def watch(self, stop: Callable[[], None]) -> None:
        """Starts polling, and calls `stop` on a change."""

        def has_changed() -> bool:
            self.found = self.found or self._look(())
            return self.found

        _look(has_changed, stop)

    def wait(self, error: BaseException) -> None:
        """Waits for a change after the application failed to load."""
        files = [frame.filename for frame in traceback.extract_tb(error.__traceback__)]
        if isinstance(error, SyntaxError) and error.filename:
            files.append(error.filename)
        # Watch the directory too, because the cause may be a missing file.
        files.append(os.getcwd())
        has_changed = self._look(files)
        log.info("waiting for code changes")
        while not has_changed:
            time.sleep(_POLL_S)
            has_changed = self._look(files)

    def _look(self, more: Sequence[str]) -> bool:
        """Whether a file has changed since the last check."""
        loaded = [getattr(module, "__file__", None) for module in list(sys.modules.values())]
        for path in {*filter(None, loaded), *more}:
            if path.startswith(self._others) or not (path.endswith(".py") or path in more):
                continue
            try:
                changed_ns = os.stat(path).st_mtime_ns
            except OSError:
                # An editor is replacing the file.
                continue
            is_new = path not in self._seen and path.endswith(".py") and self._began_ns < changed_ns <= time.time_ns()
            if self._seen.setdefault(path, changed_ns) != changed_ns or is_new:
                log.info("%s changed; restarting the worker after its tasks finish", os.path.relpath(path))
                return True
        return False


def _look(is_time: Callable[[], bool], stop: Callable[[], None]) -> None:
    """Polls `is_time` and calls `stop` once it is true, even while the application's event loop is blocked."""
    loop = event_loops.loop()

    def look() -> None:
        if is_time():
            stop()
        else:
            loop.call_later(_POLL_S, look)

    loop.call_soon_threadsafe(look)
