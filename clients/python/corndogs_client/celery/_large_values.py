"""Values above the server's `--max-payload`. Their pieces are the entries of a record, which is never evicted."""

from uuid import uuid4

from .._proto.records_pb2 import RecordWrite
from ._records import Records

# No serializer's output begins with this.
_REFERENCE = b"\0corndogs-large-value:"
_PIECE_BYTES = 512 << 10


class Missing(ValueError):
    """A value has expired or been deleted."""


def split(data: bytes, limit: int, ttl_s: int) -> list[RecordWrite]:
    """Returns the writes of the pieces. Their key ends with their number."""
    size = min(limit, _PIECE_BYTES)
    pieces = [data[start : start + size] for start in range(0, len(data), size)]
    key = f"large/{uuid4().hex}/{len(pieces)}"
    return [RecordWrite(key=key, entry=f"{number:06}", value=piece, ttl=ttl_s) for number, piece in enumerate(pieces)]


def _count(key: str) -> int:
    return int(key.rpartition("/")[2])


def load(records: Records, key: str) -> bytes:
    pieces = [entry.value for entry in records.entries(key)]
    if len(pieces) != _count(key):
        raise Missing("the message was larger than --max-payload, and its body is no longer stored")
    return b"".join(pieces)


def deletions(key: str) -> list[RecordWrite]:
    return [*(RecordWrite(key=key, entry=f"{number:06}") for number in range(_count(key))), RecordWrite(key=key)]


def fit(records: Records, write: RecordWrite) -> RecordWrite:
    """Replaces an oversized value with a reference."""
    if limit := records.endpoint.exceeded_limit(records.namespace, write.value):
        for piece in split(write.value, limit, write.ttl):
            records.write(piece)
        write.value = _REFERENCE + piece.key.encode()
    return write


def resolve(records: Records, value: bytes) -> bytes:
    return load(records, value[len(_REFERENCE) :].decode()) if value.startswith(_REFERENCE) else value
