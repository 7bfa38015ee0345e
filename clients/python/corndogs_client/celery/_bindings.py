"""The bindings of exchanges. They are stored on the server, because a producer may not know its workers' queues."""

import json
from typing import NamedTuple

from .._proto.records_pb2 import RecordWrite
from .._runtime.event_loops import now
from . import _records
from ._endpoint import Endpoint

_CACHE_S = 1.0


class Binding(NamedTuple):
    """The exchange's type, followed by a row of kombu's routing table."""

    kind: str
    routing_key: str = ""
    pattern: str | None = None
    queue: str = ""


class Bindings:
    """Celery's automatic binding, whose exchange, routing key and queue have one name, is implied instead of stored."""

    def __init__(self, endpoint: Endpoint) -> None:
        self._records = _records.Records(endpoint, endpoint.namespace("bindings"))
        self._cache: dict[str, tuple[float, list[Binding]]] = {}

    def write(self, exchange: str, binding: Binding, exists: bool) -> None:
        if binding != Binding("direct", exchange, None, exchange):
            text = json.dumps(binding)
            write = RecordWrite(key=_records.name(exchange), entry=_records.name(text))
            if exists:
                write.value, write.ttl = text.encode(), _records.MAX_TTL_S
            self._records.write(write)
            self._cache.pop(exchange, None)

    def read(self, exchange: str, may_be_cached: bool = True) -> list[Binding]:
        """Returns the newest binding first."""
        if not may_be_cached or exchange not in self._cache or now() > self._cache[exchange][0]:
            entries = sorted(self._records.entries(_records.name(exchange)), key=lambda entry: -entry.revision)
            self._cache[exchange] = (now() + _CACHE_S, [Binding(*json.loads(entry.value)) for entry in entries])
        return self._cache[exchange][1]
