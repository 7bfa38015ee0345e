"""Converts between payloads and kombu's envelopes.

An oversized body is compressed. If that is not enough, it is stored in the namespace of its queue, which needs no further
role. A completion deletes it, and workers delete the bodies of tasks that have ended in other ways.
"""

import base64
import time
from typing import Any

from kombu.compression import compress
from kombu.utils.json import dumps, loads

from .. import errors
from .._proto import corndogs_pb2 as pb
from .._proto.records_pb2 import RecordWrite
from . import _large_values, _records
from ._endpoint import APPLICATION, Endpoint
from ._patience import ENTRIES_FULL
from ._records import MAX_TTL_S, Records
from ._revocations import find_live

_BODY_KEY = "corndogs_body"
# The queue that a message was submitted to, if it has an exchange or a stored body. An operator may move its task.
_QUEUE = "corndogs_queue"
# The uuid and the attempt that have requested a retry.
RETRY_OF = "retry_of"
# The operator's last requeue before a retry. A later one resets the number of retries.
REQUEUE_TIME = "corndogs_requeue_time"
# A record with the Celery id of each stored body.
_OWNERS = "corndogs.bodies"
# A body is stored before its task, which may wait for an outage to end.
_MIN_ORPHAN_AGE_S = 86_400
Envelope = dict[str, Any]


def encode(endpoint: Endpoint, queue: str, message: Envelope, celery_id: str | None) -> bytes:
    message = {**message, APPLICATION: endpoint.application}
    if message["properties"]["delivery_info"].get("exchange"):
        message[_QUEUE] = queue
    payload: bytes = dumps(message).encode()
    if endpoint.exceeded_limit(queue, payload) and not message["headers"].get("compression"):
        message = _compressed(message)
        payload = dumps(message).encode()
    if celery_id and message["body"] and (limit := endpoint.exceeded_limit(queue, payload)):
        key = _store_body(Records(endpoint, queue), message["body"].encode(), limit, celery_id)
        payload = dumps({**message, "body": "", _BODY_KEY: key, _QUEUE: queue}).encode()
    return payload


def _compressed(message: Envelope) -> Envelope:
    is_binary = message["properties"]["body_encoding"] == "base64"
    body, method = compress(base64.b64decode(message["body"]) if is_binary else message["body"], "zlib")
    return {
        **message,
        "body": base64.b64encode(body).decode(),
        "headers": {**message["headers"], "compression": method},
        "properties": {**message["properties"], "body_encoding": "base64"},
    }


def _store_body(records: Records, body: bytes, limit: int, celery_id: str) -> str:
    pieces = _large_values.split(body, limit, MAX_TTL_S)
    owner = RecordWrite(key=_OWNERS, entry=pieces[0].key, value=celery_id.encode(), ttl=MAX_TTL_S)
    try:
        for write in (owner, *pieces):
            records.write(write)
    except errors.Unavailable as error:
        if error.reason == ENTRIES_FULL:
            records.write(*body_deletions(owner.entry))
        raise
    return owner.entry


def delete_orphans(records: Records) -> None:
    cutoff_ns = (time.time() - _MIN_ORPHAN_AGE_S) * 1e9
    owners = {each.entry: each.value.decode() for each in records.entries(_OWNERS) if each.revision < cutoff_ns}
    live = {task.id for task in find_live(records.endpoint, list(owners.values()))}
    for key, celery_id in owners.items():
        if celery_id not in live and _records.name(celery_id) == celery_id:
            records.write(*body_deletions(key))


def body_deletions(key: str) -> list[RecordWrite]:
    return [*_large_values.deletions(key), RecordWrite(key=_OWNERS, entry=key)]


def body_location(message: Envelope, task: pb.Task) -> tuple[str, str] | None:
    """The namespace and key of a stored body."""
    return (message.get(_QUEUE, task.queue), key) if (key := message.get(_BODY_KEY)) else None


def decode(endpoint: Endpoint, task: pb.Task, queue: str) -> Envelope:
    """`queue` is Celery's name of the task's queue."""
    value = loads(task.payload or b"{}")
    is_envelope = isinstance(value, dict) and "body" in value and isinstance(value.get("properties"), dict)
    message: Envelope = value if is_envelope and "delivery_info" in value["properties"] else _wrap(task, value, queue)
    if location := body_location(message, task):
        namespace, key = location
        message["body"] = _large_values.load(Records(endpoint, namespace), key).decode()
    # Celery sends a retry along this route.
    route = message["properties"]["delivery_info"]
    if not route.get("exchange") or message.get(_QUEUE, task.queue) != task.queue:
        route.update(exchange="", routing_key=queue)
    message["properties"]["delivery_tag"] = f"{task.uuid}/{task.attempt}"
    uuid, attempt = message.get(RETRY_OF, ("", 0))
    route["redelivered"] = task.attempt > 1 + (attempt if uuid == task.uuid else 0)
    if REQUEUE_TIME in message:
        route[REQUEUE_TIME] = message[REQUEUE_TIME]
    return message


def _wrap(task: pb.Task, value: Any, queue: str) -> Envelope:
    """Builds the envelope of a task from the command line, a schedule or another client."""
    if not (function := task.metadata.get("function")):
        raise ValueError("plain arguments need the label `function`, with the name of a Celery task")
    args, kwargs = (value, {}) if isinstance(value, list) else ([], {} if value is None else value)
    if not isinstance(kwargs, dict):
        raise ValueError("plain arguments must be a JSON object or array")
    parts = kwargs.get("args", []), kwargs.get("kwargs", {})
    if kwargs and kwargs.keys() <= {"args", "kwargs"} and isinstance(parts[0], list) and isinstance(parts[1], dict):
        args, kwargs = parts
    celery_id = task.metadata.get("celery_id", task.uuid)
    return {
        "body": dumps([args, kwargs, {}]),
        "content-type": "application/json",
        "content-encoding": "utf-8",
        "headers": {"task": function, "id": celery_id, "root_id": celery_id, "retries": 0},
        "properties": {"correlation_id": celery_id, "delivery_info": {"exchange": "", "routing_key": queue}},
        APPLICATION: None,
    }
