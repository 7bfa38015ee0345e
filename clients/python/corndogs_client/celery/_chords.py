"""Counts the parts of a chord, as the entries of one record.

A part is acknowledged only after it has been counted and, if it was the last, has submitted the callback and deleted
the record. After a crash, the redelivered part rewrites its entry, which counts once, and continues from there.
"""

from collections.abc import Sequence
from hashlib import sha256

from .._proto.records_pb2 import Record, RecordWrite
from ._records import Records, name

# The total of a complete chord. Parts can finish before the size is known, and never add up to this alone.
_COMPLETE = 1 << 40


class Chord:
    def __init__(self, records: Records, key: str, ttl_s: int) -> None:
        self._records, self._key, self._ttl_s = records, key, ttl_s

    def _write(self, entry: str, amount: int, value: bytes = b"") -> bool:
        write = RecordWrite(key=self._key, entry=entry, amount=amount, value=value, ttl=self._ttl_s)
        return self._records.write(write) == _COMPLETE

    def set_size(self, size: int) -> None:
        self._write("size", _COMPLETE - size, b"%d" % size)

    def expect(self, task_id: str) -> None:
        """Adds a part to a running chord."""
        self._write(f"size/{sha256(task_id.encode()).hexdigest()}", -1, b"1")

    def add(self, task_id: str, outcome: bytes) -> bool:
        """Stores a part's outcome. Returns whether the chord is complete."""
        return self._write(name(f"part/{task_id}"), 1, outcome)

    def is_complete(self) -> bool:
        return self._write("size/", 0, b"0")

    def entries(self) -> list[Record]:
        return list(self._records.entries(self._key))

    def delete(self, entries: Sequence[Record]) -> None:
        """The record and its size go first, so that a late duplicate can't complete the chord again."""
        names = ["", "size", *(entry.entry for entry in entries)]
        self._records.write(*(RecordWrite(key=self._key, entry=entry) for entry in names))


def outcomes(entries: Sequence[Record]) -> list[bytes] | None:
    """Returns the outcomes of all parts, or None if some have been deleted."""
    size = sum(int(entry.value) for entry in entries if entry.entry.startswith("size"))
    parts = [entry.value for entry in entries if not entry.entry.startswith("size")]
    return parts if 0 < size == len(parts) else None
