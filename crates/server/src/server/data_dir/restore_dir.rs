//! A directory that a restore is populating. Only the last step makes it a node's directory, so no node starts from a
//! partial restore.
//!
//! Until then, its identity file is named `restoring`.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use super::directory::{DataDir, check_no_foreign_files};
use super::error::{DataDirError, io_error};
use super::identity::{
    IDENTITY_FILE, Identity, RESTORING_FILE, has_unfinished_restore, write_identity,
};
use super::lock::{LOCK_FILE, lock};
use super::permissions;

/// A directory that is being restored. No node can start from it until the restore has finished.
#[derive(Debug)]
pub struct RestoreDir {
    directory: DataDir,
    /// Whether this restore created the directory.
    is_new: bool,
    /// Whether an earlier restore had left it unfinished.
    was_unfinished: bool,
}

impl RestoreDir {
    /// Locks a new or empty directory, or one with an unfinished restore, whose files are then removed.
    ///
    /// # Errors
    /// If it contains anything else, is locked by another process, or can't be written.
    pub fn begin(path: &Path, identity: Identity) -> Result<Self, DataDirError> {
        check_restore_target(path)?;
        let io = |action| io_error(path, action);
        let is_new = create_if_missing(path).map_err(io("cannot create it"))?;
        let lock = lock(path)?;
        // Check again: another process may have used the directory before the lock was acquired.
        check_restore_target(path)?;
        let was_unfinished = has_unfinished_restore(path);
        write_identity(path, RESTORING_FILE, &identity).map_err(io("cannot start the restore"))?;
        let directory = DataDir::new(path, lock);
        match fs::remove_dir_all(directory.group_dir(0)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(io("cannot remove the files of an earlier restore")(error))
            }
            _ => {
                directory.create_group_dir()?;
                Ok(Self {
                    directory,
                    is_new,
                    was_unfinished,
                })
            }
        }
    }

    /// Where a Raft group keeps its files.
    pub fn group_dir(&self, group: u32) -> PathBuf {
        self.directory.group_dir(group)
    }

    /// Frees disk space by removing the data that was written. The directory remains an unfinished restore, from which
    /// no node starts.
    pub fn clear(&self) {
        // What can't be removed now is removed by the next restore.
        _ = fs::remove_dir_all(self.group_dir(0));
    }

    /// Returns the directory to its previous state.
    pub fn roll_back(self) {
        self.clear();
        let path = self.directory.path();
        if self.was_unfinished
            || fs::remove_file(path.join(RESTORING_FILE)).is_err()
            || !self.is_new
        {
            return;
        }
        _ = fs::remove_file(path.join(LOCK_FILE));
        // This fails harmlessly if other files have been added in the meantime.
        _ = fs::remove_dir(path);
    }

    /// Syncs all files, and then turns the directory into a node's data directory.
    ///
    /// # Errors
    /// If a sync or the rename fails.
    pub fn commit(self) -> Result<(), DataDirError> {
        let path = self.directory.path();
        let finished = (|| {
            sync_tree(&self.group_dir(0))?;
            sync(path)?;
            fs::rename(path.join(RESTORING_FILE), path.join(IDENTITY_FILE))?;
            sync(path)
        })();
        finished.map_err(io_error(path, "cannot finish the restore"))
    }
}

/// Checks that a backup may be restored into a directory, without changing anything.
///
/// # Errors
/// If it holds a node's data, or other files.
pub fn check_restore_target(path: &Path) -> Result<(), DataDirError> {
    let look = io_error(path, "cannot inspect it");
    if path.join(IDENTITY_FILE).try_exists().map_err(&look)? {
        return Err(DataDirError::NotEmpty {
            path: path.to_owned(),
        });
    }
    if path.try_exists().map_err(&look)? {
        check_no_foreign_files(path, &[])?;
    }
    Ok(())
}

/// Creates a directory durably if it doesn't exist. Returns whether it was created.
fn create_if_missing(path: &Path) -> io::Result<bool> {
    if path.try_exists()? {
        return Ok(false);
    }
    permissions::create_private_dir(path)?;
    if let Some(parent) = path.canonicalize()?.parent() {
        sync(parent)?;
    }
    Ok(true)
}

/// Syncs a path and everything under it.
fn sync_tree(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        for entry in fs::read_dir(path)? {
            sync_tree(&entry?.path())?;
        }
    }
    sync(path)
}

pub(super) fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}
