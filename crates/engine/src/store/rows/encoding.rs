//! Encodes values for the checkpoint, snapshots, backups and hashes, using bincode with variable-length integers.
//!
//! Row types derive their encoding, so their field order is part of the format. Add enum variants only at the end. Any
//! other change requires a new version of the files that hold the rows.
//!
//! Payloads and histories have their own hashes, which are computed once and included in the row's hash.

use std::ops::Range;

use bincode::Options as _;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::key::RowKey;
use super::table::Table;
use crate::store::error::{Result, StoreError};

/// The initial size of hashing buffers. Most rows fit.
pub const HASH_BUFFER_BYTES: usize = 256;

/// No encoded integer or enum begins with this byte, so it can introduce another format in their place.
pub const EXTENSION_MARKER: u8 = 255;

/// Encodes a value.
///
/// # Errors
/// If serialization fails.
pub fn encode(value: &impl Serialize) -> Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(HASH_BUFFER_BYTES);
    append(&mut bytes, value)?;
    Ok(bytes)
}

/// Appends an encoded value to a buffer.
///
/// # Errors
/// If serialization fails.
pub fn append(bytes: &mut Vec<u8>, value: &impl Serialize) -> Result<()> {
    let appended = bincode::options().serialize_into(bytes, value);
    appended.map_err(|error| StoreError::Checkpoint(error.to_string()))
}

/// Decodes a value, which must consume all the bytes. Errors report `what` as corrupt.
///
/// # Errors
/// If the bytes are not a valid encoding of the type.
pub fn decode<'a, T: Deserialize<'a>>(what: &str, bytes: &'a [u8]) -> Result<T> {
    let options = bincode::options().with_limit(bytes.len() as u64);
    let decoded = options.deserialize(bytes);
    decoded.map_err(|error| StoreError::corrupt(what, error.to_string()))
}

/// Like [`decode`], but ignores the bytes after the value.
pub(super) fn decode_prefix<'a, T: Deserialize<'a>>(what: &str, bytes: &'a [u8]) -> Result<T> {
    let options = bincode::options().with_limit(bytes.len() as u64);
    let decoded = options.allow_trailing_bytes().deserialize(bytes);
    decoded.map_err(|error| StoreError::corrupt(what, error.to_string()))
}

/// The position of a field that borrows from the bytes that it was decoded from.
pub(super) fn range_within(bytes: &[u8], field: &[u8]) -> Range<usize> {
    let start = field.as_ptr().addr() - bytes.as_ptr().addr();
    start..start + field.len()
}

/// A row's contribution to the state hash. It is the same on every machine, and in every version that supports the row.
pub fn hash(table: Table, key: &impl RowKey, value: &impl Serialize) -> u64 {
    hash_with(key_hash(table, key), value, &mut Vec::new())
}

/// The key's contribution to the hash of its row.
pub fn key_hash(table: Table, key: &impl RowKey) -> u64 {
    let mut bytes = Vec::with_capacity(HASH_BUFFER_BYTES);
    bytes.push(table.number());
    key.write(&mut bytes);
    xxh3_64(&bytes)
}

/// The hash of a row from the [`key_hash()`] of its key. `room` is a buffer.
pub fn hash_with(key_hash: u64, value: &impl Serialize, room: &mut Vec<u8>) -> u64 {
    room.clear();
    // Writing to memory cannot fail. If it did, it would fail on every node alike.
    _ = append(room, value);
    xxh3_64_with_seed(room, key_hash)
}
