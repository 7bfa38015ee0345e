"""Chooses the transport of an async client: gRPC, or HTTP in a process that can't use gRPC because its parent did."""

import asyncio
import functools
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection
from typing import TYPE_CHECKING, Any

from .. import _fork
from .http_node import HttpNode, abort_call
from .node import Node, path
from .token_file import Metadata

if TYPE_CHECKING:
    import grpc

# The maximum number of concurrent HTTP calls. Long-polling claims must not block lease extensions.
_MAX_CALLS = 64


def connector(
    credentials: "grpc.ChannelCredentials | None", needs_tls: bool, options: Sequence[tuple[str, Any]]
) -> Callable[[Sequence[str]], Sequence[Node]]:
    """Returns the function that connects to the nodes, which each process calls on first use."""
    from .grpc_node import GrpcNode, tls_credentials

    if needs_tls and credentials is None:
        credentials = tls_credentials()
    options = tuple(options)

    def connect(addresses: Sequence[str]) -> Sequence[Node]:
        if not _fork.has_lost_grpc():
            return [GrpcNode(address, credentials, options) for address in addresses]
        if credentials is not None:
            raise RuntimeError(
                "this process was forked after its parent used gRPC, which is not fork-safe, and a Client with credentials requires gRPC; "
                "fork before the first call, start processes with `spawn`, or use SyncClient"
            )
        threads = ThreadPoolExecutor(_MAX_CALLS, "corndogs-calls")
        return [_ThreadedHttpNode(address, threads) for address in addresses]

    return connect


class _ThreadedHttpNode:
    """A node reached over HTTP from an event loop."""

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

    def open(self, method: str, metadata: Metadata) -> None:
        return None

    async def close(self, by: object) -> None:
        self._http.close()
