//! The Raft log: the write-ahead log of the whole state, behind openraft's storage traits.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use corndogs_log::{Log, LogOptions, LogRecord, NewestFile, OnSynced, TakeJob};
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::type_config::alias::SnapshotMetaOf;
use openraft::{OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use super::codec::{StoredPayload, from_stored_id, from_stored_vote, to_stored_id, to_stored_vote};
use super::installed;
use super::simulated;
use super::spare::Spare;
use super::sync_times::SyncTimes;
use super::synced::{self, Synced};
use super::types::{Entry, LogId, TypeConfig, Vote};
use crate::store::stats::Histogram;
use crate::{clock, pace, simulation};

/// The log's sizes. Only whole files are purged, and what stays in memory is for followers and for apply.
const SIZES: LogOptions = LogOptions {
    file_bytes: 8 << 20,
    fill_bytes: 256 << 10,
    cache_bytes: 8 << 20,
};
/// The same in a simulation, whose logs are short.
const SIMULATED_SIZES: LogOptions = LogOptions {
    file_bytes: 32 << 10,
    fill_bytes: 4 << 10,
    cache_bytes: 32 << 10,
};
/// The most bytes that are read at once. An entry may take several MiB, so their number is no limit.
const READ_BYTES: usize = 4 << 20;

/// The file beside the log that records how far it was synced.
pub(super) const NOTE: &str = "log-synced";

/// The error of all writes after a failed one.
const STOPPED: &str = "the log has stopped writing: the disk is full or failing";

/// Raft's callback for an append. After a failed write, the log drops pending callbacks
/// uncalled. Dropping this one reports an error, or Raft would wait for ever.
struct Appended(Option<IOFlushed<TypeConfig>>);

impl Appended {
    fn answer(mut self, result: Result<(), io::Error>) {
        if let Some(callback) = self.0.take() {
            callback.io_completed(result);
        }
    }
}

impl Drop for Appended {
    fn drop(&mut self) {
        if let Some(callback) = self.0.take() {
            callback.io_completed(Err(io::Error::other(STOPPED)));
        }
    }
}

/// A handle to the log; clones share it.
#[derive(Clone)]
pub struct LogStore {
    pub(super) log: Arc<Mutex<Log>>,
    durable: Arc<watch::Sender<u64>>,
    synced: Arc<Synced>,
    times: Arc<SyncTimes>,
    dir: PathBuf,
    /// The directory's device and inode.
    place: Option<(u64, u64)>,
    /// The last entry that a purge in steps still has to remove.
    pub(super) purge_to: Arc<Mutex<Option<LogId>>>,
    spare: Arc<Spare>,
    /// Whether the disk has no room for entries from a leader.
    is_full: Arc<AtomicBool>,
}

/// Figures of the log.
pub struct LogFigures {
    /// Syncs since the start.
    pub syncs: u64,
    /// Bytes on disk.
    pub disk_bytes: u64,
}

impl LogStore {
    /// Opens the log in `dir`, or creates it.
    ///
    /// # Errors
    /// If the directory can't be used, or the log in it is damaged. A torn end
    /// is dropped: it was never acknowledged.
    pub fn open(dir: &Path) -> Result<Self, io::Error> {
        std::fs::create_dir_all(dir)?;
        let spare = Spare::of(dir);
        spare.release_if_full()?;
        let note = dir.with_file_name(NOTE);
        let (sizes, start): (_, fn(NewestFile) -> io::Result<TakeJob>) = match simulation::is_on() {
            true => (SIMULATED_SIZES, simulated::start),
            false => (SIZES, corndogs_log::in_a_thread),
        };
        let log = Log::open(dir, synced::read(&note)?, sizes, start).map_err(io::Error::other)?;
        let last = log.state().last.map_or(0, |last| last.index);
        let end = log.end();
        Ok(Self {
            log: Arc::new(Mutex::new(log)),
            durable: Arc::new(watch::Sender::new(last)),
            synced: Arc::new(Synced::new(note, end)),
            times: Arc::default(),
            dir: dir.to_owned(),
            place: place(dir),
            purge_to: Arc::default(),
            spare: Arc::new(spare),
            is_full: Arc::default(),
        })
    }

    /// Whether its directory is still where it was. Writes into a deleted one succeed, and are lost.
    pub fn is_in_place(&self) -> bool {
        place(&self.dir) == self.place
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
    pub fn begin_at(&self, log_id: LogId) -> Result<(), io::Error> {
        let vote = Vote {
            leader_id: log_id.leader_id,
            committed: false,
        };
        self.log
            .lock()
            .add(LogRecord::Vote(to_stored_vote(&vote)))?;
        let purged = self.write(LogRecord::PurgeUpTo(to_stored_id(log_id)))?;
        purged.blocking_recv().map_err(|_| stopped())?
    }

    /// Records durably that a peer's snapshot is about to replace the state: the log may then end before the state.
    ///
    /// # Errors
    /// If that can't be written.
    pub fn will_install(&self, snapshot: &SnapshotMetaOf<TypeConfig>) -> Result<(), io::Error> {
        let index = snapshot.last_log_id.map_or(0, |log_id| log_id.index);
        installed::note(&self.dir, index)
    }

    /// The last index in the log, 0 while it is empty.
    pub fn last_index(&self) -> u64 {
        self.log.lock().state().last.map_or(0, |last| last.index)
    }

    /// Figures for operators.
    pub fn figures(&self) -> LogFigures {
        let log = self.log.lock();
        LogFigures {
            syncs: log.syncs(),
            disk_bytes: log.disk_bytes(),
        }
    }

    /// Keeps some room for the next start, and tries whether there is more: this also finds out about quotas. May block.
    ///
    /// # Errors
    /// If there is no room.
    pub fn keep_spare(&self, disk_bytes: u64) -> Result<(), io::Error> {
        let written_bytes = self.log.lock().written_bytes();
        self.spare.keep(written_bytes, disk_bytes)
    }

    /// Whether the disk has no room for entries from a leader.
    pub fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    /// Says whether the disk has room for entries from a leader.
    pub fn set_full(&self, is_full: bool) {
        self.is_full.store(is_full, Ordering::Relaxed);
    }

    /// Whether a file can be created beside the log.
    pub fn can_create_files(&self) -> bool {
        self.spare.can_create()
    }

    /// How long appends of the last one to two minutes took to be durable.
    pub fn sync_times(&self) -> Histogram {
        self.times.recent(clock::monotonic())
    }

    /// Records how far the log is synced, so that a later start can tell damage from a torn end. May block.
    ///
    /// # Errors
    /// If that can't be written.
    pub fn note_synced(&self) -> Result<(), io::Error> {
        self.synced.note()
    }

    /// Lets a record be written and synced, and all that was added before. The answer tells when that is done.
    fn write(&self, record: LogRecord) -> Result<oneshot::Receiver<io::Result<()>>, io::Error> {
        let (tx, rx) = oneshot::channel();
        let mut log = self.log.lock();
        let (end, synced) = (log.add(record)?, self.synced.clone());
        let waiting: OnSynced = Box::new(move |result| {
            if result.is_ok() {
                synced.reach(end);
            }
            // If the receiver is gone, nobody waits any more.
            drop(tx.send(result));
        });
        log.flush(Some(waiting))?;
        Ok(rx)
    }

    /// Waits until a record, and all before it, is durable.
    pub(super) async fn sync(&self, record: LogRecord) -> Result<(), io::Error> {
        self.write(record)?.await.map_err(|_| stopped())?
    }

    /// Who waits for an append that ends at that byte of the log.
    fn appended(&self, last_index: u64, end: u64, callback: IOFlushed<TypeConfig>) -> OnSynced {
        let (durable, synced) = (self.durable.clone(), self.synced.clone());
        let (times, asked_at) = (self.times.clone(), clock::monotonic());
        let callback = Appended(Some(callback));
        Box::new(move |result| {
            let now = clock::monotonic();
            let took = now.saturating_sub(asked_at);
            times.record(now, took);
            pace::LOG_SYNCS.record(took);
            metrics::histogram!("corndogs_log_fsync_seconds").record(took.as_secs_f64());
            if result.is_ok() {
                durable.send_replace(last_index);
                synced.reach(end);
            }
            callback.answer(result);
        })
    }

    fn read(&self, from: u64, to: u64, max_bytes: usize) -> Result<Vec<Entry>, io::Error> {
        let found = self.log.lock().find(from, to, max_bytes);
        let entries = found.into_iter().map(|found| {
            Ok(Entry {
                log_id: from_stored_id(found.id),
                payload: StoredPayload(found.payload()?).payload()?,
            })
        });
        entries.collect()
    }
}

fn stopped() -> io::Error {
    io::Error::other(STOPPED)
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

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        self.read(start, end, READ_BYTES)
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
        // Written to disk with the next append, which is soon enough: it only lets a restart apply entries sooner.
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
        let stopped = |error| io::Error::other(format!("{STOPPED}: {error}"));
        let mut log = self.log.lock();
        let (mut last_index, mut end) = (0, log.end());
        for entry in entries {
            last_index = entry.log_id.index;
            let payload = StoredPayload::of(&entry.payload).0;
            let record = LogRecord::Entry(to_stored_id(entry.log_id), payload);
            end = log.add(record).map_err(stopped)?;
        }
        let waiting = self.appended(last_index, end, callback);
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

fn place(dir: &Path) -> Option<(u64, u64)> {
    let found = std::fs::metadata(dir).ok()?;
    Some((found.dev(), found.ino()))
}
