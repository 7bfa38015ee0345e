"""Blocking protobuf calls over HTTP/1.1, for programs without an event loop and for forked processes."""

import contextlib
import http.client
import json
import os
import socket
import ssl
import threading
import time
import weakref
from typing import Protocol

from .. import _fork
from .._status import Code, TryFailed
from . import http_messages, node_addresses, retry_after
from .token_file import Metadata

_CODES = {code.name.lower(): code for code in Code} | {"canceled": Code.CANCELLED}
_BY_STATUS = {
    401: Code.UNAUTHENTICATED,
    403: Code.PERMISSION_DENIED,
    # The server is too old to support the call.
    404: Code.UNIMPLEMENTED,
}
# The statuses returned by load balancers that accept only HTTP/2.
_OTHER_PROTOCOL = (426, 464, 505)
_CLOSED = (http.client.RemoteDisconnected, ConnectionResetError, BrokenPipeError)
# The maximum number of idle connections. Any more that remain after a burst of calls are closed.
_MAX_IDLE = 64
FRESH_S = 5.0
"""A connection that has been idle for longer may be dead, so it is probed before use."""
TIMED_OUT = "the server did not respond in time"
# How long a reused connection may be unresponsive before a new one is opened.
_SIGN_S = 1.0


class _Pool(Protocol):
    def close(self) -> None: ...


pools: "weakref.WeakSet[_Pool]" = weakref.WeakSet()
"""The objects that keep idle HTTP connections."""


def close_idle() -> None:
    """Closes the idle connections to all nodes."""
    for pool in list(pools):
        pool.close()


class HttpNode:
    """One node address. Thread-safe: each concurrent call uses its own connection."""

    def __init__(self, address: str, tls: ssl.SSLContext | None) -> None:
        self._tls = tls
        self._lock = threading.Lock()
        self._idle: list[tuple[float, http.client.HTTPConnection]] = []
        """The idle connections, with the time at which each became idle."""
        self._pid = os.getpid()
        self.address = node_addresses.for_http(address)
        self._host = http_messages.host_header(self.address, 80 if tls is None else 443)
        pools.add(self)

    def __del__(self) -> None:
        self.close()

    def call(
        self,
        path: str,
        request: bytes,
        metadata: Metadata,
        timeout_s: float,
        wait_s: float = 0,
        used: list[http.client.HTTPConnection] | None = None,
    ) -> bytes:
        """Makes a call. Raises TryFailed. Appends its connections to `used`; see `abort_call`."""
        message = http_messages.request(self._host, path, request, metadata, timeout_s)
        kept = self._take_alive()
        if kept is not None:
            if used is not None:
                used.append(kept)
            try:
                return self._exchange(kept, message, min(wait_s + _SIGN_S, timeout_s))
            except (*_CLOSED, TimeoutError):
                # The connection is dead, and the idle ones will be too. Writes carry an idempotency key, so resending
                # is safe.
                self.close()
        fresh = self._connection(timeout_s)
        if used is not None:
            used.append(fresh)
        try:
            return self._exchange(fresh, message, timeout_s)
        except _CLOSED as error:
            raise TryFailed(Code.UNAVAILABLE, f"the server closed the connection: {error}") from None
        except TimeoutError:
            raise TryFailed(Code.DEADLINE_EXCEEDED, TIMED_OUT) from None

    def _exchange(self, connection: http.client.HTTPConnection, message: bytes, timeout_s: float) -> bytes:
        is_kept = False
        try:
            # The server enforces the timeout; this one covers an unresponsive server.
            connected = _connected(connection, timeout_s + 1)
            connected.sendall(message)
            received = connected.recv(http_messages.RECEIVE_BYTES)
            if (data := http_messages.usual_body(received)) is not None:
                is_kept = True
                return data
            answer = http_messages.response(received, connected)
            is_kept = answer.is_reusable
        except (*_CLOSED, TimeoutError):
            raise
        except http.client.BadStatusLine as error:
            # An HTTP/2 frame starts with its length.
            if str(error).strip("'").startswith(("\\x00", "\0")):
                raise self._other_protocol() from None
            raise TryFailed(Code.UNAVAILABLE, f"invalid HTTP response: {error}") from None
        except (OSError, http.client.HTTPException) as error:
            raise TryFailed(Code.UNAVAILABLE, f"{type(error).__name__}: {error}") from None
        finally:
            if is_kept:
                self._release(connection)
            else:
                connection.close()
        if answer.status == http.client.OK and answer.headers.get_content_type() == "application/proto":
            return answer.body
        if answer.status in _OTHER_PROTOCOL:
            raise self._other_protocol()
        raise response_error(answer.status, answer.body, answer.headers.get(retry_after.HEADER, ""))

    def _other_protocol(self) -> TryFailed:
        return TryFailed(
            Code.UNIMPLEMENTED,
            f"{self.address} accepts only HTTP/2, as gRPC load balancers do, but SyncClient uses HTTP/1.1; "
            "configure the load balancer to forward both, or use Client",
        )

    def _connection(self, timeout_s: float) -> http.client.HTTPConnection:
        if self._tls is None:
            return http.client.HTTPConnection(self.address, timeout=timeout_s)
        return http.client.HTTPSConnection(self.address, timeout=timeout_s, context=self._tls)

    def _take(self) -> tuple[float, http.client.HTTPConnection] | None:
        if self._pid != os.getpid():
            # A forked child must not use its parent's connections, or wait for a lock that was held during the fork.
            self._lock, self._idle, self._pid = threading.Lock(), [], os.getpid()
        with self._lock:
            return self._idle.pop() if self._idle else None

    def _take_alive(self) -> http.client.HTTPConnection | None:
        """Returns a working idle connection. If the newest is dead, the older ones are closed as well."""
        if (kept := self._take()) is None:
            return None
        since, connection = kept
        if time.monotonic() - since < FRESH_S or _is_responsive(connection):
            return connection
        connection.close()
        self.close()
        return None

    def _release(self, connection: http.client.HTTPConnection) -> None:
        with self._lock:
            if len(self._idle) < _MAX_IDLE:
                self._idle.append((time.monotonic(), connection))
                return
        connection.close()

    def close(self) -> None:
        """Closes the idle connections."""
        while (kept := self._take()) is not None:
            kept[1].close()


