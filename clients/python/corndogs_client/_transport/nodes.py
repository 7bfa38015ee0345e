"""Retries and failover: tries the nodes of a cluster in turn until one responds."""

import asyncio
import os
import random
import time
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, TypeVar

from .. import errors
from .._protocol import scalars
from .._runtime import event_loops
from .._runtime.event_loops import now
from .._status import Code, TryFailed
from . import retry_after
from .node import Answer, Connection, Message, MessageType, Node, StaleConnection
from .outage_log import OutageLog
from .token_file import Metadata, Token

T = TypeVar("T")

RETRIED = {Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED, Code.CANCELLED, Code.UNKNOWN}
"""Codes after which another node, or a later try, may succeed. The outcome may be unknown; a retry is safe, since all
tries of a change carry the same idempotency key.
"""
KEY_HEADER = "idempotency-key"
_PAUSE_FIRST_S = 0.02
_PAUSE_LAST_S = 1.0
# The backoff reaches its maximum earlier; this only keeps the power of 2 small.
_PAUSE_DOUBLINGS = 10
# A node is considered frozen after callers have abandoned this many tries without any response in between.
_MAX_ABANDONED = 2


def _backoff_s(tries: int) -> float:
    """Returns the delay after this many tries: exponential backoff with full jitter."""
    return random.uniform(0, min(_PAUSE_LAST_S, _PAUSE_FIRST_S * 2 ** min(tries, _PAUSE_DOUBLINGS)))


def new_key() -> str:
    """Generates an idempotency key. It begins with the time, since the server stores ascending keys more cheaply."""
    return f"{time.time_ns() // 1_000_000:012x}{os.urandom(12).hex()}"


@dataclass(slots=True)
class Call:
    """The state of one call across its tries."""

    method: str
    data: bytes
    headers: Metadata
    patience_s: float
    began: float
    wait_s: float = 0
    fenced: bool = False
    on_retry: Callable[[], None] | None = None
    tries: int = 0
    reason: str = ""
    """The server's reason for rejecting the last try."""

    def left_s(self) -> float:
        """Returns the time until the call's deadline."""
        return max(self.began + self.patience_s + self.wait_s - now(), 0)


@dataclass(frozen=True, slots=True)
class Failure:
    """A failed try."""

    error: TryFailed
    address: str
    token: Metadata


