"""The scheduler for concurrency, prefetch and batches. A single task is a batch of one."""

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Collection

from .held_task import HeldTask, State
from .policy import BatchPolicy

_AUTOMATIC_BACKLOG = 8


class _Batch:
    """The tasks that share a slot."""

    def __init__(self) -> None:
        self.tasks: dict[HeldTask, None] = {}
        """Those that have not ended."""
        self.unconfirmed = 0
        """How many have ended, and await the server's acknowledgment."""
        self.timer: asyncio.TimerHandle | None = None


class Slots:
    """Starts batches in order, once they are full or have lingered, and a slot is free. Runs in the I/O loop."""

    def __init__(self, concurrency: int, prefetch: int, start: Callable[[list[HeldTask]], None]) -> None:
        self.concurrency = concurrency
        self.prefetch = prefetch
        self.occupied = 0
        """The slots that abandoned functions keep."""
        self.overdraft = 0
        """How many tasks the server may send beyond the credit, once it has begun to."""
        self._start = start
        self._batch_of: dict[HeldTask, _Batch] = {}
        self._filling: dict[BatchPolicy, _Batch] = {}
        self._queued: OrderedDict[_Batch, None] = OrderedDict()
        self._running: set[_Batch] = set()
        self._reporting: set[_Batch] = set()
        self._completing: set[_Batch] = set()
        self._without_slot = 0
        self._is_starting = False

    def free(self) -> int:
        """Returns how many tasks to claim: one for each idle slot, enough to fill the open batches, and the prefetch.
        The result is negative if too many are waiting.
        """
        idle = max(self.concurrency - self.occupied - len(self._running), 0)
        if self._filling:
            # A prefetched task must not bring a whole batch with it.
            filled = list(self._filling)[: idle if self.prefetch else None]
            idle = max(idle - len(filled), 0) + sum(policy.size for policy in filled)
        # A completion doesn't delay the next claim, so that both share one log entry on the server.
        exempt = min(len(self._completing), self.concurrency + self.prefetch + self.overdraft)
        return idle + self.prefetch - self._without_slot - (len(self._reporting) - exempt)

    def running(self) -> list[Collection[HeldTask]]:
        """Returns the tasks of each slot that have not ended."""
        return [batch.tasks for batch in self._running]

    def has_backlog(self) -> bool:
        """Whether more than half of a fixed prefetch is waiting for a slot, or many tasks of an automatic one."""
        if self.overdraft:
            return len(self._queued) > _AUTOMATIC_BACKLOG
        return 0 < self.prefetch < 2 * len(self._queued)

    def add(self, held: HeldTask, max_linger_s: float) -> None:
        """Schedules a task. One that is loading only reserves its position, and must be added again afterwards."""
        policy = held.batch
        if (batch := self._batch_of.get(held)) is not None:
            if policy is None:
                return self._start([held]) if batch in self._running else None
            self._leave(batch, held)

        batch = self._batch_of[held] = _Batch() if policy is None else self._open(policy, max_linger_s)
        batch.tasks[held] = None
        self._without_slot += 1
        if policy is None or len(batch.tasks) >= policy.size:
            self._close(batch, policy)

    def end(self, held: HeldTask, is_completion: bool) -> None:
        """Records that a task has ended, whether or not it has started. The last one of a batch frees its slot."""
        batch = self._batch_of[held]
        batch.unconfirmed += 1
        if len(batch.tasks) == 1:
            self._reporting.add(batch)
            if is_completion and batch.unconfirmed == 1:
                self._completing.add(batch)
        self._leave(batch, held)

    def remove(self, held: HeldTask) -> None:
        """Forgets a task whose outcome has been reported."""
        batch = self._batch_of.pop(held)
        batch.unconfirmed -= 1
        if not batch.unconfirmed:
            self._reporting.discard(batch)
            self._completing.discard(batch)

    def _leave(self, batch: _Batch, held: HeldTask) -> None:
        del batch.tasks[held]
        self._without_slot -= batch not in self._running
        if not batch.tasks:
            self._queued.pop(batch, None)
            self._running.discard(batch)
            self._close(batch, held.batch)

    def _open(self, policy: BatchPolicy, max_linger_s: float) -> _Batch:
        if policy not in self._filling:
            batch = self._filling[policy] = _Batch()
            linger_s = min(policy.linger.total_seconds(), max_linger_s)
            batch.timer = asyncio.get_running_loop().call_later(linger_s, self._close, batch, policy)
        return self._filling[policy]

    def _close(self, batch: _Batch, policy: BatchPolicy | None) -> None:
        if policy is not None and batch.timer is not None:
            batch.timer.cancel()
            batch.timer = None
            del self._filling[policy]
        if batch.tasks:
            self._queued[batch] = None
        self.start_queued()

    def start_queued(self) -> None:
        """Assigns the free slots."""
        # Tasks can end as they start, and thousands in a row would overflow the stack.
        if self._is_starting or not self._queued:
            return
        self._is_starting = True
        try:
            while self._queued and len(self._running) < self.concurrency - self.occupied:
                batch, _ = self._queued.popitem(last=False)
                self._running.add(batch)
                tasks = list(batch.tasks)
                self._without_slot -= len(tasks)
                if tasks[0].state is not State.LOADING:
                    self._start(tasks)
        finally:
            self._is_starting = False
