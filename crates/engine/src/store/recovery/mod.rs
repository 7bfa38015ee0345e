//! Opens the checkpoint of a data directory: finishes an interrupted one, verifies it, and rebuilds a corrupt one.
//!
//! A marker file protects the swap to a rebuilt checkpoint. If startup finds `checkpoint.damaged`, it rebuilds the
//! checkpoint from the newest snapshot, and so repeats an interrupted swap.

mod completeness;
mod load;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::store::blobs::directory::BlobDirectory;
use crate::store::checkpoint::database::Checkpoint;
use crate::store::checkpoint::redo;
use crate::store::checkpoint::sled_trees::corruption_marker;
use crate::store::disk_space::{DiskSpace, check_space};
use crate::store::durable_fs;
use crate::store::error::{Result, StoreError};
use crate::store::memtable::state::StateSizes;
use crate::store::progress::ProgressReporter;
use crate::store::rows::schema::{HEADER, Header};
use crate::store::rows::{Record, RowSizes, Table, TableSchema};
use crate::store::snapshot::check::check_snapshot;
use crate::store::snapshot::file::{SnapshotFile, list_snapshots, mark_blobs, read_local_snapshot};
use load::{load, migrate};

/// A checkpoint is bloated if it is larger than this, or than an eighth of its disk, …
const BLOATED_BYTES: u64 = 256 * 1024 * 1024;
/// … and more than this many times as large as its rows.
pub const BLOAT_FACTOR: u64 = 4;

/// The files of one data directory.
#[derive(Clone, Debug)]
pub struct Paths {
    /// The directory that contains all of them.
    pub directory: PathBuf,
    /// The checkpoint.
    pub checkpoint: PathBuf,
    /// The redo file of a checkpoint in progress.
    pub redo: PathBuf,
    /// The redo file before it is complete.
    pub redo_tmp: PathBuf,
    /// The redo file of the last finished checkpoint. It shows whether sled has lost data since.
    pub redo_done: PathBuf,
    /// The snapshots.
    pub snapshots: PathBuf,
    /// Exists only if the state is known to have diverged, and contains the reason.
    pub diverged: PathBuf,
    /// Exists only if the node is known to have lost data, and describes the loss.
    pub lost: PathBuf,
    /// Exists only if a leader lacked entries that this node has committed, and describes the conflict.
    pub log_conflict: PathBuf,
}

impl Paths {
    /// The files under a directory.
    pub fn new(dir: &Path) -> Self {
        Self {
            directory: dir.to_owned(),
            checkpoint: dir.join("checkpoint"),
            redo: dir.join("redo"),
            redo_tmp: dir.join("redo.tmp"),
            redo_done: dir.join("redo.done"),
            snapshots: dir.join("snapshot"),
            diverged: dir.join("diverged"),
            lost: dir.join("lost"),
            log_conflict: dir.join("log-conflict"),
        }
    }

    /// Where a new checkpoint is built before it replaces the old one.
    pub fn new_checkpoint(&self) -> PathBuf {
        self.checkpoint.with_extension("new")
    }
}

/// A checkpoint that is known to be complete, and the sizes of its rows.
pub type Verified = (Checkpoint, StateSizes);

