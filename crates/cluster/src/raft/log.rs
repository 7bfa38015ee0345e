//! The Raft log: the write-ahead log of the whole state, behind openraft's storage traits.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use corndogs_log::{JobSender, Log, LogOptions, LogRecord, OnSynced, SegmentWriter, WriteStats};
use futures::Stream;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::type_config::alias::SnapshotMetaOf;
use openraft::{OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use super::codec::{StoredPayload, from_stored_id, from_stored_vote, to_stored_id, to_stored_vote};
use super::install_marker;
use super::simulated_disk;
use super::space_reserve::SpaceReserve;
use super::sync_marker::{self, SyncMarker};
use super::sync_times::SyncTimes;
use super::types::{Commands, Entry, LogId, Payload, TypeConfig, Vote};
use crate::disk_activity;
use crate::store::stats::Histogram;
use crate::{clock, io_throttle, simulation};

/// The log's size settings. Only whole files are purged. The in-memory cache serves replication and the state machine.
const SIZES: LogOptions = LogOptions {
    file_bytes: 8 << 20,
    fill_bytes: 256 << 10,
    cache_bytes: 8 << 20,
};
/// The size settings for simulations, whose logs are short.
const SIMULATED_SIZES: LogOptions = LogOptions {
    file_bytes: 32 << 10,
    fill_bytes: 4 << 10,
    cache_bytes: 32 << 10,
};
/// The maximum number of bytes in one read. An entry may take several MiB, so limiting the entry count is not enough.
const MAX_READ_BYTES: usize = 4 << 20;
/// openraft reads 1,024 entries ahead of the state machine, whatever their size. To bound their memory, entries above
/// this size are read only when they are applied.
const MAX_READ_AHEAD_ENTRY_BYTES: usize = 16 << 10;
/// How often an append checks whether the disk has caught up.
const BACKLOG_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The sync marker: a file next to the log that records how far the log was synced.
pub(super) const SYNC_MARKER_FILE: &str = "log-synced";

/// The error message for every write after a failed one.
const STOPPED_MESSAGE: &str = "log writes have stopped: the disk is full or failing";

/// Raft's callback for an append. After a failed write, the log drops pending callbacks without calling them. This
/// wrapper reports an error when it is dropped; otherwise Raft would wait indefinitely.
struct AppendCallback(Option<IOFlushed<TypeConfig>>);

impl AppendCallback {
    fn complete(mut self, result: Result<(), io::Error>) {
        if let Some(callback) = self.0.take() {
            callback.io_completed(result);
        }
    }
}

impl Drop for AppendCallback {
    fn drop(&mut self) {
        if let Some(callback) = self.0.take() {
            callback.io_completed(Err(io::Error::other(STOPPED_MESSAGE)));
        }
    }
}

/// A handle to the log; clones share it.
#[derive(Clone)]
pub struct LogStore {
    pub(super) log: Arc<Mutex<Log>>,
    durable: Arc<watch::Sender<u64>>,
    synced: Arc<SyncMarker>,
    times: Arc<SyncTimes>,
    sync_histogram: OnceLock<metrics::Histogram>,
    pub(super) dir: PathBuf,
    /// The directory's device and inode.
    place: Option<(u64, u64)>,
    /// The last entry that the running incremental purge must remove.
    pub(super) purge_to: Arc<Mutex<Option<LogId>>>,
    /// The outline of the entries that this process has purged; see `log_conflict`.
    pub(super) purged_outline: Arc<Mutex<Vec<LogId>>>,
    spare: Arc<SpaceReserve>,
    /// Whether the disk is too full to accept entries from a leader.
    is_full: Arc<AtomicBool>,
}

/// Log statistics.
pub struct LogStats {
    /// The number of syncs since startup.
    pub syncs: u64,
    /// Bytes on disk.
    pub disk_bytes: u64,
    /// The bytes written since startup.
    pub written_bytes: u64,
}

impl LogStore {
    /// Opens the log in `dir`, or creates it.
    ///
    /// # Errors
    /// If the directory can't be used, or the log in it is corrupt. A torn tail is discarded, since it was never
    /// acknowledged.
    pub fn open(dir: &Path) -> Result<Self, io::Error> {
        std::fs::create_dir_all(dir)?;
        let spare = SpaceReserve::for_log(dir);
        spare.release_if_full()?;
        let note = dir.with_file_name(SYNC_MARKER_FILE);
        let (sizes, start): (_, fn(SegmentWriter) -> io::Result<JobSender>) =
            match simulation::is_enabled() {
                true => (SIMULATED_SIZES, simulated_disk::start),
                false => (SIZES, corndogs_log::spawn_writer_thread),
            };
        let log =
            Log::open(dir, sync_marker::read(&note)?, sizes, start).map_err(io::Error::other)?;
        let last = log.state().last.map_or(0, |last| last.index);
        let end = log.end();
        Ok(Self {
            log: Arc::new(Mutex::new(log)),
            durable: Arc::new(watch::Sender::new(last)),
            synced: Arc::new(SyncMarker::new(note, end)),
            times: Arc::default(),
            sync_histogram: OnceLock::new(),
            dir: dir.to_owned(),
            place: directory_id(dir),
            purge_to: Arc::default(),
            purged_outline: Arc::default(),
            spare: Arc::new(spare),
            is_full: Arc::default(),
        })
    }

    /// Whether the log's directory is still at its path. Writes to a deleted directory succeed, but are lost.
    pub fn is_in_place(&self) -> bool {
        directory_id(&self.dir) == self.place
    }

    /// The highest index that is synced on this node.
    pub fn durable_index(&self) -> watch::Receiver<u64> {
        self.durable.subscribe()
    }

    /// The first index that is not purged.
    pub fn first_index(&self) -> u64 {
        self.log.lock().state().first_index()
    }

    /// Starts an empty log right after `log_id`, in its term. Blocks until that is durable.
    ///
    /// # Errors
    /// If it can't be written, or the log is not empty.
    pub fn begin_at(self, log_id: LogId) -> Result<(), io::Error> {
        let vote = Vote {
            leader_id: log_id.leader_id,
            committed: false,
        };
        self.log
            .lock()
            .add(LogRecord::Vote(to_stored_vote(&vote)))?;
        let purged = self.write(LogRecord::PurgeUpTo(to_stored_id(log_id)))?;
        // A simulated disk makes no progress while this thread blocks, but finishes its writes when it is closed.
        drop(self);
        purged.blocking_recv().map_err(|_| stopped_error())?
    }

    /// Records durably that a peer's snapshot is about to replace the state: the log may then end before the state.
    ///
    /// # Errors
    /// If the marker can't be written.
    pub fn record_snapshot_install(
        &self,
        snapshot: &SnapshotMetaOf<TypeConfig>,
    ) -> Result<(), io::Error> {
        let index = snapshot.last_log_id.map_or(0, |log_id| log_id.index);
        install_marker::write(&self.dir, index)
    }

    /// The last index in the log, 0 while it is empty.
    pub fn last_index(&self) -> u64 {
        self.log.lock().state().last.map_or(0, |last| last.index)
    }

    /// The writer's progress.
    pub fn write_stats(&self) -> Arc<WriteStats> {
        self.log.lock().write_stats()
    }

    /// Statistics for operators.
    pub fn stats(&self) -> LogStats {
        let log = self.log.lock();
        LogStats {
            syncs: log.syncs(),
            disk_bytes: log.disk_bytes(),
            written_bytes: log.written_bytes(),
        }
    }

    /// Reserves disk space for the next start, and probes whether more is available, which also detects an exhausted
    /// quota. May block.
    ///
    /// # Errors
    /// If the disk or the quota is full.
    pub fn maintain_reserve(&self, disk_bytes: u64) -> Result<(), io::Error> {
        let written_bytes = self.log.lock().written_bytes();
        self.spare.maintain(written_bytes, disk_bytes)
    }

    /// Whether the disk is too full to accept entries from a leader.
    pub fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    /// Sets whether the disk is too full to accept entries from a leader.
    pub fn set_full(&self, is_full: bool) {
        self.is_full.store(is_full, Ordering::Relaxed);
    }

    /// Whether a file can be created beside the log.
    pub fn can_create_files(&self) -> bool {
        self.spare.can_create()
    }

    /// The time that appends took to become durable, over the last one to two minutes.
    pub fn sync_times(&self) -> Histogram {
        self.times.recent(clock::monotonic())
    }

    /// Records how far the log is synced, so that a later start can distinguish corruption from a torn tail. May block.
    ///
    /// # Errors
    /// If the marker can't be written.
    pub fn write_sync_marker(&self) -> Result<(), io::Error> {
        self.synced.write()
    }

    /// Starts writing and syncing a record and all earlier ones. The returned receiver reports completion.
    fn write(&self, record: LogRecord) -> Result<oneshot::Receiver<io::Result<()>>, io::Error> {
        let _disk = disk_activity::begin();
        let (tx, rx) = oneshot::channel();
        let mut log = self.log.lock();
        let (end, synced) = (log.add(record)?, self.synced.clone());
        let waiting: OnSynced = Box::new(move |result| {
            if result.is_ok() {
                synced.advance(end);
            }
            // The caller may have stopped waiting.
            drop(tx.send(result));
        });
        log.flush(Some(waiting))?;
        Ok(rx)
    }

    /// Waits until a record, and all before it, is durable.
    pub(super) async fn sync(&self, record: LogRecord) -> Result<(), io::Error> {
        self.write(record)?.await.map_err(|_| stopped_error())?
    }

    /// Builds the completion callback for an append that ends at byte offset `end` of the log.
    fn append_callback(
        &self,
        last_index: u64,
        end: u64,
        callback: IOFlushed<TypeConfig>,
    ) -> OnSynced {
        let (durable, synced) = (self.durable.clone(), self.synced.clone());
        let (times, asked_at) = (self.times.clone(), clock::monotonic());
        let callback = AppendCallback(Some(callback));
        let new_histogram = || metrics::histogram!("corndogs_log_fsync_seconds");
        let histogram = self.sync_histogram.get_or_init(new_histogram).clone();
        Box::new(move |result| {
            let now = clock::monotonic();
            let took = now.saturating_sub(asked_at);
            times.record(now, took);
            io_throttle::LOG_SYNC_STATS.record(took);
            histogram.record(took.as_secs_f64());
            if result.is_ok() {
                durable.send_replace(last_index);
                synced.advance(end);
            }
            callback.complete(result);
        })
    }

    /// Reads an entry that must be in the log.
    pub(super) fn read_entry(&self, index: u64) -> Result<Entry, io::Error> {
        let entry = self.read(index, index + 1, usize::MAX)?.pop();
        entry.ok_or_else(|| io::Error::other(format!("log entry {index} is missing")))
    }

    fn read(&self, from: u64, to: u64, max_bytes: usize) -> Result<Vec<Entry>, io::Error> {
        let _disk = disk_activity::begin();
        let found = self.log.lock().find(from, to, max_bytes);
        let entries = found.into_iter().map(|found| {
            Ok(Entry {
                log_id: from_stored_id(found.id),
                payload: StoredPayload(found.payload()?).decode()?,
            })
        });
        entries.collect()
    }
}

fn stopped_error() -> io::Error {
    io::Error::other(STOPPED_MESSAGE)
}

/// A range's first index, and the index after its last.
fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let (start, end) = bounds(&range);
        self.read(start, end, usize::MAX)
    }

    /// Only the state machine receives these entries.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = bounds(&range);
        let found = self.log.lock().find(start, end, usize::MAX);
        futures::stream::iter(found.into_iter().map(move |found| {
            if found.bytes() <= MAX_READ_AHEAD_ENTRY_BYTES {
                return self.read_entry(found.id.index);
            }
            Ok(Entry {
                log_id: from_stored_id(found.id),
                payload: Payload::Normal(Commands::deferred()),
            })
        }))
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        self.read(start, end, MAX_READ_BYTES)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.log.lock().state().vote.map(from_stored_vote))
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let log = self.log.lock();
        let state = log.state();
        Ok(LogState {
            last_purged_log_id: state.purged.map(from_stored_id),
            last_log_id: state.last.max(state.purged).map(from_stored_id),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        self.sync(LogRecord::Vote(to_stored_vote(vote))).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        // This is written with the next append, which is soon enough: it only lets a restart apply entries earlier.
        match committed {
            Some(committed) => self.log.lock().commit(to_stored_id(committed)),
            None => Ok(()),
        }
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.log.lock().state().committed.map(from_stored_id))
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<TypeConfig>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        while self.log.lock().is_backlogged() {
            tokio::time::sleep(BACKLOG_POLL_INTERVAL).await;
        }
        // Adding a record may create a file.
        let _disk = disk_activity::begin();
        let stopped = |error| io::Error::other(format!("{STOPPED_MESSAGE}: {error}"));
        let mut log = self.log.lock();
        let (mut last_index, mut end) = (0, log.end());
        for entry in entries {
            last_index = entry.log_id.index;
            let payload = StoredPayload::encode(&entry.payload).0;
            let record = LogRecord::Entry(to_stored_id(entry.log_id), payload);
            end = log.add(record).map_err(stopped)?;
        }
        let waiting = self.append_callback(last_index, end, callback);
        log.flush(Some(waiting)).map_err(stopped)
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let keep = last_log_id.map_or(0, |last| last.index + 1);
        if keep > self.last_index() {
            return Ok(());
        }
        let kept = last_log_id.map(to_stored_id);
        self.sync(LogRecord::TruncateAfter(kept)).await?;
        self.durable.send_if_modified(|durable| {
            let shortened = *durable >= keep;
            *durable = (*durable).min(keep.saturating_sub(1));
            shortened
        });
        Ok(())
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        self.purge_upto(log_id).await
    }
}

fn directory_id(dir: &Path) -> Option<(u64, u64)> {
    let _disk = disk_activity::begin();
    let found = std::fs::metadata(dir).ok()?;
    Some((found.dev(), found.ino()))
}
