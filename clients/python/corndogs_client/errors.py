"""The errors that calls raise. All but Suspended derive from CorndogsError."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from ._status import Code

if TYPE_CHECKING:
    import grpc

NOT_ASKED_FOR = "the task completed, but no result was stored: it was submitted without keep_result=True"


class CorndogsError(Exception):
    """A call failed; `code` is the server's gRPC code, and `reason` identifies the cause, such as `queue_full`."""

    def __init__(self, message: str, code: "grpc.StatusCode | Code" = Code.UNKNOWN, reason: str = "") -> None:
        super().__init__(message)
        self._code = code
        self.reason = reason or code.name.lower()

    @property
    def code(self) -> "grpc.StatusCode":
        """The gRPC code. Reading it imports grpc, which the blocking client doesn't otherwise need."""
        import grpc

        return grpc.StatusCode[self._code.name] if isinstance(self._code, Code) else self._code

    @code.setter
    def code(self, code: "grpc.StatusCode") -> None:
        self._code = code


class InvalidArgument(CorndogsError):
    """The request violates a constraint; the message names the field and the constraint."""


class AlreadyExists(CorndogsError):
    """Another task has the uuid, or the uuid and the unique key belong to different tasks."""


class FailedPrecondition(CorndogsError):
    """The server rejected the call because of the current state; nothing was done. With the reason `task_mismatch`, the
    task is in another queue or state than the call has named.
    """


class LeaseLost(FailedPrecondition):
    """The attempt no longer holds the task, which has been moved or claimed again; nothing was done."""


class ResourceExhausted(CorndogsError):
    """A queue is full, or a message is too large; nothing was done."""


class Unauthenticated(CorndogsError):
    """Authentication failed: the token is missing or invalid."""


class PermissionDenied(CorndogsError):
    """The caller is authenticated, but not authorized to make this call."""


class Unavailable(CorndogsError):
    """No node responded within the retry period. The call may or may not have taken effect."""


class TaskFailed(CorndogsError):
    """The awaited task is dead, was canceled, or no longer exists, or a part has not completed. `state` is its state,
    or empty if it no longer exists. The message has the task's last error. If an exception made an awaited task dead,
    `error_type` is its class, such as `KeyError` or `shop.errors.SoldOut`, and `traceback` is its formatted traceback;
    otherwise, both are empty.
    """

    def __init__(self, message: str, state: str, error_type: str = "", traceback: str = "") -> None:
        super().__init__(message, Code.NOT_FOUND if state == "" else Code.ABORTED)
        self.state = state
        self.error_type = error_type
        self.traceback = traceback


class ResultMissing(CorndogsError):
    """The task completed, but its result was not stored; the message gives the reason."""


class StepError(CorndogsError):
    """A durable step failed in a way that every retry would repeat. If it is not caught, the task becomes dead."""


class WaitTimeout(StepError):
    """The timeout of `Job.wait`, `Job.receive` or `Job.call` has expired."""


class ChildFailed(StepError):
    """The child task `uuid` has no result. `state` is dead, canceled or expired, or for ChildResultMissing, completed."""

    outcomes: Sequence[Any] = ()
    """From `Job.call_all`: the result or the error of each child."""

    def __init__(self, message: str, uuid: str, state: str) -> None:
        super().__init__(message, Code.ABORTED)
        self.uuid = uuid
        self.state = state


class ChildResultMissing(ChildFailed):
    """The child task `uuid` has completed, but its result was too large or could not be encoded."""

    # A class attribute, because an error that is restored from a saved step may lack it.
    state = "completed"

    def __init__(self, message: str, uuid: str) -> None:
        super().__init__(message, uuid, self.state)


class StepFailed(StepError):
    """The step `name` has failed `count` times, and doesn't run again. `error_type` is the class name of its last
    error, and `message` is that error's text.
    """

    def __init__(self, name: str, error_type: str, message: str, count: int) -> None:
        super().__init__(f"the step {name!r} has failed (attempts: {count}): {error_type}: {message}", Code.ABORTED)
        self.name = name
        self.error_type = error_type
        self.message = message
        self.count = count


class Canceled(CorndogsError):
    """The task was canceled, and its function has `handles_cancel`. Compensate inside `job.uncancelable()`."""

    outcomes: Sequence[Any] = ()
    """As in ChildFailed."""

    def __init__(self, message: str = "the task was canceled") -> None:
        super().__init__(message, Code.CANCELLED)


class Suspended(BaseException):
    """Unwinds a handler whose task waits, or whose attempt has ended. Catching it doesn't keep the task running."""


_BY_CODE: dict[Code, type[CorndogsError]] = {
    Code.INVALID_ARGUMENT: InvalidArgument,
    Code.ALREADY_EXISTS: AlreadyExists,
    Code.FAILED_PRECONDITION: FailedPrecondition,
    Code.RESOURCE_EXHAUSTED: ResourceExhausted,
    Code.UNAUTHENTICATED: Unauthenticated,
    Code.PERMISSION_DENIED: PermissionDenied,
}


def of(code: Code, message: str, fenced: bool, reason: str = "") -> CorndogsError:
    """The error for a gRPC code. `fenced`: the request named an attempt."""
    if fenced and code is Code.FAILED_PRECONDITION and reason != "cluster_version":
        return LeaseLost(message, code, reason)
    return _BY_CODE.get(code, CorndogsError)(message, code, reason)
