"""Runs Celery's handling of a revoked task for the tasks that were canceled on the server.

The server leaves a notice in the namespace of the task's queue. The worker that gets its lock handles and deletes it.
"""

import asyncio
import random
from contextlib import suppress
from functools import partial
from typing import Any

from celery import states
from celery.app.task import Context
from celery.exceptions import TaskRevokedError
from celery.worker.request import Request
from kombu.exceptions import SerializationError, SerializerNotInstalled

from .. import errors
from .._proto import corndogs_pb2 as pb
from .._proto import records_pb2 as records
from .._runtime.event_loops import now
from . import _envelopes, _patience, _records
from ._broker import TaskMessage
from ._endpoint import log

_NOTICES, _LOCKS = "corndogs.canceled", "corndogs.canceled.locks"
_LOCK_S = 120
_SWEEP_INTERVAL_S = 3600
# A worker reads all its queues' notices within this time, unless it has very many queues.
_ROUND_MS = 4000
_MIN_WAIT_MS = 200
# Celery's thread is blocked while it handles this many.
_BATCH = 10


class Cancellations:
    def __init__(self, consumer: Any) -> None:
        self._consumer, self._channel = consumer, consumer.task_consumer.channel
        transport = self._channel.connection
        self._endpoint, self._background, self._inbox = transport.endpoint, transport.background, transport.inbox
        self._background.post(self._start)

    def _start(self) -> None:
        self._listening = asyncio.create_task(self._listen())

    def stop(self) -> None:
        self._background.post(lambda: self._listening.cancel())

    async def _listen(self) -> None:
        sweep_at = now() + _LOCK_S / 2
        while True:
            if now() >= sweep_at:
                sweep_at = now() + _SWEEP_INTERVAL_S
                self._inbox.put(self._delete_orphans)
            # Earlier notices are read again, in case the worker with their lock has crashed.
            revisions: dict[str, int] = {}
            until = now() + _LOCK_S / 2
            while now() < until:
                queues = list(self._channel.queues)
                for queue in queues:
                    try:
                        revisions[queue] = await self._read(queue, revisions.get(queue, 0), _ROUND_MS // len(queues))
                    except errors.CorndogsError:
                        await asyncio.sleep(_ROUND_MS / 1000)
                await asyncio.sleep(_MIN_WAIT_MS / 1000)

    def _delete_orphans(self) -> None:
        """Canceled tasks leave their large bodies behind."""
        with suppress(errors.CorndogsError):
            for queue in self._channel.queues:
                _envelopes.delete_orphans(_records.Records(self._endpoint, queue))

    async def _read(self, queue: str, revision: int, wait_ms: int) -> int:
        """Handles the notices if there are new ones, and returns the revision that it has seen."""
        query = records.RecordQuery(key=_NOTICES, after_revision=revision)
        for changed in (await self._page(queue, query, max(wait_ms, _MIN_WAIT_MS))).records:
            revision, query = changed.revision, records.RecordQuery(key=_NOTICES, entries=True)
            while notices := list((await self._page(queue, query, 0)).records):
                query.after_entry = notices[-1].entry
                random.shuffle(notices)
                for first in range(0, len(notices), _BATCH):
                    duration: asyncio.Future[float] = asyncio.get_running_loop().create_future()
                    self._inbox.put(partial(self._handle_timed, queue, notices[first : first + _BATCH], duration))
                    # This leaves half of Celery's thread to tasks, however many notices there are.
                    await asyncio.sleep(await asyncio.shield(duration))
        return revision

    async def _page(self, queue: str, query: records.RecordQuery, wait_ms: int) -> Any:
        request = records.ReadRecordsRequest(namespace=queue, queries=[query], wait_ms=wait_ms)
        return await self._background.nodes.call(
            _records.READ, request, records.ReadRecordsResponse, changes=False, wait_s=wait_ms / 1000
        )

    def _handle_timed(self, queue: str, notices: list[records.Record], duration: "asyncio.Future[float]") -> None:
        began = now()
        with suppress(errors.CorndogsError):
            self._handle(queue, notices)
        self._background.post(partial(duration.set_result, now() - began))

    def _handle(self, queue: str, notices: list[records.Record]) -> None:
        if queue not in self._channel.queues:
            return
        handled = [each for each in self._lock(queue, notices) if self._announce(queue, each)]
        if deletions := [records.RecordWrite(key=_NOTICES, entry=each.entry) for each in handled]:
            _records.Records(self._endpoint, queue).write(*deletions)

    def _lock(self, queue: str, notices: list[records.Record]) -> list[records.Record]:
        """Returns the notices that this worker must handle."""
        locks = [records.RecordWrite(key=_LOCKS, entry=each.entry, ttl=_LOCK_S, is_final=True) for each in notices]
        request = records.WriteRecordsRequest(namespace=queue, writes=locks)
        try:
            with _patience.without_waiting_for_entries():
                results = locks and self._endpoint.call(_records.WRITE, request, records.WriteRecordsResponse).results
        except errors.Unavailable as error:
            if error.reason != _patience.ENTRIES_FULL:
                raise
            # Only handling the notices frees their space.
            return notices
        return [notice for notice, result in zip(notices, results, strict=True) if result.is_applied]

    def _announce(self, queue: str, notice: records.Record) -> bool:
        """Returns False if a later try may succeed."""
        consumer, task = self._consumer, pb.Task(uuid=notice.entry, queue=queue, payload=notice.value)
        try:
            envelope = _envelopes.decode(self._endpoint, task, "")
            message = TaskMessage(envelope, channel=self._channel)
            message.accept = consumer.task_consumer.accept
            fields = message.headers if "task" in message.headers else message.payload
            if fields is message.headers and fields["task"] in consumer.app.tasks:
                request = Request(
                    message, app=consumer.app, hostname=consumer.hostname, eventer=consumer.event_dispatcher
                )
                request._announce_revoked("revoked", False, None, False)
                _revoke_chain(request)
            else:
                consumer.app.backend.mark_as_revoked(fields["id"], "revoked")
        except errors.Unavailable:
            raise
        except Exception as error:
            log.exception("cannot mark the canceled task %s as revoked", task.uuid)
            return isinstance(error, ValueError | LookupError | TypeError | SerializationError | SerializerNotInstalled)
        return True


def _revoke_chain(request: Request) -> None:
    """Celery would leave the later tasks pending, and a chord waiting for the last of them."""
    if chain := request._context.chain:
        options = {
            "request": Context(request.request_dict, chain=chain, chord=None, errbacks=None),
            "store_result": request.store_errors,
            "state": states.REVOKED,
        }
        request.task.backend.mark_as_failure(request.id, TaskRevokedError("revoked"), **options)
