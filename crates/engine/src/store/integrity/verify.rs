//! Checks the checksums of a stopped node's state files, and compares the hash, counts and indexes with the rows.
//!
//! sled writes to its files when it opens them, so the check runs on a copy of the checkpoint.

use std::fs::{self, DirBuilder};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::store::blobs::directory::{self, BlobDirectory, list_segments};
use crate::store::checkpoint::redo;
use crate::store::checkpoint::sled_trees::corruption_marker;
use crate::store::disk_space::DiskSpace;
use crate::store::durable_fs::{self, io_error, tree_bytes};
use crate::store::error::Result;
use crate::store::memtable::state::StoreState;
use crate::store::progress::ProgressReporter;
use crate::store::recovery::{self, Paths};
use crate::store::rows::Table;
pub use crate::store::snapshot::check::{VerifiedSummary, check_backup, check_snapshot};
use crate::store::snapshot::file::{SnapshotFile, list_snapshots};
use crate::store::{Store, StoreError, StoreOptions, View};
use crate::version;

/// The space that a copy needs in addition to its files, since sled starts one or two new segments.
const SPARE_BYTES: u64 = 16 << 20;

/// The redo files of an interrupted checkpoint and of the last finished one.
pub fn redo_files(group: &Path) -> [PathBuf; 2] {
    let paths = Paths::new(group);
    [paths.redo, paths.redo_done]
}

/// Reads a whole redo file. Returns how many changes it holds; `None` if there is no file.
///
/// # Errors
/// If it is corrupt, or can't be read.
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

/// The bytes needed for a copy of the checkpoint; `None` if there is no checkpoint.
///
/// # Errors
/// If the metadata of its files can't be read.
pub fn required_copy_bytes(group: &Path) -> Result<Option<u64>> {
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
/// If fewer than `bytes` bytes are free, or files can't be copied.
pub fn copy_checkpoint(group: &Path, dir: PathBuf, bytes: u64) -> Result<CheckpointCopy> {
    let copy = CheckpointCopy::create(group, dir)?;
    let space = DiskSpace::of(&copy.dir).map_err(io_error("inspect", &copy.dir))?;
    if space.free_bytes < bytes {
        return Err(io_error("copy the checkpoint to", &copy.dir)(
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

/// Copies the state into a new directory, as startup would find it: the checkpoint, unless it is marked as corrupt, and
/// links to the snapshots. The directory must also have space for a snapshot.
///
/// # Errors
/// As [`copy_checkpoint`].
pub fn copy_state(group: &Path, dir: PathBuf) -> Result<CheckpointCopy> {
    let copy = match required_copy_bytes(group)? {
        Some(bytes) if check_corruption_marker(group).is_ok() => {
            copy_checkpoint(group, dir, 2 * bytes)?
        }
        _ => CheckpointCopy::create(group, dir)?,
    };
    let files = snapshots(group)?.into_iter().map(|snapshot| snapshot.path);
    link_files(files, &Paths::new(&copy.dir).snapshots)?;
    Ok(copy)
}

impl CheckpointCopy {
    /// Creates the directory with access for its owner only, because the state contains payloads.
    fn create(group: &Path, dir: PathBuf) -> Result<Self> {
        let made = DirBuilder::new().mode(0o700).create(&dir);
        made.map_err(io_error("create", &dir))?;
        let copy = Self { dir };
        let segments = list_segments(&group.join(directory::DIRECTORY))?;
        let files = segments.into_iter().map(|(_, path)| path);
        link_files(files, &copy.dir.join(directory::DIRECTORY))?;
        Ok(copy)
    }

    /// Opens the copy as startup would.
    ///
    /// # Errors
    /// If neither the checkpoint nor a snapshot is valid, or files can't be read or written.
    pub fn open(&self, report: ProgressReporter) -> Result<Store> {
        let options = StoreOptions {
            report,
            ..StoreOptions::default()
        };
        Store::open(&self.dir, options)
    }

    /// Writes a backup of the opened copy into its directory.
    ///
    /// # Errors
    /// If the state is corrupt, or files can't be read or written.
    pub fn write_backup(&self, store: &Store) -> Result<PathBuf> {
        let path = self.dir.join("backup");
        let mut file = fs::File::create(&path).map_err(io_error("create", &path))?;
        for chunk in store.export_state()?.chunks(0) {
            file.write_all(&chunk?).map_err(io_error("write", &path))?;
        }
        Ok(path)
    }

    /// Opens the copy as startup would, and compares the hash, counts and indexes with the rows.
    ///
    /// # Errors
    /// If any data is corrupt.
    pub fn check(&self) -> Result<VerifiedSummary> {
        let blobs = BlobDirectory::open(&self.dir)?;
        let (disk, sizes) =
            recovery::reopen(&Paths::new(&self.dir), &blobs, &ProgressReporter::default())?;
        let disk = Arc::new(disk);
        let state = StoreState::new(disk.clone(), sizes, 0, version::max_supported())?;
        state.check()?;
        let count = |table: &Table| Ok((table.name(), disk.row_count(*table)?));
        Ok(VerifiedSummary {
            rows: Table::ALL.iter().map(count).collect::<Result<_>>()?,
            position: state.header().position.clone(),
            sizes: state.sizes,
            version: state.header().version,
            live: state.counts().total(),
            state_hash: state.header().state_hash,
        })
    }
}

/// Rejects a checkpoint that a node has previously marked as corrupt.
///
/// # Errors
/// If it is marked.
pub fn check_corruption_marker(group: &Path) -> Result<()> {
    let marker = corruption_marker(&Paths::new(group).checkpoint);
    if exists(&marker)? {
        let detail = "the node detected corruption earlier";
        return Err(StoreError::corrupt("checkpoint", detail));
    }
    Ok(())
}

/// Links files into a new directory. A store never modifies snapshots or segments, so they need no copy.
fn link_files(files: impl IntoIterator<Item = PathBuf>, dir: &Path) -> Result<()> {
    durable_fs::create_dir(dir)?;
    for file in files {
        let link = dir.join(file.file_name().unwrap_or_default());
        let target = file.canonicalize().map_err(io_error("inspect", &file))?;
        symlink(target, &link).map_err(io_error("create", &link))?;
    }
    Ok(())
}

fn copy_tree(from: &Path, to: &Path) -> Result<()> {
    if !from.is_dir() {
        return fs::copy(from, to).map(drop).map_err(io_error("copy", from));
    }
    fs::create_dir(to).map_err(io_error("create", to))?;
    for entry in fs::read_dir(from).map_err(io_error("read", from))? {
        let entry = entry.map_err(io_error("read", from))?;
        copy_tree(&entry.path(), &to.join(entry.file_name()))?;
    }
    Ok(())
}

fn exists(path: &Path) -> Result<bool> {
    path.try_exists().map_err(io_error("check for", path))
}
