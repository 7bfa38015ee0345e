"""The transport of the blocking client: HTTP, in the calling thread."""

import ssl
import time
from collections.abc import Coroutine, Sequence
from typing import Any, TypeVar

from .http_node import HttpNode
from .node import Node, path
from .nodes import Nodes
from .token_file import Metadata

T = TypeVar("T")


class BlockingNodes(Nodes):
    """Sends calls over HTTP, and blocks until the response arrives."""

    # An unresponsive connection is detected only when the wait ends.
    longest_wait_s = 8.0

    def __init__(self, addresses: Sequence[str], tls: ssl.SSLContext | None, **options: Any) -> None:
        nodes = self._http = {address: _BlockingNode(address, tls) for address in addresses}
        super().__init__(addresses, lambda shuffled: [nodes[address] for address in shuffled], **options)

    async def _run(self, work: Coroutine[Any, Any, T]) -> T:
        return await work

    def _node(self) -> Node:
        return self._http[self.address]

    async def _sleep(self, pause_s: float) -> None:
        time.sleep(pause_s)  # noqa: ASYNC251  # There is no event loop.

    async def close(self) -> None:
        for node in self._http.values():
            await node.close(None)


class _BlockingNode:
    closed_by: object = None

    def __init__(self, address: str, tls: ssl.SSLContext | None) -> None:
        self.address = address
        self._http = HttpNode(address, tls)

    async def call(self, method: str, request: bytes, metadata: Metadata, timeout_s: float, wait_s: float = 0) -> bytes:
        return self._http.call(path(method), request, metadata, timeout_s, wait_s)

    def open(self, method: str, metadata: Metadata) -> None:
        return None

    async def close(self, by: object) -> None:
        self._http.close()
