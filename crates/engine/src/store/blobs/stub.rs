//! The stored form of a row that has blobs.
//!
//! ```text
//! stub = 255, XXH3 of the key and the rest (u64), the fields of `Stub`
//! ```

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::store::error::{Result, StoreError};
use crate::store::rows::encoding::{EXTENSION_MARKER, decode, encode};
use crate::store::rows::key::RowKey;
use crate::store::rows::schema::{Expiring, Live};
use crate::store::rows::{
    BlobRef, BlobSource, Footprint, HashedBytes, Name, Record, Table, TableSchema,
};

/// A blob, and a row that refers to it. Any node can find its own copy by that row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlobId {
    /// The row's table.
    pub table: Table,
    /// The row's encoded key.
    pub key: Bytes,
    /// The task whose payload it is; `None` for the value of an expiring row.
    pub task: Option<Uuid>,
    /// The reference in the row.
    pub blob: BlobRef,
}

/// A row without its blobs. The field order is part of the format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stub {
    /// The row's contribution to the state hash, so that a snapshot is verified without reading the blobs.
    pub row_hash: u64,
    /// Each blob, with the bytes of the row that precede it.
    pub parts: Vec<(Bytes, BlobRef)>,
    /// The bytes after the last blob.
    pub tail: Bytes,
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

    pub fn ids(&self, table: Table, key: &[u8]) -> impl Iterator<Item = BlobId> {
        let key = Bytes::copy_from_slice(key);
        self.parts
            .iter()
            .enumerate()
            .map(move |(position, (before, blob))| {
                let task = match table {
                    Table::Live => Uuid::from_slice(&key).ok(),
                    // Only a digest, an expiry time and a length precede the value.
                    _ if position == 0 && decode::<(u128, i64, u64)>("", before).is_ok() => None,
                    _ => without_length(before, blob)
                        .last_chunk()
                        .copied()
                        .map(Uuid::from_bytes),
                };
                BlobId {
                    table,
                    key: key.clone(),
                    task,
                    blob: *blob,
                }
            })
    }

    /// Decodes the row, whose payloads refer to `source`. An expiring row's large value is empty unless `loads_value`.
    pub(in crate::store) fn decode<R: TableSchema>(
        &self,
        key: &R::Key,
        source: Arc<dyn BlobSource>,
        loads_value: bool,
    ) -> Result<R::Value> {
        let mut emptied = Vec::new();
        for (before, blob) in &self.parts {
            emptied.extend_from_slice(without_length(before, blob));
            emptied.push(0);
        }
        emptied.extend_from_slice(&self.tail);

        let mut row = R::decode(key, &emptied)?;
        for id in self.ids(R::TABLE, &key.to_bytes()) {
            if loads_value || id.task.is_some() {
                R::attach(
                    &mut row,
                    id.task,
                    HashedBytes::stored(source.clone(), id.blob),
                )?;
            }
        }
        Ok(row)
    }

    /// The size of the row with its blobs.
    pub fn row_bytes(&self) -> usize {
        let parts = self.parts.iter();
        let parts = parts.map(|(before, blob)| before.len() + blob.bytes as usize);
        parts.sum::<usize>() + self.tail.len()
    }
}

/// Removes the blob's length from the bytes before it. bincode encodes it as a marker and a u16 or u32.
fn without_length<'a>(before: &'a [u8], blob: &BlobRef) -> &'a [u8] {
    let encoded = if blob.bytes <= u16::MAX.into() { 3 } else { 5 };
    &before[..before.len().saturating_sub(encoded)]
}

/// A stored row, decoded without reading any blob. That suffices for indexes, counts and sizes.
#[derive(Debug)]
pub struct RowOutline {
    /// The row, with zeros in place of its blobs.
    pub record: Record,
    /// The contribution of the real row to the state hash.
    pub hash: u64,
    /// The stored form, if it is a stub.
    pub stub: Option<Stub>,
}

struct Zeros;

impl BlobSource for Zeros {
    fn read(&self, blob: &BlobRef) -> Result<Bytes> {
        Ok(vec![0; blob.bytes as usize].into())
    }
}

impl RowOutline {
    pub fn decode(table: Table, key: &[u8], stored: &[u8]) -> Result<Self> {
        let stub = Stub::parse(table, key, stored)?;
        let record = match &stub {
            None => Record::decode(table, key, stored)?,
            Some(stub) if table == Table::Live => {
                let uuid = <Uuid as RowKey>::from_bytes(table.name(), key)?;
                Record::Live(stub.decode::<Live>(&uuid, Arc::new(Zeros), true)?)
            }
            Some(stub) => {
                let key = Name::from_bytes(table.name(), key)?;
                let row = stub.decode::<Expiring>(&key, Arc::new(Zeros), true)?;
                Record::Expiring(key, row)
            }
        };
        let hash = match &stub {
            Some(stub) if table != Table::Live => stub.row_hash,
            _ => record.hash(),
        };
        Ok(Self { record, hash, stub })
    }

    /// The row's stub, if it has blobs. If the row contains them, they are returned too, and have no location yet.
    pub(in crate::store) fn to_stub(&self) -> Result<Option<(Stub, Vec<HashedBytes>)>> {
        if let Some(stub) = &self.stub {
            return Ok(Some((stub.clone(), Vec::new())));
        }
        Ok(self.record.split()?.map(|row| {
            let parts = row.parts.into_iter().map(|(before, _, contents)| {
                let (bytes, checksum) = contents.fingerprint();
                let blob = BlobRef {
                    segment: 0,
                    number: 0,
                    bytes: bytes as u32,
                    checksum,
                };
                ((before, blob), contents)
            });
            let (parts, contents) = parts.unzip();
            (
                Stub {
                    row_hash: row.row_hash,
                    parts,
                    tail: row.tail.into(),
                },
                contents,
            )
        }))
    }

    /// The footprint of an expiring row.
    pub fn footprint(&self) -> Option<Footprint> {
        let Record::Expiring(_, row) = &self.record else {
            return None;
        };
        let payloads = row.payloads.iter().map(|(_, payload)| payload.len());
        let value_bytes = (row.value.len() + payloads.sum::<usize>()) as u64;
        Some(Footprint {
            hash: self.hash,
            value_bytes,
        })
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
