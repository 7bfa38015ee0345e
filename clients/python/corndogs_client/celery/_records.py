"""Blocking access to the server's keyed records."""

import hashlib
import math
from collections.abc import Iterator, Sequence

from .._proto import records_pb2 as pb
from ._endpoint import Endpoint

READ, WRITE = "RecordService/ReadRecords", "RecordService/WriteRecords"
MAX_TTL_S = 365 * 86_400
MAX_BATCH = 1000
_MAX_NAME_BYTES = 255


def name(text: str | bytes) -> str:
    """Converts any text to a valid key or entry name."""
    text = text.decode() if isinstance(text, bytes) else text
    is_valid = 0 < len(text.encode()) <= _MAX_NAME_BYTES and text.isprintable()
    return text if is_valid else hashlib.sha256(text.encode()).hexdigest()


class Records:
    """The records of one namespace."""

    def __init__(self, endpoint: Endpoint, namespace: str) -> None:
        self.endpoint = endpoint
        self.namespace = namespace

    def write(self, *writes: pb.RecordWrite) -> int:
        """Applies the writes in order. Returns the record's total after the last one."""
        for first in range(0, len(writes), MAX_BATCH):
            request = pb.WriteRecordsRequest(namespace=self.namespace, writes=writes[first : first + MAX_BATCH])
            # Only an append needs an idempotency key, which costs the server a row.
            appends = any(write.append for write in request.writes)
            answer = self.endpoint.call(WRITE, request, pb.WriteRecordsResponse, changes=appends)
        return answer.results[-1].total

    def try_write(self, write: pb.RecordWrite) -> bool:
        """Returns False if the target is final."""
        request = pb.WriteRecordsRequest(namespace=self.namespace, writes=[write])
        return self.endpoint.call(WRITE, request, pb.WriteRecordsResponse, changes=False).results[0].is_applied

    def read(
        self, queries: Sequence[pb.RecordQuery], wait_s: float = 0, retry_for_s: float | None = None
    ) -> pb.ReadRecordsResponse:
        request = pb.ReadRecordsRequest(namespace=self.namespace, queries=queries, wait_ms=math.ceil(1000 * wait_s))
        return self.endpoint.call(
            READ, request, pb.ReadRecordsResponse, changes=False, wait_s=wait_s, retry_for_s=retry_for_s
        )

    def get(self, keys: Sequence[str]) -> dict[str, pb.Record]:
        """Returns the records that exist, by key."""
        found: dict[str, pb.Record] = {}
        while keys:
            page = self.read([pb.RecordQuery(key=key) for key in keys[:MAX_BATCH]])
            found.update((record.key, record) for record in page.records)
            keys = keys[keys.index(page.records[-1].key) + 1 if page.has_more else MAX_BATCH :]
        return found

    def entries(self, key: str) -> Iterator[pb.Record]:
        query = pb.RecordQuery(key=key, entries=True)
        while True:
            page = self.read([query])
            yield from page.records
            if not page.has_more:
                return
            query.after_entry = page.records[-1].entry
