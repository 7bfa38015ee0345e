//! Encodes a row around its blobs, without loading them.

use bytes::Bytes;
use uuid::Uuid;

use super::encoding::{append, encode};
use super::expiring::ExpiringRow;
use super::hashed_bytes::{HashedBytes, MIN_BLOB_BYTES};
use super::name::Name;
use super::task::Task;
use super::task_encoding::CompactHistory;
use crate::store::error::Result;

/// The encoding of a row that has blobs.
#[derive(Debug)]
pub struct RowParts {
    /// The row's contribution to the state hash.
    pub row_hash: u64,
    /// Each blob, after the bytes that precede it and, for a payload, its task.
    pub parts: Vec<(Bytes, Option<Uuid>, HashedBytes)>,
    /// The bytes after the last blob.
    pub tail: Vec<u8>,
}

impl RowParts {
    pub(super) fn of_task(task: &Task) -> Result<Option<Self>> {
        if task.payload.len() < MIN_BLOB_BYTES {
            return Ok(None);
        }
        let mut row = Self::new(task.hash(), encode(task)?);
        row.push(Some(task.uuid), task.payload.clone())?;
        append(&mut row.tail, &CompactHistory::of(task))?;
        Ok(Some(row))
    }

    pub(super) fn of_expiring(key: &Name, stored: &ExpiringRow) -> Result<Option<Self>> {
        let lengths = stored.payloads.iter().map(|(_, payload)| payload.len());
        if lengths.fold(stored.value.len(), usize::max) < MIN_BLOB_BYTES {
            return Ok(None);
        }
        let start = encode(&(stored.request_digest, stored.expires_ns))?;
        let mut row = Self::new(stored.footprint(key).hash, start);
        row.push(None, stored.value.clone().into())?;
        if !stored.payloads.is_empty() {
            append(&mut row.tail, &stored.payloads.len())?;
        }
        for (task, payload) in &stored.payloads {
            append(&mut row.tail, task)?;
            row.push(Some(*task), payload.clone())?;
        }
        Ok(Some(row))
    }

    fn new(row_hash: u64, start: Vec<u8>) -> Self {
        Self {
            row_hash,
            parts: Vec::new(),
            tail: start,
        }
    }

    fn push(&mut self, task: Option<Uuid>, bytes: HashedBytes) -> Result<()> {
        if bytes.len() < MIN_BLOB_BYTES {
            return append(&mut self.tail, &bytes);
        }
        append(&mut self.tail, &bytes.len())?;
        self.parts
            .push((std::mem::take(&mut self.tail).into(), task, bytes));
        Ok(())
    }
}
