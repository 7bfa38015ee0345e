"""Sends the changed pages of a process's task logs in the background, with one call in flight."""

import _thread
import asyncio
import contextvars
import math
import os
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from .. import errors
from .._proto import logs_pb2 as pb
from .._runtime import logs
from .._runtime.event_loops import now
from .._runtime.log_throttle import LogThrottle
from .._transport.nodes import Nodes
from .attempt_log import AttemptLog, Late, Outcome, Page, Source

log = logs.logger()

MODES = ("off", "failed", "all")
_INTERVAL_S = 1.0
# Concurrent failures share a call.
_AFTER_FAILURE_S = 0.01
_CALL_S = 6.0
_EXIT_S = 1.0
_REMIND_S = 300.0
_MAX_UNSENT_BYTES = 8 << 20
# Bounds the logs that consist of only a gap or a deletion.
_MAX_UNSENT_LOGS = 20_000
# One more log, of 16 pages, still fits into 256 KiB and 1,000 writes.
_FULL_CALL_BYTES = 190 << 10
_FULL_CALL_WRITES = 980
# The size of a write without its text.
_WRITE_BYTES = 80

_Write = tuple[AttemptLog, Page | None, pb.TaskLogWrite]


def mode_of(option: object, name: str = "logs") -> str:
    """Validates the option, which defaults to the environment variable."""
    if option is None:
        name, option = "CORNDOGS_TASK_LOGS", os.environ.get("CORNDOGS_TASK_LOGS") or "off"
    if not isinstance(option, str) or option.lower() not in MODES:
        raise ValueError(f'{name}: must be "off", "failed" or "all", got {option!r}')
    return option.lower()


def _rank(attempt: AttemptLog) -> int:
    return len(Outcome) if attempt.is_rejected else attempt.outcome


class TaskLog(NamedTuple):
    """A worker's handle on one attempt's log. Thread-safe."""

    sender: "Sender"
    attempt: AttemptLog

    def write(self, source: Source | Late, text: str) -> None:
        self.sender.write(self.attempt, source, text)

    def end(self, is_completed: bool) -> None:
        """Records the attempt's outcome. An abandoned handler may continue to write, and may even complete later."""
        self.sender.end(self.attempt, is_completed)

    def close(self) -> None:
        """Ignores further text: a thread that outlives its handler may go on to work for other tasks."""
        self.attempt.closed_at = min(self.attempt.closed_at, now())


