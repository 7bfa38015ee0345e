"""Chooses an async client's transport: HTTP for calls, and gRPC for streams and wherever HTTP doesn't work.

Neither is enough alone. A proxy's port may accept only HTTP/2, whereas gRPC takes twice the CPU time per call, doesn't
pass through an HTTP/1.1 proxy, and hangs after a fork.
"""

import asyncio
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from .. import _fork
from .._runtime import event_loops
from .._runtime.event_loops import now
from .._status import Code, TransportFailed, TryFailed
from . import node_addresses
from .http_node import HttpNode
from .http_sockets import AsyncSocket
from .node import Connection, StaleConnection
from .nodes import RETRIED
from .token_file import Metadata

if TYPE_CHECKING:
    import grpc

    from .grpc_node import GrpcNode

# Further concurrent calls share the gRPC connection, so that thousands of waits don't need a socket each.
_MAX_CONNECTIONS = 8
_MAX_CONNECTIONS_WITHOUT_GRPC = 64
# How long calls use gRPC after HTTP has failed. The address may be a proxy that accepts only gRPC.
_GRPC_PERIOD_S = 300.0


@dataclass(frozen=True)
class GrpcOptions:
    """The settings of a client's gRPC channels."""

    uses_tls: bool
    credentials: "grpc.ChannelCredentials | None"
    channel: Sequence[tuple[str, Any]]


class AsyncNode:
    """One node address, in one process."""

    closed_by: object = None

    def __init__(self, address: str, options: GrpcOptions, connect_timeout_s: float) -> None:
        self.address = address
        self._options = options
        self._connect_timeout_s = connect_timeout_s
        self._has_grpc = not _fork.has_lost_grpc()
        if options.uses_tls and not self._has_grpc:
            raise RuntimeError(
                "this process was forked after its parent used gRPC, which is not fork-safe, and a Client with credentials requires gRPC; "
                "fork before the first call, start processes with `spawn`, or use SyncClient"
            )
        needs_grpc = options.uses_tls or options.channel or node_addresses.has_scheme(address)
        self._http = None if needs_grpc and self._has_grpc else HttpNode(address, None, AsyncSocket)
        self._grpc: GrpcNode | None = None
        self._grpc_until = 0.0
        self._http_worked = False

    def has_idle_connection(self) -> bool:
        # On Windows, a socket belongs to one event loop.
        return self._http is not None and self._http.has_idle_connection() and sys.platform != "win32"

    async def call(self, method: str, request: bytes, metadata: Metadata, timeout_s: float, wait_s: float = 0) -> bytes:
        try:
            if self._http is None:
                return await self._call_grpc(method, request, metadata, timeout_s)
            if self._has_grpc:
                return await self._call_either(self._http, (method, request, metadata), timeout_s, wait_s)
            while len(self._http.busy) >= _MAX_CONNECTIONS_WITHOUT_GRPC:  # noqa: ASYNC110  # An Event serves one loop.
                await asyncio.sleep(0.02)
            return await self._http.call(method, request, metadata, timeout_s, wait_s)
        except (TryFailed, StaleConnection):
            self._check_open()
            raise

    async def _call_either(
        self, http: HttpNode, call: tuple[str, bytes, Metadata], timeout_s: float, wait_s: float
    ) -> bytes:
        began = now()
        if began < self._grpc_until or len(http.busy) >= _MAX_CONNECTIONS:
            try:
                return await self._call_grpc(*call, timeout_s)
            except TransportFailed as error:
                if error.code in RETRIED:
                    raise

        try:
            answer = await http.call(*call, timeout_s, wait_s)
        except asyncio.CancelledError:
            if not self._http_worked and not wait_s:
                self._grpc_until = now() + _GRPC_PERIOD_S
            raise
        except TransportFailed as http_error:
            if not self._switch_to_grpc(http_error):
                raise
            try:
                return await self._call_grpc(*call, began + timeout_s - now())
            except TransportFailed as error:
                raise _relevant(http_error, error) from None
        self._http_worked = True
        return answer

    def _switch_to_grpc(self, error: TransportFailed) -> bool:
        """Prefers gRPC if HTTP itself may be the problem. Returns whether to repeat the call without a delay."""
        has_worked, self._http_worked = self._http_worked, False
        is_outage = has_worked or error.retry_after or isinstance(error.__cause__, ConnectionRefusedError)
        if error.code in RETRIED and is_outage:
            return False
        self._grpc_until = now() + _GRPC_PERIOD_S
        return error.code not in RETRIED or (error.code is Code.UNAVAILABLE and not error.reason)

    async def _call_grpc(self, method: str, request: bytes, metadata: Metadata, timeout_s: float) -> bytes:
        async def call() -> bytes:
            return await self._channel().call(method, request, metadata, timeout_s)

        try:
            return await event_loops.run(call())
        except TransportFailed:
            self._grpc_until = 0.0
            raise

    def _channel(self) -> "GrpcNode":
        self._check_open()
        if self._grpc is None:
            _fork.note_grpc()
            from .grpc_node import GrpcNode, tls_credentials

            credentials = self._options.credentials or (tls_credentials() if self._options.uses_tls else None)
            self._grpc = GrpcNode(self.address, credentials, self._options.channel, self._connect_timeout_s)
        return self._grpc

    def _check_open(self) -> None:
        if self.closed_by is not None:
            raise asyncio.CancelledError

    def open(self, method: str, metadata: Metadata) -> Connection | None:
        return self._channel().open(method, metadata) if self._has_grpc else None

    async def close(self, by: object) -> None:
        self.closed_by = by
        if self._http is not None:
            for connection in self._http.busy.copy():
                connection.abort()
            await self._http.close(by)
        if self._grpc is not None:
            await self._grpc.close(by)


def _relevant(http: TransportFailed, grpc: TransportFailed) -> TransportFailed:
    """Chooses between two failures, one of which may only mean that the address doesn't accept its protocol."""
    if grpc.reason == "message_too_large":
        return grpc
    if http.code in RETRIED or http.reason == "message_too_large":
        return http
    return grpc if not http.reason or (grpc.reason and grpc.code in RETRIED) else http
