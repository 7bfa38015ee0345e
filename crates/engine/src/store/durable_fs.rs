//! Atomic, crash-safe file operations.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;

use crate::disk_activity;
use crate::store::error::{Result, StoreError};

/// Turns an I/O error into a [`StoreError`] that names the failed action.
pub fn io_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> StoreError {
    let path = path.to_owned();
    move |source| StoreError::Io {
        action,
        path,
        source,
    }
}

/// Syncs the entries of a directory.
pub fn sync_dir(path: &Path) -> Result<()> {
    let _disk = disk_activity::begin();
    let synced = File::open(path).and_then(|dir| dir.sync_all());
    synced.map_err(io_error("sync", path))
}

/// Syncs the contents of a file.
pub fn sync_file(path: &Path) -> Result<()> {
    let _disk = disk_activity::begin();
    let synced = File::open(path).and_then(|file| file.sync_all());
    synced.map_err(io_error("sync", path))
}

/// Durably renames a file or directory to its final name.
pub fn publish(from: &Path, to: &Path) -> Result<()> {
    let _disk = disk_activity::begin();
    fs::rename(from, to).map_err(io_error("rename", from))?;
    sync_dir(parent(to))
}

/// Moves a file, possibly across file systems. The new name is not yet durable.
pub fn move_file(from: &Path, to: &Path) -> Result<()> {
    if fs::rename(from, to).is_ok() {
        return Ok(());
    }
    fs::copy(from, to).map_err(io_error("copy", from))?;
    sync_file(to)?;
    remove_file(from)
}

/// Durably removes a file if it exists.
pub fn remove_file(path: &Path) -> Result<()> {
    let _disk = disk_activity::begin();
    match fs::remove_file(path) {
        Ok(()) => sync_dir(parent(path)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(io_error("remove", path)(error)),
    }
}

/// Durably removes a directory and its contents if it exists.
pub fn remove_dir(path: &Path) -> Result<()> {
    match fs::remove_dir_all(path) {
        Ok(()) => sync_dir(parent(path)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(io_error("remove", path)(error)),
    }
}

/// Creates an empty marker file, durably.
pub fn create_marker(path: &Path) -> Result<()> {
    let _disk = disk_activity::begin();
    File::create(path).map_err(io_error("create", path))?;
    sync_dir(parent(path))
}

/// Creates a directory and its parents.
pub fn create_dir(path: &Path) -> Result<()> {
    let _disk = disk_activity::begin();
    fs::create_dir_all(path).map_err(io_error("create", path))?;
    sync_dir(parent(path))
}

/// Frees the disk space of a file's first bytes, if the file system supports that.
pub fn discard_start(path: &Path, bytes: u64) {
    #[cfg(target_os = "linux")]
    if let Ok(file) = File::options().write(true).open(path) {
        use rustix::fs::{FallocateFlags, fallocate};
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        _ = fallocate(file, flags, 0, bytes);
    }
    let _ = (path, bytes);
}

/// The size of a file, or of all files below a directory.
pub fn tree_bytes(path: &Path) -> Result<u64> {
    let found = fs::metadata(path).map_err(io_error("inspect", path))?;
    if !found.is_dir() {
        return Ok(found.len());
    }
    let mut bytes = 0;
    for entry in fs::read_dir(path).map_err(io_error("read", path))? {
        bytes += tree_bytes(&entry.map_err(io_error("read", path))?.path())?;
    }
    Ok(bytes)
}

fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}
