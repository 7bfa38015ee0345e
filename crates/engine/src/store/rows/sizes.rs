//! Which parts of rows are blobs, and how much space rows take with and without them.

use std::ops::Range;

use uuid::Uuid;

use super::encoding::{decode_prefix, range_within};
use super::expiring::{EncodedExpiringRow, Footprint};
use super::key::RowKey;
use super::record::Record;
use super::table::Table;
use super::task::Task;
use crate::store::error::Result;

/// Payloads and values of at least this size are stored outside sled.
pub const MIN_BLOB_BYTES: usize = 1024;
/// The approximate size of a blob's reference, with the rest of the stub's overhead.
const REFERENCE_BYTES: u64 = 50;

/// The blobs in an encoded row, in order. A payload comes with the uuid of its task.
///
/// # Errors
/// If the row is malformed.
pub fn find_blobs(
    table: Table,
    key: &[u8],
    row: &[u8],
) -> Result<Vec<(Option<Uuid>, Range<usize>)>> {
    let mut parts = Vec::new();
    match table {
        _ if row.len() < MIN_BLOB_BYTES => {}
        Table::Live => {
            let (_, payload): (Task, &[u8]) = decode_prefix(table.name(), row)?;
            parts.push((
                Some(<Uuid as RowKey>::from_bytes(table.name(), key)?),
                payload,
            ));
        }
        Table::Expiring => {
            let row = EncodedExpiringRow::parse(row)?;
            parts.push((None, row.value));
            parts.extend(
                row.payloads
                    .iter()
                    .map(|(task, payload)| (Some(*task), *payload)),
            );
        }
        _ => {}
    }
    parts.retain(|(_, part)| part.len() >= MIN_BLOB_BYTES);
    let ranges = parts
        .into_iter()
        .map(|(task, part)| (task, range_within(row, part)));
    Ok(ranges.collect())
}

/// The approximate size of rows on disk, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RowSizes {
    /// The part that is in sled, and again in each snapshot.
    pub inline: u64,
    /// The share of live tasks in `inline`.
    pub live_inline: u64,
    /// The part that is in segments. A shared payload counts for each row.
    pub blobs: u64,
}

impl RowSizes {
    /// The size of a row. An archived task counts with its bucket.
    pub fn of(record: &Record) -> Self {
        match record {
            Record::Live(task) => Self::of_task(task),
            Record::Expiring(key, row) => Self::of_expiring(row.footprint(key)),
            Record::Link(_, link) => Self::without_blobs(link.disk_bytes()),
            Record::Bucket(_, bucket) => Self::without_blobs(bucket.disk_bytes()),
            Record::Archived(_) | Record::Document(..) | Record::Figure(..) => Self::default(),
        }
    }

    /// The size of a live task.
    pub fn of_task(task: &Task) -> Self {
        let sizes = Self::split(task.disk_bytes(), task.payload.len() as u64);
        Self {
            live_inline: sizes.inline,
            ..sizes
        }
    }

    /// The size of an expiring row.
    pub fn of_expiring(footprint: Footprint) -> Self {
        Self::split(footprint.disk_bytes(), footprint.value_bytes)
    }

    /// The size of a row that is entirely in sled.
    pub fn without_blobs(inline: u64) -> Self {
        Self {
            inline,
            ..Self::default()
        }
    }

    fn split(total: u64, value: u64) -> Self {
        match value < MIN_BLOB_BYTES as u64 {
            true => Self::without_blobs(total),
            false => Self {
                blobs: value,
                ..Self::without_blobs(total - value + REFERENCE_BYTES)
            },
        }
    }

    /// The size with blobs, as in a backup.
    pub fn total(self) -> u64 {
        self.inline + self.blobs
    }

    /// The space for a new checkpoint of these rows, with sled's overhead.
    pub fn checkpoint_bytes(self) -> u64 {
        2 * self.inline + self.blobs
    }

    /// Counts more rows.
    pub fn insert(&mut self, rows: Self) {
        self.inline += rows.inline;
        self.live_inline += rows.live_inline;
        self.blobs += rows.blobs;
    }

    /// Subtracts rows.
    pub fn remove(&mut self, rows: Self) {
        self.inline = self.inline.saturating_sub(rows.inline);
        self.live_inline = self.live_inline.saturating_sub(rows.live_inline);
        self.blobs = self.blobs.saturating_sub(rows.blobs);
    }
}
