"""Counts the parts of a chord, as the entries of one record.

A part is acknowledged only after it has been counted and, if it was the last, has submitted the callback and deleted
the record. After a crash, the redelivered part rewrites its entry, which counts once, and continues from there.

A part from `add_to_chord` is submitted before it is expected, so a crash can't leave the chord waiting for a task that
doesn't exist. It may finish first, and therefore also writes its own expectation.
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

    def _entry(self, entry: str, amount: int, value: bytes) -> RecordWrite:
        return RecordWrite(key=self._key, entry=entry, amount=amount, value=value, ttl=self._ttl_s)

    def _expectation(self, task_id: str) -> RecordWrite:
        return self._entry(f"size/{sha256(task_id.encode()).hexdigest()}", -1, b"1")

    def set_size(self, size: int) -> None:
        self._records.write(self._entry("size", _COMPLETE - size, b"%d" % size))

    def expect(self, task_id: str) -> None:
        """Adds a part to a running chord."""
        self._records.write(self._expectation(task_id))

    def add(self, task_id: str, outcome: bytes, is_added: bool = False) -> bool:
        """Stores a part's outcome. Returns whether the chord is complete."""
        expectation = [self._expectation(task_id)] if is_added else []
        return self._records.write(*expectation, self._entry(name(f"part/{task_id}"), 1, outcome)) == _COMPLETE

    def is_complete(self) -> bool:
        return self._records.write(self._entry("size/", 0, b"0")) == _COMPLETE

    def entries(self) -> list[Record]:
        return list(self._records.entries(self._key))

    def delete(self, entries: Sequence[Record]) -> None:
        """This may take several calls. The record is final meanwhile, so that a duplicate can't complete it again."""
        deletions = [RecordWrite(key=self._key, entry=entry.entry) for entry in entries]
        seal = RecordWrite(key=self._key, is_final=True, ttl=self._ttl_s)
        self._records.write(seal, *deletions, RecordWrite(key=self._key))


def outcomes(entries: Sequence[Record]) -> list[bytes] | None:
    """Returns the outcomes of all parts, or None if some have been deleted."""
    size = sum(int(entry.value) for entry in entries if entry.entry.startswith("size"))
    parts = [entry.value for entry in entries if not entry.entry.startswith("size")]
    return parts if 0 < size == len(parts) else None
