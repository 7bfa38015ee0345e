"""The kombu transport."""

import logging
import os
from collections.abc import Callable, Container
from contextlib import suppress
from functools import cached_property
from typing import Any
from uuid import uuid4

from kombu.transport import virtual

from .. import errors
from .._proto import corndogs_pb2 as pb
from .._proto.looking_pb2 import BulkTarget, CancelTasksRequest, CancelTasksResponse, TaskFilter
from . import _broadcasts, _deliveries, _envelopes, _large_values, _patience, _requirements, _submits
from ._background import Background, Inbox, background
from ._bindings import Binding, Bindings
from ._deliveries import Capacity, Deliveries, Delivery, Verdict
from ._endpoint import APPLICATION, Endpoint, endpoint, report_ignored
from ._records import Records

log = logging.getLogger("corndogs_client")

# Long enough for a failover. `_patience` replaces it for tasks.
_RETRY_FOR_S = 15
_PURGE_TASKS = 10_000
_OPTIONS = ("lease", "logs", "queue_weights", "lowest_priority_first", "priority_steps", "queue_order_strategy")
_KOMBU_OPTIONS = (
    "max_retries",
    "interval_start",
    "interval_step",
    "interval_max",
    "connect_retries_timeout",
    "errback",
    "callback",
    "retry_errors",
)


class TaskMessage(virtual.Message):
    """Acknowledgments go to the `delivery`, which a broadcast lacks."""

    delivery: Delivery | None = None


