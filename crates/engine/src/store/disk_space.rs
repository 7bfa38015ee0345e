//! Disk size and free space.

use std::io;
use std::path::Path;

use crate::disk_activity;
use crate::simulation;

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

impl DiskSpace {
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
