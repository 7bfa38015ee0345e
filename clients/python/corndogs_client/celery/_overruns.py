"""Shows where a task hung when its queue's time limit ended the attempt."""

import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from types import FrameType
from typing import Any

from .. import errors
from .._proto import corndogs_pb2 as pb
from .._proto.looking_pb2 import GetTaskRequest
from .._worker import error_details, outcomes, stacks
from . import _ended
from ._deliveries import Overrun
from ._effects import Ticket
from ._endpoint import Endpoint

_CALL_S = 2
_running: dict[int, tuple[Ticket, int, FrameType]] = {}
"""The ticket, the thread and the function's caller of each delivery that this process runs, by its number."""
_reports: dict[int, threading.Thread] = {}


def call(number: int, ticket: Ticket, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    """Calls a task's function, so that `report` can find it."""
    _running[number] = ticket, threading.get_ident(), sys._getframe()
    try:
        return function(*args, **kwargs)
    finally:
        del _running[number]
        # The next delivery, which reads the stack, waits for the end of this one.
        if (sending := _reports.pop(number, None)) is not None:
            sending.join(_CALL_S)


def report(number: int, interrupted: FrameType | None = None) -> None:
    """Sends the stack of a delivery that runs in this process, if it has exceeded the limit. Doesn't block."""
    limit_s, running = _ended.exceeded_time_limit(number), _running.get(number)
    if not limit_s or running is None or number in _reports:
        return
    ticket, thread_id, caller = running
    # A greenlet has no thread of its own.
    if (stack := stacks.of_callee(thread_id, caller, interrupted)) is None:
        return
    error = outcomes.overrun_error(limit_s).with_traceback(stack)
    request = pb.FailTaskRequest(uuid=ticket.uuid, attempt=ticket.attempt, message=str(error))
    request.error_details.CopyFrom(error_details.of(error))

    def send() -> None:
        with suppress(errors.CorndogsError):
            ticket.endpoint.call("FailTask", request, pb.FailTaskResponse, fenced=True, retry_for_s=_CALL_S)

    sending = threading.Thread(target=send, name="corndogs-overrun", daemon=True)
    sending.start()
    _reports[number] = sending


def of_last_attempt(endpoint: Endpoint, task: pb.Task) -> Overrun | None:
    """Returns the server's record of the overrun that has exhausted a task's attempts."""
    if not task.HasField("overrun") or task.overrun.attempt != task.attempt - 1:
        return None
    failure = pb.FailTaskRequest(message=task.last_error, error_details=pb.ErrorDetails(error_type="TimeoutError"))
    with suppress(errors.CorndogsError):
        request = GetTaskRequest(uuid=task.uuid)
        found = endpoint.call("GetTask", request, pb.GetTaskResponse, changes=False, retry_for_s=_CALL_S)
        failure.error_details.MergeFrom(found.error_details)
    return Overrun(failure)