class Channel(virtual.Channel):
    """Maps queues to Corndogs queues, and the other exchanges to subscriptions."""

    Message = TaskMessage

    def __init__(self, connection: "Transport", **kwargs: Any) -> None:
        super().__init__(connection, **kwargs)
        self._transport, self._endpoint = connection, connection.endpoint
        self._options = options = connection.client.transport_options
        was_redis = "priority_steps" in options or "queue_order_strategy" in options
        self._priority_sign = -1 if options.get("lowest_priority_first", was_redis) else 1
        self._prefetch_count = 0
        self._receivers: dict[str, tuple[Callable[[TaskMessage], object], bool]] = {}
        self.queues: dict[str, str] = {}
        """Celery's names of the consumed queues, by the server's names."""
        self._sessions: list[Deliveries] = []
        self._is_outdated = False
        self._unsettled: dict[str, Delivery] = {}
        # A Celery worker replaces these three.
        self.capacity: Callable[[], Capacity] = lambda: Capacity(self._prefetch_count or _deliveries.MAX_PREFETCH)
        self.occupies_slot: Callable[[TaskMessage], bool] = lambda _: True
        self.on_settle: Callable[[Delivery], None] = lambda _: None

    def encode_body(self, body: str | bytes, encoding: str | None = None) -> Any:
        """Keeps text readable in the dashboard."""
        return (body, "utf-8") if isinstance(body, str) else super().encode_body(body, encoding)

    def _next_delivery_tag(self) -> str:
        """A task gets its tag when it is delivered, and a broadcast needs none."""
        return ""

    def basic_publish(self, message: dict[str, Any], exchange: str, routing_key: str, **_: Any) -> None:
        self._inplace_augment_message(message, exchange, routing_key)
        kind = exchange and self._kind(exchange)
        if exchange and (namespace := _broadcasts.namespace_of(exchange, kind)):
            return self._broadcast(namespace, exchange, kind, routing_key, message)
        for queue in self._route(exchange, kind, routing_key) if exchange else [routing_key]:
            _submits.publish(self._endpoint, self._endpoint.full_name(queue), message, self._priority_sign)

    def _broadcast(self, namespace: str, exchange: str, kind: str, routing_key: str, message: dict[str, Any]) -> None:
        if namespace == "events" and self._transport.events:
            return self._transport.events.write(_broadcasts.to_write(exchange, kind, routing_key, message))
        message = {**message, APPLICATION: self._endpoint.application}
        _broadcasts.send(self._records(namespace), exchange, kind, routing_key, message)

    def _records(self, namespace: str) -> Records:
        return Records(self._endpoint, self._endpoint.namespace(namespace))

    def _kind(self, exchange: str) -> str:
        if exchange in self.state.exchanges:
            return str(self.state.exchanges[exchange]["type"])
        return next((binding.kind for binding in self._transport.bindings.read(exchange)), "direct")

    def _route(self, exchange: str, kind: str, routing_key: str) -> list[str]:
        local = self.state.exchanges.get(exchange, {}).get("table", [])
        for may_be_cached in (True, False):
            stored = [row[1:] for row in self._transport.bindings.read(exchange, may_be_cached) if row.kind == kind]
            if queues := self.exchange_types[kind].lookup(local + stored, exchange, routing_key, None):
                return sorted(queues)
        if routing_key == exchange:
            return [exchange]
        log.warning("dropping a message: no queue is bound to exchange %r with routing key %r", exchange, routing_key)
        return []

    def queue_declare(self, queue: str | None = None, passive: bool = False, **options: Any) -> Any:
        """Queues need no declaration, but it is the usual way to read their length."""
        size = self._size(queue) if queue and passive else 0
        is_temporary = options.get("auto_delete") or options.get("exclusive")
        if queue and not (passive or is_temporary or self._transport.is_publishing):
            with suppress(errors.PermissionDenied):
                size = self._size(queue)
        return virtual.base.queue_declare_ok_t(queue or f"amq.gen-{uuid4()}", size, 0)

    def _size(self, queue: str) -> int:
        return self._endpoint.client.queue_counts(self._endpoint.full_name(queue)).states.get("submitted", 0)

    def _purge(self, queue: str) -> int:
        """Leaves the results pending, as other brokers do."""
        waiting = TaskFilter(queue=self._endpoint.full_name(queue), current_state="submitted")
        request = CancelTasksRequest(target=BulkTarget(filter=waiting, max_tasks=_PURGE_TASKS), skip_notices=True)
        purged = 0
        while True:
            page = self._endpoint.call("CancelTasks", request, CancelTasksResponse)
            purged, request.target.page_token = purged + page.changed, page.next_page_token
            if not page.next_page_token:
                return purged

    def _binding(self, queue: str, exchange: str, routing_key: str) -> Binding:
        kind = self._kind(exchange)
        return Binding(kind, *self.exchange_types[kind].prepare_bind(queue, exchange, routing_key or "", None))

    def queue_bind(self, queue: str, exchange: str | None = None, routing_key: str = "", **options: Any) -> None:
        if not exchange or self.state.has_binding(queue, exchange, routing_key):
            return
        binding = self._binding(queue, exchange, routing_key)
        namespace = _broadcasts.namespace_of(exchange, binding.kind)
        if namespace in (None, "broadcasts"):
            # Celery doesn't declare a fanout exchange before it publishes, so the type must be on the server.
            self._transport.bindings.write(exchange, Binding("fanout") if namespace else binding, exists=True)
        if namespace is None:
            super().queue_bind(queue, exchange, routing_key, **options)
        elif (exchange, routing_key) not in (own := self._transport.subscriptions.setdefault(queue, {})):
            own[exchange, routing_key] = _broadcasts.Subscription(
                exchange, binding.kind, binding.routing_key, binding.pattern, self._records(namespace)
            )

    def queue_unbind(self, queue: str, exchange: str = "", routing_key: str = "", **options: Any) -> None:
        if subscription := self._transport.subscriptions.get(queue, {}).pop((exchange, routing_key), None):
            subscription.stop()
        else:
            self._transport.bindings.write(exchange, self._binding(queue, exchange, routing_key), exists=False)
            super().queue_unbind(queue, exchange, routing_key, **options)

    def queue_delete(self, queue: str, if_unused: bool = False, if_empty: bool = False, **_: Any) -> None:
        if queue in self._transport.subscriptions:
            for subscription in self._transport.subscriptions.pop(queue).values():
                subscription.stop()
        elif not (if_empty and self._size(queue)):
            for exchange, routing_key, _arguments in list(self.state.queue_bindings(queue)):
                self.queue_unbind(queue, exchange, routing_key)
            self._purge(queue)

    def basic_consume(self, queue: str, no_ack: bool, callback: Any, consumer_tag: str, **_: Any) -> None:
        transport = self._transport
        self._tag_to_queue[consumer_tag] = queue
        self._consumers.add(consumer_tag)
        for subscription in transport.subscriptions.get(queue, {}).values():
            subscription.start(
                transport.background, transport.inbox, lambda raw: callback(TaskMessage(raw, channel=self))
            )
        if queue not in transport.subscriptions or self.state.queue_index.get(queue):
            self._receivers[queue] = (callback, no_ack)
            self._replace_session()

    def basic_cancel(self, consumer_tag: str) -> None:
        self._consumers.discard(consumer_tag)
        queue = self._tag_to_queue.pop(consumer_tag, None)
        for subscription in self._transport.subscriptions.get(queue, {}).values():
            subscription.stop()
        if self._receivers.pop(queue, None):
            self._replace_session()

    def basic_qos(self, prefetch_size: int = 0, prefetch_count: int = 0, apply_global: bool = False) -> None:
        self._prefetch_count = prefetch_count
        for session in self._sessions[-1:]:
            session.resize(self.capacity().slots)

    def stop_claiming(self) -> None:
        for session in self._sessions[-1:]:
            session.drain()

    def _replace_session(self) -> None:
        """Queues are added and removed one at a time, so the new session starts only with the next drain."""
        self.stop_claiming()
        if not self._is_outdated:
            self._is_outdated = True
            self._transport.inbox.put(self._start_session)

    def _start_session(self) -> None:
        self._is_outdated = False
        if self._receivers:
            transport, capacity = self._transport, self.capacity()
            self.queues = {self._endpoint.full_name(queue): queue for queue in self._receivers}
            claim = _deliveries.claim(self.queues, capacity, self._options)
            self._sessions = [session for session in self._sessions if not session.has_ended()]
            self._sessions.append(Deliveries(transport.background, transport.inbox, claim, capacity, self._deliver))

    def _deliver(self, delivery: Delivery) -> bool:
        queue = self.queues[delivery.task.queue]
        callback, no_ack = self._receivers[queue]
        if (message := self._to_message(delivery, queue, no_ack)) is None:
            return False
        try:
            callback(message)
        except Exception as error:
            # This stops a Celery worker, so it must use an attempt.
            delivery.record(error)
            delivery.reject(requeue=True)
            raise
        return self.occupies_slot(message)

    def _to_message(self, delivery: Delivery, queue: str, no_ack: bool) -> TaskMessage | None:
        task = delivery.task
        try:
            raw = _envelopes.decode(self._endpoint, task, queue)
            message = TaskMessage(raw, channel=self)
        except Exception as error:
            self._refuse(delivery, error)
            return None
        message.delivery, delivery.body_location = delivery, _envelopes.body_location(raw, task)
        if no_ack:
            delivery.acknowledge()
        else:
            self._unsettled[message.delivery_tag] = delivery
        return message

    def _refuse(self, delivery: Delivery, error: Exception) -> None:
        is_outage, delivery.awaits_pool = isinstance(error, errors.Unavailable), True
        if not is_outage:
            log.error(
                "task %s is not a Celery message, and goes to the dead-letter queue: %r", delivery.task.uuid, error
            )
            is_missing = isinstance(error, _large_values.Missing)
            delivery.record(error if is_missing else ValueError(f"the payload is not a Celery message: {error!r}"))
        delivery.reject(requeue=is_outage)

    def cancel_prefetched(self, celery_ids: Container[str]) -> None:
        for session in self._sessions[-1:]:
            session.cancel_prefetched(celery_ids)

    def retry_batch(self, celery_ids: Container[str], error: BaseException) -> None:
        for tag, delivery in list(self._unsettled.items()):
            if delivery.celery_id in celery_ids:
                delivery.record(error)
                self.basic_reject(tag, requeue=True)

    def basic_get(self, queue: str, no_ack: bool = False, **_: Any) -> TaskMessage | None:
        """Claims one message. Its lease is not extended."""
        claim = _deliveries.claim({self._endpoint.full_name(queue): queue}, self.capacity(), self._options)
        claim.wait_ms = 0
        answer = self._endpoint.call("GetNextTask", claim, pb.GetNextTaskResponse)
        delivery = Delivery(answer.task, self._send)
        delivery.can_commit = True
        return self._to_message(delivery, queue, no_ack) if answer.HasField("task") else None

    def _send(self, act: pb.WorkAct | Verdict | None) -> None:
        if isinstance(act, pb.WorkAct) and (kind := act.WhichOneof("act")):
            method = f"{kind.title()}Task"
            with suppress(errors.LeaseLost):
                self._endpoint.call(method, getattr(act, kind), getattr(pb, f"{method}Response"), fenced=True)

    def basic_ack(self, delivery_tag: str, multiple: bool = False) -> None:
        if delivery := self._unsettled.pop(delivery_tag, None):
            self.on_settle(delivery)
            delivery.acknowledge()

    def basic_reject(self, delivery_tag: str, requeue: bool = False) -> None:
        if delivery := self._unsettled.pop(delivery_tag, None):
            self.on_settle(delivery)
            if requeue:
                delivery.requeue()
            else:
                delivery.reject(requeue=False)

    def close(self) -> None:
        super().close()
        while self._sessions:
            self._sessions.pop().finish()


