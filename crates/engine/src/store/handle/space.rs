//! Estimates the disk space that the store needs and could free, and compacts sled.

use std::ffi::OsStr;
use std::fs;
use std::sync::Arc;

use super::inner::StoreInner;
use crate::store::checkpoint::frozen::WRITE_AMPLIFICATION;
use crate::store::disk_space::{DiskSpace, RESERVED_LOG_BYTES};
use crate::store::error::{Result, StoreError};
use crate::store::recovery;
use crate::store::snapshot::file::TEMP_EXTENSION;

/// Checkpoints wait while sled is compacted, so more rows than this are compacted only if space is low.
const MAX_ROUTINE_COMPACTION_BYTES: u64 = 128 << 20;

/// Estimates of disk space, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct SpaceEstimate {
    /// The free space needed to checkpoint all changes.
    pub checkpoint: u64,
    /// The size of the next snapshot.
    pub snapshot: u64,
    /// The temporary growth while all live tasks are finished: their archived rows and stored responses.
    pub drain: u64,
    /// What the next snapshot may free in segments, and by being smaller than the last one.
    pub garbage: u64,
    /// Whether the last snapshot failed to free what it should have.
    pub has_failed_compaction: bool,
}

impl StoreInner {
    pub fn estimate_space(&self) -> SpaceEstimate {
        let frozen = self.job.lock().as_ref().map_or(0, |job| job.bytes);
        let has_failed_compaction = self.progress.borrow().has_failed_compaction;
        let state = self.state.lock();
        let changes = state.active_bytes() as u64 + frozen;
        let snapshot = state.snapshot_bytes();
        let released = state.released_blob_bytes + self.blobs.unpinned_garbage();
        SpaceEstimate {
            checkpoint: (changes * (WRITE_AMPLIFICATION + 1) + RESERVED_LOG_BYTES)
                .max(2 * self.options.memtable_bytes as u64),
            snapshot,
            has_failed_compaction,
            drain: state.sizes.live_inline / 2,
            garbage: released.min(self.blobs.bytes())
                + state.last_snapshot_bytes.saturating_sub(snapshot),
        }
    }

    pub fn temp_file_bytes(&self) -> u64 {
        let paths = &self.paths;
        let snapshots = fs::read_dir(&paths.snapshots).into_iter().flatten();
        let snapshots = snapshots.filter_map(|entry| Some(entry.ok()?.path()));
        let unfinished =
            snapshots.filter(|path| path.extension() == Some(OsStr::new(TEMP_EXTENSION)));
        unfinished
            .chain([paths.redo_tmp.clone(), paths.redo.clone()])
            .filter_map(|path| Some(fs::metadata(path).ok()?.len()))
            .sum()
    }

    /// Replaces a bloated checkpoint with a copy, because sled's file hardly ever shrinks. No scan may be in progress.
    pub fn compact_checkpoint_if_bloated(&self, row_bytes: u64) -> Result<()> {
        let dir = &self.paths.directory;
        let disk_bytes = self.progress.borrow().disk_bytes;
        if !recovery::is_bloated(dir, disk_bytes, row_bytes)
            || row_bytes > MAX_ROUTINE_COMPACTION_BYTES && !DiskSpace::is_low(dir)
        {
            return Ok(());
        }
        // Deleting a large file is slow. This handle postpones that until the locks are released.
        let _old_file = fs::File::open(self.paths.checkpoint.join("db"));
        let mut writer = self.writer.lock();
        if writer.published {
            return Ok(());
        }
        recovery::copy_checkpoint(&self.paths, &*writer.disk()?, row_bytes)?;
        let mut state = self.state.lock();
        state.check_not_corrupt()?;
        state.close();
        writer.disk = None;
        let swapped = recovery::swap(&self.paths, &self.blobs);
        let disk = Arc::new(swapped.inspect_err(|error| self.record_fatal(error))?);
        state.reopen(disk.clone());
        writer.disk = Some(disk.clone());
        let bytes = disk.size()?;
        self.progress
            .send_modify(|progress| progress.disk_bytes = bytes);
        tracing::info!(
            before = disk_bytes,
            bytes,
            row_bytes,
            "checkpoint compacted"
        );
        Ok(())
    }

    fn record_fatal(&self, error: &StoreError) {
        self.progress.send_modify(|progress| {
            progress.error = Some(error.to_string());
            progress.refusals = u32::MAX;
        });
    }
}
