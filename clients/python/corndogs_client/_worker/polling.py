"""Claims and changes tasks with unary calls, for servers that don't support streams."""

import asyncio
import random
import time
import uuid
from collections.abc import Iterable
from typing import Any

from .. import errors
from .._proto import corndogs_pb2 as pb
from .._proto import steps_pb2
from .._protocol import wire
from .._runtime import logs
from .._runtime.event_loops import wait_first
from .._status import Code
from .._transport.nodes import Nodes
from .._transport.token_file import Metadata
from ..model import Claim
from . import outcomes
from .stream import Holder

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
    "extend": ("ExtendTask", pb.ExtendTaskResponse),
    "update": ("UpdateTask", pb.UpdateTaskResponse),
    "save_step": ("SaveStep", steps_pb2.SaveStepResponse),
    "suspend": ("SuspendTask", pb.SuspendTaskResponse),
}


class Poller:
    """Claims as many tasks as the holder can start."""

    def __init__(self, nodes: Nodes, claim: Claim, holder: Holder, headers: Metadata = ()) -> None:
        self.freed = asyncio.Event()
        """Set when the holder may have free slots."""
        self._nodes = nodes
        self._claim = claim
        self._holder = holder
        self._headers = headers

    async def run(self, stopping: asyncio.Event) -> None:
        """Claims tasks until the worker stops. Raises InvalidArgument if the server rejects the claim."""
        while not stopping.is_set():
            free = min(self._holder.free(), _MAX_CLAIM_TASKS)
            if free > 0:
                await self._claim_up_to(free, stopping)
            else:
                self.freed.clear()
                await wait_first(self.freed.wait(), stopping.wait())

    async def _claim_up_to(self, free: int, stopping: asyncio.Event) -> None:
        key = uuid.uuid4().hex
        retried = asyncio.Event()
        asked = time.monotonic()
        claim = asyncio.create_task(self._request_tasks(free, key, retried))
        try:
            await wait_first(asyncio.wait({claim}), stopping.wait())
            if not claim.done():
                await self._cancel_claim(claim, key, free)
                return
            tasks = claim.result()
        except errors.InvalidArgument:
            raise
        except errors.CorndogsError as error:
            # The client already logs that no server responds.
            if not isinstance(error, errors.Unavailable):
                log.warning("claim failed: %s", error)
            await wait_first(asyncio.sleep(random.uniform(0, _PAUSE_S)), stopping.wait())
            return
        # The leases may have started long before the response arrived.
        is_late = retried.is_set() or time.monotonic() - asked > 1
        for task in tasks:
            self._holder.take(task, is_late)

    async def _request_tasks(self, free: int, key: str, retried: asyncio.Event) -> Iterable[pb.Task]:
        request = pb.GetNextTasksRequest(next=wire.claim(self._claim), max_tasks=free)
        wait_s = self._claim.wait.total_seconds()
        answer = await self._nodes.call(
            "GetNextTasks",
            request,
            pb.GetNextTasksResponse,
            key=key,
            wait_s=wait_s,
            on_retry=retried.set,
            headers=self._headers,
        )
        return answer.tasks

    async def _cancel_claim(self, claim: "asyncio.Task[Iterable[pb.Task]]", key: str, free: int) -> None:
        """Cancels a waiting claim. It may just have succeeded, so repeats it with the same idempotency key and releases
        any tasks.
        """
        claim.cancel()
        await asyncio.wait({claim})
        try:
            tasks = await asyncio.wait_for(self._request_tasks(free, key, asyncio.Event()), _ASK_AGAIN_S)
        except (asyncio.TimeoutError, errors.CorndogsError):
            return
        back = (self.act(outcomes.released(wire.task(task), {}, False), _PAUSE_S) for task in tasks)
        await asyncio.gather(*back, return_exceptions=True)

    async def act(self, act: pb.WorkAct, timeout_s: float) -> pb.WorkAnswer:
        """Sends an operation on a task, and responds as the stream would. Raises an error from the errors module."""
        what = act.WhichOneof("act") or ""
        method, kind = _CALLS[what]
        request = getattr(act, what)
        answer = await self._nodes.call(method, request, kind, fenced=True, retry_for_s=max(timeout_s, 0.1))
        if not answer.HasField("step" if what == "save_step" else "task"):
            return pb.WorkAnswer(code=Code.NOT_FOUND)
        if what == "save_step":
            return pb.WorkAnswer(steps=[answer.step])
        if what == "suspend":
            return pb.WorkAnswer(steps=answer.steps, suspended=answer.suspended)
        return pb.WorkAnswer(warnings=getattr(answer, "warnings", ()))
