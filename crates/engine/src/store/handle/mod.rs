//! The store handle used by higher layers.

mod inner;
mod pacing;
mod replacement;
mod snapshots;
mod space;
mod staging;
mod state_lock;
mod writer;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::thread::JoinHandle;

use parking_lot::{Condvar, Mutex};
use tokio::sync::watch;

use crate::simulation;
use crate::store::blobs::directory::BlobDirectory;
use crate::store::disk_space::DiskSpace;
use crate::store::durable_fs::{self, io_error};
use crate::store::error::{Result, StoreError};
use crate::store::memtable::state::StoreState;
use crate::store::options::{StoreMetrics, StoreOptions};
use crate::store::recovery::{self, Paths};
use crate::store::snapshot::export::SnapshotExport;
use crate::store::snapshot::file::{
    SnapshotFile, TEMP_EXTENSION, list_snapshots, remove_unfinished,
};
use crate::store::view::View;
use inner::{CheckpointProgress, PROGRESS_SCALE, Signal, WriterState};
use state_lock::StateLock;

pub(in crate::store) use inner::StoreInner;
pub use replacement::ReloadFrom;
pub use space::SpaceEstimate;
pub use staging::{StagedSnapshot, Staging};
pub use state_lock::{LockStats, StoreGuard};

/// The store is full when changes use this many times `memtable_bytes`.
const CAPACITY_FACTOR: usize = 2;
/// On a small disk, a checkpoint is due once changes reach the disk size divided by this, because a checkpoint needs
/// several times their size.
const DISK_TO_MEMTABLE_RATIO: u64 = 32;
/// The minimum size of changes that makes a checkpoint due on a small disk.
const MIN_MEMTABLE_BYTES: usize = 2 << 20;
/// The store counts as failed after this many consecutive I/O errors in sled.
const MAX_IO_FAILURES: u32 = 3;

/// The store over a checkpoint: a shared handle, cheap to clone.
///
/// One thread applies log entries; any number of threads read. Dropping the last handle stops the
/// checkpoint's threads without a last checkpoint: the log has all of its entries.
#[derive(Clone, Debug)]
pub struct Store {
    pub(in crate::store) inner: Arc<StoreInner>,
    _thread: Arc<CheckpointThread>,
}

impl Store {
    /// Opens the store under a directory, and creates missing files.
    ///
    /// Afterwards, the log has to be replayed from the position in the header.
    ///
    /// # Errors
    /// If files can't be read or written, or the checkpoint and all snapshots are corrupt.
    pub fn open(dir: &Path, mut options: StoreOptions) -> Result<Self> {
        durable_fs::create_dir(dir)?;
        let disk_bytes = DiskSpace::of(dir)
            .map_err(io_error("inspect", dir))?
            .total_bytes;
        let most = usize::try_from(disk_bytes / DISK_TO_MEMTABLE_RATIO).unwrap_or(usize::MAX);
        if disk_bytes > 0 {
            let most = most.max(MIN_MEMTABLE_BYTES);
            options.memtable_bytes = options.memtable_bytes.min(most);
        }
        let paths = Paths::new(dir);
        let blobs = BlobDirectory::open(dir)?;
        durable_fs::create_dir(&paths.snapshots)?;
        remove_unfinished(&paths.snapshots)?;
        let (disk, sizes) = recovery::open_checkpoint(&paths, &blobs, &options.report)?;
        let disk = Arc::new(disk);
        let mut state = StoreState::new(disk.clone(), sizes, 0, options.known_version)?;
        let snapshots = list_snapshots(&paths.snapshots)?;
        state.last_snapshot_bytes = snapshots.iter().map(|snapshot| snapshot.bytes).sum();
        let progress = CheckpointProgress {
            index: state.header().position.index,
            disk_bytes: disk.size()?,
            ..CheckpointProgress::default()
        };
        let inner = Arc::new(StoreInner {
            paths,
            blobs,
            options,
            snapshots: Mutex::new(()),
            snapshots_wanted: AtomicUsize::new(0),
            writer: Mutex::new(WriterState {
                epoch: 0,
                header: state.header().clone(),
                disk: Some(disk),
                published: false,
                timetable: pacing::DurationEstimator::default(),
            }),
            state: StateLock::new(state),
            is_suspended: AtomicBool::default(),
            job: Mutex::new(None),
            wake: Condvar::new(),
            is_hurried: AtomicBool::default(),
            awaited_index: AtomicU64::default(),
            signal: watch::channel(Signal::default()).0,
            progress: watch::channel(progress).0,
        });
        let join = writer::start(&inner).map_err(io_error("start a thread for", dir))?;
        let thread = CheckpointThread {
            inner: inner.clone(),
            join,
        };
        Ok(Self {
            inner,
            _thread: Arc::new(thread),
        })
    }

