"""A small program between the worker and each task process, which ensures that none of its descendants outlives it.

Usage: reaper.py FD COMMAND... It kills them when the command exits, or when the worker closes the socket FD, as happens
even if the worker is killed. It then writes the command's exit code to the socket. It needs only the standard library.
"""

import os
import select
import signal
import sys
from contextlib import suppress

_PR_SET_CHILD_SUBREAPER = 36


def _adopt_orphans() -> None:
    """On Linux, descendants then remain reachable even if they leave the process group."""
    with suppress(ImportError, AttributeError, OSError):
        import ctypes

        ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, *map(ctypes.c_ulong, (1, 0, 0, 0)))


def _kill_children() -> bool:
    """Kills the direct children, whose own children this process then adopts. Returns whether there were any."""
    has_killed = False
    for pid in filter(str.isdecimal, os.listdir("/proc") if os.path.isdir("/proc") else ()):
        with suppress(OSError, IndexError), open(f"/proc/{pid}/stat", "rb") as stat:
            if int(stat.read().rpartition(b")")[2].split()[1]) == os.getpid():
                os.kill(int(pid), signal.SIGKILL)
                os.waitpid(int(pid), 0)
                has_killed = True
    return has_killed


def _wait(child: int, worker: int, signals: int) -> int:
    """Returns the child's exit status. Kills it if the worker closes its socket."""
    while worker not in select.select([worker, signals], [], [])[0]:
        os.read(signals, 4096)
        while (ended := os.waitpid(-1, os.WNOHANG))[0]:
            if ended[0] == child:
                return ended[1]
    os.kill(child, signal.SIGKILL)
    return os.waitpid(child, 0)[1]


def _main() -> None:
    # The inherited descriptor's number may be too high for `select`.
    worker = os.dup(int(sys.argv[1]))
    os.close(int(sys.argv[1]))
    signals, wakeup = os.pipe()
    os.set_blocking(wakeup, False)
    signal.set_wakeup_fd(wakeup)
    for signum in (signal.SIGCHLD, signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(signum, lambda *_: None)
    _adopt_orphans()

    child = os.posix_spawn(sys.argv[2], sys.argv[2:], os.environ, setpgroup=0)
    status = _wait(child, worker, signals)
    with suppress(OSError):
        os.killpg(child, signal.SIGKILL)
    while _kill_children():
        pass
    with suppress(OSError):
        os.write(worker, b"%d" % os.waitstatus_to_exitcode(status))


if __name__ == "__main__":
    _main()