def _connected(connection: http.client.HTTPConnection, timeout_s: float) -> socket.socket:
    if connection.sock is None:
        connection.connect()
        _fork.track_socket(connection.sock)
    connected: socket.socket = connection.sock
    if connected.gettimeout() != timeout_s:
        connected.settimeout(timeout_s)
    return connected


def _is_responsive(connection: http.client.HTTPConnection) -> bool:
    try:
        connection.sock.settimeout(_SIGN_S)
        connection.request("HEAD", "/")
        answer = connection.getresponse()
        answer.read()
        return not answer.will_close
    except (OSError, http.client.HTTPException, AttributeError):
        return False


def probed_socket(address: str) -> socket.socket | None:
    """Returns a new connection without TLS, if the address responds to HTTP/1.1."""
    connection = http.client.HTTPConnection(address, timeout=_SIGN_S)
    with contextlib.suppress(OSError):
        connected = _connected(connection, _SIGN_S)
        if _is_responsive(connection):
            return connected
    connection.close()
    return None


def abort_call(connection: http.client.HTTPConnection) -> None:
    """Aborts the call that another thread is making on a connection."""
    with contextlib.suppress(OSError, AttributeError):
        connection.sock.shutdown(socket.SHUT_RDWR)


def response_error(status: int, data: bytes, delay: str) -> TryFailed:
    """Converts an error response. `delay` is its Retry-After header."""
    try:
        said = json.loads(data)
        return TryFailed(_CODES[said["code"]], said.get("message", ""), delay)
    except (ValueError, KeyError, TypeError):
        # The response comes from a proxy or another program.
        code = _BY_STATUS.get(status, Code.UNAVAILABLE)
        return TryFailed(code, f"HTTP status {status}: {data[:200].decode(errors='replace')}", delay)
