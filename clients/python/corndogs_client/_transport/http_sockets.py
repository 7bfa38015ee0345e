"""The two drivers of the HTTP transport: a socket that blocks its thread, and one for event loops."""

import asyncio
import math
import socket
import ssl
import threading
from concurrent.futures import Future
from contextlib import suppress

from .. import _fork
from .http_messages import Response, ResponseReader

_RECEIVE_BYTES = 1 << 16


class BlockingSocket:
    """A connection whose coroutines block instead of suspending. Its methods raise OSError."""

    reuse_timeout_s = 2.0
    """How long a reused connection may block its thread without a response, before a new one is opened."""
    idle_since = 0.0
    is_aborted = False
    _socket: socket.socket

    async def connect(self, address: str, tls: ssl.SSLContext | None, timeout_s: float) -> None:
        """Connects to HOST:PORT."""
        self._connect(address, tls, timeout_s)

    def _connect(self, address: str, tls: ssl.SSLContext | None, timeout_s: float) -> None:
        host, _, port = address.rpartition(":")
        self._socket = socket.create_connection((host.strip("[]"), int(port)), timeout_s)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls is not None:
            self._socket = tls.wrap_socket(self._socket, server_hostname=host.strip("[]"))
        _fork.track_socket(self._socket)

    async def exchange(self, request: bytes, timeout_s: float) -> Response:
        """Sends a request, and reads its response."""
        if self._socket.gettimeout() != timeout_s:
            self._socket.settimeout(timeout_s)
        # The peer may reject a large request before it has read all of it.
        with suppress(ConnectionError, ssl.SSLEOFError):
            self._socket.sendall(request)
        return await ResponseReader(self._receive).read()

    async def _receive(self) -> bytes:
        return self._socket.recv(_RECEIVE_BYTES)

    def abort(self) -> None:
        """Ends the current exchange. Thread-safe."""
        self.is_aborted = True
        with suppress(OSError, AttributeError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Closes the socket, if it was opened."""
        if hasattr(self, "_socket"):
            self._socket.close()

    __del__ = close


class AsyncSocket(BlockingSocket):
    """A connection without TLS. Unlike an asyncio stream, it can pass from one event loop to another."""

    reuse_timeout_s = math.inf

    async def connect(self, address: str, tls: ssl.SSLContext | None, timeout_s: float) -> None:
        outcome: Future[Exception | None] = Future()

        def connect() -> None:
            try:
                self._connect(address, None, timeout_s)
                outcome.set_result(None)
            except Exception as error:
                outcome.set_result(error)

        try:
            # Name resolution blocks, and the loop's own executor stops when the main thread ends.
            threading.Thread(target=connect, name="corndogs-connect", daemon=True).start()
        except RuntimeError:
            connect()
        await asyncio.wait([asyncio.wrap_future(outcome)], timeout=timeout_s)
        if self.is_aborted or not outcome.done():
            raise TimeoutError
        if error := outcome.result():
            raise error
        self._socket.setblocking(False)

    async def exchange(self, request: bytes, timeout_s: float) -> Response:
        loop = asyncio.get_running_loop()
        timer = loop.call_later(timeout_s, self.abort)
        try:
            with suppress(ConnectionError):
                await loop.sock_sendall(self._socket, request)
            return await ResponseReader(self._receive).read()
        except OSError as error:
            # A response that arrives after the abort resets the connection, which must not pass for a stale one.
            if self.is_aborted:
                raise TimeoutError from error
            raise
        finally:
            timer.cancel()

    async def _receive(self) -> bytes:
        received = await asyncio.get_running_loop().sock_recv(self._socket, _RECEIVE_BYTES)
        if self.is_aborted and not received:
            raise TimeoutError
        return received
