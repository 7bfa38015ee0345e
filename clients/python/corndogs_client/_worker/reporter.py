"""Delivers a task's outcome to the server, and handles its rejection."""

import asyncio
import random
from contextlib import suppress

from .. import errors
from .._proto import corndogs_pb2 as pb
from .._protocol import wire
from .._runtime import event_loops, logs
from .._runtime.event_loops import wait_first
from .._runtime.log_throttle import LogThrottle
from . import outcomes
from .held_task import HeldTask, Lease, State, is_success
from .session import Session
from .stream import Response

log = logs.logger()

# The delays between resends.
_FIRST_PAUSE_S = 0.05
_MAX_PAUSE_S = 2.0
_REMIND_S = 60.0
# How long the last progress may delay a failure, if they cannot share a message. It outlasts a failover.
_PROGRESS_S = 10.0


def is_permanent(error: errors.CorndogsError) -> bool:
    """Whether another attempt would be rejected too."""
    kinds = (errors.InvalidArgument, errors.AlreadyExists, errors.PermissionDenied)
    return error.reason == "message_too_large" or (isinstance(error, kinds) and error.reason != "gateway")


def _is_full(error: errors.CorndogsError, act: pb.WorkAct) -> bool:
    is_queue_full = isinstance(error, errors.ResourceExhausted) and not is_permanent(error)
    return error.reason == "disk_full" or (is_queue_full and act.complete.HasField("next_task"))


def _log_loss(held: HeldTask, text: str) -> None:
    if not held.exceeded_time_limit_s:
        log.warning("task %s: %s", held.task.uuid, text)
    elif held.timeout_failure is None:
        log.warning("%s: %s; its outcome is discarded", held, outcomes.overrun_error(held.exceeded_time_limit_s))


class Reporter:
    """Runs in the I/O loop."""

    def __init__(self, session: Session) -> None:
        self.grace_over = asyncio.Event()
        self.full_notice = LogThrottle(_REMIND_S)
        self._session = session

    async def deliver(self, held: HeldTask, act: pb.WorkAct, sent: Response | None = None) -> pb.WorkAnswer | None:
        """Sends an operation, and resends it while the rejection is temporary, until the worker stops."""
        pause_s = _FIRST_PAUSE_S
        while True:
            try:
                return await self._session.send(held, act, sent=sent)
            except errors.CorndogsError as error:
                if self.grace_over.is_set() or not self._should_resend(held, act, error):
                    raise
            await wait_first(asyncio.sleep(random.uniform(0.5, 1) * pause_s), self.grace_over.wait())
            sent, pause_s = None, min(2 * pause_s, _MAX_PAUSE_S)

    def _should_resend(self, held: HeldTask, act: pb.WorkAct, error: errors.CorndogsError) -> bool:
        if _is_full(error, act):
            if held.is_lost:
                raise errors.LeaseLost(f"lease lost while waiting for capacity: {error}", error._code)
            if self.full_notice.is_due():
                is_disk = error.reason == "disk_full"
                what = "the server has space" if is_disk else "the queue has capacity for its next task"
                log.warning("task %s: finished, but held until %s: %s", held.task.uuid, what, error)
            if held.state is State.REPORTING:
                held.state = State.DEFERRED
            return True
        # Finished work outlasts an outage of any length. A gateway may reject one particular request indefinitely.
        is_outage = isinstance(error, errors.Unavailable)
        is_wanted = event_loops.now() < held.until or (is_outage and act.WhichOneof("act") not in ("fail", "release"))
        if is_wanted and (is_outage or error.reason == "gateway"):
            log.warning("%s: the outcome is not confirmed yet; retrying: %s", held, error)
            return True
        return False

    async def _send_last_progress(self, held: HeldTask) -> None:
        if (progress := held.latest_progress) is None:
            return
        act, stream = pb.WorkAct(extend=wire.progress_request(held.task, progress)), self._session.stream
        # With this flag, as in the periodic reports, the server keeps the progress only in memory.
        act.extend.only_progress, held.progress = False, None
        if stream.closed:
            with suppress(errors.CorndogsError):
                await self._session.send(held, act, _PROGRESS_S)
        else:
            sent = stream.act(held, act, self._session.server.nodes.retry_for_s)
            sent.add_done_callback(asyncio.Future.exception)

    async def report(self, held: HeldTask, act: pb.WorkAct | None, sent: Response | None = None) -> None:
        """Reports a task's outcome. None releases the task."""
        name = held.task.uuid
        if act is None:
            if held.began:
                log.info("task %s: releasing it unfinished because the worker is shutting down", name)
            act = pb.WorkAct(
                release=pb.ReleaseTaskRequest(uuid=name, attempt=held.task.attempt, has_begun=held.began > 0)
            )
        held.add_report(act)

        if act.HasField("fail"):
            await self._send_last_progress(held)
        try:
            answer = await self.deliver(held, act, sent)
            held.end_log(is_completed=answer is not None and is_success(act))
            if not answer and not act.HasField("release"):
                _log_loss(held, "no longer exists; abandoning the attempt")
            elif answer and held.policy.on_dead and act.HasField("fail") and answer.state == "dead":
                held.is_in_dead_hook = True
                await held.policy.on_dead(held.task, act.fail)
        except errors.LeaseLost as error:
            _log_loss(held, f"lease lost; abandoning the attempt: {error}")
        except errors.CorndogsError as error:
            if not is_success(act):
                held.lease = Lease.EXPIRED
                log.warning("task %s: release failed; its lease will expire instead: %s", name, error)
            elif _is_full(error, act):
                log.warning("task %s: finished, but released because the worker is shutting down: %s", name, error)
                await self.report(held, None)
            elif isinstance(error, errors.Unavailable):
                log.error("task %s: completion not confirmed: %s", name, error)
            else:
                why = outcomes.Rejected(error) if is_permanent(error) else error
                await self.report(held, outcomes.failed(held, why))
