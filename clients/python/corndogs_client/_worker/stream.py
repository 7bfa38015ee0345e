"""The worker's stream: it receives tasks, and sends outcomes and heartbeats.

A broken stream is reopened, on another node if there is one. The session name stays the same, so the server knows which
tasks this worker holds and resends those that never arrived. Unacknowledged operations are resent too; each specifies
its attempt, so it is applied only once.
"""

import asyncio
import itertools
import uuid
from collections.abc import Iterable
from typing import Protocol

from .. import errors
from .._proto import corndogs_pb2 as pb
from .._runtime import event_loops, logs
from .._runtime.log_throttle import LogThrottle
from .._status import Code, TryFailed
from .._transport import retry_after
from .._transport.node import Connection
from .._transport.nodes import Nodes
from .._transport.token_file import Metadata
from .held_task import HeldTask, is_success

log = logs.logger()

# A server that sends nothing for this long is considered down; a healthy one sends a message every ten seconds.
_SILENCE_S = 30.0
# For this long after a whole lease of silence, arriving tasks may have been delayed by the network.
_AFTER_SILENCE_S = 1.0
# Operations that fail with these codes may succeed on another node.
_MOVED = {Code.UNAVAILABLE, Code.UNKNOWN}
_AUTH_ERRORS = {Code.UNAUTHENTICATED, Code.PERMISSION_DENIED}
# Errors that a retry can't fix, unless the server has accepted this worker before.
_FINAL = {Code.INVALID_ARGUMENT, Code.PERMISSION_DENIED}
# An operation that the server can't accept would end every stream, whereas a unary call fails in isolation. gRPC
# reports INTERNAL instead of the real code if the stream ends during a write.
_UNREAD = {Code.INVALID_ARGUMENT, Code.RESOURCE_EXHAUSTED, Code.INTERNAL}
_REMIND_S = 300.0
_MAX_OPERATIONS = 1000
_MAX_ABANDONED = 10_000
_MAX_MESSAGE_BYTES = 3 << 20
# The minimum interval between messages with only completions and credit, while the slots have a backlog.
_COALESCE_S = 0.004
_NO_RESPONSE = "timed out waiting for a response on the worker stream"

Response = asyncio.Future["pb.WorkAnswer | None"]
"""None if the operation must be sent as a unary call instead. Fails with Unavailable on a timeout."""


class _PendingOperation:
    """An operation that is waiting for its response."""

    def __init__(self, held: HeldTask, act: pb.WorkAct, until: float) -> None:
        self.held = held
        self.act = act
        self.until = until
        self.rejections = 0
        self.answer: Response = asyncio.get_running_loop().create_future()


class Holder(Protocol):
    """The component that processes the tasks."""

    def held(self) -> Iterable[HeldTask]:
        """Returns the tasks that are running, or whose outcome has not been acknowledged."""

    def free(self) -> int:
        """Returns how many tasks it could start, minus those that wait for a slot."""

    def has_backlog(self) -> bool:
        """Returns whether its slots stay busy for a while without new tasks."""

    def abandoned(self) -> tuple[int, int]:
        """Returns how many abandoned functions are running, and how many slots they occupy."""

    def take(self, message: pb.Task, is_late: bool = False, is_prefetched: bool = False) -> None:
        """Accepts a task. A late one's lease may have started long ago, and a prefetched one exceeds the credit."""

    def lose(self, uuid: str, attempt: int, time_limit_s: int = 0) -> None:
        """Handles the loss of a task's lease, possibly at this time limit of its queue."""


def abandoned_header(holder: Holder) -> Metadata:
    count, occupied = holder.abandoned()
    return (("corndogs-abandoned", f"{count},{occupied}"),) if count else ()


class Server:
    """What a worker knows about the server, from its current stream or latest claim."""

    def __init__(self, nodes: Nodes, claim: pb.GetNextTaskRequest) -> None:
        self.nodes = nodes
        self.claim = claim
        self.has_accepted = False
        self.has_ordered_queue = False


