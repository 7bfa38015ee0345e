//! Moves the blobs of new rows to new segments.

use std::borrow::Cow;
use std::collections::HashMap;

use bytes::Bytes;
use uuid::Uuid;

use super::directory::BlobDirectory;
use super::segment::{self, BlobRef, MAX_BLOBS, TARGET_BYTES};
use super::stub::Stub;
use crate::store::durable_fs;
use crate::store::error::Result;
use crate::store::rows::{Record, Table, find_blobs};

/// More than a memtable holds. Bounds the memory used while a snapshot is loaded.
const MAX_REMEMBERED_PAYLOADS: usize = 100_000;

/// The rows that were stored before a writer began.
pub trait StoredTasks {
    /// The stub of a live task, if it has one.
    fn stub_of(&self, task: Uuid) -> Result<Option<Stub>>;
}

/// Writes the segments of one checkpoint. Deletes them if it is dropped unfinished.
pub struct BlobWriter<'a> {
    directory: &'a BlobDirectory,
    stored: &'a dyn StoredTasks,
    /// The new segments. If any blobs are pending, they belong to the last.
    segments: Vec<u64>,
    pending: Vec<Vec<u8>>,
    pending_bytes: usize,
    payloads: HashMap<Uuid, BlobRef>,
}

impl<'a> BlobWriter<'a> {
    pub fn new(directory: &'a BlobDirectory, stored: &'a dyn StoredTasks) -> Self {
        Self {
            directory,
            stored,
            segments: Vec::new(),
            pending: Vec::new(),
            pending_bytes: 0,
            payloads: HashMap::new(),
        }
    }

    /// Returns the value to store for a row: the row itself, or a stub.
    pub fn store<'r>(&mut self, table: Table, key: &[u8], row: &'r [u8]) -> Result<Cow<'r, [u8]>> {
        let (mut parts, mut at) = (Vec::new(), 0);
        for (task, range) in find_blobs(table, key, row)? {
            let before = Bytes::copy_from_slice(&row[at..range.start]);
            at = range.end;
            parts.push((before, self.add(task, &row[range])?));
        }
        if parts.is_empty() {
            return Ok(row.into());
        }
        let stub = Stub {
            row_hash: Record::decode(table, key, row)?.hash(),
            parts,
            tail: Bytes::copy_from_slice(&row[at..]),
        };
        Ok(stub.encode(key)?.into())
    }

    /// Only rows about the same task share a blob, because the checksum would not resist a forged collision.
    fn add(&mut self, task: Option<Uuid>, blob: &[u8]) -> Result<BlobRef> {
        let checksum = segment::checksum(blob);
        let Some(task) = task else {
            return self.append(blob, checksum);
        };
        let is_same =
            |known: &BlobRef| known.checksum == checksum && known.bytes as usize == blob.len();
        let stored = self.stored.stub_of(task)?;
        let recent = self.payloads.get(&task).copied();
        if let Some(known) = stored
            .iter()
            .flat_map(Stub::blobs)
            .chain(recent)
            .find(is_same)
        {
            return Ok(known);
        }
        if self.payloads.len() >= MAX_REMEMBERED_PAYLOADS {
            self.payloads.clear();
        }
        let added = self.append(blob, checksum)?;
        self.payloads.insert(task, added);
        Ok(added)
    }

    fn append(&mut self, blob: &[u8], checksum: u128) -> Result<BlobRef> {
        if self.pending.is_empty() {
            self.segments.push(self.directory.allocate_segment());
        }
        let added = BlobRef {
            segment: self.segments[self.segments.len() - 1],
            number: self.pending.len() as u16,
            bytes: blob.len() as u32,
            checksum,
        };
        self.pending.push(blob.to_vec());
        self.pending_bytes += blob.len();
        if self.pending.len() == MAX_BLOBS || self.pending_bytes >= TARGET_BYTES {
            self.flush()?;
        }
        Ok(added)
    }

    /// Writes the pending blobs.
    pub fn flush(&mut self) -> Result<()> {
        let blobs = std::mem::take(&mut self.pending);
        self.pending_bytes = 0;
        match self.segments.last() {
            Some(segment) if !blobs.is_empty() => self.directory.create_segment(*segment, &blobs),
            _ => Ok(()),
        }
    }

    /// Makes the segments durable, which they must be before any of their stubs is.
    pub fn finish(mut self) -> Result<()> {
        self.flush()?;
        if !self.segments.is_empty() {
            durable_fs::sync_dir(self.directory.path())?;
        }
        self.segments.clear();
        Ok(())
    }
}

impl Drop for BlobWriter<'_> {
    fn drop(&mut self) {
        for segment in &self.segments {
            // If this fails, the next sweep removes the file.
            drop(self.directory.remove_segment(*segment));
        }
    }
}
