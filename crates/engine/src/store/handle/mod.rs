//! The handle that the layers above hold.

mod exchange;
mod open_store;
mod timetable;
mod writer;

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::thread::JoinHandle;

use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::watch;

use crate::store::checkpoint::frozen::SPARE_TIMES;
use crate::store::error::{Result, StoreError};
use crate::store::files::{self, failed};
use crate::store::memtable::state::StoreState;
use crate::store::options::{StoreMetrics, StoreOptions};
use crate::store::recovery::{self, Paths};
use crate::store::snapshot::file::{SnapshotFile, UNFINISHED, list_snapshots};
use crate::store::space::Space;
use crate::store::view::View;
use open_store::{CheckpointProgress, Signal, WHOLE, Writer};

pub(in crate::store) use open_store::OpenStore;

/// Changes may take this many times `memtable_bytes` before the store has no room.
const ROOM_TIMES: usize = 2;
/// On a small disk, a checkpoint is due once changes take its size divided by this: a checkpoint needs several times their size.
const MEMTABLE_SHARE: u64 = 32;
/// The fewest bytes of changes that make a checkpoint due on a small disk.
const LEAST_MEMTABLE_BYTES: usize = 16 << 20;
/// The store is broken after this many I/O errors of sled in a row.
const MOST_REFUSALS: u32 = 3;

/// The store over a checkpoint: a shared handle, cheap to clone.
///
/// One thread applies log entries; any number of threads read. Dropping the last handle stops the
/// checkpoint's threads without a last checkpoint: the log has all of its entries.
#[derive(Clone, Debug)]
pub struct Store {
    pub(in crate::store) inner: Arc<OpenStore>,
    _thread: Arc<CheckpointThread>,
}

/// The locked state, which implements [`View`] and [`crate::store::Changes`].
pub type StoreGuard<'a> = MutexGuard<'a, StoreState>;

impl Store {
    /// Opens the store under a directory, and creates missing files.
    ///
    /// Afterwards, the log has to be replayed from the position in the header.
    ///
    /// # Errors
    /// If files can't be read or written, or the checkpoint and all snapshots are damaged.
    pub fn open(dir: &Path, mut options: StoreOptions) -> Result<Self> {
        files::create_dir(dir)?;
        let disk_bytes = Space::of(dir).map_err(failed("look at", dir))?.total_bytes;
        let most = usize::try_from(disk_bytes / MEMTABLE_SHARE).unwrap_or(usize::MAX);
        if disk_bytes > 0 {
            let most = most.max(LEAST_MEMTABLE_BYTES);
            options.memtable_bytes = options.memtable_bytes.min(most);
        }
        let paths = Paths::new(dir);
        let (disk, history) = recovery::open_checkpoint(&paths, &options.report)?;
        let disk = Arc::new(disk);
        let state = StoreState::new(disk.clone(), history, 0, options.known_version)?;
        let progress = CheckpointProgress {
            index: state.header().position.index,
            disk_bytes: disk.size()?,
            ..CheckpointProgress::default()
        };
        let inner = Arc::new(OpenStore {
            paths,
            options,
            snapshots: Mutex::new(()),
            snapshots_wanted: AtomicUsize::new(0),
            writer: Mutex::new(Writer {
                epoch: 0,
                header: state.header().clone(),
                disk: Some(disk),
                published: false,
                timetable: timetable::Timetable::default(),
            }),
            state: Mutex::new(state),
            job: Mutex::new(None),
            wake: Condvar::new(),
            is_hurried: AtomicBool::default(),
            awaited_index: AtomicU64::default(),
            signal: watch::channel(Signal::default()).0,
            progress: watch::channel(progress).0,
        });
        let join = writer::start(&inner).map_err(failed("start a thread for", dir))?;
        let thread = CheckpointThread {
            inner: inner.clone(),
            join,
        };
        Ok(Self {
            inner,
            _thread: Arc::new(thread),
        })
    }

