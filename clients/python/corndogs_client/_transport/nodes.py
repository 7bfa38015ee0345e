"""Retries and failover: tries the nodes of a cluster in turn until one responds."""

import asyncio
import functools
import os
import random
import time
import uuid
from collections.abc import Callable, Coroutine, Sequence
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from http.client import HTTPConnection
from typing import Any, Protocol, TypeVar

import grpc
import grpc.aio

from .. import _fork, errors
from .._runtime import event_loops
from . import retry_after
from .http_node import HttpNode, abort_call, rpc_error
from .outage_log import OutageLog
from .token_file import Metadata, Token

Answer = TypeVar("Answer", covariant=True)
T = TypeVar("T")

# The path of a method is part of the protocol, whatever package the messages are generated into.
_PACKAGE = "/corndogs.v1alpha1."
# Codes after which another node, or a later try, may succeed. The outcome may be unknown; a retry is safe, since all tries of
# a change carry the same idempotency key.
_RETRIED = {
    grpc.StatusCode.UNAVAILABLE,
    grpc.StatusCode.DEADLINE_EXCEEDED,
    grpc.StatusCode.CANCELLED,
    grpc.StatusCode.UNKNOWN,
}
_PAUSE_FIRST_S = 0.02
_PAUSE_LAST_S = 1.0
# The backoff reaches its maximum earlier; this only keeps the power of 2 small.
_PAUSE_DOUBLINGS = 10
# The maximum number of concurrent HTTP calls. Long-polling claims must not block lease extensions.
_MAX_CALLS = 64
_CHANNEL_OPTIONS: list[tuple[str, Any]] = [
    # This module retries calls itself, on other nodes.
    ("grpc.enable_retries", 0),
    # Reconnect quickly to a node that has recovered.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.min_reconnect_backoff_ms", 1000),
    ("grpc.max_reconnect_backoff_ms", 1000),
    # Only the server's limits apply: gRPC's own would drop a task that the server has accepted.
    ("grpc.max_receive_message_length", -1),
    # An unresponsive connection is closed within 15 seconds.
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", _fork.SILENCE_MS),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.ping_timeout_ms", _fork.SILENCE_MS),
    # Proxies in environment variables are meant for web traffic.
    ("grpc.enable_http_proxy", 0),
]


def _backoff_s(tries: int) -> float:
    """Returns the delay after this many tries: exponential backoff with full jitter."""
    return random.uniform(0, min(_PAUSE_LAST_S, _PAUSE_FIRST_S * 2 ** min(tries, _PAUSE_DOUBLINGS)))


class Message(Protocol):
    """The subset of a protobuf message that this module uses."""

    def SerializeToString(self) -> bytes:
        """Serializes the message."""
        ...


class MessageType(Protocol[Answer]):
    """A protobuf message class."""

    def FromString(self, data: bytes, /) -> Answer:
        """Parses a message."""
        ...


def path(method: str) -> str:
    """Returns a method's path. Methods of other services include the service name: `ScheduleService/PutSchedule`."""
    return _PACKAGE + (method if "/" in method else f"CorndogsService/{method}")


class Node(Protocol):
    """The transport to one node address."""

    address: str
    closed_by: object

    async def call(self, method: str, request: bytes, metadata: Metadata, timeout_s: float, wait_s: float = 0) -> bytes:
        """Makes a call, which the server may hold for `wait_s`. Raises AioRpcError."""
        ...


class _GrpcNode:
    """A node reached over gRPC. It connects and reconnects automatically."""

    def __init__(self, address: str, credentials: grpc.ChannelCredentials | None, options: Sequence[tuple[str, Any]]):
        self.address = address
        _fork.note_grpc()
        if credentials is None:
            self.channel = grpc.aio.insecure_channel(address, options=options)
        else:
            self.channel = grpc.aio.secure_channel(address, credentials, options=options)
        self._methods: dict[str, Any] = {}
        self.closed_by: object = None
        """The event loop that has closed it."""

    async def call(self, method: str, request: bytes, metadata: Metadata, timeout_s: float, wait_s: float = 0) -> bytes:
        known = self._methods.get(method)
        if known is None:
            known = self._methods[method] = self.channel.unary_unary(path(method))
        answer: bytes = await known(request, metadata=metadata, timeout=timeout_s)
        return answer

    async def close(self, by: object) -> None:
        self.closed_by = by
        await self.channel.close()


