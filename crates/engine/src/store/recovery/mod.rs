//! Opens the checkpoint of a data directory: finishes an interrupted one, verifies it, and rebuilds a corrupt one.
//!
//! A marker file protects the swap to a rebuilt checkpoint. If startup finds `checkpoint.damaged`, it rebuilds the
//! checkpoint from the newest snapshot, and so repeats an interrupted swap.

mod completeness;
mod load;

use std::path::{Path, PathBuf};

use crate::store::checkpoint::database::Checkpoint;
use crate::store::checkpoint::redo;
use crate::store::checkpoint::sled_trees::corruption_marker;
use crate::store::durable_fs;
use crate::store::error::{Result, StoreError};
use crate::store::ledger::history_size::HistorySize;
use crate::store::progress::ProgressReporter;
use crate::store::rows::schema::{HEADER, Header};
use crate::store::rows::{Table, TableSchema};
use crate::store::snapshot::file::{SnapshotFile, list_snapshots, remove_unfinished};
use load::{load, migrate};

/// A checkpoint is bloated if it is larger than this …
const BLOATED_BYTES: u64 = 256 * 1024 * 1024;
/// … and more than this many times as large as its rows.
const BLOAT_FACTOR: u64 = 4;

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

/// A checkpoint that is known to be complete, and the size of its history.
pub type Verified = (Checkpoint, HistorySize);

/// Opens the checkpoint. Rebuilds it if it is missing, corrupt or bloated.
///
/// # Errors
/// If the files can't be read or written, or the checkpoint and all snapshots are corrupt.
pub fn open_checkpoint(paths: &Paths, report: &ProgressReporter) -> Result<Verified> {
    durable_fs::create_dir(&paths.snapshots)?;
    remove_unfinished(&paths.snapshots)?;
    durable_fs::remove_file(&paths.redo_tmp)?;
    durable_fs::remove_dir(&paths.new_checkpoint())?;
    let marked = exists(&corruption_marker(&paths.checkpoint))?;
    let is_new = !exists(&paths.checkpoint)? && list_snapshots(&paths.snapshots)?.is_empty();
    let why = if marked {
        StoreError::corrupt("checkpoint", "the node detected corruption earlier")
    } else if !exists(&paths.checkpoint)? {
        StoreError::corrupt("checkpoint", "the checkpoint is missing")
    } else {
        match reopen(paths, report) {
            Ok(verified) if !should_compact(paths, &verified.0)? => return Ok(verified),
            Ok(_) => StoreError::corrupt("checkpoint", "its files are far larger than its data"),
            Err(error @ (StoreError::Io { .. } | StoreError::Sled { .. })) => return Err(error),
            Err(error) => error,
        }
    };
    if is_new {
        tracing::debug!("creating an empty checkpoint");
    } else {
        tracing::warn!(reason = %why, "rebuilding the checkpoint");
    }
    let history = build_from_newest(paths, report)?;
    Ok((swap(paths)?, history))
}

