"""Loads and saves a held task's durable steps on the server."""

import asyncio
from collections.abc import Sequence
from concurrent.futures import Future
from datetime import timedelta

from .. import errors
from .._proto import corndogs_pb2 as pb
from .._proto.steps_pb2 import GetStepsRequest, GetStepsResponse, SaveStepRequest, Step
from .._runtime import event_loops
from .._status import Code
from .._transport.nodes import Nodes
from ..job import Retry
from .held_task import HeldTask, Lease
from .reporter import Reporter, is_permanent

_MAX_MESSAGE_BYTES = 4 << 20
_RETRY = timedelta(seconds=2)


async def load(nodes: Nodes, uuid: str) -> list[Step]:
    """Returns all of a task's values, in the order in which they were written."""
    steps: list[Step] = []
    request = GetStepsRequest(uuid=uuid)
    while True:
        page = await nodes.call("GetSteps", request, GetStepsResponse, changes=False)
        steps += page.steps
        request.page_token = page.next_page_token
        if not page.next_page_token:
            return steps


class ServerStore:
    """The store of one attempt's journal."""

    def __init__(self, nodes: Nodes, reporter: Reporter, held: HeldTask) -> None:
        self._nodes = nodes
        self._reporter = reporter
        self._held = held

    def save(self, name: str, value: bytes) -> "Future[Sequence[Step]]":
        request = SaveStepRequest(uuid=self._held.task.uuid, attempt=self._held.task.attempt, name=name, value=value)
        return asyncio.run_coroutine_threadsafe(self._save(request), event_loops.loop())

    def suspend(self, waits: Sequence[pb.Wait], for_all: bool) -> "Future[Sequence[Step]]":
        task = self._held.task
        request = pb.SuspendTaskRequest(uuid=task.uuid, attempt=task.attempt, waits=waits, wait_for_all=for_all)
        request.used.update(self._held.used())
        if (size := request.ByteSize()) > _MAX_MESSAGE_BYTES:
            raise errors.StepError(f"step {waits[0].name!r}: child tasks must total at most 4 MiB, got {size} bytes")
        return asyncio.run_coroutine_threadsafe(self._suspend(request), event_loops.loop())

    async def _save(self, request: SaveStepRequest) -> Sequence[Step]:
        answer = await self._send(request.name, pb.WorkAct(save_step=request))
        # As on the server, progress resets the count.
        self._held.message.failed_attempts = 0
        return answer.steps

    async def _suspend(self, request: pb.SuspendTaskRequest) -> Sequence[Step]:
        if self._held.lease is Lease.HELD:
            self._held.lease = Lease.SUSPENDING
        try:
            answer = await self._send(request.waits[0].name, pb.WorkAct(suspend=request))
        finally:
            if self._held.lease is Lease.SUSPENDING:
                self._held.lease = Lease.HELD
        if answer.suspended:
            self._held.lease = Lease.SETTLED
            self._held.unwind()
            raise errors.Suspended("the task is suspended")
        is_truncated = len(answer.steps) < (len(request.waits) if request.wait_for_all else 1)
        return await load(self._nodes, request.uuid) if is_truncated else answer.steps

    async def _send(self, name: str, act: pb.WorkAct) -> pb.WorkAnswer:
        try:
            answer = await self._reporter.deliver(self._held, act)
        except errors.CorndogsError as error:
            why = f"step {name!r}: {error}"
            if error._code is Code.UNIMPLEMENTED and error.reason != "gateway":
                raise errors.StepError(f"step {name!r}: the server is too old to support durable steps") from None
            if is_permanent(error) or error.reason == "cluster_version":
                raise errors.StepError(why, error.code) from None
            # If a step's value is lost, the step is paid for again, which must not repeat indefinitely.
            raise errors.Suspended(why) from Retry(_RETRY, why, counts=act.HasField("save_step"))
        if answer is None:
            self._held.lease = Lease.SETTLED
            self._held.unwind()
            raise errors.Suspended("the task no longer exists")
        return answer
