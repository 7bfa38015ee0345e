"""Collects tasks into batches, and shares a worker's slots between batches and single tasks."""

import asyncio
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field

from .held_task import HeldTask
from .policy import BatchPolicy


@dataclass(eq=False)
class _Group:
    """The tasks that share a slot."""

    policy: BatchPolicy | None
    tasks: dict[HeldTask, None] = field(default_factory=dict)
    timer: asyncio.TimerHandle | None = None


class BatchSlots:
    """Starts a batch when it is full or has lingered, and a slot is free. Runs in the I/O loop.

    A claim can't select a function, so tasks that were claimed to fill a batch may have to wait here for a slot.
    """

    def __init__(
        self, concurrency: int, prefetch: int, start: Callable[[BatchPolicy | None, list[HeldTask]], None]
    ) -> None:
        self._concurrency = concurrency
        self._prefetch = prefetch
        self._start = start
        self._filling: dict[BatchPolicy, _Group] = {}
        self._ready: deque[_Group] = deque()
        self._running: set[_Group] = set()
        self._group_of: dict[HeldTask, _Group] = {}

    def free(self, held: int) -> int:
        """Returns how many tasks to claim: one for each idle slot, and enough to fill the open batches.

        `held` includes the tasks that the worker has not added yet.
        """
        if self._prefetch:
            return self._free_with_prefetch(held - len(self._group_of))
        busy = len(self._running) + len(self._ready) + len(self._filling) + held - len(self._group_of)
        missing = sum(policy.size - len(group.tasks) for policy, group in self._filling.items())
        waiting = sum(len(group.tasks) for group in self._ready)
        return max(self._concurrency - busy, 0) + max(missing - waiting, 0)

    def _free_with_prefetch(self, unadded: int) -> int:
        """Fills only the batches that have a slot, so that a prefetched task doesn't bring a whole batch with it."""
        idle = max(self._concurrency - len(self._running), 0)
        filling = list(self._filling.items())
        missing = sum(policy.size - len(group.tasks) for policy, group in filling[:idle])
        waiting = sum(len(group.tasks) for group in (*self._ready, *(group for _, group in filling[idle:])))
        return max(max(idle - len(filling), 0) + missing + self._prefetch - waiting - unadded, 0)

    def add(self, held: HeldTask, policy: BatchPolicy | None) -> None:
        """Adds a task to its function's open batch. Without a policy, it runs alone."""
        group = _Group(None) if policy is None else self._filling.get(policy) or self._open(policy)
        group.tasks[held] = None
        self._group_of[held] = group
        if policy is None or len(group.tasks) >= policy.size:
            self._close(group)

    def remove(self, held: HeldTask) -> None:
        """Forgets a task that has ended. The last task of a batch frees its slot."""
        if (group := self._group_of.pop(held, None)) is not None:
            del group.tasks[held]
            if not group.tasks:
                self._running.discard(group)
                self._start_ready()

    def _open(self, policy: BatchPolicy) -> _Group:
        group = self._filling[policy] = _Group(policy)
        group.timer = asyncio.get_running_loop().call_later(policy.linger.total_seconds(), self._close, group)
        return group

    def _close(self, group: _Group) -> None:
        if group.policy is not None and group.timer is not None:
            group.timer.cancel()
            del self._filling[group.policy]
        self._ready.append(group)
        self._start_ready()

    def _start_ready(self) -> None:
        while self._ready and len(self._running) < self._concurrency:
            group = self._ready.popleft()
            if group.tasks:
                self._running.add(group)
                self._start(group.policy, list(group.tasks))