/// Opens a checkpoint that is not marked as corrupt, finishes an interrupted one from its redo file, and verifies it.
/// One with an earlier layout is migrated.
///
/// # Errors
/// If files can't be read or written, or the checkpoint or a redo file is corrupt.
pub fn reopen(paths: &Paths, report: &ProgressReporter) -> Result<Verified> {
    let has_redo = exists(&paths.redo)?;
    if has_redo {
        // Check the whole file before applying any of it. It was synced before it was renamed, so corruption means that
        // the disk lost data, and some of the changes may already be in the checkpoint.
        redo::read(&paths.redo, |_, _| Ok(()))?;
    }
    let disk = Checkpoint::open(&paths.checkpoint)?;
    if has_redo {
        redo::read(&paths.redo, |table, changes| disk.apply(table, changes))?;
        disk.sync()?;
        durable_fs::publish(&paths.redo, &paths.redo_done)?;
    }
    check_last_write(paths, &disk)?;
    if disk.has_legacy_layout() {
        tracing::info!("migrating the checkpoint of an earlier version");
        let history = create_new_checkpoint(paths, |new| migrate(new, &disk, report))?;
        drop(disk);
        return Ok((swap(paths)?, history));
    }
    let history = completeness::check(&disk, report)?;
    Ok((disk, history))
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

fn should_compact(paths: &Paths, disk: &Checkpoint) -> Result<bool> {
    let Some(newest) = list_snapshots(&paths.snapshots)?.into_iter().next() else {
        return Ok(false);
    };
    // `disk_bytes` omits the metadata of tasks archived before cluster version 5; the size of a snapshot includes it.
    let held_bytes = disk.header()?.held_bytes.max(newest.bytes);
    Ok(is_bloated(disk.size()?, held_bytes))
}

fn is_bloated(disk_bytes: u64, held_bytes: u64) -> bool {
    disk_bytes > BLOATED_BYTES && disk_bytes / BLOAT_FACTOR > held_bytes
}

/// Fills `checkpoint.new` from the newest valid snapshot, or leaves it empty if there is no snapshot.
fn build_from_newest(paths: &Paths, report: &ProgressReporter) -> Result<HistorySize> {
    let mut first_error = None;
    for snapshot in list_snapshots(&paths.snapshots)? {
        match build(paths, Some(&snapshot), report) {
            Ok(history) => {
                tracing::info!(snapshot = snapshot.index, "checkpoint built");
                return Ok(history);
            }
            Err(error) => {
                tracing::error!(%error, "cannot build a checkpoint from a snapshot");
                first_error.get_or_insert(error);
            }
        }
    }
    match first_error {
        Some(error) => Err(error),
        None => build(paths, None, report),
    }
}

/// Fills `checkpoint.new` from a snapshot, or leaves it empty without one.
pub fn build(
    paths: &Paths,
    snapshot: Option<&SnapshotFile>,
    report: &ProgressReporter,
) -> Result<HistorySize> {
    create_new_checkpoint(paths, |disk| match snapshot {
        Some(snapshot) => load(disk, &snapshot.path, report),
        None => Ok(HistorySize::default()),
    })
}

/// Creates `checkpoint.new`, lets `write` fill it, and syncs it.
fn create_new_checkpoint(
    paths: &Paths,
    write: impl FnOnce(&Checkpoint) -> Result<HistorySize>,
) -> Result<HistorySize> {
    let path = paths.new_checkpoint();
    durable_fs::remove_dir(&path)?;
    let disk = Checkpoint::create(&path)?;
    let history = write(&disk)?;
    disk.sync()?;
    Ok(history)
}

/// Replaces the checkpoint with `checkpoint.new`. The old one must not be open.
pub fn swap(paths: &Paths) -> Result<Checkpoint> {
    let marker = corruption_marker(&paths.checkpoint);
    durable_fs::create_marker(&marker)?;
    durable_fs::remove_dir(&paths.checkpoint)?;
    durable_fs::remove_file(&paths.redo)?;
    durable_fs::remove_file(&paths.redo_done)?;
    durable_fs::publish(&paths.new_checkpoint(), &paths.checkpoint)?;
    durable_fs::remove_file(&marker)?;
    Checkpoint::open(&paths.checkpoint)
}

fn exists(path: &Path) -> Result<bool> {
    path.try_exists()
        .map_err(durable_fs::io_error("check for", path))
}

#[cfg(test)]
mod tests {
    use super::is_bloated;

    #[test]
    fn bloated_is_large_and_mostly_empty() {
        let mib = 1024 * 1024;
        assert!(!is_bloated(256 * mib, 0));
        assert!(is_bloated(257 * mib, 0));
        assert!(is_bloated(1024 * mib, 255 * mib));
        assert!(!is_bloated(1024 * mib, 256 * mib));
    }
}
