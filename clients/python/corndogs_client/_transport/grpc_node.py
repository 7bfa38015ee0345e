"""Calls and streams over gRPC. This module is imported on demand, because importing grpc is slow."""

import asyncio
import re
from collections.abc import Sequence
from typing import Any

import grpc
import grpc.aio

from .. import _fork
from .._runtime import event_loops
from .._status import Code, TransportFailed, TryFailed
from . import gateway, retry_after
from .node import REASON_HEADER, TIMED_OUT, Connection, Message, path
from .token_file import Metadata

_CHANNEL_OPTIONS: list[tuple[str, Any]] = [
    # The client retries calls itself, on other nodes.
    ("grpc.enable_retries", 0),
    # Reconnect quickly to a node that has recovered.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 1000),
    # Only the server's limits apply: gRPC's own would drop a task that the server has accepted.
    ("grpc.max_receive_message_length", -1),
    # For other user agents, the server omits payloads to stay below gRPC's default limit.
    ("grpc.primary_user_agent", "corndogs-python"),
    # An unresponsive connection is closed within 15 seconds.
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", _fork.SILENCE_MS),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.ping_timeout_ms", _fork.SILENCE_MS),
    # Otherwise, the pings stop during a long poll.
    ("grpc.http2.max_pings_without_data", 0),
    # Proxies in environment variables are meant for web traffic.
    ("grpc.enable_http_proxy", 0),
]
# How gRPC reports a response that is not gRPC. In the server's own messages, user input is quoted.
_HTTP_STATUS = re.compile(r'[^"]*http2 header with status: (\d{3})')


def tls_credentials(authority: bytes | None = None) -> grpc.ChannelCredentials:
    """Returns credentials that trust a CA certificate, or the system's certificates."""
    return grpc.ssl_channel_credentials(authority)


class GrpcNode:
    """A node reached over gRPC. It connects and reconnects automatically."""

    def __init__(
        self,
        address: str,
        credentials: grpc.ChannelCredentials | None,
        options: Sequence[tuple[str, Any]],
        connect_timeout_s: float,
    ) -> None:
        self.address = address
        # Despite its name, this option is the connect timeout.
        connect_timeout = ("grpc.min_reconnect_backoff_ms", int(1000 * min(max(connect_timeout_s, 1), 3600)))
        options = list(dict([*_CHANNEL_OPTIONS, connect_timeout, *options]).items())
        if credentials is None:
            self.channel = grpc.aio.insecure_channel(address, options=options)
        else:
            self.channel = grpc.aio.secure_channel(address, credentials, options=options)
        self._methods: dict[str, Any] = {}
        self.closed_by: object = None
        """The event loop that has closed it."""

    async def call(self, method: str, request: bytes, metadata: Metadata, timeout_s: float) -> bytes:
        known = self._methods.get(method)
        if known is None:
            known = self._methods[method] = self.channel.unary_unary(path(method))
        try:
            if event_loops.has_wall_clock_jumped():
                # gRPC derives its deadline from time.time(), which tests may have replaced.
                answer: bytes = await asyncio.wait_for(known(request, metadata=metadata), timeout_s)
            else:
                answer = await known(request, metadata=metadata, timeout=timeout_s)
        except asyncio.TimeoutError:
            raise TransportFailed(Code.DEADLINE_EXCEEDED, TIMED_OUT) from None
        except grpc.aio.AioRpcError as error:
            is_connected = self.closed_by is None and self.channel.get_state() is grpc.ChannelConnectivity.READY
            raise _failure(error, is_connected) from None
        return answer

    def open(self, method: str, metadata: Metadata) -> Connection:
        return _Stream(self, self.channel.stream_stream(path(method))(metadata=metadata))

    async def close(self, by: object) -> None:
        self.closed_by = by
        await self.channel.close()


class _Stream:
    def __init__(self, node: GrpcNode, call: Any) -> None:
        self.address = node.address
        self._node = node
        self._call = call
        self._left = ""

    async def write(self, message: Message) -> None:
        try:
            await self._call.write(message.SerializeToString())
        except grpc.aio.AioRpcError as error:
            raise _failure(error) from None

    async def close_writing(self) -> None:
        await self._call.done_writing()

    async def read(self) -> bytes | None:
        try:
            data = await self._call.read()
        except grpc.aio.AioRpcError as error:
            raise _failure(error) from None
        except asyncio.CancelledError:
            if self._node.closed_by is None and not self._left:
                raise
            raise TryFailed(Code.UNAVAILABLE, self._left or "the client was closed") from None
        if isinstance(data, bytes):
            return data
        if await self._call.code() != grpc.StatusCode.OK:
            raise _failure(
                grpc.aio.AioRpcError(
                    await self._call.code(),
                    await self._call.initial_metadata(),
                    await self._call.trailing_metadata(),
                    await self._call.details(),
                )
            )
        return None

    def cancel(self, why: str = "the worker closed the stream") -> None:
        self._left = why
        self._call.cancel()


def _failure(error: grpc.aio.AioRpcError, is_connected: bool = True) -> TryFailed:
    received = (*(error.initial_metadata() or ()), *(error.trailing_metadata() or ()))
    headers = {name: str(value) for name, value in received}
    code, details = Code[error.code().name], error.details() or ""
    delay, reason = headers.get(retry_after.HEADER), headers.get(REASON_HEADER, "")
    if not reason and (status := _HTTP_STATUS.match(details)):
        return gateway.failure(int(status[1]), details, delay)
    is_unreachable = not (is_connected or reason) and code in (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED)
    return (TransportFailed if is_unreachable else TryFailed)(code, details, delay, reason)
