//! How much space rows take with and without their blobs.

use super::expiring::Footprint;
use super::hashed_bytes::MIN_BLOB_BYTES;
use super::record::Record;
use super::task::Task;

/// The approximate size of a blob's reference, with the rest of the stub's overhead.
const REFERENCE_BYTES: u64 = 50;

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
