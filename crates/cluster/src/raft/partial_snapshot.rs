//! A partially received snapshot from a peer.

use std::path::PathBuf;
use std::sync::Arc;

use futures::future::{BoxFuture, Shared};
use tonic::Status;

use crate::disk_activity;
use crate::store::StagedSnapshot;

/// Fetches a received snapshot's blobs. It advances only while a transfer awaits it, and ends when it is dropped.
pub type SharedStaging = Shared<BoxFuture<'static, Result<Arc<StagedSnapshot>, Status>>>;

/// The part of a snapshot received so far. If the connection breaks, the next one resumes from here.
#[derive(Default)]
pub struct PartialSnapshot {
    /// The last log entry in it.
    pub index: u64,
    /// Distinguishes this snapshot from others.
    pub file_id: u64,
    /// The path of the file.
    pub path: PathBuf,
    /// The number of bytes received.
    pub held_bytes: u64,
    /// Set once the file is complete.
    pub staging: Option<SharedStaging>,
}

impl Drop for PartialSnapshot {
    fn drop(&mut self) {
        let _disk = disk_activity::begin();
        // The file no longer exists if it was moved into place.
        let _ = std::fs::remove_file(&self.path);
    }
}
