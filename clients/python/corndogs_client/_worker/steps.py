"""Saves a held task's durable steps on the server."""

import asyncio
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from datetime import timedelta

from .. import errors
from .._proto import corndogs_pb2 as pb
from .._proto.steps_pb2 import Step
from .._protocol import wire
from .._runtime import event_loops
from .._steps.journal import saves_value
from .._transport.nodes import Nodes
from ..job import Retry
from ..messaging import load_steps
from .held_task import HeldTask, Lease
from .reporter import Reporter, is_permanent

_MAX_MESSAGE_BYTES = 4 << 20
_RETRY = timedelta(seconds=2)


class ServerStore:
    """The store of one attempt's journal."""

    def __init__(self, nodes: Nodes, reporter: Reporter, held: HeldTask, on_lost: Callable[[], object]) -> None:
        self._nodes = nodes
        self._reporter = reporter
        self._held = held
        self._on_lost = on_lost

    def send(self, act: pb.WorkAct) -> "Future[Sequence[Step]]":
        request = getattr(act, act.WhichOneof("act") or "")
        request.uuid, request.attempt = self._held.task.uuid, self._held.task.attempt
        work = self._suspend(request) if act.HasField("suspend") else self._write(request.name, act)
        return asyncio.run_coroutine_threadsafe(work, event_loops.loop())

    async def _write(self, name: str, act: pb.WorkAct) -> Sequence[Step]:
        answer = await self._send(name, act)
        if saves_value(act):
            self._held.saved_at = event_loops.now()
            if not act.save_step.has_diverged:
                # As on the server, progress resets the count.
                self._held.message.failed_attempts = 0
        return answer.steps

    async def _suspend(self, request: pb.SuspendTaskRequest) -> Sequence[Step]:
        name = request.race or next((wait.name for wait in request.waits), "")
        request.used.update(self._held.used())
        if (progress := self._held.latest_progress) is not None:
            request.progress.CopyFrom(wire.progress_request(self._held.task, progress).progress)
        if (size := request.ByteSize()) > _MAX_MESSAGE_BYTES:
            raise errors.StepError(f"step {name!r}: child tasks must total at most 4 MiB, got {size} bytes")
        if request.keeps_lease:
            return await self._write(name, pb.WorkAct(suspend=request))

        if self._held.lease is Lease.HELD:
            self._held.lease = Lease.SUSPENDING
        self._held.describe(request.handler, pb.HANDLER_STATE_ENDED)
        self._held.is_suspending, answer = True, pb.WorkAnswer()
        try:
            answer = await self._send(name, pb.WorkAct(suspend=request))
        finally:
            self._held.is_suspending = answer.suspended
            if self._held.lease is Lease.SUSPENDING:
                self._held.lease = Lease.HELD
        if answer.suspended:
            self._held.lease = Lease.SETTLED
            self._held.unwind()
            raise errors.Suspended("the task is suspended")
        ended = sum(not step.is_backing_off for step in answer.steps)
        is_truncated = ended < (len(request.waits) if request.wait_for_all else 1)
        return (await load_steps(self._nodes, request.uuid)).steps if is_truncated else answer.steps

    async def _send(self, name: str, act: pb.WorkAct) -> pb.WorkAnswer:
        try:
            answer = await self._reporter.deliver(self._held, act)
        except errors.CorndogsError as error:
            why = f"step {name!r}: {error}"
            if isinstance(error, errors.LeaseLost):
                self._on_lost()
            if is_permanent(error) or error.reason == "cluster_version":
                raise errors.StepError(why, error.code) from None
            # If a step's value is lost, the step is paid for again, which must not repeat indefinitely.
            raise errors.Suspended(why) from Retry(_RETRY, why, counts=act.HasField("save_step"))
        if answer is None:
            self._held.lease = Lease.SETTLED
            self._on_lost()
            raise errors.Suspended("the task no longer exists")
        return answer
