"""Sends the outcome of an attempt with its effects, and handles the server's rejections."""

import hashlib
import time
from collections import defaultdict
from collections.abc import Collection
from contextlib import suppress
from itertools import islice

from .. import errors
from .._proto import corndogs_pb2 as pb
from .._proto.frameworks_pb2 import FinishAttemptRequest, FinishAttemptResponse
from .._proto.looking_pb2 import GetTaskHistoryRequest, GetTaskHistoryResponse
from .._proto.records_pb2 import RecordWrite
from .._runtime.event_loops import now
from .._runtime.log_throttle import LogThrottle
from .._status import Code
from . import _patience
from ._deliveries import OWN_ENDINGS
from ._effects import Effects, Ticket
from ._endpoint import log
from ._records import Records

_MAX_TASKS = 999
_MAX_VALUES = 200
_MAX_BYTES = 8 << 20
_MIN_BYTES = 64 << 10
_AHEAD_TASKS = 100
# Workers that fill each other's queues would otherwise wait indefinitely.
_MAX_BACKPRESSURE_S = 20
_PAUSE_S = 0.2
_full_notice = LogThrottle(60)


def is_superseded(ticket: Ticket) -> bool:
    """Whether the attempt's outcome would be rejected. One whose lease has only expired can still complete its task."""
    request = pb.GetTaskStateByIDRequest(uuid=ticket.uuid)
    task = ticket.endpoint.call("GetTaskStateByID", request, pb.GetTaskStateByIDResponse, changes=False).task
    is_held = task.reports_handler and task.attempt == ticket.attempt
    if not is_held and task.overrun.attempt >= ticket.attempt:
        # A last attempt is reported as an expired lease, but the next delivery runs its error callbacks.
        return True
    if task.reports_handler:
        return task.attempt != ticket.attempt and not task.is_reserved
    return task.current_state not in ("submitted", "dead") or not task.is_lease_expired


def has_committed(ticket: Ticket) -> bool:
    """Whether the attempt has reported its outcome. False during an outage, which must not block the worker."""
    with suppress(errors.CorndogsError):
        request = GetTaskHistoryRequest(uuid=ticket.uuid)
        history = ticket.endpoint.call("GetTaskHistory", request, GetTaskHistoryResponse, changes=False, retry_for_s=2)
        return any(each.attempt == ticket.attempt and each.kind in OWN_ENDINGS for each in history.transitions)
    return False


class Commit:
    def __init__(self, ticket: Ticket, effects: Effects, outcome: FinishAttemptRequest, deadline: float) -> None:
        self._ticket, self._effects, self._outcome, self._deadline = ticket, effects, outcome, deadline
        self._max_bytes = _MAX_BYTES
        self._advanced_at = now()

    def run(self, own_queues: Collection[str] | None) -> bool:
        """Returns False if the attempt is superseded. It doesn't wait for capacity in `own_queues`; None means all."""
        while True:
            try:
                with _patience.without_waiting_for_entries(bool(self._effects.releases)):
                    return self._send_surplus() and self._send()
            except errors.CorndogsError as error:
                if error.reason in ("lease_lost", "task_mismatch"):
                    return False
                if error.reason == "record_total":
                    self._add_callbacks()
                elif error.reason == _patience.ENTRIES_FULL and self._effects.releases:
                    if is_superseded(self._ticket):
                        return False
                    _, release = self._effects.releases.popitem()
                    release()
                elif error.reason == "message_too_large" and self._max_bytes > _MIN_BYTES:
                    self._max_bytes //= 2
                elif error.reason in ("queue_full", "group_full"):
                    is_own = own_queues is None or any(task.queue in own_queues for task in self._effects.tasks)
                    self._await_capacity(error, is_own)
                elif isinstance(error, errors.InvalidArgument) and not self._outcome.exceeds_max_waiting:
                    # A group may be larger than its queue's limit.
                    self._outcome.exceeds_max_waiting = True
                else:
                    raise

    def _send(self) -> bool:
        effects, request = self._effects, FinishAttemptRequest()
        request.CopyFrom(self._outcome)
        request.tasks.extend(effects.tasks)
        by_namespace: dict[str, list[RecordWrite]] = defaultdict(list)
        for (namespace, _), write in effects.values.items():
            by_namespace[namespace].append(write)
        for (namespace, _), writes in effects.entries.items():
            by_namespace[namespace] += writes
        for namespace, writes in by_namespace.items():
            request.records.add(namespace=namespace, writes=writes)
        return self._ticket.endpoint.call(
            "FrameworkService/FinishAttempt",
            request,
            FinishAttemptResponse,
            # A repetition has no effect, but only an idempotency key ensures the same response.
            changes=bool(effects.afterwards),
            retry_for_s=min(max(self._deadline - now(), 1), 15),
        ).is_finished

    def _add_callbacks(self) -> None:
        chords = self._effects.chords
        for key, finish in list(chords.items()):
            if finish():
                del chords[key]
                return
        time.sleep(_PAUSE_S)

    def _await_capacity(self, error: errors.CorndogsError, is_own: bool) -> None:
        is_stalled = now() > self._advanced_at + _MAX_BACKPRESSURE_S
        if not self._outcome.exceeds_max_waiting and (is_own or is_stalled or now() > self._deadline - 1):
            self._outcome.exceeds_max_waiting = True
            return
        if is_own and is_stalled:
            # The tasks that are sent ahead cannot exceed the limit, and this slot may be the only one.
            raise error
        if now() >= self._deadline:
            raise errors.Unavailable(str(error), Code.UNAVAILABLE, error.reason)
        if _full_notice.is_due():
            log.warning(
                "task %s has finished, and waits for capacity for its successors: %s", self._ticket.celery_id, error
            )
        time.sleep(_PAUSE_S)

    def _send_surplus(self) -> bool:
        """Sends what doesn't fit into one call ahead of it. Returns False if the attempt is superseded."""
        tasks, values = self._effects.tasks, self._effects.values
        task_bytes = sum(len(task.payload) for task in tasks)
        has_many_values = (
            len(values) > _MAX_VALUES or sum(len(each.value) for each in values.values()) > self._max_bytes
        )
        if (has_many_values or len(tasks) > _MAX_TASKS or task_bytes > self._max_bytes) and is_superseded(self._ticket):
            return False
        # The first value is the task's own result.
        for namespace, key in list(islice(values, 1, None)) if has_many_values else ():
            Records(self._ticket.endpoint, namespace).write(values[namespace, key])
            del values[namespace, key]
        while len(tasks) > _MAX_TASKS or task_bytes > self._max_bytes:
            batch = tasks[:_AHEAD_TASKS]
            if sum(len(task.payload) for task in batch) > self._max_bytes:
                batch = tasks[:1]
            self._submit_once(batch)
            self._advanced_at = now()
            task_bytes -= sum(len(task.payload) for task in batch)
            del tasks[: len(batch)]
        return True

    def _submit_once(self, batch: list[pb.SubmitTaskRequest]) -> None:
        """The next attempt uses the same idempotency key for the same Celery ids."""
        ids = [(task.queue, task.metadata.get("celery_id", task.payload)) for task in batch]
        identity = self._ticket.uuid, self._ticket.requeue_time, len(self._effects.tasks), ids
        key = hashlib.sha256(repr(identity).encode()).hexdigest()
        try:
            self._ticket.endpoint.call(
                "SubmitTasks", pb.SubmitTasksRequest(tasks=batch), pb.SubmitTasksResponse, key=key
            )
        except errors.InvalidArgument as error:
            if error.reason != "idempotency_key_reused":
                raise
