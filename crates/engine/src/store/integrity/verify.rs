//! Checks the checksums of a stopped node's state files, and compares hash, counts and indexes with the rows.
//!
//! sled writes when it opens: the checkpoint is checked as a copy.

use std::fs::{self, DirBuilder};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::store::checkpoint::redo;
use crate::store::checkpoint::trees::damage_marker;
use crate::store::error::Result;
use crate::store::eta::ReportProgress;
use crate::store::files::{self, failed};
use crate::store::memtable::state::StoreState;
use crate::store::recovery::{self, Paths};
use crate::store::rows::Table;
pub use crate::store::snapshot::check::{Sound, check_backup, check_snapshot};
use crate::store::snapshot::file::{SnapshotFile, list_snapshots};
use crate::store::space::Space;
use crate::store::{Store, StoreError, StoreOptions, View};
use crate::version;

/// Space that a copy needs besides its files: sled begins a new segment or two.
const SPARE_BYTES: u64 = 16 << 20;

/// The redo files of an interrupted checkpoint and of the last finished one.
pub fn redo_files(group: &Path) -> [PathBuf; 2] {
    let paths = Paths::new(group);
    [paths.redo, paths.redo_done]
}

/// Reads a whole redo file. Returns how many changes it holds; `None` if there is no file.
///
/// # Errors
/// If it is damaged, or can't be read.
pub fn check_redo(path: &Path) -> Result<Option<usize>> {
    if !exists(path)? {
        return Ok(None);
    }
    let mut found = 0;
    redo::read(path, |_, changes| {
        found += changes.len();
        Ok(())
    })?;
    Ok(Some(found))
}

/// The snapshots of a Raft group, the newest first.
///
/// # Errors
/// If they can't be listed.
pub fn snapshots(group: &Path) -> Result<Vec<SnapshotFile>> {
    let dir = Paths::new(group).snapshots;
    if exists(&dir)? {
        list_snapshots(&dir)
    } else {
        Ok(Vec::new())
    }
}

/// A copy of a checkpoint. Dropping it deletes the files.
#[derive(Debug)]
pub struct CheckpointCopy {
    dir: PathBuf,
}

impl Drop for CheckpointCopy {
    fn drop(&mut self) {
        // Files that can't be removed stay in the temporary directory, where they do no harm.
        _ = fs::remove_dir_all(&self.dir);
    }
}

/// How many bytes a copy of the checkpoint takes; none without a checkpoint.
///
/// # Errors
/// If its files can't be looked at.
pub fn copy_bytes(group: &Path) -> Result<Option<u64>> {
    let paths = Paths::new(group);
    if !exists(&paths.checkpoint)? {
        return Ok(None);
    }
    let mut bytes = SPARE_BYTES + tree_bytes(&paths.checkpoint)?;
    for redo in redo_files(group) {
        if exists(&redo)? {
            // Once for the file, and once for its changes in the checkpoint.
            bytes += 2 * tree_bytes(&redo)?;
        }
    }
    Ok(Some(bytes))
}

/// Copies the checkpoint into a new directory.
///
/// # Errors
/// If there is not room for `bytes`, or files can't be copied.
pub fn copy(group: &Path, dir: PathBuf, bytes: u64) -> Result<CheckpointCopy> {
    let copy = CheckpointCopy::begin(dir)?;
    let space = Space::of(&copy.dir).map_err(failed("look at", &copy.dir))?;
    if space.free_bytes < bytes {
        return Err(failed("copy the checkpoint to", &copy.dir)(
            ErrorKind::StorageFull.into(),
        ));
    }
    let (from, to) = (Paths::new(group), Paths::new(&copy.dir));
    copy_tree(&from.checkpoint, &to.checkpoint)?;
    for (from, to) in [(from.redo, to.redo), (from.redo_done, to.redo_done)] {
        if exists(&from)? {
            copy_tree(&from, &to)?;
        }
    }
    Ok(copy)
}

/// Copies the state into a new directory, as a start would find it: the checkpoint, if it is sound, and links to the snapshots. The
/// directory must have room for a snapshot, too.
///
/// # Errors
/// As [`copy`].
pub fn copy_state(group: &Path, dir: PathBuf) -> Result<CheckpointCopy> {
    let copy = match copy_bytes(group)? {
        Some(bytes) if check_mark(group).is_ok() => copy(group, dir, 2 * bytes)?,
        _ => CheckpointCopy::begin(dir)?,
    };
    let links = Paths::new(&copy.dir).snapshots;
    files::create_dir(&links)?;
    for snapshot in snapshots(group)? {
        let path = snapshot.path.canonicalize();
        let path = path.map_err(failed("look at", &snapshot.path))?;
        let link = links.join(snapshot.path.file_name().unwrap_or_default());
        symlink(path, &link).map_err(failed("create", &link))?;
    }
    Ok(copy)
}

impl CheckpointCopy {
    /// Only its owner may read the directory: the state holds payloads.
    fn begin(dir: PathBuf) -> Result<Self> {
        let made = DirBuilder::new().mode(0o700).create(&dir);
        made.map_err(failed("create", &dir))?;
        Ok(Self { dir })
    }

    /// Opens the copy as a start would.
    ///
    /// # Errors
    /// If neither the checkpoint nor a snapshot is sound, or files can't be read or written.
    pub fn open(&self, report: ReportProgress) -> Result<Store> {
        let options = StoreOptions {
            report,
            ..StoreOptions::default()
        };
        Store::open(&self.dir, options)
    }

    /// Opens the copy as a start would, and compares hash, counts and indexes with the rows.
    ///
    /// # Errors
    /// If something is damaged.
    pub fn check(&self) -> Result<Sound> {
        let (disk, history) = recovery::reopen(&Paths::new(&self.dir), &ReportProgress::default())?;
        let disk = Arc::new(disk);
        let state = StoreState::new(disk.clone(), history, 0, version::known())?;
        state.check()?;
        let count = |table: &Table| Ok((table.name(), disk.row_count(*table)?));
        Ok(Sound {
            rows: Table::ALL.iter().map(count).collect::<Result<_>>()?,
            position: state.header().position.clone(),
            live: state.counts().total(),
            state_hash: state.header().state_hash,
        })
    }
}

/// Refuses a checkpoint that a node has found damaged before.
///
/// # Errors
/// If it is marked.
pub fn check_mark(group: &Path) -> Result<()> {
    let marker = damage_marker(&Paths::new(group).checkpoint);
    if exists(&marker)? {
        let detail = "the node noted damage before";
        return Err(StoreError::damaged("checkpoint", detail));
    }
    Ok(())
}

fn tree_bytes(path: &Path) -> Result<u64> {
    let found = fs::metadata(path).map_err(failed("look at", path))?;
    if !found.is_dir() {
        return Ok(found.len());
    }
    let mut bytes = 0;
    for entry in fs::read_dir(path).map_err(failed("read", path))? {
        bytes += tree_bytes(&entry.map_err(failed("read", path))?.path())?;
    }
    Ok(bytes)
}

fn copy_tree(from: &Path, to: &Path) -> Result<()> {
    if !from.is_dir() {
        return fs::copy(from, to).map(drop).map_err(failed("copy", from));
    }
    fs::create_dir(to).map_err(failed("create", to))?;
    for entry in fs::read_dir(from).map_err(failed("read", from))? {
        let entry = entry.map_err(failed("read", from))?;
        copy_tree(&entry.path(), &to.join(entry.file_name()))?;
    }
    Ok(())
}

fn exists(path: &Path) -> Result<bool> {
    path.try_exists().map_err(failed("look for", path))
}
