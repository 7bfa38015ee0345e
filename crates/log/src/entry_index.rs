//! The index of the log's entries. The newest payloads are cached in memory, for replication and for applying them.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use bytes::Bytes;

use crate::record::LogRecord;
use crate::state::EntryId;

/// The position of a record in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordLocation {
    /// The offset of its first byte from the start of the log.
    pub start: u64,
    /// Its length.
    pub bytes: usize,
}

/// The log's entries, without gaps.
#[derive(Debug, Default)]
pub struct EntryIndex {
    slots: VecDeque<EntrySlot>,
    /// The number of slots at the front whose payloads are not in memory.
    forgotten: usize,
    cached_bytes: usize,
}

#[derive(Debug)]
pub(crate) struct EntrySlot {
    pub id: EntryId,
    pub place: RecordLocation,
    pub payload: Option<Bytes>,
}

impl EntryIndex {
    /// The first entry.
    pub fn first(&self) -> Option<EntryId> {
        self.slots.front().map(|slot| slot.id)
    }

    /// The entry with this index.
    pub fn get(&self, index: u64) -> Option<EntryId> {
        self.slots.get(self.position(index)?).map(|slot| slot.id)
    }

    fn position(&self, index: u64) -> Option<usize> {
        usize::try_from(index.checked_sub(self.first()?.index)?).ok()
    }

    /// The entries in a range that the index contains.
    pub(crate) fn range(&self, from: u64, to: u64) -> impl Iterator<Item = &EntrySlot> {
        let first = self.first().map_or(0, |first| first.index);
        let skip = from.saturating_sub(first);
        let count = to.saturating_sub(from.max(first));
        let as_count = |number| usize::try_from(number).unwrap_or(usize::MAX);
        self.slots.iter().skip(as_count(skip)).take(as_count(count))
    }

    /// Updates the index for a record, which must already have been validated.
    pub(crate) fn apply(&mut self, place: RecordLocation, record: &LogRecord) {
        match record {
            LogRecord::Entry(id, _) => self.slots.push_back(EntrySlot {
                id: *id,
                place,
                payload: None,
            }),
            LogRecord::TruncateAfter(keep) => {
                let next = keep.map_or(0, |keep| keep.index + 1);
                while self.slots.back().is_some_and(|slot| slot.id.index >= next) {
                    let slot = self.slots.pop_back();
                    self.release_payload(slot);
                }
            }
            LogRecord::PurgeUpTo(upto) => {
                while self.first().is_some_and(|first| first.index <= upto.index) {
                    let slot = self.slots.pop_front();
                    self.release_payload(slot);
                    self.forgotten = self.forgotten.saturating_sub(1);
                }
            }
            LogRecord::Vote(_) | LogRecord::Committed(_) | LogRecord::State(_) => {}
        }
        self.forgotten = self.forgotten.min(self.slots.len());
    }

    fn release_payload(&mut self, slot: Option<EntrySlot>) {
        let payload = slot.and_then(|slot| slot.payload);
        self.cached_bytes -= payload.map_or(0, |payload| payload.len());
    }

    /// Caches the last entry's payload. If the cache is full, older payloads are evicted, provided that they can be
    /// read from a file: that is, they end at or before the offset `written`.
    pub(crate) fn cache_payload(&mut self, payload: Bytes, cache_bytes: usize, written: u64) {
        self.cached_bytes += payload.len();
        if let Some(last) = self.slots.back_mut() {
            last.payload = Some(payload);
        }
        while self.cached_bytes > cache_bytes
            && let Some(oldest) = self.slots.get_mut(self.forgotten)
            && oldest.place.start + oldest.place.bytes as u64 <= written
        {
            self.cached_bytes -= oldest.payload.take().map_or(0, |payload| payload.len());
            self.forgotten += 1;
        }
    }
}

/// The result of looking up an entry. Its payload may still have to be read, which does not require access to the log.
#[derive(Debug)]
pub struct FoundEntry {
    /// The entry's id.
    pub id: EntryId,
    pub(crate) payload: PayloadSource,
}

#[derive(Debug)]
pub(crate) enum PayloadSource {
    InMemory(Bytes),
    /// The file, offset and length of the record that contains the payload.
    InFile(Arc<File>, u64, usize),
}

impl FoundEntry {
    /// The memory that the payload takes once it is read.
    pub fn bytes(&self) -> usize {
        match &self.payload {
            PayloadSource::InMemory(payload) => payload.len(),
            PayloadSource::InFile(_, _, bytes) => *bytes,
        }
    }

    /// Reads the payload.
    ///
    /// # Errors
    /// If the file can't be read, or is corrupt.
    pub fn payload(self) -> io::Result<Bytes> {
        let (file, at, bytes) = match self.payload {
            PayloadSource::InMemory(payload) => return Ok(payload),
            PayloadSource::InFile(file, at, bytes) => (file, at, bytes),
        };
        let mut record = vec![0; bytes];
        file.read_exact_at(&mut record, at)?;
        match LogRecord::decode(&record.into()) {
            Ok((LogRecord::Entry(id, payload), _)) if id == self.id => Ok(payload),
            Ok(_) => Err(io::Error::other(format!(
                "the log contains an unexpected record at the position of entry {}",
                self.id
            ))),
            Err(why) => Err(io::Error::other(format!(
                "log entry {} is no longer readable: {why}",
                self.id
            ))),
        }
    }
}
