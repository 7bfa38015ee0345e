"""Makes it safe for handlers to fork processes. Must be imported before grpc."""

import _socket
import gc
import os
import signal
import socket
import stat
import threading
import weakref
from contextlib import closing, suppress

# grpc's own fork handlers abort some child processes. Our child processes never use their parent's channels.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")

handled: set[signal.Signals] = set()
"""The signals that stop the workers of this process."""
_held = threading.local()


def _block_signals() -> None:
    """Blocks signals during a fork: one that reaches the child before it has reset the inherited handlers would stop
    the parent's workers.
    """
    _held.mask = signal.pthread_sigmask(signal.SIG_BLOCK, handled)


def _unblock_signals() -> None:
    signal.pthread_sigmask(signal.SIG_SETMASK, _held.mask)


def _reset_signals() -> None:
    """Resets the inherited signal handlers and wakeup socket: otherwise a signal to the child would stop the parent's
    workers.
    """
    if handled:
        signal.set_wakeup_fd(-1)
        for signum in handled:
            signal.signal(signum, signal.default_int_handler if signum == signal.SIGINT else signal.SIG_DFL)
        handled.clear()


SILENCE_MS = 5_003
"""The timeout for gRPC pings. It becomes a socket option, and other code is unlikely to use the same value, so it also
identifies gRPC's sockets, which gRPC doesn't expose.
"""
_others: weakref.WeakSet[socket.socket] = weakref.WeakSet()

_used_grpc = False
_lost_grpc = False


def track_socket(connected: socket.socket) -> None:
    """Registers a non-gRPC socket that is connected to a server."""
    _others.add(connected)


def note_grpc() -> None:
    """Records that this process uses gRPC."""
    global _used_grpc
    _used_grpc = True


def has_lost_grpc() -> bool:
    """Whether this process was forked from one that had used gRPC. In such a child, all gRPC calls hang."""
    return _lost_grpc


def _close_inherited_connections() -> None:
    """Closes inherited connections in the child: while any copy is open, the server considers a killed parent alive."""
    global _lost_grpc
    _lost_grpc = _lost_grpc or _used_grpc
    if _lost_grpc:
        # The child crashes if it garbage-collects the parent's gRPC objects.
        gc.freeze()
    with suppress(OSError):
        mine = [each.fileno() for each in _others] + (_sockets_of_grpc() if _used_grpc else [])
        nothing = os.open(os.devnull, os.O_RDWR)
        for number in mine:
            # Keep the descriptor occupied: the socket's owner may still close it, and must not close another file.
            if number >= 0:
                os.dup2(nothing, number, inheritable=False)
        os.close(nothing)


def _sockets_of_grpc() -> list[int]:
    # Only Linux has this socket option, and it lists the open file descriptors in /proc.
    option: int = getattr(socket, "TCP_USER_TIMEOUT", 0)
    found = []
    for number in map(int, os.listdir("/proc/self/fd") if option else ()):
        with suppress(OSError):
            if stat.S_ISSOCK(os.fstat(number).st_mode):
                # Without SOCK_NONBLOCK, a default timeout makes Python set O_NONBLOCK, which the parent shares.
                kind = socket.SOCK_STREAM | getattr(socket, "SOCK_NONBLOCK", 0)
                with closing(_socket.socket(type=kind, fileno=os.dup(number))) as copy:
                    if copy.getsockopt(socket.IPPROTO_TCP, option) == SILENCE_MS:
                        found.append(number)
    return found


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_reset_signals)
    os.register_at_fork(before=_block_signals, after_in_parent=_unblock_signals, after_in_child=_unblock_signals)
    os.register_at_fork(after_in_child=_close_inherited_connections)