/// Opens the checkpoint. Rebuilds it if it is missing, corrupt or bloated.
///
/// # Errors
/// If the files can't be read or written, or the checkpoint and all snapshots are corrupt.
pub fn open_checkpoint(
    paths: &Paths,
    blobs: &Arc<BlobDirectory>,
    report: &ProgressReporter,
) -> Result<Verified> {
    durable_fs::remove_file(&paths.redo_tmp)?;
    durable_fs::remove_dir(&paths.new_checkpoint())?;
    let marked = exists(&corruption_marker(&paths.checkpoint))?;
    let is_new = !exists(&paths.checkpoint)? && list_snapshots(&paths.snapshots)?.is_empty();
    let why = if marked {
        StoreError::corrupt("checkpoint", "the node detected corruption earlier")
    } else if !exists(&paths.checkpoint)? {
        StoreError::corrupt("checkpoint", "the checkpoint is missing")
    } else {
        match reopen(paths, blobs, report) {
            Ok(verified) if !should_compact(paths, &verified)? => return Ok(verified),
            Ok(_) => StoreError::corrupt("checkpoint", "its files are far larger than its data"),
            Err(error @ (StoreError::Io { .. } | StoreError::Sled { .. })) => return Err(error),
            Err(StoreError::NoSpace { missing, .. }) => {
                check_space_without_checkpoint(paths, missing)?;
                StoreError::Checkpoint("the disk has no space to migrate a copy".to_owned())
            }
            Err(error) => error,
        }
    };
    if is_new {
        tracing::debug!("creating an empty checkpoint");
    } else {
        tracing::warn!(reason = %why, "rebuilding the checkpoint");
    }
    let sizes = build_from_newest(paths, blobs, report)?;
    Ok((swap(paths, blobs)?, sizes))
}

/// Opens a checkpoint that is not marked as corrupt, finishes an interrupted one from its redo file, and verifies it.
/// One with an earlier layout is migrated.
///
/// # Errors
/// If files can't be read or written, or the checkpoint or a redo file is corrupt.
pub fn reopen(
    paths: &Paths,
    blobs: &Arc<BlobDirectory>,
    report: &ProgressReporter,
) -> Result<Verified> {
    let has_redo = exists(&paths.redo)?;
    if has_redo {
        // Check the whole file before applying any of it. It was synced before it was renamed, so corruption means that
        // the disk lost data, and some of the changes may already be in the checkpoint.
        redo::read(&paths.redo, |_, _| Ok(()))?;
    }
    let disk = Checkpoint::open(&paths.checkpoint, blobs)?;
    if has_redo {
        redo::read(&paths.redo, |table, changes| disk.apply(table, changes))?;
        disk.sync()?;
        durable_fs::publish(&paths.redo, &paths.redo_done)?;
    }
    check_last_write(paths, &disk)?;
    if disk.has_legacy_layout() {
        tracing::info!("migrating the checkpoint of an earlier version");
        prepare_migration(paths, &disk)?;
        let sizes = create_new_checkpoint(paths, blobs, |new| migrate(new, &disk, report))?;
        drop(disk);
        return Ok((swap(paths, blobs)?, sizes));
    }
    let sizes = completeness::check(&disk, report)?;
    Ok((disk, sizes))
}

/// Checks that the checkpoint contains its last write. If that data is corrupt, sled silently opens an older state.
fn check_last_write(paths: &Paths, disk: &Checkpoint) -> Result<()> {
    let found = disk.header()?;
    if !exists(&paths.redo_done)? {
        return Ok(());
    }
    let mut written = None;
    redo::read(&paths.redo_done, |table, changes| {
        if let (Table::Header, [(_, Some(header))]) = (table, changes) {
            written = Some(Header::decode(&HEADER, header)?);
        }
        Ok(())
    })?;
    if written.as_ref() == Some(&found) {
        return Ok(());
    }
    let detail = format!(
        "the newest data is lost, and the checkpoint ends at log index {}",
        found.header.position.index
    );
    Err(StoreError::corrupt("checkpoint", detail))
}

/// Removes the segments of an interrupted migration, and checks the free space.
fn prepare_migration(paths: &Paths, earlier: &Checkpoint) -> Result<()> {
    if let Err(error) = sweep_for_snapshots(paths, &earlier.blobs) {
        tracing::warn!(%error, "cannot remove unused payload segments");
    }
    let at_most = RowSizes::without_blobs(earlier.header()?.held_bytes);
    if check_space(&paths.directory, at_most.checkpoint_bytes()).is_ok() {
        return Ok(());
    }
    let mut sizes = RowSizes::default();
    for table in Table::IN_SNAPSHOT {
        earlier.for_each_row(table, |key, value| {
            sizes.insert(RowSizes::of(&Record::decode(table, key, value)?));
            Ok(())
        })?;
    }
    check_space(&paths.directory, sizes.checkpoint_bytes())
}

