"""Counts the parts of a chord, as the entries of one record.

A part is counted with its completion. The server rejects that of the last part, which then repeats it with the callback.
A part without a lease is counted first, and submits the callback if it was the last.

A part from `add_to_chord` is submitted before it is expected, so a crash can't leave the chord waiting for a task that
doesn't exist. It may finish first, and therefore also writes its own expectation.
"""

from collections.abc import Callable, Sequence
from functools import partial
from hashlib import sha256

from .._proto.records_pb2 import Record, RecordWrite
from ._effects import Effects
from ._records import Records, name

# The total of a complete chord. Parts can finish before the size is known, and never add up to this alone.
_COMPLETE = 1 << 40
# A larger chord is deleted after the commit.
_MAX_STAGED_DELETIONS = 100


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

    def _part(self, task_id: str, outcome: bytes, is_added: bool) -> list[RecordWrite]:
        expectation = [self._expectation(task_id)] if is_added else []
        return [*expectation, self._entry(name(f"part/{task_id}"), 1, outcome)]

    def add(self, task_id: str, outcome: bytes, is_added: bool = False) -> bool:
        """Stores a part's outcome. Returns whether the chord is complete."""
        return self._records.write(*self._part(task_id, outcome, is_added)) == _COMPLETE

    def stage(
        self,
        effects: Effects,
        task_id: str,
        outcome: bytes,
        is_added: bool,
        call_back: Callable[[list[Record]], object],
        abandon: Callable[[], object],
    ) -> None:
        """Adds a part's outcome to the effects of its attempt."""
        key = self._records.namespace, self._key
        if key in effects.entries and key not in effects.chords:
            return
        for write in self._part(task_id, outcome, is_added):
            write.unless_total = _COMPLETE
            effects.entries.setdefault(key, []).append(write)
        effects.chords[key] = partial(self._finish_if_last, effects, call_back)

        def release() -> None:
            if effects.chords.pop(key, None):
                del effects.entries[key]
                abandon()
            else:
                # The callback has its arguments, whose pieces may have reduced this namespace's share.
                self._delete_entries()

        effects.releases[key] = release

    def _finish_if_last(self, effects: Effects, call_back: Callable[[list[Record]], object]) -> bool:
        key = self._records.namespace, self._key
        total = self._records.get([self._key]).get(self._key, Record()).amount
        by_name, is_last = {entry.entry: entry for entry in self.entries()}, False
        for write in effects.entries[key]:
            total += write.amount - by_name.get(write.entry, Record()).amount
            by_name[write.entry] = Record(entry=write.entry, amount=write.amount, value=write.value)
            is_last |= total == _COMPLETE
        if is_last:
            entries = list(by_name.values())
            call_back(entries)
            effects.entries[key] = self._deletions(entries)
            if len(entries) > _MAX_STAGED_DELETIONS:
                del effects.entries[key][1:]
                effects.afterwards.append(partial(self.delete, entries))
        return is_last

    def neutral_entry(self) -> RecordWrite:
        return self._entry("size/", 0, b"0")

    def is_complete(self) -> bool:
        return self._records.write(self.neutral_entry()) == _COMPLETE

    def abandon(self, task_id: str) -> bool:
        """Frees the chord's space, and makes the server ignore its later parts. Returns whether this part must report that.

        The seal needs space, so a deletion precedes it. After a crash between the two, the last part finds outcomes missing.
        """
        self._delete_entries()
        self._records.write(RecordWrite(key=self._key, value=_seal(task_id), is_final=True, ttl=self._ttl_s))
        self._delete_entries()
        return self.was_abandoned_by(task_id)

    def was_abandoned_by(self, task_id: str) -> bool:
        return self._records.get([self._key]).get(self._key, Record()).value == _seal(task_id)

    def _delete_entries(self) -> None:
        if deletions := [RecordWrite(key=self._key, entry=entry.entry) for entry in self._records.entries(self._key)]:
            self._records.write(*deletions)

    def entries(self) -> list[Record]:
        return list(self._records.entries(self._key))

    def delete(self, entries: Sequence[Record]) -> None:
        """This may take several calls. The record is final meanwhile, so that a duplicate can't complete it again."""
        self._records.write(*self._deletions(entries))

    def _deletions(self, entries: Sequence[Record]) -> list[RecordWrite]:
        deletions = [RecordWrite(key=self._key, entry=entry.entry) for entry in entries]
        seal = RecordWrite(key=self._key, is_final=True, ttl=self._ttl_s)
        return [seal, *deletions, RecordWrite(key=self._key)]


def _seal(task_id: str) -> bytes:
    return name(task_id).encode()


def outcomes(entries: Sequence[Record]) -> list[bytes] | None:
    """Returns the outcomes of all parts, or None if some have been deleted."""
    size = sum(int(entry.value) for entry in entries if entry.entry.startswith("size"))
    parts = [entry.value for entry in entries if not entry.entry.startswith("size")]
    return parts if 0 < size == len(parts) else None