class Nodes:
    """Sends each call to the node that responded last, and fails over to the others in turn."""

    longest_wait_s = 8.0
    """The maximum long-poll duration of one request. An unresponsive connection is detected only when it ends."""

    def __init__(
        self,
        addresses: Sequence[str],
        connect: Callable[[str], Node],
        *,
        retry_for: timedelta,
        try_timeout: timedelta,
        token: Token,
    ) -> None:
        for name, span in [("retry_for", retry_for), ("try_timeout", try_timeout)]:
            scalars.check_duration(name, span)
            if span <= timedelta(0):
                raise ValueError(f"{name}: must be greater than zero, got {span}")
        self.token = token
        self.adjust_patience: Callable[[Call], None] = lambda _: None
        """Called after each failed try, and may change the call's `patience_s`."""
        self.retry_for_s = retry_for.total_seconds()
        self._addresses = list(addresses)
        self._connect = connect
        self._try_timeout_s = try_timeout.total_seconds()
        self._silence = OutageLog(addresses)
        # Spread clients across the nodes.
        random.shuffle(self._addresses)
        # A forked process can't use its parent's connections, and must not close them.
        self._by_process: dict[int, Sequence[Node]] = {}
        self._background: dict[asyncio.Task[Any], int] = {}
        """With the id of each one's process."""
        self._at = 0
        self._abandoned = 0

    async def call(
        self,
        method: str,
        request: Message,
        kind: MessageType[Answer],
        *,
        key: str | None = None,
        changes: bool = True,
        wait_s: float = 0,
        retry_for_s: float | None = None,
        fenced: bool = False,
        on_retry: Callable[[], None] | None = None,
        headers: Metadata = (),
    ) -> Answer:
        """Calls a method until a node responds. All tries of a write carry the same idempotency key.

        `wait_s` is the request's long-poll duration. Raises an error from the errors module.
        """
        if changes:
            headers += ((KEY_HEADER, key or new_key()),)
        patience_s = self.retry_for_s if retry_for_s is None else retry_for_s
        call = Call(method, request.SerializeToString(), headers, patience_s, now(), wait_s, fenced, on_retry)
        return kind.FromString(await self.finish(call))

    async def try_once(self, call: Call) -> bytes | Failure:
        """Makes one try. If it can be sent immediately, it runs in the caller's loop, which saves two thread switches."""
        if self._node().has_idle_connection():
            return await self._try(call, _running_loop())
        return await self._run(self._try(call, _running_loop()))

    async def finish(self, call: Call, failure: Failure | None = None) -> bytes:
        """Tries a call until a node responds. `failure` is the outcome of a try that was already made."""
        return await self._run(self._finish(call, failure, _running_loop()))

    async def _run(self, work: Coroutine[Any, Any, T]) -> T:
        return await event_loops.run(work)

    async def _finish(self, call: Call, failure: Failure | None, caller: asyncio.AbstractEventLoop | None) -> bytes:
        outcome = failure or await self._try(call, caller)
        while not isinstance(outcome, bytes):
            pause_s = self._pause_s(call, outcome)
            _announce_retry(call, caller)
            await self._sleep(pause_s)
            outcome = await self._try(call, caller)
        return outcome

    def try_timeout_s(self, call: Call) -> float:
        """Returns the timeout of a call's next try. One node must not use up the whole retry period."""
        return min(self._response_timeout_s(call) + call.wait_s, call.left_s())

    def _response_timeout_s(self, call: Call) -> float:
        # A third of a caller's short deadline would be too little for a slow link.
        return min(self._try_timeout_s, max(call.patience_s / 3, min(self.retry_for_s / 3, 1)))

    async def _try(self, call: Call, caller: asyncio.AbstractEventLoop | None) -> bytes | Failure:
        while True:
            node, token = self._node(), self.token.metadata()
            try:
                return await self._send(node, call, token)
            except TryFailed as error:
                return Failure(error, node.address, token)
            except StaleConnection:
                pass
            except BaseException as error:
                # If another event loop closed the client, this call reconnects.
                if node.closed_by in (None, caller) or not isinstance(error, asyncio.CancelledError):
                    self._record_abandoned(node.address)
                    raise
            _announce_retry(call, caller)

    async def _send(self, node: Node, call: Call, token: Metadata) -> bytes:
        if call.wait_s > 0 and self._silence.is_logged:
            # A long poll doesn't show whether the server has recovered; an empty request for counts returns
            # immediately.
            await node.call("GetTaskStateCounts", b"", token, self._response_timeout_s(call))
            self._record_response(node.address)
        answer = await node.call(call.method, call.data, token + call.headers, self.try_timeout_s(call), call.wait_s)
        self._record_response(node.address)
        return answer

    def _record_response(self, address: str) -> None:
        if address == self.address:
            self._abandoned = 0
        self._silence.record_recovery(address)

    def _record_abandoned(self, address: str) -> None:
        """Callers whose own deadlines are shorter than a try would otherwise never leave a frozen node."""
        self._abandoned += address == self.address
        if self._abandoned >= _MAX_ABANDONED:
            self.fail_over(address)

    def _pause_s(self, call: Call, failure: Failure) -> float:
        """Fails over, and returns the delay before the next try. Raises the call's error if there is no next try."""
        error = failure.error
        # The token may have been replaced since the try began.
        is_replaced = error.code is Code.UNAUTHENTICATED and self.token.metadata() != failure.token
        rejection = errors.of(error.code, str(error), call.fenced, error.reason)
        if error.code not in RETRIED and not is_replaced:
            self._record_response(failure.address)
            raise rejection
        self.fail_over(failure.address)
        self._silence.record_failure(str(error), reason=rejection.reason)
        pause_s = _backoff_s(call.tries)
        call.tries, call.reason = call.tries + 1, rejection.reason
        self.adjust_patience(call)
        # One overloaded gateway must not delay the failover to the others.
        if call.tries >= len(self._addresses):
            pause_s += retry_after.delay_s(error, call.patience_s / 3)
        if pause_s >= call.left_s():
            last = f"last error, from {failure.address}: {error.details}"
            raise errors.Unavailable(
                f"no response to {call.method} after {call.tries} tries; {last}", error.code, rejection.reason
            )
        return pause_s

    async def _sleep(self, pause_s: float) -> None:
        await asyncio.sleep(pause_s)

    def open(self, method: str, headers: Metadata = ()) -> Connection | None:
        """Opens a stream to the node that responded last. Returns None if the transport has no streams."""
        return self._node().open(method, self.token.metadata() + headers)

    def answered(self, connection: Connection) -> None:
        """Records that the stream's node responded."""
        self._record_response(connection.address)

    def failed(self, connection: Connection, why: str, tries: int, is_refusal: bool = False) -> float:
        """Records that a stream failed, and fails over to the next node. Returns the delay before reconnecting."""
        self.fail_over(connection.address)
        self._silence.record_failure(why, is_refusal)
        return _backoff_s(tries)

    @property
    def address(self) -> str:
        """The address of the node that receives the next try."""
        return self._addresses[self._at]

    def _node(self) -> Node:
        nodes = self._by_process.get(os.getpid())
        if nodes is None:
            nodes = self._by_process.setdefault(os.getpid(), list(map(self._connect, self._addresses)))
        return nodes[self._at]

    def fail_over(self, address: str) -> None:
        """Switches from this node to the next, unless another call already has."""
        at = self._at
        if self._addresses[at] == address:
            self._at, self._abandoned = (at + 1) % len(self._addresses), 0

    def cancel_at_close(self, job: "asyncio.Task[Any]") -> None:
        """Keeps a job of the I/O loop from reopening the connections."""
        self._background[job] = os.getpid()
        job.add_done_callback(self._background.pop)

    async def close(self) -> None:
        """Closes the connections, and cancels the calls that the caller's event loop waits for."""
        await self._run(self._close(_running_loop()))

    async def _close(self, by: object) -> None:
        while jobs := [job for job, pid in self._background.items() if pid == os.getpid() and job.cancel()]:
            await asyncio.wait(jobs, timeout=_PAUSE_FIRST_S)
        for node in self._by_process.pop(os.getpid(), ()):
            await node.close(by)


def _announce_retry(call: Call, caller: asyncio.AbstractEventLoop | None) -> None:
    if call.on_retry is None:
        return
    if caller is None or caller is _running_loop():
        call.on_retry()
    else:
        caller.call_soon_threadsafe(call.on_retry)


def _running_loop() -> asyncio.AbstractEventLoop | None:
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None