class Transport(virtual.Transport):
    """One kombu connection. It fails over between nodes without Celery's involvement."""

    Channel = Channel
    driver_type = driver_name = "corndogs"
    default_port = 5080
    can_parse_url = True
    connection_errors = (*virtual.Transport.connection_errors, errors.Unavailable)
    implements = virtual.Transport.implements.extend(
        asynchronous=True, exchange_type=frozenset(["direct", "topic", "fanout"])
    )

    def __init__(self, client: Any, **kwargs: Any) -> None:
        _requirements.check_client()
        super().__init__(client, **kwargs)
        self.subscriptions: dict[str, dict[tuple[str, str], _broadcasts.Subscription]] = {}
        self.events: _broadcasts.EventSender | None = None
        self.is_publishing = False
        self._hub: Any = None
        self._pid = os.getpid()
        # kombu would switch between the URLs, and fail on their parameters.
        client.cycle = None

    @cached_property
    def endpoint(self) -> Endpoint:
        options, tls = self.client.transport_options, self.client.ssl
        report_ignored("broker_transport_options", options, _OPTIONS + _KOMBU_OPTIONS)
        if tls:
            given = tls.items() if isinstance(tls, dict) else ()
            options = {"ca_certs": "", **{name.removeprefix("ssl_"): file for name, file in given if file}, **options}
        return endpoint(
            self.client.alt or [self.client.hostname], options, _RETRY_FOR_S, options.get("global_keyprefix") or ""
        )

    @cached_property
    def bindings(self) -> Bindings:
        return Bindings(self.endpoint)

    @cached_property
    def inbox(self) -> Inbox:
        return Inbox()

    @property
    def background(self) -> Background:
        return background(self.endpoint, os.getpid())

    def establish_connection(self) -> Any:
        """Makes a call, because health checks rely on `ensure_connection`."""
        request, kind = pb.GetTaskStateCountsRequest(), pb.GetTaskStateCountsResponse
        if not self.is_publishing:
            with _patience.using(None):
                self.endpoint.call(
                    "GetTaskStateCounts", request, kind, changes=False, retry_for_s=self.client.connect_timeout
                )
        return super().establish_connection()

    def register_with_event_loop(self, connection: Any, loop: Any) -> None:
        self._hub = loop
        loop.add_reader(self.inbox.reader, self.inbox.run_all)

    def drain_events(self, connection: Any, timeout: float | None = None) -> None:
        self.inbox.deliver_one(timeout)

    def _collect(self, connection: Any) -> None:
        """kombu calls this instead of closing a connection that has failed."""
        self.close_connection(connection)

    def close_connection(self, connection: Any) -> None:
        if self._pid != os.getpid():
            return
        super().close_connection(connection)
        if self.events is not None:
            self.events.flush()
        if inbox := self.__dict__.pop("inbox", None):
            if self._hub is not None and inbox.reader.fileno() in self._hub.readers:
                self._hub.remove(inbox.reader)
            inbox.close()