class Stream:
    """Receives as many tasks as the holder can start."""

    def __init__(self, server: Server, holder: Holder, headers: Metadata) -> None:
        self.drained = asyncio.Event()
        self.closed = False
        """Whether the stream is permanently closed."""
        self._server = server
        self._nodes = server.nodes
        self._holder = holder
        self._headers = headers
        self._session = uuid.uuid4().hex
        self._pending: dict[int, _PendingOperation] = {}
        self._abandoned: dict[tuple[str, int], None] = {}
        self._ids = itertools.count(1)
        self._unsent: list[pb.WorkAct] = []
        self._wake_writer = asyncio.Event()
        self._coalescing: asyncio.TimerHandle | None = None
        self._written_at = 0.0
        self._reported_abandoned = (0, 0)
        self._credit = 0
        self._received = 0
        self._draining = False
        self._revoking = False
        self._connection: Connection | None = None
        self._last_received_at = self._late_until = 0.0
        self._notice = LogThrottle(_REMIND_S)

    async def run(self) -> None:
        """Keeps a stream open. Returns if the server doesn't support streams; raises if it rejects the worker at
        startup.
        """
        tries = 0
        try:
            while True:
                self._reported_abandoned = self._holder.abandoned()
                connection = self._connection = self._nodes.open("Work", self._headers + abandoned_header(self._holder))
                if connection is None:
                    return
                delay_s = 0.0
                brought = is_refusal = False
                try:
                    brought = await self._serve(connection)
                    if self._revoking:
                        continue
                    why = "the node closed the worker stream"
                except TryFailed as error:
                    if error.code == Code.UNIMPLEMENTED:
                        return
                    self._check(error)
                    if error.code in _UNREAD:
                        self._fall_back_to_calls()
                    # gRPC gives no details if the node ended the stream during a write.
                    why = "" if error.code == Code.INTERNAL else str(error)
                    is_refusal = error.code in _AUTH_ERRORS
                    delay_s = retry_after.delay_s(error)
                finally:
                    connection.cancel()
                tries = 0 if brought else tries + 1
                await asyncio.sleep(delay_s + self._nodes.failed(connection, why, tries, is_refusal))
        except asyncio.CancelledError:
            # The worker has ended, so its operations must not continue as calls.
            self._pending.clear()
            raise
        finally:
            self.closed = True
            self._fall_back_to_calls()

    def _fall_back_to_calls(self) -> None:
        for pending in self._pending.values():
            if not pending.answer.done():
                pending.answer.set_result(None)
        self._pending.clear()

    def _check(self, error: TryFailed) -> None:
        """Raises a permanent error if the server has never accepted this worker."""
        if error.code not in _FINAL:
            return
        if not self._server.has_accepted:
            raise errors.of(error.code, error.details, False, error.reason) from None
        if self._notice.is_due():
            log.warning("the server rejected this worker; retrying: %s", error.details)

    async def _serve(self, connection: Connection) -> bool:
        """Serves one stream until it ends. Returns whether the server sent any message."""
        has_spoken = self._revoking = False
        self._last_received_at = event_loops.now()
        self._unsent = []
        for pending in self._pending.values():
            self._enqueue(pending)
        self._credit, self._received = max(self._holder.free(), 0), 0
        await connection.write(self._hello())
        writer = asyncio.create_task(self._write(connection))
        try:
            while (data := await connection.read()) is not None:
                has_spoken = self._server.has_accepted = True
                if event_loops.now() - self._last_received_at > self._server.claim.override_timeout:
                    self._late_until = event_loops.now() + _AFTER_SILENCE_S
                self._last_received_at = event_loops.now()
                self._nodes.answered(connection)
                if not self._take(pb.WorkResponse.FromString(data)):
                    break
        finally:
            writer.cancel()
        return has_spoken

    def _hello(self) -> pb.WorkRequest:
        """Builds the first message: the tasks that this worker holds, and its claim."""
        held = [pb.WorkLease(uuid=held.task.uuid, attempt=held.task.attempt) for held in self._holder.held()]
        held += [pb.WorkLease(uuid=name, attempt=attempt) for name, attempt in self._abandoned]
        return pb.WorkRequest(
            hello=pb.WorkHello(claim=self._server.claim, held=held, session=self._session),
            credit=self._credit,
            acts=self._next_operations(),
            drain=self._draining,
        )

    async def _write(self, connection: Connection) -> None:
        while not self._revoking:
            await self._wake_writer.wait()
            self._wake_writer.clear()
            if self._coalescing is not None:
                self._coalescing.cancel()
                self._coalescing = None
            request = pb.WorkRequest(acts=self._next_operations(), drain=self._draining)
            if (wanted := self._received + self._holder.free()) > self._credit:
                self._credit = request.credit = wanted
            counts = self._holder.abandoned()
            if counts != self._reported_abandoned:
                request.abandoned.count, request.abandoned.occupied_slots = self._reported_abandoned = counts
            if request.ByteSize():
                self._written_at = event_loops.now()
                await connection.write(request)
        await connection.close_writing()

    def _enqueue(self, pending: _PendingOperation) -> None:
        pending.held.drop_stale_guard(pending.act)
        self._unsent.append(pending.act)
        if is_success(pending.act):
            self.write_soon()
        else:
            self._wake_writer.set()

    def write_soon(self) -> None:
        """Sends completions and credit. A gRPC message costs more than a short task, so prefetched tasks share one."""
        if not self._holder.has_backlog() or (left_s := self._written_at + _COALESCE_S - event_loops.now()) <= 0:
            self._wake_writer.set()
        elif self._coalescing is None:
            self._coalescing = asyncio.get_running_loop().call_later(left_s, self._wake_writer.set)

    def _next_operations(self) -> list[pb.WorkAct]:
        """Removes as many unsent operations as fit in one message, and at least one."""
        sizes = itertools.accumulate(act.ByteSize() for act in self._unsent[:_MAX_OPERATIONS])
        count = max(sum(size <= _MAX_MESSAGE_BYTES for size in sizes), 1)
        acts, self._unsent = self._unsent[:count], self._unsent[count:]
        if self._unsent:
            self._wake_writer.set()
        return acts

    def _take(self, response: pb.WorkResponse) -> bool:
        """Dispatches a message from the server. Returns False if the worker should open another stream."""
        stays = not response.is_leaving
        if response.capabilities:
            self._server.has_ordered_queue = "ordered_queues" in response.capabilities
        for answer in response.answers:
            if answer.code in _MOVED and answer.reason != "disk_full":
                stays = False
                self._report_rejection(answer)
            elif (pending := self._pending.pop(answer.id, None)) and not pending.answer.done():
                pending.answer.set_result(answer)
        for lease in response.lost:
            self._abandoned.pop((lease.uuid, lease.attempt), None)
            self._holder.lose(lease.uuid, lease.attempt, lease.exceeded_time_limit)
        for task in response.tasks:
            self._received += 1
            is_late = task.reports_handler and self._last_received_at < self._late_until
            self._holder.take(task, is_late, is_prefetched=self._received > self._credit)
        if response.is_drained:
            self.drained.set()
        return stays

    def _report_rejection(self, answer: pb.WorkAnswer) -> None:
        """Logs the reason if reconnecting has not helped."""
        if pending := self._pending.get(answer.id):
            pending.rejections += 1
            if pending.rejections > 1 and self._notice.is_due():
                log.warning("the server keeps rejecting an operation; retrying: %s", answer.message)

    def revoke_credit(self) -> None:
        """Reopens the stream if the holder has fewer free slots than it announced: only a new stream can reduce
        credit. Half-closes it first, so that the holder receives and releases the tasks that are already claimed. A
        drain would be unsafe here: the server then releases tasks that the next stream may deliver.
        """
        if self._connection is not None and self._credit > self._received + max(self._holder.free(), 0):
            self._revoking = True
            self._wake_writer.set()

    def check_timeouts(self, now: float) -> None:
        """Disconnects from an unresponsive node, and fails overdue operations. Must be called periodically."""
        if self._connection is not None and now - self._last_received_at > _SILENCE_S:
            self._connection.cancel("the node stopped responding")
        for number, pending in list(self._pending.items()):
            if now > pending.until and not pending.answer.done():
                del self._pending[number]
                pending.answer.set_exception(errors.Unavailable(_NO_RESPONSE, Code.DEADLINE_EXCEEDED))

    def abandon(self, held: HeldTask) -> None:
        """Lists an attempt as held until the server reports it lost. It would otherwise be delivered again."""
        self._abandoned[held.task.uuid, held.task.attempt] = None
        if len(self._abandoned) > _MAX_ABANDONED:
            del self._abandoned[next(iter(self._abandoned))]

    def drain(self) -> None:
        """Asks the server to stop sending tasks."""
        self._draining = True
        self._wake_writer.set()

    def act(self, held: HeldTask, act: pb.WorkAct, timeout_s: float) -> Response:
        """Sends an operation."""
        act.id = next(self._ids)
        pending = self._pending[act.id] = _PendingOperation(held, act, event_loops.now() + timeout_s)
        self._enqueue(pending)
        return pending.answer
