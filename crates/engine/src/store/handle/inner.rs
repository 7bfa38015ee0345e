//! The state of an open store, shared by its handles and the checkpoint thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::watch;

use super::pacing::DurationEstimator;
use super::state_lock::StateLock;
use crate::store::blobs::directory::BlobDirectory;
use crate::store::checkpoint::database::Checkpoint;
use crate::store::checkpoint::frozen::FrozenMemtable;
use crate::store::error::{Result, StoreError};
use crate::store::options::StoreOptions;
use crate::store::recovery::Paths;
use crate::store::rows::Header;

/// Shared by all handles and the checkpoint thread. Acquire multiple locks in the order of these fields.
#[derive(Debug)]
pub struct StoreInner {
    pub paths: Paths,
    pub blobs: Arc<BlobDirectory>,
    pub options: StoreOptions,
    /// Held while a snapshot is written or installed.
    pub snapshots: Mutex<()>,
    /// The number of threads waiting for `snapshots`. A scrub yields to them.
    pub snapshots_wanted: AtomicUsize,
    /// Held while the checkpoint is modified.
    pub writer: Mutex<WriterState>,
    pub state: StateLock,
    /// Whether the state is half applied or behind, and must not be served.
    pub is_suspended: AtomicBool,
    /// The frozen changes that wait for the checkpoint's thread.
    pub job: Mutex<Option<Arc<FrozenMemtable>>>,
    pub wake: Condvar,
    /// Whether new changes have had to wait for the checkpoint.
    pub is_hurried: AtomicBool,
    /// The highest log index for which a caller has awaited a checkpoint.
    pub awaited_index: AtomicU64,
    pub signal: watch::Sender<Signal>,
    pub progress: watch::Sender<CheckpointProgress>,
}

impl StoreInner {
    pub fn lock_snapshots(&self) -> MutexGuard<'_, ()> {
        self.snapshots_wanted.fetch_add(1, Ordering::Relaxed);
        let locked = self.snapshots.lock();
        self.snapshots_wanted.fetch_sub(1, Ordering::Relaxed);
        locked
    }
}

/// The checkpoint and its position. Lock this to modify the checkpoint.
#[derive(Debug)]
pub struct WriterState {
    /// Frozen changes of another epoch belong to a state that was replaced.
    pub epoch: u64,
    /// The header of the last finished checkpoint.
    pub header: Header,
    pub disk: Option<Arc<Checkpoint>>,
    /// Whether the redo file of the frozen changes has its final name: the changes may then be half written.
    pub published: bool,
    pub timetable: DurationEstimator,
}

impl WriterState {
    pub fn disk(&self) -> Result<Arc<Checkpoint>> {
        self.disk.clone().ok_or(StoreError::Suspended)
    }
}

/// Interrupts the checkpoint thread's waits.
#[derive(Clone, Copy, Debug, Default)]
pub struct Signal {
    /// The store is closing.
    pub stop: bool,
    /// How often the state was replaced.
    pub epoch: u64,
}

/// The progress of checkpoints.
#[derive(Clone, Debug, Default)]
pub struct CheckpointProgress {
    /// The last log index in the checkpoint.
    pub index: u64,
    pub checkpoints: u64,
    pub failures: u64,
    pub duration: Duration,
    pub disk_bytes: u64,
    pub has_failed_compaction: bool,
    /// Why the last attempt failed, if it did.
    pub error: Option<String>,
    /// The number of consecutive attempts that failed with an I/O error in sled; the maximum if sled could not be
    /// reopened.
    pub refusals: u32,
    /// The fraction of the running checkpoint that has been written to sled, out of [`PROGRESS_SCALE`].
    pub written: usize,
}

/// The value of [`CheckpointProgress::written`] for a complete checkpoint.
pub const PROGRESS_SCALE: usize = 1024;
