//! Moves the blobs of new rows to new segments.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use super::directory::BlobDirectory;
use super::segment::{MAX_BLOBS, TARGET_BYTES};
use super::stub::Stub;
use crate::store::durable_fs;
use crate::store::error::Result;
use crate::store::rows::{BlobRef, HashedBytes, RowParts};

/// More than a memtable holds. Bounds the memory used while a snapshot is loaded.
const MAX_REMEMBERED_PAYLOADS: usize = 100_000;

/// The rows that were stored before a writer began.
pub trait StoredTasks {
    /// The stub of a live task, if it has one.
    fn stub_of(&self, task: Uuid) -> Result<Option<Stub>>;
}

/// Writes the segments of one checkpoint or received snapshot. Deletes them if it is dropped unfinished.
#[derive(Debug)]
pub struct BlobWriter {
    directory: Arc<BlobDirectory>,
    /// The new segments. If any blobs are pending, they belong to the last.
    segments: Vec<u64>,
    pending: Vec<Bytes>,
    pending_bytes: usize,
    payloads: HashMap<Uuid, BlobRef>,
}

impl BlobWriter {
    pub fn new(directory: &Arc<BlobDirectory>) -> Self {
        Self {
            directory: directory.clone(),
            segments: Vec::new(),
            pending: Vec::new(),
            pending_bytes: 0,
            payloads: HashMap::new(),
        }
    }

    /// Writes the blobs of a row that are not stored yet, and returns its encoded stub.
    pub fn store(
        &mut self,
        key: &[u8],
        row: RowParts,
        stored: &dyn StoredTasks,
    ) -> Result<Vec<u8>> {
        let mut parts = Vec::new();
        for (before, task, bytes) in row.parts {
            let mut known = bytes.blob();
            if let (None, Some(task)) = (known, task) {
                let stub = stored.stub_of(task)?;
                known = stub
                    .iter()
                    .flat_map(Stub::blobs)
                    .find(|blob| blob.fingerprint() == bytes.fingerprint());
            }
            parts.push((before, known.map_or_else(|| self.add(task, &bytes), Ok)?));
        }
        Stub {
            row_hash: row.row_hash,
            parts,
            tail: row.tail.into(),
        }
        .encode(key)
    }

    /// Only rows about the same task share a blob, because the checksum would not resist a forged collision.
    pub fn find(&self, task: Option<Uuid>, fingerprint: (usize, u128)) -> Option<BlobRef> {
        let known = self.payloads.get(&task?).copied();
        known.filter(|blob| blob.fingerprint() == fingerprint)
    }

    /// Writes a blob, unless this writer has done so for the same task.
    pub fn add(&mut self, task: Option<Uuid>, bytes: &HashedBytes) -> Result<BlobRef> {
        if let Some(known) = self.find(task, bytes.fingerprint()) {
            return Ok(known);
        }
        if self.payloads.len() >= MAX_REMEMBERED_PAYLOADS {
            self.payloads.clear();
        }
        let added = self.append(bytes.load()?, bytes.fingerprint().1)?;
        self.payloads.extend(task.map(|task| (task, added)));
        Ok(added)
    }

    /// A location in a segment that only a repair will write.
    pub fn reserve(&self, blob: BlobRef) -> BlobRef {
        BlobRef {
            segment: self.directory.allocate_segment(),
            number: 0,
            ..blob
        }
    }

    fn append(&mut self, blob: Bytes, checksum: u128) -> Result<BlobRef> {
        if self.pending.is_empty() {
            self.segments.push(self.directory.allocate_segment());
        }
        let added = BlobRef {
            segment: self.segments[self.segments.len() - 1],
            number: self.pending.len() as u16,
            bytes: blob.len() as u32,
            checksum,
        };
        self.pending_bytes += blob.len();
        self.pending.push(blob);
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

impl Drop for BlobWriter {
    fn drop(&mut self) {
        for segment in &self.segments {
            // If this fails, the next sweep removes the file.
            drop(self.directory.remove_segment(*segment));
        }
    }
}
