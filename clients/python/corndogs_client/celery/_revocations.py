"""Makes `revoke` durable: the producer cancels the tasks that no worker has."""

import json
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any

from .. import errors
from .._proto import corndogs_pb2 as pb
from .._proto.frameworks_pb2 import FindTasksRequest, FindTasksResponse, FoundTask
from . import _records
from ._endpoint import APPLICATION, Endpoint

_MAX_IDS = 100
_THREADS = 16
_FINISHED = ("completed", "canceled", "expired")


def find_live(endpoint: Endpoint, ids: Sequence[str]) -> Iterator[FoundTask]:
    for first in range(0, len(ids), _MAX_IDS):
        request = FindTasksRequest(ids=map(_records.name, ids[first : first + _MAX_IDS]))
        found = endpoint.call("FrameworkService/FindTasks", request, FindTasksResponse, changes=False)
        yield from (task for task in found.tasks if task.status not in _FINISHED)


def cancel_waiting(app: Any, endpoint: Endpoint, ids: Sequence[str]) -> None:
    """The server leaves a notice of each cancellation, for which one worker runs Celery's handlers."""
    tasks = [task for task in find_live(endpoint, ids) if task.status not in ("running", "dead")]
    with ThreadPoolExecutor(_THREADS) as pool:
        # One task needs no thread, which matters while the interpreter exits.
        cancel = partial(_cancel, endpoint)
        canceled = list(filter(None, pool.map(cancel, tasks) if len(tasks) > 1 else map(cancel, tasks)))
    if canceled and hasattr(app.backend, "combining_calls"):
        with app.backend.combining_calls(()):
            for celery_id in canceled:
                app.backend.mark_as_revoked(celery_id, "revoked")


def _cancel(endpoint: Endpoint, task: FoundTask) -> str | None:
    # An operator may have moved the task since it was found.
    with suppress(errors.PermissionDenied, errors.FailedPrecondition):
        if _is_own(endpoint, task):
            request = pb.CancelTaskRequest(uuid=task.uuid, queue=task.queue, current_state="submitted")
            if endpoint.call("CancelTask", request, pb.CancelTaskResponse).HasField("task"):
                return task.id
    return None


def _is_own(endpoint: Endpoint, task: FoundTask) -> bool:
    """Another application may use the same id, and a queue's name doesn't show where its prefix ends."""
    if not task.uuid or not task.queue.startswith(endpoint.prefix):
        return False
    request = pb.GetTaskStateByIDRequest(uuid=task.uuid)
    payload = endpoint.call("GetTaskStateByID", request, pb.GetTaskStateByIDResponse, changes=False).task.payload
    with suppress(ValueError, KeyError, TypeError):
        message = json.loads(payload)
        if APPLICATION in message:
            return bool(message[APPLICATION] == endpoint.application)
        return bool(task.queue == endpoint.prefix + message["properties"]["delivery_info"]["routing_key"])
    return False
