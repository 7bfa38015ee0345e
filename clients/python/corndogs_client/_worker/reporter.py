"""Sends a worker's operations to the server, and handles the rejection of a task's outcome."""

import asyncio
import functools
import random

from .. import errors
from .._proto import corndogs_pb2 as pb
from .._runtime import logs
from .._runtime.event_loops import wait_first
from .._runtime.log_throttle import LogThrottle
from .._status import Code
from . import outcomes
from .held_task import HeldTask
from .polling import Poller
from .stream import Stream

log = logs.logger()

# The backoff while the queue of a next task is full.
_QUEUE_FULL_FIRST_S = 0.05
_QUEUE_FULL_MAX_S = 2.0
_REMIND_S = 60.0
_TOO_OLD = "gather: submitting several tasks on completion is not supported: this server, or another node of its cluster, is too old"

PERMANENT = (errors.InvalidArgument, errors.AlreadyExists, errors.PermissionDenied)
"""Rejections that another attempt would get too."""


class Reporter:
    """Uses the stream, or unary calls if there is none. Runs in the I/O loop."""

    def __init__(
        self, stream: Stream, poller: Poller, retry_for_s: float, backoff: outcomes.Backoff, grace_over: asyncio.Event
    ) -> None:
        self.completing = 0
        """Completions in progress, except those with a next task, which may have to wait for queue capacity."""
        self._stream = stream
        self._poller = poller
        self._retry_for_s = retry_for_s
        self._backoff = backoff
        self._grace_over = grace_over
        self._full = LogThrottle(_REMIND_S)
        self._warn_once = functools.lru_cache(1000)(lambda text: log.warning("%s", text))

    async def send(self, act: pb.WorkAct, timeout_s: float | None = None) -> pb.WorkAnswer | None:
        """Sends an operation on a task. Returns None if the task is gone; raises an error from the errors module."""
        timeout_s = self._retry_for_s if timeout_s is None else timeout_s
        if act.complete.further_tasks and not self._stream.takes_further_tasks:
            # Older servers don't support such completions, and some would silently drop the tasks.
            raise errors.CorndogsError(_TOO_OLD, Code.UNIMPLEMENTED)
        answer = None if self._stream.closed else await self._stream.act(act, timeout_s)
        if answer is None:
            answer = await self._poller.act(act, timeout_s)
        for warning in answer.warnings:
            self._warn_once(warning)
        if answer.code and answer.code != Code.NOT_FOUND:
            raise errors.of(Code(answer.code), answer.message, fenced=True)
        return None if answer.code else answer

    async def deliver(self, held: HeldTask, act: pb.WorkAct) -> pb.WorkAnswer | None:
        """Sends finished work. Unlike `send`, retries through an outage of any length, until the worker stops."""
        while True:
            try:
                return await self.send(act)
            except errors.Unavailable as error:
                if self._grace_over.is_set():
                    raise
                log.warning("%s: finished work is not confirmed yet; retrying: %s", held, error)
                await asyncio.sleep(1)

    async def report(self, held: HeldTask, act: pb.WorkAct | None) -> None:
        """Reports a task's outcome. None releases the task."""
        name = held.task.uuid
        if act is None:
            if held.has_begun:
                log.info("task %s: released unfinished because the worker is shutting down", name)
            act = outcomes.released(held.task, held.used(), held.has_begun)
        if used := held.used():
            outcomes.add_usage(act, used)
        try:
            if not await (self._complete(held, act) if act.HasField("complete") else self.send(act)):
                log.warning("task %s: no longer exists; abandoning the attempt", name)
        except errors.LeaseLost as error:
            log.warning("task %s: lease lost; abandoning the attempt: %s", name, error)
        except errors.CorndogsError as error:
            if not act.HasField("complete"):
                log.warning("task %s: release failed; its lease will expire instead: %s", name, error)
            elif isinstance(error, errors.Unavailable):
                log.error("task %s: completion not confirmed: %s", name, error)
            else:
                why = outcomes.Rejected(error) if isinstance(error, PERMANENT) else error
                outcomes.log_failure(str(held), held.task.attempt, why)
                await self.report(held, outcomes.Failure(why).of(held.task, self._backoff))

    async def _complete(self, held: HeldTask, act: pb.WorkAct) -> pb.WorkAnswer | None:
        if held.has_expired:
            # A timeout changes the task's state. The attempt alone shows whether another worker has claimed it since.
            act.complete.queue = act.complete.current_state = ""
        if act.complete.HasField("next_task"):
            return await self._complete_when_queue_accepts(held, act)
        frees_slot = not held.is_lost
        self.completing += frees_slot
        try:
            return await self.deliver(held, act)
        finally:
            self.completing -= frees_slot

    async def _complete_when_queue_accepts(self, held: HeldTask, act: pb.WorkAct) -> pb.WorkAnswer | None:
        """Completes a task and submits its next task. A full queue is not a failure: the work is done, so the task is
        held until the queue has capacity.
        """
        pause_s = _QUEUE_FULL_FIRST_S
        while True:
            try:
                return await self.deliver(held, act)
            except errors.ResourceExhausted as error:
                full = error
            if self._full.is_due():
                log.warning(
                    "task %s: finished, but held until the queue has capacity for its next task: %s",
                    held.task.uuid,
                    full,
                )
            held.is_waiting = True
            await wait_first(asyncio.sleep(random.uniform(0.5, 1) * pause_s), self._grace_over.wait())
            if held.is_lost:
                raise errors.LeaseLost(
                    f"lease lost while waiting for queue capacity for the next task: {full}", full.code
                )
            if self._grace_over.is_set():
                log.warning(
                    "task %s: finished, but released because the worker is shutting down: %s", held.task.uuid, full
                )
                return await self.send(outcomes.released(held.task, held.used(), True))
            pause_s = min(2 * pause_s, _QUEUE_FULL_MAX_S)