    /// Locks the state. Release the lock quickly, and call no other method of the store while holding it.
    pub fn lock(&self) -> StoreGuard<'_> {
        self.inner.state.lock()
    }

    /// The state's cluster version, including every entry whose outcome was reported. Takes no lock.
    pub fn version(&self) -> u32 {
        self.inner.state.published.version()
    }

    /// The index of the last applied entry. Takes no lock.
    pub fn applied_index(&self) -> u64 {
        self.inner.state.published.applied_index()
    }

    /// Whether any queue has an ordering key. Takes no lock.
    pub fn has_ordered_queues(&self) -> bool {
        self.inner.state.published.has_ordered_queues()
    }

    /// The use of the state's lock since the previous call, for tests. Doesn't affect [`Self::lock_metrics`].
    pub fn take_lock_stats(&self) -> LockStats {
        self.inner.state.take_stats()
    }

    /// The acquisitions of the state's lock since the store opened, and its longest hold in the last 10 to 20 seconds.
    pub fn lock_metrics(&self) -> LockStats {
        self.inner.state.metrics()
    }

    /// False if no call or worker stream waits for a change of the state. Never waits for the lock.
    pub fn may_have_waiters(&self) -> bool {
        let state = self.inner.state.try_lock();
        state.is_none_or(|mut state| state.has_waiters())
    }

    /// Starts a checkpoint if one is due. Cheap; call it after each log entry.
    pub fn freeze_if_due(&self) -> bool {
        self.inner.freeze_if_due()
    }

    /// Whether the next log entry may be applied now.
    ///
    /// While a checkpoint is being written, the capacity for further changes grows with its progress. If the disk is
    /// slower than the changes, each entry therefore waits briefly, instead of all entries stalling until the
    /// checkpoint ends.
    pub fn has_capacity(&self) -> bool {
        let most = self.capacity_bytes();
        let written = {
            let progress = self.inner.progress.borrow();
            // A failing checkpoint makes no progress, so the capacity is not tied to it.
            progress.error.is_none().then_some(progress.written)
        };
        let state = &self.inner.state.published;
        let limit = match written {
            Some(written) if state.is_frozen() => {
                let at_once = self.inner.options.memtable_bytes / 2;
                at_once + (most - at_once) / PROGRESS_SCALE * written
            }
            _ => most,
        };
        state.active_bytes() < limit
    }

    /// Whether changes have reached their memory limit.
    pub fn is_full(&self) -> bool {
        self.inner.state.published.active_bytes() >= self.capacity_bytes()
    }

    /// The bytes of changes queued behind the running checkpoint, if log entries are also waiting for it.
    pub fn backpressure_bytes(&self) -> Option<usize> {
        // Entries wait in many short intervals, between which there is capacity.
        let waits = self.inner.is_hurried.load(Ordering::Relaxed) || !self.has_capacity();
        let state = &self.inner.state.published;
        (waits && state.is_frozen()).then(|| state.active_bytes())
    }

    fn capacity_bytes(&self) -> usize {
        self.inner
            .options
            .memtable_bytes
            .saturating_mul(CAPACITY_FACTOR)
    }

    /// The disk space that the store needs, and could free.
    pub fn estimate_space(&self) -> SpaceEstimate {
        self.inner.estimate_space()
    }

    /// Whether snapshots may refer to payload segments.
    pub fn shares_payloads(&self) -> bool {
        self.inner.blobs.bytes() > 0 && crate::version::SHARED_PAYLOADS.is_in(self.version())
    }

    /// The directory of the store's files.
    pub fn directory(&self) -> &Path {
        &self.inner.paths.directory
    }

    /// The space that unfinished files already use, out of what the next checkpoint and snapshot need.
    pub fn temp_file_bytes(&self) -> u64 {
        self.inner.temp_file_bytes()
    }

    /// Waits until the next log entry may be applied, so that memory stays bounded.
    pub async fn wait_for_capacity(&self) {
        if !simulation::is_enabled() && self.has_capacity() {
            return;
        }
        if simulation::is_enabled() && self.inner.state.published.is_frozen() {
            // A simulation writes too little to fill the memtable, so it counts as full behind a hung checkpoint.
            simulation::wait_for_disk().await;
        }
        let mut progress = self.inner.progress.subscribe();
        loop {
            progress.borrow_and_update();
            self.freeze_if_due();
            if self.has_capacity() {
                return;
            }
            self.inner.is_hurried.store(true, Ordering::Relaxed);
            if progress.changed().await.is_err() {
                return;
            }
        }
    }

    /// Waits until all log entries applied so far are in the checkpoint.
    ///
    /// # Errors
    /// If a write attempt fails. Retries continue in the background.
    pub async fn checkpoint_now(&self) -> Result<()> {
        let mut progress = self.inner.progress.subscribe();
        let failures = progress.borrow().failures;
        let index = self.applied_index();
        self.inner.awaited_index.fetch_max(index, Ordering::Relaxed);
        loop {
            let (done, failed) = {
                let now = progress.borrow_and_update();
                let failed = (now.failures > failures)
                    .then(|| now.error.clone())
                    .flatten();
                // Index 0 means either the first log entry or none; `is_flushed` distinguishes the two.
                let done = now.index >= index && (now.index > 0 || self.inner.is_flushed());
                (done, failed)
            };
            self.check_not_suspended()?;
            if done {
                return Ok(());
            }
            if let Some(error) = failed {
                return Err(StoreError::Checkpoint(error));
            }
            self.inner.freeze();
            if progress.changed().await.is_err() {
                return Err(StoreError::Checkpoint("the store is closed".to_owned()));
            }
        }
    }

    /// Waits until the log has synced all entries applied so far. No checkpoint can be written before that.
    ///
    /// # Errors
    /// If the log is closed.
    pub async fn wait_until_durable(&self) -> Result<()> {
        let Some(mut durable) = self.inner.options.durable_index.clone() else {
            return Ok(());
        };
        loop {
            let index = self.applied_index();
            // After a peer's snapshot, the checkpoint is ahead of the log until the next entry arrives.
            if self.checkpoint_index().max(*durable.borrow_and_update()) >= index {
                return Ok(());
            }
            let closed = |_| StoreError::Checkpoint("the log is closed".to_owned());
            durable.changed().await.map_err(closed)?;
        }
    }

    /// The error of the last attempt to write a checkpoint; `None` if it succeeded.
    pub fn checkpoint_error(&self) -> Option<String> {
        self.inner.progress.borrow().error.clone()
    }

    /// The error that prevents checkpoints until the store is reopened, if any.
    pub fn fatal_error(&self) -> Option<String> {
        let progress = self.inner.progress.borrow();
        let error = progress.error.as_ref();
        error
            .filter(|_| progress.refusals >= MAX_IO_FAILURES)
            .cloned()
    }

    /// The corruption that any reader or writer found in the checkpoint, if any. The node must then stop.
    pub fn corruption(&self) -> Option<StoreError> {
        self.inner.state.lock().check_not_corrupt().err()
    }

    /// If the error reports corruption, stops further reads, and makes the next start rebuild the checkpoint.
    pub fn record_error(&self, error: &StoreError) {
        if let Ok(disk) = self.inner.state.lock().disk() {
            disk.record_error(error);
        }
    }

    /// The last log index in the checkpoint.
    pub fn checkpoint_index(&self) -> u64 {
        self.inner.progress.borrow().index
    }

    /// The size of the payload segments.
    pub fn segment_bytes(&self) -> u64 {
        self.inner.blobs.bytes()
    }

    /// Metrics for operators.
    pub fn metrics(&self) -> StoreMetrics {
        let (memtable_bytes, memtable_tasks) = {
            let state = self.inner.state.lock();
            (state.active_bytes(), state.active_tasks())
        };
        let checkpoint_running = self.inner.job.lock().is_some();
        let progress = self.inner.progress.borrow();
        StoreMetrics {
            memtable_bytes,
            memtable_tasks,
            checkpoint_running,
            checkpoint_index: progress.index,
            checkpoints: progress.checkpoints,
            checkpoint_duration: progress.duration,
            checkpoint_failures: progress.failures,
            checkpoint_disk_bytes: progress.disk_bytes + self.inner.blobs.bytes(),
        }
    }

    /// A path for a snapshot that is being received. The next start removes it if it is unfinished.
    pub fn incoming_snapshot_path(&self, number: u64) -> PathBuf {
        let name = format!("incoming-{number}.{TEMP_EXTENSION}");
        self.inner.paths.snapshots.join(name)
    }

    /// The newest snapshot file.
    ///
    /// # Errors
    /// If the directory can't be read.
    pub fn newest_snapshot(&self) -> Result<Option<SnapshotFile>> {
        Ok(list_snapshots(&self.inner.paths.snapshots)?
            .into_iter()
            .next())
    }

    /// Writes the last finished checkpoint as a snapshot file, and removes older ones and unused blobs. Blocks.
    ///
    /// With `fresh`, or if nothing was ever written, a checkpoint is taken first.
    ///
    /// # Errors
    /// If files can't be read or written, or another snapshot is installed meanwhile.
    pub fn write_snapshot(&self, fresh: bool) -> Result<SnapshotFile> {
        let _one = self.inner.lock_snapshots();
        self.write_snapshot_locked(fresh)
    }

    fn write_snapshot_locked(&self, fresh: bool) -> Result<SnapshotFile> {
        self.check_not_suspended()?;
        let (released, estimate) = {
            let state = self.lock();
            (state.released_blob_bytes, state.snapshot_bytes())
        };
        if fresh || self.checkpoint_index() == 0 {
            futures::executor::block_on(self.checkpoint_now())?;
        }
        let snapshot = self.inner.write_snapshot()?;
        let mut state = self.lock();
        if fresh {
            state.released_blob_bytes -= released;
            state.last_snapshot_bytes = estimate;
        }
        Ok(snapshot)
    }

    /// Opens one of the store's snapshots for a backup or a peer.
    ///
    /// # Errors
    /// If the file is corrupt, or a newer snapshot has replaced it.
    pub fn export_snapshot(&self, path: &Path) -> Result<SnapshotExport> {
        SnapshotExport::open(path, &self.inner.blobs)
    }

    /// Writes a snapshot of all applied entries, and opens it. Blocks.
    ///
    /// # Errors
    /// As [`Self::write_snapshot`].
    pub fn export_state(&self) -> Result<SnapshotExport> {
        let _one = self.inner.lock_snapshots();
        self.export_snapshot(&self.write_snapshot_locked(true)?.path)
    }
}

/// The checkpoint's thread; it ends with the last handle.
#[derive(Debug)]
struct CheckpointThread {
    inner: Arc<StoreInner>,
    join: Option<JoinHandle<()>>,
}

impl Drop for CheckpointThread {
    fn drop(&mut self) {
        self.inner.signal.send_modify(|signal| signal.stop = true);
        {
            // While this lock is held, the thread is either already waiting, or will see the flag before it waits.
            let _job = self.inner.job.lock();
            self.inner.wake.notify_all();
        }
        if self
            .join
            .take()
            .is_some_and(|thread| thread.join().is_err())
        {
            tracing::error!("the checkpoint thread panicked");
        }
    }
}
