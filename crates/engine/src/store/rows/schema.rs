//! The types of each table's rows.

use std::fmt::Debug;
use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use super::encoding::{decode, encode};
use super::key::RowKey;
use super::stats::{StatsCell, StatsKey};
use super::table::Table;
use super::{
    Bucket, BucketKey, DocumentKey, ExpiringRow, Expiry, Footprint, HashedBytes, LaneCount, Link,
    LinkKey, Name, RowParts, StoredHeader, Task,
};
use crate::store::error::Result;

/// The types of a table's rows.
pub trait TableSchema: Debug + Send + Sync + 'static {
    /// Which table it is.
    const TABLE: Table;
    /// The key of a row.
    type Key: RowKey + Debug + Send + Sync + 'static;
    /// The value of a row.
    type Value: Clone + Debug + Send + Sync + 'static;

    /// Encodes a value.
    ///
    /// # Errors
    /// If serialization fails.
    fn encode(value: &Self::Value) -> Result<Vec<u8>>;

    /// Encodes a value around its blobs; `None` if it has none.
    ///
    /// # Errors
    /// If serialization fails.
    fn split(_key: &Self::Key, _value: &Self::Value) -> Result<Option<RowParts>> {
        Ok(None)
    }

    /// Adds a blob to a value that was decoded without it. A task's payload stays on disk; any other blob is loaded.
    ///
    /// # Errors
    /// If it can't be loaded.
    fn attach(_value: &mut Self::Value, _task: Option<Uuid>, _blob: HashedBytes) -> Result<()> {
        Ok(())
    }

    /// Decodes the value of a key.
    ///
    /// # Errors
    /// If the bytes are malformed.
    fn decode(key: &Self::Key, bytes: &[u8]) -> Result<Self::Value>;
}

/// Defines tables whose values use only their derived encoding.
macro_rules! rows {
    ($($table:ident: $key:ty => $value:ty;)+) => {
        $(
            #[doc = concat!("The rows of [`Table::", stringify!($table), "`].")]
            #[derive(Debug)]
            pub struct $table;

            impl TableSchema for $table {
                const TABLE: Table = Table::$table;
                type Key = $key;
                type Value = $value;

                fn encode(value: &$value) -> Result<Vec<u8>> {
                    encode(value)
                }

                fn decode(_: &$key, bytes: &[u8]) -> Result<$value> {
                    decode(Self::TABLE.name(), bytes)
                }
            }
        )+
    };
}

rows! {
    Documents: DocumentKey => Bytes;
    Figures: StatsKey => StatsCell;
    Header: u8 => StoredHeader;
    Counts: (Name, Name) => LaneCount;
    Unique: (Name, Name) => Uuid;
    Expiries: Expiry => Footprint;
    Leases: (Name, u64) => Uuid;
    Links: LinkKey => Link;
}

/// The rows of [`Table::Expiring`].
#[derive(Debug)]
pub struct Expiring;

impl TableSchema for Expiring {
    const TABLE: Table = Table::Expiring;
    type Key = Name;
    type Value = ExpiringRow;

    fn encode(row: &ExpiringRow) -> Result<Vec<u8>> {
        row.encode()
    }

    fn split(key: &Name, row: &ExpiringRow) -> Result<Option<RowParts>> {
        RowParts::of_expiring(key, row)
    }

    fn attach(row: &mut ExpiringRow, task: Option<Uuid>, blob: HashedBytes) -> Result<()> {
        let mut payloads = row.payloads.iter_mut();
        match payloads.find(|(of, payload)| Some(*of) == task && payload.is_empty()) {
            Some((_, payload)) => *payload = blob,
            None => row.value = blob.load()?,
        }
        Ok(())
    }

    fn decode(_: &Name, bytes: &[u8]) -> Result<ExpiringRow> {
        ExpiringRow::decode(bytes)
    }
}

/// The rows of [`Table::Buckets`].
#[derive(Debug)]
pub struct Buckets;

impl TableSchema for Buckets {
    const TABLE: Table = Table::Buckets;
    type Key = BucketKey;
    type Value = Bucket;

    fn encode(bucket: &Bucket) -> Result<Vec<u8>> {
        bucket.encode()
    }

    fn decode(_: &BucketKey, bytes: &[u8]) -> Result<Bucket> {
        Bucket::decode(Self::TABLE.name(), bytes)
    }
}

/// The key of the header, the only row of its table.
pub const HEADER: u8 = 0;

/// Defines the task tables, in which payloads and histories are encoded separately from the other fields.
macro_rules! task_rows {
    ($($table:ident)+) => {
        $(
            #[doc = concat!("The rows of [`Table::", stringify!($table), "`].")]
            #[derive(Debug)]
            pub struct $table;

            impl TableSchema for $table {
                const TABLE: Table = Table::$table;
                type Key = Uuid;
                type Value = Arc<Task>;

                fn encode(task: &Arc<Task>) -> Result<Vec<u8>> {
                    task.encode()
                }

                fn split(_: &Uuid, task: &Arc<Task>) -> Result<Option<RowParts>> {
                    match Self::TABLE.has_blobs() {
                        true => RowParts::of_task(task),
                        false => Ok(None),
                    }
                }

                fn attach(task: &mut Arc<Task>, _: Option<Uuid>, blob: HashedBytes) -> Result<()> {
                    Arc::make_mut(task).payload = blob;
                    Ok(())
                }

                fn decode(uuid: &Uuid, bytes: &[u8]) -> Result<Arc<Task>> {
                    Task::decode(Self::TABLE.name(), *uuid, bytes).map(Arc::new)
                }
            }
        )+
    };
}

task_rows!(Live Archive);