    /// Locks the state. Release it soon, and call no other method of the store before.
    pub fn lock(&self) -> StoreGuard<'_> {
        self.inner.state.lock()
    }

    /// Starts a checkpoint if one is due. Cheap; call it after each log entry.
    pub fn freeze_if_due(&self) -> bool {
        self.inner.freeze_if_due()
    }

    /// Whether the next log entry may be applied now.
    ///
    /// While a checkpoint is written, the room for further changes grows with what is written of it. So if the disk is slower
    /// than the changes, each entry waits a little, instead of all of them until the end of the checkpoint.
    pub fn room(&self) -> bool {
        let most = self.most_bytes();
        let written = {
            let progress = self.inner.progress.borrow();
            // What can't be written for now grows no room.
            progress.error.is_none().then_some(progress.written)
        };
        let state = self.inner.state.lock();
        let limit = match written {
            Some(written) if state.is_frozen() => {
                let at_once = self.inner.options.memtable_bytes / 2;
                at_once + (most - at_once) / WHOLE * written
            }
            _ => most,
        };
        state.active_bytes() < limit
    }

    /// Whether changes take as much memory as they may.
    pub fn is_full(&self) -> bool {
        self.inner.state.lock().active_bytes() >= self.most_bytes()
    }

    /// How many bytes of changes wait for the checkpoint under way, if log entries have to wait for it, too.
    pub fn held_up_bytes(&self) -> Option<usize> {
        // They wait in many short moments, between which there is room.
        let waits = self.inner.is_hurried.load(Ordering::Relaxed) || !self.room();
        let state = self.inner.state.lock();
        (waits && state.is_frozen()).then(|| state.active_bytes())
    }

    fn most_bytes(&self) -> usize {
        self.inner.options.memtable_bytes.saturating_mul(ROOM_TIMES)
    }

    /// About how many bytes the next snapshot takes.
    pub fn snapshot_bytes(&self) -> u64 {
        self.inner.state.lock().held_bytes
    }

    /// Where its files are.
    pub fn directory(&self) -> &Path {
        &self.inner.paths.directory
    }

    /// What unfinished files take of the room for the next checkpoint and snapshot.
    pub fn unfinished_bytes(&self) -> u64 {
        let paths = &self.inner.paths;
        let snapshots = fs::read_dir(&paths.snapshots).into_iter().flatten();
        let snapshots = snapshots.filter_map(|entry| Some(entry.ok()?.path()));
        let unfinished = snapshots.filter(|path| path.extension() == Some(OsStr::new(UNFINISHED)));
        unfinished
            .chain([paths.redo_tmp.clone(), paths.redo.clone()])
            .filter_map(|path| Some(fs::metadata(path).ok()?.len()))
            .sum()
    }

    /// About how much free space a checkpoint of all changes needs.
    pub fn checkpoint_bytes(&self) -> u64 {
        let active = self.inner.state.lock().active_bytes() as u64;
        let frozen = self.inner.job.lock().as_ref().map_or(0, |job| job.bytes);
        (active + frozen) * (SPARE_TIMES + 1) + writer::SPARE_BYTES
    }

    /// Waits until the next log entry may be applied, so that memory stays bounded.
    pub async fn wait_for_room(&self) {
        let mut progress = self.inner.progress.subscribe();
        loop {
            progress.borrow_and_update();
            self.freeze_if_due();
            if self.room() {
                return;
            }
            self.inner.is_hurried.store(true, Ordering::Relaxed);
            if progress.changed().await.is_err() {
                return;
            }
        }
    }

    /// Waits until all log entries that are applied now are in the checkpoint.
    ///
    /// # Errors
    /// If an attempt to write it fails. Further ones are made in the background.
    pub async fn checkpoint_now(&self) -> Result<()> {
        let mut progress = self.inner.progress.subscribe();
        let failures = progress.borrow().failures;
        let index = self.inner.state.lock().header().position.index;
        self.inner.awaited_index.fetch_max(index, Ordering::Relaxed);
        loop {
            let (done, failed) = {
                let now = progress.borrow_and_update();
                let failed = (now.failures > failures)
                    .then(|| now.error.clone())
                    .flatten();
                // Index 0 means the first log entry or none: `is_settled` tells which.
                let done = now.index >= index && (now.index > 0 || self.inner.is_settled());
                (done, failed)
            };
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

    /// Waits until the log has synced all entries that are applied now: before that, no checkpoint can be written.
    ///
    /// # Errors
    /// If the log is closed.
    pub async fn until_durable(&self) -> Result<()> {
        let Some(mut durable) = self.inner.options.durable_index.clone() else {
            return Ok(());
        };
        loop {
            let index = self.inner.state.lock().header().position.index;
            if *durable.borrow_and_update() >= index {
                return Ok(());
            }
            let closed = |_| StoreError::Checkpoint("the log is closed".to_owned());
            durable.changed().await.map_err(closed)?;
        }
    }

    /// Why the last attempt to write a checkpoint failed; none if it didn't.
    pub fn health(&self) -> Option<String> {
        self.inner.progress.borrow().error.clone()
    }

    /// Why no checkpoint can be written until the store is opened again; none if one can.
    pub fn broken(&self) -> Option<String> {
        let progress = self.inner.progress.borrow();
        let error = progress.error.as_ref();
        error
            .filter(|_| progress.refusals >= MOST_REFUSALS)
            .cloned()
    }

    /// The corruption that was found in the checkpoint, by any reader or writer; none if none was. The node must stop.
    pub fn corruption(&self) -> Option<StoreError> {
        self.inner.state.lock().check_sound().err()
    }

    /// If the error reports corruption, stops further reads, and makes the next start rebuild the checkpoint.
    pub fn note_error(&self, error: &StoreError) {
        if let Ok(disk) = self.inner.state.lock().disk() {
            disk.note_error(error);
        }
    }

    /// The last log index in the checkpoint.
    pub fn checkpoint_index(&self) -> u64 {
        self.inner.progress.borrow().index
    }

    /// Numbers for operators.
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
            checkpoint_disk_bytes: progress.disk_bytes,
        }
    }

    /// A path for a snapshot that is being received. The next start removes it if it is unfinished.
    pub fn incoming_snapshot(&self, number: u64) -> PathBuf {
        let name = format!("incoming-{number}.{UNFINISHED}");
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

    /// Writes the last finished checkpoint as a snapshot file and removes older ones. Blocks.
    ///
    /// With `fresh`, or if nothing was ever written, a checkpoint is taken first.
    ///
    /// # Errors
    /// If files can't be read or written, or another snapshot is installed meanwhile.
    pub fn write_snapshot(&self, fresh: bool) -> Result<SnapshotFile> {
        let _one = self.inner.lock_snapshots();
        if fresh || self.checkpoint_index() == 0 {
            futures::executor::block_on(self.checkpoint_now())?;
        }
        self.inner.write_snapshot()
    }

    /// Replaces the whole state by a snapshot file, which moves into the snapshot directory. Blocks.
    ///
    /// Nothing may be applied meanwhile. A damaged file changes nothing.
    ///
    /// # Errors
    /// If the file is damaged, or files can't be read or written. After an error halfway, the store
    /// can't be read any more, and is rebuilt when it is opened again.
    pub fn install_snapshot(&self, path: &Path) -> Result<SnapshotFile> {
        let _one = self.inner.lock_snapshots();
        self.inner.install_snapshot(path)
    }
}

/// The checkpoint's thread; it ends with the last handle.
#[derive(Debug)]
struct CheckpointThread {
    inner: Arc<OpenStore>,
    join: Option<JoinHandle<()>>,
}

impl Drop for CheckpointThread {
    fn drop(&mut self) {
        self.inner.signal.send_modify(|signal| signal.stop = true);
        {
            // While this lock is held, the thread either waits, or will see the flag before it waits.
            let _job = self.inner.job.lock();
            self.inner.wake.notify_all();
        }
        if self
            .join
            .take()
            .is_some_and(|thread| thread.join().is_err())
        {
            tracing::error!("the checkpoint's thread panicked");
        }
    }
}
