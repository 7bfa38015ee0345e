"""Combines the submits of threads. A group's first thread sends it, so there is no background thread."""

import os
import threading
from contextlib import suppress

from .._proto import corndogs_pb2 as pb
from .._transport.nodes import Nodes
from ..model import Task
from .group import Group, Pending, Submitter

# With this many messages in flight, further submits form a group, which is sent when one of the messages ends.
_MAX_IN_FLIGHT = 2
# A group is sent after this time in any case, so that a stuck message doesn't delay it.
_MAX_WAIT_S = 0.02
# How much longer than its timeout a try may take, since a dead idle connection is replaced within the try.
_GRACE_S = 5.0


class _ThreadGroup(Group[threading.Lock]):
    is_sent = False


class BlockingSubmitter(Submitter):
    """Its coroutines block the calling thread, and never suspend."""

    def __init__(self, nodes: Nodes) -> None:
        super().__init__(nodes)
        self._reset()

    def _reset(self) -> None:
        # Reentrant, because a signal handler may submit.
        self._lock = threading.RLock()
        self._open: _ThreadGroup | None = None
        self._in_flight: set[_ThreadGroup] = set()
        self._pid = os.getpid()

    async def submit(self, request: pb.SubmitTaskRequest, key: str | None) -> Task:
        if self._pid != os.getpid():
            # The parent's threads send its groups, and one of them may have held the lock during the fork.
            self._reset()
        submit = Pending(request, key, threading.Lock())
        if self._can_share(submit):
            submit.waiter.acquire()
            await self._share(submit)
        return await self._finish(submit)

    async def _share(self, submit: Pending[threading.Lock]) -> None:
        group, is_first = None, False
        try:
            with self._lock:
                group = self._open
                if group is None or not group.add(submit):
                    self._wake_open_group()
                    group, is_first = _ThreadGroup(), True
                    group.add(submit)
                    self._open = group
                    if len(self._in_flight) < _MAX_IN_FLIGHT:
                        self._wake_open_group()
            if is_first:
                submit.waiter.acquire(timeout=_MAX_WAIT_S)
                await self._send(self._seal(group))
            else:
                # The sending thread may never finish, for example if its signal handler made this call.
                submit.waiter.acquire(timeout=_MAX_WAIT_S + self._nodes.try_timeout_s(self._call(submit)) + _GRACE_S)
        finally:
            if group is not None and is_first:
                self._end(group)
            elif group is not None and not group.is_sent:
                self._withdraw(group, submit)

    def _wake_open_group(self) -> None:
        group, self._open = self._open, None
        if group is not None:
            self._in_flight.add(group)
            group.submits[0].waiter.release()

    def _seal(self, group: _ThreadGroup) -> list[Pending[threading.Lock]]:
        with self._lock:
            if self._open is group:
                self._wake_open_group()
            group.is_sent = True
        return group.submits

    def _end(self, group: _ThreadGroup) -> None:
        """Wakes the group's other threads. If the first was interrupted, they have no outcome, and start over."""
        with self._lock:
            self._seal(group)
            self._in_flight.discard(group)
            if len(self._in_flight) < _MAX_IN_FLIGHT:
                self._wake_open_group()
        for submit in group.submits[1:]:
            submit.waiter.release()

    def _withdraw(self, group: _ThreadGroup, submit: Pending[threading.Lock]) -> None:
        with self._lock, suppress(ValueError):
            if not group.is_sent:
                group.submits.remove(submit)
