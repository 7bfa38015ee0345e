"""Submits that share their first try. Any further try is a SubmitTask of its own, with the same idempotency key."""

from contextlib import suppress
from typing import Generic, TypeVar

from google.protobuf.message import DecodeError

from .._proto import corndogs_pb2 as pb
from .._protocol import wire
from .._runtime.event_loops import now
from .._status import Code, TryFailed
from .._transport.nodes import KEY_HEADER, RETRIED, Call, Failure, Nodes, new_key
from ..model import Task
from . import placeholder, shared_keys

W = TypeVar("W")

_MAX_SUBMITS = 100
# Below the default request size limits of proxies.
_MAX_BYTES = 256 << 10
_LARGE_BYTES = _MAX_BYTES // 4
# How long submits are sent alone after a gateway has rejected SubmitEach.
_SHARE_AGAIN_S = 300.0


class Pending(Generic[W]):
    """One submit. `waiter` is the object on which its caller waits for the first try."""

    __slots__ = ("began", "data", "key", "outcome", "placeholder", "request", "waiter")

    def __init__(self, request: pb.SubmitTaskRequest, key: str | None, waiter: W) -> None:
        self.request = request
        self.data = request.SerializeToString()
        self.key = key or new_key()
        self.placeholder = placeholder.headers(len(self.data))
        self.began = now()
        self.waiter = waiter
        self.outcome: pb.SubmitTaskResponse | pb.SubmitResult | Failure | None = None
        """The outcome of the first try; None if the submit must start over."""


class Group(Generic[W]):
    """The submits of one message, in the order of their calls."""

    def __init__(self) -> None:
        self.submits: list[Pending[W]] = []
        self._bytes = 0

    def add(self, submit: Pending[W]) -> bool:
        """Adds a submit. Returns False if the message is full."""
        size = len(submit.data) + len(submit.key)
        if self.submits and (len(self.submits) >= _MAX_SUBMITS or self._bytes + size > _MAX_BYTES):
            return False
        self.submits.append(submit)
        self._bytes += size
        return True


class Submitter:
    """Sends groups of submits. Subclasses decide which submits form a group."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self._share_from = 0.0

    async def submit(self, request: pb.SubmitTaskRequest, key: str | None) -> Task:
        """Submits a task. Raises an error from the errors module."""
        raise NotImplementedError

    def close(self) -> None:
        """Cancels the submits that the caller's event loop waits for."""

    def _can_share(self, submit: Pending[W]) -> bool:
        return (
            len(submit.data) <= _LARGE_BYTES
            and submit.began >= self._share_from
            # A shared response has no payloads, and that of an existing task may differ from the request's.
            and not submit.request.unique_key
            # A key that is not a valid header raises an error, which only its own caller should see.
            and submit.key.isascii()
            and submit.key.isprintable()
            and " " not in submit.key
        )

    def _call(self, submit: Pending[W]) -> Call:
        headers = ((KEY_HEADER, submit.key), *submit.placeholder)
        return Call("SubmitTask", submit.data, headers, self._nodes.retry_for_s, submit.began)

    async def _send(self, submits: list[Pending[W]]) -> None:
        """Makes the first try of these submits, and records its outcome in each."""
        if len(submits) == 1:
            answer = await self._nodes.try_once(self._call(submits[0]))
            submits[0].outcome = pb.SubmitTaskResponse.FromString(answer) if isinstance(answer, bytes) else answer
            return
        request = pb.SubmitEachRequest()
        for submit in submits:
            request.submits.add(task=submit.request, key=submit.key)
        address = self._nodes.address
        answer = await self._nodes.try_once(
            Call("SubmitEach", request.SerializeToString(), (), self._nodes.retry_for_s, submits[0].began)
        )
        if isinstance(answer, bytes):
            # Without a valid response, each submit starts over.
            with suppress(DecodeError, ValueError):
                for submit, result in list(zip(submits, pb.SubmitEachResponse.FromString(answer).results, strict=True)):
                    submit.outcome = self._outcome(result, address)
        elif answer.error.code in RETRIED:
            self._nodes.fail_over(answer.address)
            for submit in submits:
                submit.outcome = answer
        elif answer.error.code in (Code.UNIMPLEMENTED, Code.PERMISSION_DENIED):
            self._share_from = now() + _SHARE_AGAIN_S

    def _outcome(self, result: pb.SubmitResult, address: str) -> pb.SubmitResult | Failure:
        if not result.code:
            return result
        return Failure(
            TryFailed(Code(result.code), result.message, reason=result.reason), address, self._nodes.token.metadata()
        )

    async def _finish(self, submit: Pending[W]) -> Task:
        """Returns the task, after further tries if the first one didn't succeed."""
        outcome = submit.outcome
        if isinstance(outcome, pb.SubmitResult) and _is_as_submitted(outcome.task):
            return wire.task(outcome.task, payload=submit.request.payload, submitted=True)
        if not isinstance(outcome, pb.SubmitTaskResponse):
            failure = outcome if isinstance(outcome, Failure) else None
            outcome = pb.SubmitTaskResponse.FromString(await self._nodes.finish(self._call(submit), failure))
        payload = placeholder.payload(outcome.task, submit.request, submit.placeholder)
        shared_keys.log_warnings(outcome.warnings)
        return wire.task(outcome.task, existing=outcome.existing, payload=payload, submitted=True)


def _is_as_submitted(task: pb.Task) -> bool:
    """Whether a task has its request's payload. One whose uuid was submitted before may have changed or ended since."""
    return task.update_time == task.submit_time and task.current_state not in ("completed", "canceled", "expired")
