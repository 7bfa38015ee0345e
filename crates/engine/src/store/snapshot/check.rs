//! Compares the hashes of all rows with the state hash, which is updated with each change.

use std::path::Path;

use super::file::{SnapshotReader, read_local_snapshot, read_snapshot};
use crate::store::blobs::stub::{RowOutline, Stub};
use crate::store::error::{Result, StoreError};
use crate::store::rows::{Position, Record, RowSizes, Table};

/// Sums the hashes of rows as they are read.
#[derive(Debug, Default)]
pub struct RowChecksum {
    /// The sum of the rows' hashes.
    pub hash: u64,
    /// The number of rows.
    pub rows: u64,
    archived: u64,
    in_buckets: u64,
}

impl RowChecksum {
    /// Adds a row.
    pub fn add(&mut self, row: &RowOutline) {
        let hash = row.hash;
        self.rows += 1;
        self.hash = self.hash.wrapping_add(hash);
        match &row.record {
            Record::Archived(_) => self.archived = self.archived.wrapping_add(hash),
            Record::Bucket(_, bucket) => {
                self.in_buckets = self.in_buckets.wrapping_add(bucket.hash_sum);
            }
            _ => {}
        }
    }

    /// Adds a stored row without reading its blobs. Returns its stub, if it is one.
    pub fn add_stored(&mut self, table: Table, key: &[u8], stored: &[u8]) -> Result<Option<Stub>> {
        let Some(stub) = Stub::parse(table, key, stored)? else {
            self.add(&RowOutline::decode(table, key, stored)?);
            return Ok(None);
        };
        self.rows += 1;
        self.hash = self.hash.wrapping_add(stub.row_hash);
        Ok(Some(stub))
    }

    /// Checks that the added rows are exactly those of a state with this hash.
    ///
    /// # Errors
    /// A description of the mismatch.
    pub fn check(&self, state_hash: u64) -> std::result::Result<(), &'static str> {
        if self.hash != state_hash {
            return Err("its rows do not match its state hash");
        }
        // Archived tasks are deleted by bucket, so a task that is in no bucket would never be deleted.
        if self.in_buckets != self.archived {
            return Err("its archived tasks do not match their buckets");
        }
        Ok(())
    }
}

/// A summary of a verified snapshot or checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedSummary {
    /// The position of its last applied log entry.
    pub position: Position,
    /// How many live tasks it holds.
    pub live: u64,
    /// The hash of its rows.
    pub state_hash: u64,
    /// How many rows each table has. Empty tables of a snapshot are left out.
    pub rows: Vec<(&'static str, u64)>,
    /// The size of its rows, without the blobs that a snapshot only refers to.
    pub sizes: RowSizes,
    /// The cluster version.
    pub version: u32,
}

/// Reads a whole snapshot, and compares its rows with its hash, and its position with the expected `index`.
///
/// # Errors
/// If it is corrupt, or can't be read.
pub fn check_snapshot(path: &Path, index: u64) -> Result<VerifiedSummary> {
    let sound = check_rows(read_local_snapshot(path)?)?;
    if sound.position.index != index {
        let detail = format!(
            "it contains the state at log index {}",
            sound.position.index
        );
        return Err(StoreError::corrupt(path.display().to_string(), detail));
    }
    Ok(sound)
}

/// Reads a whole backup, which is a snapshot of any index, and compares its rows with its hash.
///
/// # Errors
/// If it is corrupt, or can't be read.
pub fn check_backup(path: &Path) -> Result<VerifiedSummary> {
    check_rows(read_snapshot(path)?)
}

fn check_rows(mut reader: SnapshotReader) -> Result<VerifiedSummary> {
    let mut sizes = RowSizes::default();
    let (mut sum, mut live) = (RowChecksum::default(), 0);
    let mut rows: Vec<(&'static str, u64)> = Vec::new();
    for row in reader.by_ref() {
        let row = row?;
        live += u64::from(row.table == Table::Live);
        sum.add(&row.outline);
        let size = RowSizes::of(&row.outline.record);
        sizes.insert(RowSizes {
            blobs: if row.outline.stub.is_some() {
                0
            } else {
                size.blobs
            },
            ..size
        });
        let table = row.table.name();
        match rows.last_mut() {
            Some((last, count)) if *last == table => *count += 1,
            _ => rows.push((table, 1)),
        }
    }
    let header = reader.header();
    let whole = sum.check(header.state_hash);
    whole.map_err(|why| reader.corruption_error(why))?;
    Ok(VerifiedSummary {
        position: header.position.clone(),
        live,
        state_hash: header.state_hash,
        rows,
        sizes,
        version: header.version,
    })
}