class _ThreadedHttpNode:
    """A node reached over HTTP from an event loop, in a process that can't use gRPC because its parent did."""

    closed_by: object = None

    def __init__(self, address: str, threads: ThreadPoolExecutor) -> None:
        self.address = address
        self._http = HttpNode(address, None)
        self._threads = threads

    async def call(self, method: str, request: bytes, metadata: Metadata, timeout_s: float, wait_s: float = 0) -> bytes:
        used: list[HTTPConnection] = []
        call = functools.partial(self._http.call, path(method), request, metadata, timeout_s, wait_s, used)
        try:
            return await asyncio.get_running_loop().run_in_executor(self._threads, call)
        except asyncio.CancelledError:
            # The server must not continue a claim whose caller has gone.
            for connection in used:
                abort_call(connection)
            raise

    async def close(self, by: object) -> None:
        self._http.close()


class Connection:
    """A bidirectional stream to one node."""

    def __init__(self, node: Node, method: str, metadata: Metadata) -> None:
        self.node = node
        self._call: Any = None
        self._left = ""
        if isinstance(node, _GrpcNode):
            self._call = node.channel.stream_stream(path(method))(metadata=metadata)

    async def write(self, message: Message) -> None:
        """Sends a message."""
        if self._call is None:
            # Workers fall back to unary calls, as with a server that doesn't support streams.
            raise rpc_error(grpc.StatusCode.UNIMPLEMENTED, "streams are not supported over HTTP")
        await self._call.write(message.SerializeToString())

    async def read(self) -> bytes | None:
        """Returns the next message, or None at the end. Raises AioRpcError if the node ends the stream with an
        error.
        """
        try:
            data = await self._call.read()
        except asyncio.CancelledError:
            if self.node.closed_by is None and not self._left:
                raise
            raise rpc_error(grpc.StatusCode.UNAVAILABLE, self._left or "the client was closed") from None
        if isinstance(data, bytes):
            return data
        if await self._call.code() != grpc.StatusCode.OK:
            raise grpc.aio.AioRpcError(
                await self._call.code(),
                await self._call.initial_metadata(),
                await self._call.trailing_metadata(),
                await self._call.details(),
            )
        return None

    def cancel(self, why: str = "the worker closed the stream") -> None:
        """Ends the stream. The reader receives UNAVAILABLE with the reason."""
        self._left = why
        if self._call is not None:
            self._call.cancel()


