"""Claims and changes tasks with unary calls, for connections that don't support streams."""

import asyncio
import random
from contextlib import suppress
from typing import Any

from .. import errors
from .._proto import corndogs_pb2 as pb
from .._proto import steps_pb2
from .._runtime import event_loops, logs
from .._runtime.event_loops import wait_first
from .._status import Code
from .._transport.nodes import new_key
from .._transport.token_file import Metadata
from .stream import Holder, Server, abandoned_header

log = logs.logger()

# The maximum number of tasks that one call can claim.
_MAX_CLAIM_TASKS = 1000
# The maximum delay after a claim that failed despite all of the client's retries.
_PAUSE_S = 5.0
# How long to wait for the response to a cancelled claim, which may already have claimed tasks.
_ASK_AGAIN_S = 0.5
_CALLS: dict[str, tuple[str, Any]] = {
    "complete": ("CompleteTask", pb.CompleteTaskResponse),
    "fail": ("FailTask", pb.FailTaskResponse),
    "release": ("ReleaseTask", pb.ReleaseTaskResponse),
    "extend": ("ExtendTask", pb.ExtendTaskResponse),
    "update": ("UpdateTask", pb.UpdateTaskResponse),
    "begin_step": ("BeginStep", steps_pb2.BeginStepResponse),
    "save_step": ("SaveStep", steps_pb2.SaveStepResponse),
    "suspend": ("SuspendTask", pb.SuspendTaskResponse),
}


class Poller:
    """Claims as many tasks as the holder can start."""

    def __init__(self, server: Server, holder: Holder, headers: Metadata, freed: asyncio.Event) -> None:
        self._server = server
        self._nodes = server.nodes
        self._freed = freed
        self._holder = holder
        self._headers = headers

    async def run(self, stopping: asyncio.Event) -> None:
        """Claims tasks until the worker stops. Raises an error if the server rejects the first claim."""
        while not stopping.is_set():
            free = min(self._holder.free(), _MAX_CLAIM_TASKS)
            if free > 0:
                await self._claim_up_to(free, stopping)
            else:
                self._freed.clear()
                await wait_first(self._freed.wait(), stopping.wait())

    async def _claim_up_to(self, free: int, stopping: asyncio.Event) -> None:
        key = new_key()
        claim = asyncio.create_task(self._claim(free, key))
        try:
            await wait_first(asyncio.wait({claim}), stopping.wait())
            if not claim.cancel():
                return claim.result()
            # The claim may just have succeeded. Repeating it with its key gives the holder the tasks to release.
            await asyncio.wait({claim})
            with suppress(asyncio.TimeoutError, errors.CorndogsError):
                await asyncio.wait_for(self._claim(free, key), _ASK_AGAIN_S)
        except errors.CorndogsError as error:
            if isinstance(error, errors.InvalidArgument | errors.PermissionDenied) and not self._server.has_accepted:
                raise
            # The client already logs that no server responds.
            if not isinstance(error, errors.Unavailable):
                log.warning("claim failed: %s", error)
            await wait_first(asyncio.sleep(random.uniform(0, _PAUSE_S)), stopping.wait())

    async def _claim(self, free: int, key: str) -> None:
        request = pb.GetNextTasksRequest(next=self._server.claim, max_tasks=free)
        if not self._server.has_accepted:
            # Until a claim has returned, a rejection ends the worker.
            request.next.wait_ms = min(request.next.wait_ms, 1)
        asked, retried = event_loops.now(), asyncio.Event()
        answer = await self._nodes.call(
            "GetNextTasks",
            request,
            pb.GetNextTasksResponse,
            key=key,
            wait_s=request.next.wait_ms / 1000,
            on_retry=retried.set,
            headers=self._headers + abandoned_header(self._holder),
        )
        self._server.has_accepted = True
        if answer.tasks:
            self._server.has_ordered_queue = "ordered_queues" in answer.capabilities
        # The leases may have started long before the response arrived.
        is_late = retried.is_set() or event_loops.now() - asked > 1
        for task in answer.tasks:
            self._holder.take(task, is_late)

    async def act(self, act: pb.WorkAct, timeout_s: float) -> pb.WorkAnswer:
        """Sends an operation on a task, and responds as the stream would. Raises an error from the errors module."""
        what = act.WhichOneof("act") or ""
        method, kind = _CALLS[what]
        request = getattr(act, what)
        if what == "extend":
            request.omit_payload = True
        # A worker whose slots are all occupied sends no claims.
        headers = self._headers + abandoned_header(self._holder)
        answer = await self._nodes.call(
            method, request, kind, key=act.key, fenced=True, headers=headers, retry_for_s=max(timeout_s, 0.1)
        )
        if what == "extend" and answer.exceeded_time_limit:
            self._holder.lose(request.uuid, request.attempt, answer.exceeded_time_limit)
        is_step = what in ("begin_step", "save_step")
        if not answer.HasField("step" if is_step else "task"):
            return pb.WorkAnswer(code=Code.NOT_FOUND)
        if is_step:
            return pb.WorkAnswer(steps=[answer.step], warnings=getattr(answer, "warnings", ()))
        if what == "extend":
            return pb.WorkAnswer(is_canceling=answer.task.is_canceling, is_reserved=answer.task.is_reserved)
        if what == "suspend":
            return pb.WorkAnswer(steps=answer.steps, suspended=answer.suspended)
        return pb.WorkAnswer(warnings=getattr(answer, "warnings", ()), state=answer.task.current_state)
