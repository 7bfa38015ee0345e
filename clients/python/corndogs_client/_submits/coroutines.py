"""Combines the submits that start in the same iteration of an event loop. No message waits for another."""

import asyncio

from .._proto import corndogs_pb2 as pb
from .._runtime import event_loops
from .._transport.nodes import Nodes
from ..model import Task
from .group import Group, Pending, Submitter

# Fewer submits are not split, since a message costs as much as about ten of them.
_MIN_SUBMITS_TO_SPLIT = 32


class _LoopGroup(Group["asyncio.Future[None]"]):
    sending: "asyncio.Task[None]"
    abandoned = 0
    """The number of submits whose callers were cancelled."""


class AsyncSubmitter(Submitter):
    """Serves any number of event loops. Each group belongs to one loop, so no lock is needed."""

    def __init__(self, nodes: Nodes) -> None:
        super().__init__(nodes)
        self._open: dict[asyncio.AbstractEventLoop, _LoopGroup] = {}
        self._unfinished: set[_LoopGroup] = set()

    async def submit(self, request: pb.SubmitTaskRequest, key: str | None) -> Task:
        loop = asyncio.get_running_loop()
        submit: Pending[asyncio.Future[None]] = Pending(request, key, loop.create_future())
        if self._can_share(submit):
            group = self._open.get(loop)
            if group is None or not group.add(submit):
                group = self._start(loop, submit)
            try:
                await submit.waiter
            except asyncio.CancelledError:
                group.abandoned += 1
                if group.abandoned == len(group.submits):
                    self._cancel(loop, group)
                raise
        return await self._finish(submit)

    def _start(self, loop: asyncio.AbstractEventLoop, first: "Pending[asyncio.Future[None]]") -> _LoopGroup:
        group = self._open[loop] = _LoopGroup()
        group.add(first)
        self._unfinished.add(group)
        # Not `create_task`: an eager task factory would send the group before other submits can join it.
        group.sending = asyncio.Task(self._send_group(loop, group), loop=loop)
        # A task that is cancelled before its first step never runs its `finally`.
        group.sending.add_done_callback(lambda _: self._end(loop, group))
        return group

    async def _send_group(self, loop: asyncio.AbstractEventLoop, group: _LoopGroup) -> None:
        self._seal(loop, group)
        wanted, now = [submit for submit in group.submits if not submit.waiter.done()], event_loops.now()
        for submit in wanted:
            # The loop may have been blocked since the call, which must not use up the retry period.
            submit.began = now
        try:
            if wanted:
                await self._send(wanted)
        except Exception:
            # Each submit starts over, and raises its own error if the cause persists.
            pass
        finally:
            self._end(loop, group)

    def _end(self, loop: asyncio.AbstractEventLoop, group: _LoopGroup) -> None:
        """Wakes the group's callers. Those without an outcome start over."""
        self._seal(loop, group)
        if group not in self._unfinished:
            return
        self._unfinished.discard(group)
        if loop.is_closed():
            return
        submits = group.submits
        if self._unfinished or len(submits) < _MIN_SUBMITS_TO_SPLIT:
            _wake(submits)
        else:
            # If all callers shared their next message too, the client and the server would take turns. Half of them
            # resume one iteration later, so that the server works on one message while the client builds the other.
            _wake(submits[: len(submits) // 2])
            loop.call_soon(_wake, submits)

    def _seal(self, loop: asyncio.AbstractEventLoop, group: _LoopGroup) -> None:
        if self._open.get(loop) is group:
            del self._open[loop]

    def _cancel(self, loop: asyncio.AbstractEventLoop, group: _LoopGroup) -> None:
        self._seal(loop, group)
        self._unfinished.discard(group)
        group.sending.cancel()
        for submit in group.submits:
            submit.waiter.cancel()

    def close(self) -> None:
        loop = asyncio.get_running_loop()
        for group in self._unfinished.copy():
            if group.submits[0].waiter.get_loop() is loop:
                self._cancel(loop, group)


def _wake(submits: "list[Pending[asyncio.Future[None]]]") -> None:
    for submit in submits:
        if not submit.waiter.done():
            submit.waiter.set_result(None)