class Nodes:
    """Sends each call to the node that responded last, and fails over to the others in turn."""

    longest_wait_s = 30.0
    """The maximum long-poll duration of one request."""

    def __init__(
        self,
        addresses: Sequence[str],
        *,
        retry_for: timedelta,
        try_timeout: timedelta,
        credentials: grpc.ChannelCredentials | None,
        token: Token,
        channel_options: Sequence[tuple[str, Any]],
    ) -> None:
        self.token = token
        self._addresses = list(addresses)
        self._credentials = credentials
        self._options = [*_CHANNEL_OPTIONS, *channel_options]
        self._retry_for_s = retry_for.total_seconds()
        self._try_timeout_s = try_timeout.total_seconds()
        self._silence = OutageLog(addresses)
        # Spread clients across the nodes.
        random.shuffle(self._addresses)
        # A forked process can't use its parent's connections, and must not close them.
        self._by_process: dict[int, Sequence[_GrpcNode | _ThreadedHttpNode]] = {}
        self._at = 0

    async def call(
        self,
        method: str,
        request: Message,
        kind: MessageType[Answer],
        *,
        key: str | None = None,
        changes: bool = True,
        wait_s: float = 0,
        retry_for_s: float | None = None,
        fenced: bool = False,
        on_retry: Callable[[], None] | None = None,
        headers: Metadata = (),
    ) -> Answer:
        """Calls a method until a node responds. All tries of a write carry the same idempotency key.

        `wait_s` is the request's long-poll duration. Raises an error from the errors module.
        """
        caller = _running_loop()

        def retry() -> None:
            if on_retry is not None and caller in (None, _running_loop()):
                on_retry()
            elif on_retry is not None and caller is not None:
                caller.call_soon_threadsafe(on_retry)

        if changes:
            headers += (("idempotency-key", key or uuid.uuid4().hex),)
        work = self._call(method, request, kind, headers, wait_s, retry_for_s, fenced, retry, caller)
        return await self._run(work)

    async def _run(self, work: Coroutine[Any, Any, T]) -> T:
        return await event_loops.run(work)

    async def _call(
        self,
        method: str,
        request: Message,
        kind: MessageType[Answer],
        metadata: Metadata,
        wait_s: float,
        retry_for_s: float | None,
        fenced: bool,
        on_retry: Callable[[], None],
        caller: object,
    ) -> Answer:
        token = self.token.metadata()
        data = request.SerializeToString()
        patience_s = self._retry_for_s if retry_for_s is None else retry_for_s
        end = time.monotonic() + patience_s + wait_s
        # One node must not use up the whole retry period.
        try_timeout_s = min(self._try_timeout_s, patience_s / 3) + wait_s
        tries = 0
        while True:
            node = self._node()
            left_s = max(end - time.monotonic(), 0)
            try:
                if wait_s > 0 and self._silence.is_logged:
                    # A long poll doesn't show whether the server has recovered; an empty request for counts returns
                    # immediately.
                    await node.call("GetTaskStateCounts", b"", self.token.metadata(), min(self._try_timeout_s, left_s))
                    self._silence.record_recovery(node.address)
                answer = await node.call(method, data, token + metadata, min(try_timeout_s, left_s), wait_s)
                self._silence.record_recovery(node.address)
                return kind.FromString(answer)
            except asyncio.CancelledError:
                if node.closed_by in (None, caller):
                    raise
                # Another event loop closed the client, which now reconnects.
                on_retry()
            except grpc.aio.AioRpcError as error:
                shown, token = token, self.token.metadata()
                # The token may have been replaced since the call began.
                is_replaced = error.code() == grpc.StatusCode.UNAUTHENTICATED and token != shown
                if error.code() not in _RETRIED and not is_replaced:
                    self._silence.record_recovery(node.address)
                    raise errors.of(error.code(), error.details() or error.code().name, fenced) from None
                self._fail_over(node)
                self._silence.record_failure(error.details() or error.code().name)
                pause_s = _backoff_s(tries)
                tries += 1
                # One overloaded gateway must not delay the failover to the others.
                if tries >= len(self._addresses):
                    pause_s += retry_after.delay_s(error, patience_s / 3)
                if time.monotonic() + pause_s >= end:
                    message = f"no response to {method} after {tries} tries; last error, from {node.address}: {error.details()}"
                    raise errors.Unavailable(message, error.code()) from None
                on_retry()
                await self._sleep(pause_s)

    async def _sleep(self, pause_s: float) -> None:
        await asyncio.sleep(pause_s)

    def open(self, method: str, headers: Metadata = ()) -> Connection:
        """Opens a stream to the node that responded last."""
        return Connection(self._node(), method, self.token.metadata() + headers)

    def answered(self, connection: Connection) -> None:
        """Records that the stream's node responded."""
        self._silence.record_recovery(connection.node.address)

    def failed(self, connection: Connection, why: str, tries: int, is_refusal: bool = False) -> float:
        """Records that a stream failed, and fails over to the next node. Returns the delay before reconnecting."""
        self._fail_over(connection.node)
        self._silence.record_failure(why, is_refusal)
        return _backoff_s(tries)

    def _node(self) -> Node:
        nodes = self._by_process.get(os.getpid())
        if nodes is None:
            nodes = self._by_process[os.getpid()] = self._connect()
        return nodes[self._at]

    def _connect(self) -> Sequence[_GrpcNode | _ThreadedHttpNode]:
        if not _fork.has_lost_grpc():
            return [_GrpcNode(address, self._credentials, self._options) for address in self._addresses]
        if self._credentials is not None:
            raise RuntimeError(
                "this process was forked after its parent used gRPC, which is not fork-safe, and a Client with credentials requires gRPC; "
                "fork before the first call, start processes with `spawn`, or use SyncClient"
            )
        threads = ThreadPoolExecutor(_MAX_CALLS, "corndogs-calls")
        return [_ThreadedHttpNode(address, threads) for address in self._addresses]

    def _fail_over(self, node: Node) -> None:
        """Switches to the next node, unless another call already has."""
        if self._addresses[self._at] == node.address:
            self._at = (self._at + 1) % len(self._addresses)

    async def close(self) -> None:
        """Closes the connections, and cancels the calls that the caller's event loop waits for."""
        await self._run(self._close(_running_loop()))

    async def _close(self, by: object) -> None:
        for node in self._by_process.pop(os.getpid(), ()):
            await node.close(by)


def _running_loop() -> asyncio.AbstractEventLoop | None:
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None
