"""HTTP/1.1 connections that the caller's event loop uses directly, for the first try of frequent submits.

A gRPC call passes through two other threads, which costs several times as much. This is only a shortcut: gRPC remains
the transport whenever the connections are missing, busy or broken, and for all retries.
"""

import asyncio
import http.client
import socket
import threading
import time
from contextlib import suppress
from dataclasses import dataclass

from .. import _fork
from .._status import Code, TryFailed
from . import http_messages, http_node, node_addresses, retry_after
from .node import path
from .nodes import RETRIED, Call, Failure, Nodes

# The number of successful gRPC calls in quick succession that justifies another connection.
_CALLS_TO_OPEN = 10
# Two let the server work on one message while the client builds the next.
_MAX_CONNECTIONS = 2
# How long only gRPC is used after HTTP has failed. The address may be a load balancer that accepts only gRPC.
_PAUSE_S = 60.0


@dataclass(slots=True, eq=False)
class _Connection:
    address: str
    host: str
    socket: socket.socket
    used_at: float

    def __del__(self) -> None:
        self.socket.close()


class DirectHttp:
    """The connections to the node that receives the client's calls. Any event loop may use them."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self._idle: list[_Connection] = []
        """A list, because `pop` is atomic."""
        self._busy: set[_Connection] = set()
        self._calls = 0
        self._called_at = 0.0
        self._paused_until = 0.0
        http_node.pools.add(self)

    async def try_once(self, call: Call) -> bytes | Failure | None:
        """Like `Nodes.try_once`. The call must be safe to repeat."""
        connection = self._take()
        if connection is not None and (outcome := await self._try(connection, call)) is not None:
            return outcome
        outcome = await self._nodes.try_once(call)
        if isinstance(outcome, bytes):
            self._count_call()
        return outcome

    def close(self) -> None:
        """Drops the connections. One that is in use, or being opened, is released to the old list, and dropped with it."""
        self._idle, self._calls = [], 0

    def _take(self) -> _Connection | None:
        try:
            connection = self._idle.pop()
        except IndexError:
            return None
        is_fresh = time.monotonic() - connection.used_at < http_node.FRESH_S
        is_usable = is_fresh and connection.address == self._nodes.address and not _fork.has_lost_grpc()
        return connection if is_usable else None

    async def _try(self, connection: _Connection, call: Call) -> bytes | Failure | None:
        """Returns None if gRPC should repeat the call. It also repeats rejections, which may be specific to HTTP."""
        idle, token, timeout_s = self._idle, self._nodes.token.metadata(), self._nodes.try_timeout_s(call)
        message = http_messages.request(connection.host, path(call.method), call.data, token + call.headers, timeout_s)
        self._busy.add(connection)
        began = time.monotonic()
        timer = asyncio.get_running_loop().call_later(timeout_s, _abort, connection.socket)
        try:
            answer = await _exchange(connection.socket, message)
        except (TryFailed, OSError, http.client.HTTPException) as error:
            connection.socket.close()
            self._paused_until = time.monotonic() + _PAUSE_S
            if isinstance(error, TryFailed):
                return Failure(error, connection.address, token) if error.code in RETRIED else None
            # Timers may fire slightly early.
            if time.monotonic() - began < 0.9 * timeout_s:
                return None
            return Failure(TryFailed(Code.DEADLINE_EXCEEDED, http_node.TIMED_OUT), connection.address, token)
        finally:
            timer.cancel()
            self._busy.discard(connection)
        connection.used_at = time.monotonic()
        idle.append(connection)
        return answer

    def _count_call(self) -> None:
        now = time.monotonic()
        self._calls = self._calls + 1 if now - self._called_at < http_node.FRESH_S else 1
        self._called_at = now
        is_full = len(self._idle) + len(self._busy) >= _MAX_CONNECTIONS
        if self._calls < _CALLS_TO_OPEN or is_full or now < self._paused_until:
            return
        self._calls, self._paused_until = 0, now + _PAUSE_S
        if not _fork.has_lost_grpc():
            # The system may be unable to start a thread.
            with suppress(RuntimeError):
                arguments = (self._nodes.address, self._idle)
                threading.Thread(target=self._open, args=arguments, name="corndogs-connect", daemon=True).start()

    def _open(self, address: str, idle: list[_Connection]) -> None:
        if node_addresses.has_scheme(address) or (connected := http_node.probed_socket(address)) is None:
            return
        connected.setblocking(False)
        idle.append(_Connection(address, http_messages.host_header(address, 80), connected, time.monotonic()))
        self._paused_until = 0.0


async def _exchange(connected: socket.socket, message: bytes) -> bytes:
    loop = asyncio.get_running_loop()
    await loop.sock_sendall(connected, message)
    received = b""
    while True:
        more = await loop.sock_recv(connected, http_messages.RECEIVE_BYTES)
        if not more:
            raise ConnectionResetError
        received += more
        if (body := http_messages.usual_body(received)) is not None:
            return body
        if not http_messages.is_partial(received):
            break
    answer = http_messages.response(received, None)
    # A successful response in another form, such as chunks, is left to gRPC.
    if answer.status < http.client.BAD_REQUEST:
        raise http.client.HTTPException
    raise http_node.response_error(answer.status, answer.body, answer.headers.get(retry_after.HEADER, ""))


def _abort(connected: socket.socket) -> None:
    with suppress(OSError):
        connected.shutdown(socket.SHUT_RDWR)
