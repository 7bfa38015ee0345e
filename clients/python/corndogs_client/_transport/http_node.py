"""Protobuf calls over HTTP/1.1."""

import json
import os
import ssl
import weakref

from .._runtime.event_loops import now
from .._status import Code, TransportFailed, TryFailed
from . import gateway, http_messages, node_addresses, retry_after
from .http_sockets import BlockingSocket
from .node import REASON_HEADER, TIMED_OUT, Connection, StaleConnection, path
from .token_file import Metadata

_CODES = {code.name.lower(): code for code in Code} | {"canceled": Code.CANCELLED}
_ONLY_HTTP2_STATUSES = (426, 464, 505)
_ONLY_HTTP2 = (
    "the address accepts only HTTP/2, as gRPC load balancers do, but SyncClient uses HTTP/1.1; "
    "configure the load balancer to forward both, or use Client"
)
_MAX_IDLE = 64
# A proxy may have silently dropped a connection that has been idle for longer.
_MAX_IDLE_S = 5.0
# A socket with a timeout of zero would not block at all.
_MIN_TIMEOUT_S = 0.001

_nodes: "weakref.WeakSet[HttpNode]" = weakref.WeakSet()


def close_idle() -> None:
    """Closes the idle connections to all nodes."""
    for node in list(_nodes):
        node._idle.clear()


class HttpNode:
    """One node address. Thread-safe: each concurrent call uses its own connection."""

    closed_by: object = None

    def __init__(self, address: str, tls: ssl.SSLContext | None, driver: type[BlockingSocket]) -> None:
        self.address = address
        self.busy: set[BlockingSocket] = set()
        self._target = node_addresses.for_http(address)
        self._host = http_messages.host_header(self._target, 80 if tls is None else 443)
        self._tls = tls
        self._driver = driver
        self._idle: list[BlockingSocket] = []
        self._pid = os.getpid()
        _nodes.add(self)

    def has_idle_connection(self) -> bool:
        newest = self._idle[-1:]
        if newest and self._pid == os.getpid() and now() - newest[0].idle_since < _MAX_IDLE_S:
            return True
        self._idle, self._pid = [], os.getpid()
        return False

    def _take(self) -> BlockingSocket | None:
        try:
            return self._idle.pop() if self.has_idle_connection() else None
        except IndexError:
            return None

    async def call(self, method: str, request: bytes, metadata: Metadata, timeout_s: float, wait_s: float = 0) -> bytes:
        message = http_messages.request(self._host, path(method), request, metadata, timeout_s)
        reused = self._take()
        limit_s = min(wait_s + reused.reuse_timeout_s, timeout_s) if reused else timeout_s
        try:
            response = await self._exchange(reused, message, max(limit_s, _MIN_TIMEOUT_S))
        except http_messages.OnlyHttp2 as error:
            raise TransportFailed(Code.UNIMPLEMENTED, f"{self.address}: {_ONLY_HTTP2}") from error
        except (OSError, UnicodeError) as error:
            # The idle connections are probably dead too.
            self._idle.clear()
            if isinstance(error, TimeoutError) and limit_s == timeout_s:
                raise TransportFailed(Code.DEADLINE_EXCEEDED, TIMED_OUT) from error
            if reused:
                raise StaleConnection from error
            raise TransportFailed(Code.UNAVAILABLE, f"{type(error).__name__}: {error}") from error
        if response.status == 200 and response.headers.get("content-type", "").startswith("application/proto"):
            return response.body
        raise _failure(response)

    async def _exchange(
        self, reused: BlockingSocket | None, message: bytes, timeout_s: float
    ) -> http_messages.Response:
        connection = reused or self._driver()
        self.busy.add(connection)
        try:
            if not reused:
                deadline = now() + timeout_s
                await connection.connect(self._target, self._tls, timeout_s)
                timeout_s = max(deadline - now(), _MIN_TIMEOUT_S)
            response = await connection.exchange(message, timeout_s)
        except BaseException:
            # This also ends the claim of a caller that was cancelled.
            connection.close()
            raise
        finally:
            self.busy.discard(connection)
        if response.is_reusable and not connection.is_aborted and len(self._idle) < _MAX_IDLE:
            connection.idle_since = now()
            self._idle.append(connection)
        return response

    def open(self, method: str, metadata: Metadata) -> Connection | None:
        return None

    async def close(self, by: object) -> None:
        self._idle.clear()


def _failure(response: http_messages.Response) -> TryFailed:
    status, headers, body, _ = response
    delay = headers.get(retry_after.HEADER, "")
    try:
        error = json.loads(body)
        reason = headers.get(REASON_HEADER) or error.get("reason", "")
        return TryFailed(_CODES[error["code"]], str(error.get("message", "")), delay, reason)
    except (ValueError, KeyError, TypeError, AttributeError):
        details = _ONLY_HTTP2 if status in _ONLY_HTTP2_STATUSES else body[:200].decode(errors="replace")
        if "location" in headers:
            details = f"a redirect to {headers['location']}, which is not followed"
        return gateway.failure(status, f"HTTP status {status}: {details}", delay)
