//! Writes snapshots of a running store.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::inner::StoreInner;
use crate::clock;
use crate::io_throttle::IoThrottle;
use crate::simulation;
use crate::store::blobs::directory::Marks;
use crate::store::checkpoint::database::Checkpoint;
use crate::store::checkpoint::scan::ScannedRows;
use crate::store::disk_space::DiskSpace;
use crate::store::durable_fs;
use crate::store::error::{Result, StoreError};
use crate::store::rows::Header;
use crate::store::snapshot::check::RowChecksum;
use crate::store::snapshot::file::{
    SnapshotFile, SnapshotWriter, TEMP_EXTENSION, list_snapshots, mark_blobs, remove_all_except,
    snapshot_path,
};
use crate::version;

/// The bytes of a snapshot that are written between two checks of the free space.
const SPACE_CHECK_INTERVAL_BYTES: u64 = 512 << 10;
/// A snapshot pauses this many times as long as it works.
const THROTTLE_FACTOR: u32 = 4;
/// Throttling stops after this time, because a backup waits ten minutes, possibly for two snapshots.
const MAX_THROTTLED_TIME: Duration = Duration::from_secs(90);
/// The pause between two checks whether a half-written checkpoint is finished.
const CHECKPOINT_POLL_INTERVAL: Duration = Duration::from_millis(50);

impl StoreInner {
    /// Begins a scan of the last finished checkpoint, and returns its header and empty marks for its blobs.
    pub fn begin_scan(&self) -> Result<(Arc<Checkpoint>, Header, Marks)> {
        loop {
            {
                let writer = self.writer.lock();
                let disk = writer.disk()?;
                // A checkpoint whose first attempt failed may be half written: wait until a retry finishes it.
                if !writer.published {
                    disk.begin_scan()?;
                    return Ok((disk, writer.header.clone(), self.blobs.begin_marks()));
                }
            }
            if self.signal.borrow().stop {
                return Err(StoreError::Checkpoint("the store is closed".to_owned()));
            }
            // A simulation retries checkpoints on the thread that waits for this one.
            if simulation::is_enabled() {
                return Err(StoreError::Checkpoint("it is half written".to_owned()));
            }
            std::thread::sleep(CHECKPOINT_POLL_INTERVAL);
        }
    }

    /// Writes the last finished checkpoint as a snapshot, then frees the space that only older ones needed.
    pub fn write_snapshot(&self) -> Result<SnapshotFile> {
        let (disk, header, mut marks) = self.begin_scan()?;
        let written = self.publish_scanned(&disk, &header, &mut marks);
        disk.end_scan();
        let snapshot = disk.track_corruption(written)?;
        drop(disk);
        remove_all_except(&self.paths.snapshots, snapshot.index)?;
        let row_bytes = self.state.lock().sizes.inline.max(snapshot.bytes);
        let swept = self.blobs.sweep(&marks);
        let compacted = swept.and(self.compact_checkpoint_if_bloated(row_bytes));
        self.progress
            .send_modify(|progress| progress.has_failed_compaction = compacted.is_err());
        if let Err(error) = compacted {
            tracing::warn!(%error, "cannot reclaim disk space; will retry");
        }
        Ok(snapshot)
    }

    fn publish_scanned(
        &self,
        disk: &Checkpoint,
        header: &Header,
        marks: &mut Marks,
    ) -> Result<SnapshotFile> {
        let (dir, index) = (&self.paths.snapshots, header.position.index);
        let newest = list_snapshots(dir)?.into_iter().next();
        if let Some(same) = newest.filter(|newest| newest.index == index) {
            match mark_blobs(&same.path, marks) {
                // After a rebuild, the checkpoint can have other blobs than a snapshot of the same state.
                Ok(()) => return mark_scanned(disk, header, marks, |_| Ok(())).map(|()| same),
                Err(error) => tracing::error!(%error, "snapshot is corrupt; rewriting it"),
            }
        }
        let path = snapshot_path(dir, index);
        let tmp = path.with_extension(TEMP_EXTENSION);
        let written = self.write_scanned(disk, header, marks, &tmp);
        let bytes = written.inspect_err(|_| drop(durable_fs::remove_file(&tmp)))?;
        durable_fs::publish(&tmp, &path)?;
        Ok(SnapshotFile { path, index, bytes })
    }

    /// Writes the rows of a scan that has begun to a file, and returns its size.
    fn write_scanned(
        &self,
        disk: &Checkpoint,
        header: &Header,
        marks: &mut Marks,
        path: &Path,
    ) -> Result<u64> {
        let held_bytes = self.state.lock().snapshot_bytes();
        self.check_space(held_bytes)?;
        // The log grows until the snapshot is done. So throttle only if the disk has space for that growth, and only
        // while the snapshot writes more than the concurrent checkpoints do.
        let has_room = self.check_space(held_bytes.saturating_mul(4)).is_ok()
            && !DiskSpace::is_low(&self.paths.directory);
        let checkpoints = || self.progress.borrow().checkpoints;
        let (mut pace, before) = (IoThrottle::start(THROTTLE_FACTOR), checkpoints());
        let began = clock::monotonic();
        let has_time = || clock::monotonic().saturating_sub(began) < MAX_THROTTLED_TIME;
        let is_ahead = |bytes: u64| {
            checkpoints() - before <= 1 + bytes / self.options.memtable_bytes.max(1) as u64
        };
        let (mut bytes, mut checked) = (0, 0);
        let mut snapshot = SnapshotWriter::create(path, header)?;
        mark_scanned(disk, header, marks, |(table, rows)| {
            for (key, stored) in &rows {
                let value = match version::SHARED_PAYLOADS.is_in(header.version) {
                    true => stored[..].into(),
                    false => self.blobs.resolve(table, key, stored)?,
                };
                snapshot.push(table, key, &value)?;
                bytes += value.len() as u64;
            }
            // Other writers fill the disk in the meantime, and the log needs the remaining space.
            if bytes - checked >= SPACE_CHECK_INTERVAL_BYTES {
                checked = bytes;
                self.check_space(0)?;
            }
            if let Some(rest) = pace.pause_due()
                && has_room
                && has_time()
                && is_ahead(bytes)
                && !disk.is_scan_buffer_full()
            {
                pace.pause(rest);
            }
            Ok(())
        })?;
        snapshot.finish()
    }
}

/// Marks the blobs of a scan's rows, and passes the rows on. The log, older snapshots and unmarked blobs are deleted
/// afterwards, so the rows are verified to be complete.
fn mark_scanned(
    disk: &Checkpoint,
    header: &Header,
    marks: &mut Marks,
    mut visit: impl FnMut(ScannedRows) -> Result<()>,
) -> Result<()> {
    let mut sum = RowChecksum::default();
    while let Some((table, rows)) = disk.next_rows()? {
        for (key, stored) in &rows {
            if let Some(stub) = sum.add_stored(table, key, stored)? {
                marks.add(stub.blobs());
            }
        }
        visit((table, rows))?;
    }
    let whole = sum.check(header.state_hash);
    whole.map_err(|why| StoreError::corrupt("checkpoint", why))
}
