//! A row of any table that a snapshot holds.

use std::sync::Arc;

use bytes::Bytes;

use super::key::RowKey;
use super::schema::{Archive, Buckets, Documents, Expiring, Figures, Links, Live, TableSchema};
use super::stats::{self, StatsCell, StatsKey};
use super::table::Table;
use super::{Bucket, BucketKey, DocumentKey, ExpiringRow, Link, LinkKey, Name, RowParts, Task};
use crate::store::error::{Result, StoreError};

/// A row of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// A live task.
    Live(Arc<Task>),
    /// An archived task.
    Archived(Arc<Task>),
    /// A bucket of the archive.
    Bucket(BucketKey, Bucket),
    /// An expiring row, with its key.
    Expiring(Name, ExpiringRow),
    /// A document.
    Document(DocumentKey, Bytes),
    /// Statistics.
    Figure(StatsKey, Box<StatsCell>),
    /// A link between tasks.
    Link(LinkKey, Link),
}

impl Record {
    /// Decodes a row of a table.
    ///
    /// # Errors
    /// If the bytes are malformed, or snapshots don't have the table.
    pub fn decode(table: Table, key: &[u8], value: &[u8]) -> Result<Self> {
        fn row<R: TableSchema>(key: &[u8], value: &[u8]) -> Result<(R::Key, R::Value)> {
            let key = R::Key::from_bytes(R::TABLE.name(), key)?;
            let value = R::decode(&key, value)?;
            Ok((key, value))
        }
        Ok(match table {
            Table::Live => Self::Live(row::<Live>(key, value)?.1),
            Table::Archive => Self::Archived(row::<Archive>(key, value)?.1),
            Table::Buckets => {
                row::<Buckets>(key, value).map(|(key, row)| Self::Bucket(key, row))?
            }
            Table::Expiring => {
                row::<Expiring>(key, value).map(|(key, row)| Self::Expiring(key, row))?
            }
            Table::Documents => {
                row::<Documents>(key, value).map(|(key, row)| Self::Document(key, row))?
            }
            Table::Figures => {
                row::<Figures>(key, value).map(|(key, row)| Self::Figure(key, row.into()))?
            }
            Table::Links => row::<Links>(key, value).map(|(key, row)| Self::Link(key, row))?,
            _ => {
                return Err(StoreError::corrupt(
                    table.name(),
                    "this table is not valid in a snapshot",
                ));
            }
        })
    }

    /// Encodes the record as its table, key and value.
    ///
    /// # Errors
    /// If serialization fails.
    #[cfg(test)]
    pub fn encode(&self) -> Result<(Table, Vec<u8>, Vec<u8>)> {
        fn row<R: TableSchema>(
            key: &R::Key,
            value: &R::Value,
        ) -> Result<(Table, Vec<u8>, Vec<u8>)> {
            Ok((R::TABLE, key.to_bytes(), R::encode(value)?))
        }
        match self {
            Self::Live(task) => row::<Live>(&task.uuid, task),
            Self::Archived(task) => row::<Archive>(&task.uuid, task),
            Self::Bucket(key, bucket) => row::<Buckets>(key, bucket),
            Self::Expiring(key, value) => row::<Expiring>(key, value),
            Self::Document(key, value) => row::<Documents>(key, value),
            Self::Figure(key, cell) => row::<Figures>(key, cell),
            Self::Link(key, link) => row::<Links>(key, link),
        }
    }

    /// Encodes the record around its blobs; `None` if it has none.
    pub(in crate::store) fn split(&self) -> Result<Option<RowParts>> {
        match self {
            Self::Live(task) => Live::split(&task.uuid, task),
            Self::Expiring(key, row) => Expiring::split(key, row),
            _ => Ok(None),
        }
    }

    /// The record's contribution to the state hash.
    pub fn hash(&self) -> u64 {
        match self {
            Self::Live(task) | Self::Archived(task) => task.hash(),
            // The tasks of a bucket are hashed individually.
            Self::Bucket(..) => 0,
            Self::Expiring(key, value) => value.footprint(key).hash,
            Self::Document(key, value) => key.hash(value),
            Self::Figure(key, cell) => stats::hash(key, cell),
            Self::Link(key, link) => key.hash(link),
        }
    }
}
