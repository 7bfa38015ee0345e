"""A worker's connection to the server: a stream if possible, and unary calls otherwise."""

import asyncio
import functools
from typing import Literal
from uuid import uuid4

from .. import errors
from .._proto import corndogs_pb2 as pb
from .._runtime import logs
from .._status import Code
from .._transport.nodes import Nodes
from .held_task import HeldTask
from .polling import Poller
from .stream import Holder, Response, Server, Stream

log = logs.logger()

_CLIENT = "python/0.8.0"

Prefetch = int | Literal["auto"]


class Session:
    """Delivers tasks to the holder, and sends its operations. Runs in the I/O loop."""

    def __init__(
        self, nodes: Nodes, claim: pb.GetNextTaskRequest, holder: Holder, slots: int, prefetch: Prefetch
    ) -> None:
        headers = (
            ("corndogs-client", _CLIENT),
            ("corndogs-slots", str(slots)),
            ("corndogs-instance", uuid4().hex),
            ("corndogs-reports", "handlers"),
            ("corndogs-confirms", "late"),
        )
        self.server = Server(nodes, claim)
        prefetch_header = ("corndogs-prefetch", str(prefetch))
        self.stream = Stream(self.server, holder, (*headers, prefetch_header))
        self.freed = asyncio.Event()
        """Set when the holder may have free slots."""
        self.poller = Poller(self.server, holder, headers, self.freed)
        self._warn_once = functools.lru_cache(1000)(lambda text: log.warning("%s", text))

    def notify_free(self) -> None:
        """Claims more tasks if the holder has free slots."""
        self.stream.write_soon()
        self.freed.set()

    async def send(
        self, held: HeldTask, act: pb.WorkAct, timeout_s: float | None = None, sent: Response | None = None
    ) -> pb.WorkAnswer | None:
        """Sends an operation, unless it is `sent`. Returns None if the task is gone, and raises other rejections."""
        timeout_s = self.server.nodes.retry_for_s if timeout_s is None else timeout_s
        if sent is None and not self.stream.closed:
            sent = self.stream.act(held, act, timeout_s)
        answer = None if sent is None else await sent
        if answer is None:
            held.drop_stale_guard(act)
            answer = await self.poller.act(act, timeout_s)
        if answer.code == Code.NOT_FOUND and held.drop_stale_guard(act):
            return await self.send(held, act, timeout_s)
        for warning in answer.warnings:
            self._warn_once(warning)
        if answer.code and answer.code != Code.NOT_FOUND:
            raise errors.of(Code(answer.code), answer.message, True, answer.reason)
        return None if answer.code else answer