/// Checks that deleting the checkpoint would free the bytes that are missing for a new one.
pub fn check_space_without_checkpoint(paths: &Paths, missing: u64) -> Result<()> {
    let files = [&paths.checkpoint, &paths.redo, &paths.redo_done];
    let sizes = files.map(|path| durable_fs::tree_bytes(path).unwrap_or(0));
    match missing.saturating_sub(sizes.iter().sum()) {
        0 => Ok(()),
        missing => Err(StoreError::NoSpace {
            path: paths.directory.clone(),
            free: DiskSpace::of(&paths.directory)
                .unwrap_or_default()
                .free_bytes,
            missing,
        }),
    }
}

/// Removes all blobs that no snapshot refers to. The checkpoint must have none of its own.
fn sweep_for_snapshots(paths: &Paths, blobs: &BlobDirectory) -> Result<()> {
    let mut marks = blobs.begin_marks();
    for snapshot in list_snapshots(&paths.snapshots)? {
        mark_blobs(&snapshot.path, &mut marks)?;
    }
    match blobs.sweep(&marks) {
        // Only compaction needs space, and it can wait.
        Err(StoreError::NoSpace { .. }) => Ok(()),
        swept => swept,
    }
}

/// If two checkpoints don't fit on the disk, deletes the old one, once it is certain that the snapshot can replace it.
fn make_space(paths: &Paths, blobs: &BlobDirectory, snapshot: &SnapshotFile) -> Result<()> {
    if check_space(
        &paths.directory,
        BLOAT_FACTOR * snapshot.bytes + blobs.bytes(),
    )
    .is_ok()
    {
        return Ok(());
    }
    let needed = check_snapshot(&snapshot.path, snapshot.index)?
        .sizes
        .checkpoint_bytes();
    if let Err(StoreError::NoSpace { missing, .. }) = check_space(&paths.directory, needed) {
        check_space_without_checkpoint(paths, missing.saturating_sub(blobs.bytes()))?;
    }
    remove_checkpoint(paths)?;
    // Replaying the log writes the newer blobs again.
    sweep_for_snapshots(paths, blobs)
}

fn should_compact(paths: &Paths, (disk, sizes): &Verified) -> Result<bool> {
    let Some(newest) = list_snapshots(&paths.snapshots)?.into_iter().next() else {
        return Ok(false);
    };
    // The estimate omits the metadata of tasks archived before cluster version 5; the size of a snapshot includes it.
    let row_bytes = sizes.rows.inline.max(newest.bytes);
    Ok(is_bloated(&paths.directory, disk.size()?, row_bytes)
        && check_snapshot(&newest.path, newest.index).is_ok())
}

/// Whether sled's files in a directory are far larger than their rows.
pub fn is_bloated(dir: &Path, disk_bytes: u64, row_bytes: u64) -> bool {
    let volume = DiskSpace::of(dir).unwrap_or_default().total_bytes;
    is_bloated_on(volume, disk_bytes, row_bytes)
}

fn is_bloated_on(volume: u64, disk_bytes: u64, row_bytes: u64) -> bool {
    let least = (volume / 8).clamp(BLOATED_BYTES / 16, BLOATED_BYTES);
    disk_bytes > least && disk_bytes / BLOAT_FACTOR > row_bytes
}

