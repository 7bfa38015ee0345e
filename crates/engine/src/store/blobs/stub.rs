//! The stored form of a row that has blobs.
//!
//! ```text
//! stub = 255, XXH3 of the key and the rest (u64), the fields of `Stub`
//! ```

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::segment::BlobRef;
use crate::store::error::{Result, StoreError};
use crate::store::rows::Table;
use crate::store::rows::encoding::{EXTENSION_MARKER, decode, encode};

/// A row without its blobs. The field order is part of the format.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stub {
    /// The row's contribution to the state hash, so that a snapshot is verified without reading the blobs.
    pub row_hash: u64,
    /// Each blob, with the bytes of the row that precede it.
    pub parts: Vec<(bytes::Bytes, BlobRef)>,
    /// The bytes after the last blob.
    pub tail: bytes::Bytes,
}

impl Stub {
    /// Decodes a stored value; `None` if it is an ordinary row.
    pub fn parse(table: Table, key: &[u8], stored: &[u8]) -> Result<Option<Self>> {
        let (true, [EXTENSION_MARKER, rest @ ..]) = (table.has_blobs(), stored) else {
            return Ok(None);
        };
        match rest.split_first_chunk() {
            Some((sum, fields)) if *sum == checksum(key, fields) => {
                decode(table.name(), fields).map(Some)
            }
            _ => Err(StoreError::corrupt(table.name(), "checksum mismatch")),
        }
    }

    pub fn encode(&self, key: &[u8]) -> Result<Vec<u8>> {
        let fields = encode(self)?;
        Ok([&[EXTENSION_MARKER][..], &checksum(key, &fields), &fields].concat())
    }

    pub fn blobs(&self) -> impl Iterator<Item = BlobRef> {
        self.parts.iter().map(|(_, blob)| *blob)
    }

    /// The size of the row with its blobs.
    pub fn row_bytes(&self) -> usize {
        let parts = self.parts.iter();
        let parts = parts.map(|(before, blob)| before.len() + blob.bytes as usize);
        parts.sum::<usize>() + self.tail.len()
    }
}

/// The size of a stored row with its blobs. A corrupt stub is reported when it is read.
pub fn row_bytes(table: Table, key: &[u8], stored: &[u8]) -> usize {
    match Stub::parse(table, key, stored) {
        Ok(Some(stub)) => stub.row_bytes(),
        _ => stored.len(),
    }
}

fn checksum(key: &[u8], fields: &[u8]) -> [u8; 8] {
    xxh3_64_with_seed(fields, xxh3_64(key)).to_le_bytes()
}