class Sender:
    """`start` and `stop` run in the event loop that `post` reaches. The other methods are thread-safe."""

    def __init__(self, nodes: Nodes, mode: str, post: Callable[[Callable[[], object]], None]) -> None:
        self._nodes, self._keeps_all, self._post = nodes, mode == "all", post
        self._pid = os.getpid()
        # gevent doesn't replace this one.
        self._lock = _thread.RLock()
        self._unsent: dict[AttemptLog, int] = {}
        """With the size of each, oldest first."""
        self._unsent_bytes = 0
        self._wake = asyncio.Event()
        self._is_stopping = False
        self._error_notice = LogThrottle(_REMIND_S)

    def open(self, uuid: str, attempt: int) -> TaskLog:
        return TaskLog(self, AttemptLog(uuid, attempt))

    def write(self, attempt: AttemptLog, source: Source | Late, text: str) -> None:
        logged_at = math.inf
        if isinstance(source, Late):
            logged_at, source = source.logged_at, source.level
        # In a forked child, the lock may be held indefinitely.
        if os.getpid() == self._pid:
            with self._lock:
                if logged_at <= attempt.closed_at:
                    attempt.write(source, text)
                    self._track(attempt)

    def end(self, attempt: AttemptLog, is_completed: bool) -> None:
        with self._lock:
            if attempt.outcome is Outcome.COMPLETED:
                return
            attempt.outcome = Outcome.COMPLETED if is_completed else Outcome.FAILED
            attempt.end_lines()
            if is_completed and not self._keeps_all:
                attempt.closed_at, attempt.is_discarded = -math.inf, attempt.was_sent
                attempt.pages, attempt.size = [], 0
            self._update(attempt)
        if not is_completed:
            self._post(self._wake.set)

    def _update(self, attempt: AttemptLog) -> None:
        if attempt.is_discarded or attempt.open_lines or attempt.unsent_pages():
            self._track(attempt)
        else:
            self._unsent_bytes -= self._unsent.pop(attempt, 0)

    def _track(self, attempt: AttemptLog) -> None:
        self._unsent_bytes += attempt.size - self._unsent.get(attempt, 0)
        self._unsent[attempt] = attempt.size
        if self._unsent_bytes > _MAX_UNSENT_BYTES or len(self._unsent) > _MAX_UNSENT_LOGS:
            self._evict()

    def _evict(self) -> None:
        """Frees an eighth, so that few writes pay for the sort."""
        for attempt in sorted(self._unsent, key=lambda each: each.outcome is not Outcome.COMPLETED):
            is_crowded = len(self._unsent) > _MAX_UNSENT_LOGS * 7 // 8
            is_full = self._unsent_bytes > _MAX_UNSENT_BYTES * 7 // 8
            if not is_crowded and not is_full:
                return
            is_forgotten = is_crowded and attempt.outcome is not Outcome.RUNNING
            if is_full or is_forgotten:
                attempt.drop_text()
                self._unsent_bytes -= self._unsent[attempt]
                self._unsent[attempt] = 0
            if is_forgotten:
                del self._unsent[attempt]

    def start(self) -> None:
        self._pid = os.getpid()
        self._task = contextvars.Context().run(asyncio.create_task, self._run())

    async def stop(self) -> None:
        """Sends the remaining pages, for at most a second."""
        self._is_stopping = True
        self._wake.set()
        await asyncio.wait([self._task], timeout=_EXIT_S if self._unsent else 0)
        self._task.cancel()

    async def _run(self) -> None:
        due = now() + _INTERVAL_S
        is_accepted = True
        while not self._is_stopping:
            with suppress(asyncio.TimeoutError):
                await asyncio.wait_for(self._wake.wait(), max(due - now(), 0))
            await asyncio.sleep(_AFTER_FAILURE_S)
            self._wake.clear()
            if now() >= due:
                due = now() + _INTERVAL_S
                is_accepted = await self.send()
            elif is_accepted:
                is_accepted = await self.send(only_failed=True)
        await self.send()

    async def send(self, only_failed: bool = False) -> bool:
        """Sends each changed log once. Returns False if the server has not stored everything."""
        with self._lock:
            wanted = [each for each in self._unsent if not only_failed or each.outcome is Outcome.FAILED]
        # A log that has just been sent goes last, so that a flood doesn't starve the others.
        queue = deque(sorted(wanted, key=lambda each: (_rank(each), each.sent_at, each.size)))
        is_stored = True
        while writes := self._take(queue):
            rank = _rank(writes[0][0])
            if not await self._call(writes):
                # Logs that the server never stores must not block those of a lower rank.
                is_stored, queue = False, deque(each for each in queue if _rank(each) > rank)
        return is_stored

    def _take(self, queue: deque[AttemptLog]) -> list[_Write]:
        writes: list[_Write] = []
        size, sent_at = 0, now()
        with self._lock:
            # A rejected log goes alone, because it may have been the reason.
            while queue and not (writes and queue[0].is_rejected):
                attempt = queue.popleft()
                attempt.sent_at = sent_at
                # A `print` consists of several writes, between which a busy process may run other threads for long.
                attempt.end_lines(0 if self._is_stopping else _INTERVAL_S)
                write = partial(pb.TaskLogWrite, uuid=attempt.uuid, attempt=attempt.attempt)
                if attempt.is_discarded:
                    writes.append((attempt, None, write(discard=True)))
                for page in attempt.unsent_pages():
                    writes.append((attempt, page, write(text=page.data.decode(), page=page.number, offset=page.offset)))
                    size += len(page.data)
                    attempt.was_sent = True
                if size + _WRITE_BYTES * len(writes) > _FULL_CALL_BYTES or len(writes) > _FULL_CALL_WRITES:
                    break
        # An overloaded server drops the end of a call.
        return sorted(writes, key=lambda write: (_rank(write[0]), write[0].stored_at))

    async def _call(self, writes: list[_Write]) -> bool:
        request = pb.WriteTaskLogsRequest(writes=[write for _, _, write in writes])
        try:
            response = await self._nodes.call(
                "WriteTaskLogs", request, pb.WriteTaskLogsResponse, changes=False, retry_for_s=_CALL_S
            )
        except Exception as error:
            if self._error_notice.is_due():
                log.warning("cannot send task logs; retrying: %s", error)
            if not isinstance(error, errors.Unavailable):
                for attempt, _, _ in writes:
                    attempt.is_rejected = True
            return False
        dropped = set(response.dropped)
        with self._lock:
            for attempt, page, write in (each for index, each in enumerate(writes) if index not in dropped):
                if page is None:
                    attempt.is_discarded = False
                else:
                    page.stored_bytes = len(write.text.encode())
                attempt.stored_at, attempt.is_rejected = now(), False
                attempt.free_stored_pages()
                self._update(attempt)
        return not dropped