/// Fills `checkpoint.new` from the newest valid snapshot, or leaves it empty if there is no snapshot.
fn build_from_newest(
    paths: &Paths,
    blobs: &Arc<BlobDirectory>,
    report: &ProgressReporter,
) -> Result<StateSizes> {
    let mut first_error = None;
    for snapshot in list_snapshots(&paths.snapshots)? {
        let space = make_space(paths, blobs, &snapshot);
        match space.and_then(|()| build(paths, blobs, &snapshot.path, report)) {
            Ok(sizes) => {
                tracing::info!(snapshot = snapshot.index, "checkpoint built");
                return Ok(sizes);
            }
            Err(error) => {
                tracing::error!(%error, "cannot build a checkpoint from a snapshot");
                first_error.get_or_insert(error);
            }
        }
    }
    match first_error {
        Some(error) => Err(error),
        None => create_new_checkpoint(paths, blobs, |_| Ok(StateSizes::default())),
    }
}

/// Fills `checkpoint.new` from a snapshot.
pub fn build(
    paths: &Paths,
    blobs: &Arc<BlobDirectory>,
    snapshot: &Path,
    report: &ProgressReporter,
) -> Result<StateSizes> {
    let reader = read_local_snapshot(snapshot)?;
    create_new_checkpoint(paths, blobs, |disk| load(disk, reader, report))
}

/// Replaces the checkpoint with an empty one.
pub fn reset(paths: &Paths, blobs: &Arc<BlobDirectory>) -> Result<Verified> {
    create_new_checkpoint(paths, blobs, |_| Ok(()))?;
    Ok((swap(paths, blobs)?, StateSizes::default()))
}

/// Fills `checkpoint.new` with a compact copy of a checkpoint, which must not change meanwhile.
pub fn copy_checkpoint(paths: &Paths, source: &Checkpoint, row_bytes: u64) -> Result<()> {
    check_space(
        &paths.directory,
        RowSizes::without_blobs(row_bytes).checkpoint_bytes(),
    )?;
    create_new_checkpoint(paths, &source.blobs, |disk| load::copy(disk, source))
}

/// Creates `checkpoint.new`, lets `write` fill it, and syncs it.
fn create_new_checkpoint<T>(
    paths: &Paths,
    blobs: &Arc<BlobDirectory>,
    write: impl FnOnce(&Checkpoint) -> Result<T>,
) -> Result<T> {
    let path = paths.new_checkpoint();
    durable_fs::remove_dir(&path)?;
    let created = Checkpoint::create(&path, blobs).and_then(|disk| {
        let written = write(&disk)?;
        disk.sync().map(|()| written)
    });
    created.inspect_err(|_| drop(durable_fs::remove_dir(&path)))
}

/// Replaces the checkpoint with `checkpoint.new`. The old one must not be open.
pub fn swap(paths: &Paths, blobs: &Arc<BlobDirectory>) -> Result<Checkpoint> {
    remove_checkpoint(paths)?;
    durable_fs::publish(&paths.new_checkpoint(), &paths.checkpoint)?;
    durable_fs::remove_file(&corruption_marker(&paths.checkpoint))?;
    Checkpoint::open(&paths.checkpoint, blobs)
}

pub fn remove_checkpoint(paths: &Paths) -> Result<()> {
    durable_fs::create_marker(&corruption_marker(&paths.checkpoint))?;
    durable_fs::remove_dir(&paths.checkpoint)?;
    durable_fs::remove_file(&paths.redo)?;
    durable_fs::remove_file(&paths.redo_done)
}

fn exists(path: &Path) -> Result<bool> {
    path.try_exists()
        .map_err(durable_fs::io_error("check for", path))
}

#[cfg(test)]
mod tests {
    use super::is_bloated_on;

    #[test]
    fn bloated_is_large_and_mostly_empty() {
        let mib = 1024 * 1024;
        assert!(is_bloated_on(256 * mib, 33 * mib, 0));
        let is_bloated = |disk_bytes, row_bytes| is_bloated_on(1 << 40, disk_bytes, row_bytes);
        assert!(!is_bloated(256 * mib, 0));
        assert!(is_bloated(257 * mib, 0));
        assert!(is_bloated(1024 * mib, 255 * mib));
        assert!(!is_bloated(1024 * mib, 256 * mib));
    }
}
