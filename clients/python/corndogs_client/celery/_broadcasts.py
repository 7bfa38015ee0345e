"""Remote control, events and fanout exchanges. Their messages are short-lived entries of records, not tasks."""

import asyncio
import re
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any

from celery import _state
from kombu.utils.json import dumps, loads

from .. import errors
from .._proto import records_pb2 as pb
from .._runtime import logs
from .._runtime.log_throttle import LogThrottle
from . import _large_values, _records
from ._background import Background, Inbox, wait_until

log = logs.logger()

_TTL_S = 60
_MAX_BUFFERED = 10_000
_BATCH_BYTES = 512 << 10
# Clients of 0.7.0 with a `global_keyprefix` also store each revocation without it, where it would reach other applications.
_FOREIGN_COPY = "is_copy"


def namespace_of(exchange: str, kind: str) -> str | None:
    """Returns None for an exchange that routes to queues."""
    if exchange.endswith(".pidbox"):
        return "control"
    apps = (app for app in list(_state._get_active_apps()) if app.configured)
    if kind == "topic" and any(exchange == app.conf.event_exchange for app in apps):
        return "events"
    return "broadcasts" if kind == "fanout" else None


def _key(exchange: str, kind: str, routing_key: str) -> str:
    # Workers listen to each other's events, and must not receive those of all tasks.
    if kind == "topic":
        routing_key = "worker" if routing_key.startswith("worker.") else "other"
    return _records.name(exchange if kind == "fanout" else f"{exchange}/{routing_key}")


def to_write(exchange: str, kind: str, routing_key: str, message: dict[str, Any]) -> pb.RecordWrite:
    return pb.RecordWrite(key=_key(exchange, kind, routing_key), append=True, value=dumps(message).encode(), ttl=_TTL_S)


def send(records: _records.Records, exchange: str, kind: str, routing_key: str, message: dict[str, Any]) -> None:
    records.write(_large_values.fit(records, to_write(exchange, kind, routing_key, message)))


class Subscription:
    """One binding. It receives the messages that are published after its creation."""

    def __init__(
        self, exchange: str, kind: str, routing_key: str, pattern: str | None, records: _records.Records
    ) -> None:
        keys = [_key(exchange, kind, each) for each in (routing_key, "worker." if kind == "topic" else routing_key)]
        self._records, self._namespace = records, records.namespace
        self._pattern = re.compile(pattern or "")
        self._delivered = dict.fromkeys(keys, "")
        self._delivered.update((key, f"{record.revision:019}") for key, record in records.get(keys).items())
        self._stop: Callable[[], object] | None = None

    def start(self, background: Background, inbox: Inbox, callback: Callable[[Any], object]) -> None:
        """Passes messages to the callback in the draining thread, until `stop`."""

        def deliver(record: pb.Record) -> bool:
            if self._stop is not stop:
                return False
            self._delivered[record.key] = record.entry
            try:
                message = loads(_large_values.resolve(self._records, record.value))
                routing_key = message["properties"]["delivery_info"]["routing_key"]
                is_wanted = self._pattern.match(routing_key) and _FOREIGN_COPY not in message
            except (ValueError, KeyError, TypeError):
                log.warning("ignoring an entry of %s that is not a Celery message", record.key)
                return False
            if is_wanted:
                callback(message)
            return bool(is_wanted)

        self.stop()
        tasks: list[asyncio.Task[None]] = []
        stop = self._stop = partial(background.post, lambda: tasks[0].cancel())
        background.post(lambda: tasks.append(asyncio.create_task(self._listen(background, inbox, deliver))))

    def stop(self) -> None:
        stop, self._stop = self._stop, None
        if stop is not None:
            stop()

    async def _listen(self, background: Background, inbox: Inbox, deliver: Callable[[pb.Record], bool]) -> None:
        received, wait_s, notice = dict(self._delivered), background.nodes.longest_wait_s, LogThrottle(300)
        while True:
            # The key that is furthest behind comes first, so that a full page can't starve it.
            keys = sorted(received, key=received.__getitem__)
            queries = [pb.RecordQuery(key=key, entries=True, after_entry=received[key]) for key in keys]
            request = pb.ReadRecordsRequest(namespace=self._namespace, queries=queries, wait_ms=int(1000 * wait_s))
            try:
                page = await background.nodes.call(
                    _records.READ, request, pb.ReadRecordsResponse, changes=False, wait_s=wait_s
                )
            except errors.CorndogsError as error:
                if notice.is_due():
                    log.warning("cannot read %s; retrying: %s", self._namespace, error)
                await asyncio.sleep(1)
                continue
            for record in sorted(page.records, key=lambda record: record.entry):
                received[record.key] = record.entry
                inbox.put(partial(deliver, record))
            while len(inbox.calls) > _MAX_BUFFERED:  # noqa: ASYNC110  # Another thread drains it.
                await asyncio.sleep(0.1)


class EventSender:
    """Sends a worker's events in the background, so that tasks never wait for them. An outage drops the oldest."""

    def __init__(self, background: Background, namespace: str) -> None:
        self._background, self._namespace = background, namespace
        self._unsent: deque[pb.RecordWrite] = deque(maxlen=_MAX_BUFFERED)
        self._sending: asyncio.Task[None] | None = None
        self._notice = LogThrottle(300)

    def write(self, event: pb.RecordWrite) -> None:
        self._unsent.append(event)
        self._background.post(self._start)

    def flush(self) -> None:
        wait_until(lambda: not self._unsent and self._sending is None, 2)

    def _start(self) -> None:
        self._sending = self._sending or asyncio.create_task(self._send())

    async def _send(self) -> None:
        while self._unsent:
            request, size = pb.WriteRecordsRequest(namespace=self._namespace), 0
            while self._unsent and size < _BATCH_BYTES and len(request.writes) < _records.MAX_BATCH:
                request.writes.append(self._unsent.popleft())
                size += request.writes[-1].ByteSize()
            try:
                await self._background.nodes.call(_records.WRITE, request, pb.WriteRecordsResponse)
            except errors.CorndogsError as error:
                if self._notice.is_due():
                    log.warning("cannot send Celery events; dropping them: %s", error)
            await asyncio.sleep(0.02)
        self._sending = None
