"""A consumer's connections. They avoid the grpc package, which works neither under gevent nor after a fork: a task
that uses it would hang in each pool process that Celery replaces.
"""

import asyncio
import math
import ssl
import sys
from collections.abc import Callable
from contextlib import suppress
from urllib.parse import unquote

from h2 import config, connection, events, exceptions, settings

from .. import _fork
from .._status import Code, TransportFailed, TryFailed
from .._transport import gateway, retry_after
from .._transport.http_messages import Response, ResponseReader
from .._transport.http_node import HttpNode
from .._transport.http_sockets import BlockingSocket
from .._transport.node import REASON_HEADER, Connection, Message, path
from .._transport.token_file import Metadata

_CONNECT_S = 5.0
# A stream is pinged after this much silence, and closed after as much again.
_PING_S = 4.0
_WINDOW_BYTES = 16 << 20
_PREFIX_BYTES = 5


class LoopSocket(BlockingSocket):
    """A connection that belongs to one event loop."""

    reuse_timeout_s = math.inf
    writer: asyncio.StreamWriter | None = None

    async def connect(self, address: str, tls: ssl.SSLContext | None, timeout_s: float) -> None:
        host, _, port = address.rpartition(":")
        try:
            opening = asyncio.open_connection(host.strip("[]"), int(port), ssl=tls)
            self._reader, writer = await asyncio.wait_for(opening, timeout_s)
        except asyncio.TimeoutError:
            raise TimeoutError from None
        self.writer, self._socket = writer, writer.get_extra_info("socket")._sock
        _fork.track_socket(self._socket)

    async def exchange(self, request: bytes, timeout_s: float) -> Response:
        self.send(request)
        try:
            return await asyncio.wait_for(ResponseReader(self._receive).read(), timeout_s)
        except asyncio.TimeoutError:
            raise TimeoutError from None

    def send(self, data: bytes) -> None:
        if data and self.writer is not None and not self.writer.is_closing():
            self.writer.write(data)

    async def _receive(self) -> bytes:
        return await self._reader.read(1 << 20)

    def close(self) -> None:
        writer, self.writer = self.writer, None
        if writer is not None:
            # Outside the loop, this may be a forked child, which shares the loop's selector with its parent.
            with suppress(RuntimeError):
                if asyncio.get_running_loop() is writer._loop:  # type: ignore[attr-defined]
                    writer.transport.abort()

    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        if not is_finalizing():
            self.close()


class StreamingNode(HttpNode):
    """Makes calls over HTTP/1.1, and opens each stream on its own HTTP/2 connection."""

    def __init__(self, address: str, tls: ssl.SSLContext | None, stream_tls: ssl.SSLContext | None) -> None:
        super().__init__(address, tls, LoopSocket)
        self._stream_tls = stream_tls

    def open(self, method: str, metadata: Metadata) -> Connection:
        scheme = "http" if self._tls is None else "https"
        target = ((":method", "POST"), (":scheme", scheme), (":authority", self._host), (":path", path(method)))
        headers = (*target, ("content-type", "application/grpc"), ("te", "trailers"), *metadata)
        return _Stream(self.address, self._stream_tls, headers)


class _Stream:
    """One bidirectional gRPC call. The first read connects."""

    def __init__(self, address: str, tls: ssl.SSLContext | None, headers: Metadata) -> None:
        self.address = address
        self._tls = tls
        self._socket = LoopSocket()
        self._h2 = connection.H2Connection(config.H2Configuration(header_encoding="utf-8"))
        self._h2.initiate_connection()
        self._h2.update_settings({settings.SettingCodes.INITIAL_WINDOW_SIZE: _WINDOW_BYTES})
        self._h2.increment_flow_control_window(_WINDOW_BYTES)
        self._h2.send_headers(1, headers)
        self._unsent, self._unread = bytearray(), bytearray()
        self._end: TryFailed | None = None
        self._silent_checks = 0
        self._has_received = self._is_closing = False

    async def write(self, message: Message) -> None:
        data = message.SerializeToString()
        self._unsent += len(data).to_bytes(_PREFIX_BYTES, "big") + data
        self._flush()

    async def close_writing(self) -> None:
        self._is_closing = True
        self._flush()

    def _flush(self) -> None:
        if self._socket.writer is None or self._end:
            return
        while (size := min(len(self._unsent), self._h2.local_flow_control_window(1), 1 << 14)) > 0:
            self._h2.send_data(1, bytes(self._unsent[:size]))
            del self._unsent[:size]
        if self._is_closing and not self._unsent:
            self._is_closing = False
            self._h2.end_stream(1)
        self._socket.send(self._h2.data_to_send())

    async def read(self) -> bytes | None:
        while len(self._unread) < (end := _PREFIX_BYTES + int.from_bytes(self._unread[1:_PREFIX_BYTES], "big")):
            if self._end and self._end.code is Code.OK:
                return None
            if self._end:
                raise self._end
            try:
                await self._receive()
            except (OSError, exceptions.ProtocolError) as error:
                self.cancel(f"{type(error).__name__}: {error}")
        message = bytes(self._unread[_PREFIX_BYTES:end])
        del self._unread[:end]
        return message

    async def _receive(self) -> None:
        if self._socket.writer is None:
            await self._socket.connect(self.address, self._tls, _CONNECT_S)
            return self._check_silence()
        if not (data := await self._socket._receive()):
            return self.cancel("the node closed the connection")
        # An HTTP/2 frame starts with its length.
        if data[0] and not self._has_received:
            raise TransportFailed(Code.UNIMPLEMENTED, "the address doesn't accept HTTP/2")
        self._silent_checks, self._has_received = 0, True
        for event in self._h2.receive_data(data):
            if isinstance(event, events.DataReceived):
                self._unread += b"" if self._end else event.data
                self._h2.acknowledge_received_data(event.flow_controlled_length, 1)
            elif isinstance(event, events.ResponseReceived | events.TrailersReceived):
                self._end = self._end or _status({str(name): str(value) for name, value in event.headers})
            elif isinstance(event, events.StreamEnded | events.StreamReset | events.ConnectionTerminated):
                self.cancel("the node closed the worker stream")
        self._flush()

    def _check_silence(self) -> None:
        if self._end or self._silent_checks > 1:
            return self.cancel("the node stopped responding")
        if self._silent_checks:
            self._h2.ping(bytes(8))
        self._silent_checks += 1
        self._flush()
        asyncio.get_running_loop().call_later(_PING_S, self._check_silence)

    def cancel(self, why: str = "the worker closed its stream") -> None:
        self._end = self._end or TransportFailed(Code.UNAVAILABLE, why)
        self._socket.close()


def _status(headers: dict[str, str]) -> TryFailed | None:
    """Returns the outcome of a call, if these headers end it."""
    delay, status = headers.get(retry_after.HEADER, ""), int(headers.get(":status", 200))
    if "grpc-status" in headers:
        details = unquote(headers.get("grpc-message", ""))
        return TryFailed(Code(int(headers["grpc-status"])), details, delay, headers.get(REASON_HEADER, ""))
    return None if status == 200 else gateway.failure(status, f"HTTP status {status}", delay)
