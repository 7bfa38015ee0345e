//! Disk size and free space.

use std::io;
use std::path::Path;

use crate::disk_activity;
use crate::simulation;
use crate::store::durable_fs::io_error;
use crate::store::error::{Result, StoreError};

/// Free space that checkpoints and snapshots leave to the log.
pub const RESERVED_LOG_BYTES: u64 = 16 << 20;
/// On a small disk, they leave its size divided by this, so that they still work when a node rejects all writes.
const RESERVED_LOG_DIVISOR: u64 = 32;
/// Above this much free space, a disk is not short of it, however large it is.
const AMPLE_BYTES: u64 = 4 << 30;
/// The size and free space of a simulated disk. Using the real free space would make simulations nondeterministic.
const SIMULATED_BYTES: u64 = 1 << 40;

/// The size and free space of a disk. All fields are 0 if the file system does not report them.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskSpace {
    /// The free space.
    pub free_bytes: u64,
    /// The total size.
    pub total_bytes: u64,
    /// The number of free inodes.
    pub free_files: u64,
    /// The total number of inodes; 0 if unlimited.
    pub total_files: u64,
    /// The space used so far by a checkpoint or snapshot in progress.
    pub unfinished_bytes: u64,
}

/// Checks that the disk of a directory has space for this many bytes, and then still some for the log.
///
/// # Errors
/// If it hasn't, or can't be inspected.
pub fn check_space(path: &Path, bytes: u64) -> Result<()> {
    let space = DiskSpace::of(path).map_err(io_error("inspect", path))?;
    let reserved = RESERVED_LOG_BYTES.min(space.total_bytes / RESERVED_LOG_DIVISOR);
    let missing = bytes
        .saturating_add(reserved)
        .saturating_sub(space.free_bytes);
    if missing == 0 || space.total_bytes == 0 {
        return Ok(());
    }
    Err(StoreError::NoSpace {
        path: path.to_owned(),
        free: space.free_bytes,
        missing,
    })
}

/// Whether the state of a log index fits beside the one that it replaces. A simulated disk never fills up, so it
/// pretends to lack that space at every second index.
pub(super) fn fits_beside_old_state(path: &Path, bytes: u64, index: u64) -> bool {
    check_space(path, bytes).is_ok() && !(simulation::is_enabled() && index.is_multiple_of(2))
}

impl DiskSpace {
    /// Whether freeing space on a directory's disk matters more than the writes that it costs.
    pub(super) fn is_low(path: &Path) -> bool {
        Self::of(path).is_ok_and(|space| space.free_bytes < AMPLE_BYTES.min(space.total_bytes / 2))
    }

    /// Queries the disk that holds this file or directory.
    ///
    /// # Errors
    /// If the operating system does not report the values.
    pub fn of(path: &Path) -> io::Result<Self> {
        let _disk = disk_activity::begin();
        if simulation::is_enabled() {
            return Ok(Self {
                free_bytes: SIMULATED_BYTES,
                total_bytes: SIMULATED_BYTES,
                ..Self::default()
            });
        }
        let space = rustix::fs::statvfs(path)?;
        Ok(Self {
            free_bytes: space.f_bavail.saturating_mul(space.f_frsize),
            total_bytes: space.f_blocks.saturating_mul(space.f_frsize),
            free_files: space.f_favail,
            total_files: space.f_files,
            unfinished_bytes: 0,
        })
    }
}
