//! A partially received snapshot from a peer.

use std::path::PathBuf;

use crate::disk_activity;

/// The part of a snapshot received so far. If the connection breaks, the next one resumes from here.
pub struct PartialSnapshot {
    /// Distinguishes this snapshot from others.
    pub file_id: u64,
    /// The path of the file.
    pub path: PathBuf,
    /// The number of bytes received.
    pub held_bytes: u64,
}

impl Drop for PartialSnapshot {
    fn drop(&mut self) {
        let _disk = disk_activity::begin();
        // The file no longer exists if it was moved into place.
        let _ = std::fs::remove_file(&self.path);
    }
}
