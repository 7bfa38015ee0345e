"""The transport of the blocking client: HTTP, in the calling thread."""

import ssl
import time
from collections.abc import Coroutine, Sequence
from typing import Any, TypeVar

from .http_node import HttpNode
from .http_sockets import BlockingSocket
from .node import Node
from .nodes import Call, Failure, Nodes

T = TypeVar("T")


class BlockingNodes(Nodes):
    """Sends calls over HTTP, and blocks until the response arrives."""

    def __init__(self, addresses: Sequence[str], tls: ssl.SSLContext | None, **options: Any) -> None:
        self._http = {address: HttpNode(address, tls, BlockingSocket) for address in addresses}
        super().__init__(addresses, self._http.__getitem__, **options)

    async def try_once(self, call: Call) -> bytes | Failure:
        return await self._try(call, None)

    async def _run(self, work: Coroutine[Any, Any, T]) -> T:
        return await work

    def _node(self) -> Node:
        return self._http[self.address]

    async def _sleep(self, pause_s: float) -> None:
        time.sleep(pause_s)  # noqa: ASYNC251  # There is no event loop.

    async def close(self) -> None:
        for node in self._http.values():
            await node.close(None)
