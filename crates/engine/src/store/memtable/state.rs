//! The state: recent changes in memory over the checkpoint.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;

use super::claim_wakeups::{ClaimWakeups, WakeupCollector};
use super::failed_tasks::{FailedTaskChange, FailedTaskTracker};
use super::frozen_counts::FrozenCounts;
use super::hash_history::{HashHistory, HashSample};
use super::lease_events::{self, LeaseFeed, WatchedSessions};
use super::limit_row_cache::LimitRowCache;
use super::offers::{EvalContext, Head, OfferSource, Offers};
use super::span_collector::SpanCollector;
use super::tables::Tables;
use super::task_lists::StaleEntries;
use super::timers::Timers;
use super::waiters::{Waiter, Waiters};
use crate::store::checkpoint::database::Checkpoint;
use crate::store::checkpoint::frozen::{FrozenList, FrozenMemtable};
use crate::store::error::{Result, StoreError, check_version};
use crate::store::ledger::Ledger;
use crate::store::ledger::counts::Counts;
use crate::store::ledger::documents::Documents;
use crate::store::ledger::history_size::HistorySize;
use crate::store::ledger::queue_sizes::QueueSizes;
use crate::store::ledger::recent_runs::{RecentRuns, run_of};
use crate::store::rows::{
    HashedBytes, Header, Name, Record, RowSizes, StoredHeader, Task, Timer, lane_name, schema,
};
use crate::store::stats::Stats;
use crate::store::view::{TimerRange, View};
use crate::traces::EndedSpans;
use crate::version;

/// The approximate memory used by a changed key, in bytes.
const KEY_BYTES: usize = 90;
/// The additional memory used by a changed task or expiring row, excluding its variable-length fields.
const ROW_BYTES: usize = 330;
/// The additional memory used by a changed lane of the ready index. With a key per task, each task has its own lane.
const LANE_BYTES: usize = 1000;

/// The sums that are not stored, but computed while a checkpoint is verified or built.
#[derive(Debug, Default)]
pub struct StateSizes {
    pub history: HistorySize,
    pub queues: QueueSizes,
    pub rows: RowSizes,
    runs: RecentRuns,
    /// The keys of the runs whose records are blobs, which verification doesn't load.
    large_runs: Vec<Name>,
}

impl StateSizes {
    pub fn add_row(&mut self, record: &Record) {
        self.history.add_row(record);
        self.queues.add_row(record);
        self.rows.insert(RowSizes::of(record));
        if let Record::Expiring(key, row) = record {
            // Zeros stand for a blob, and no encoded message begins with one.
            match row.value.starts_with(&[0]) && run_of(key).is_some() {
                true => self.large_runs.push(key.clone()),
                false => self.runs.insert(key, &row.value),
            }
        }
    }
}

/// The state behind [`crate::store::Store::lock`].
#[derive(Debug)]
pub struct StoreState {
    pub(in crate::store) ledger: Ledger,
    pub(in crate::store) tables: Tables,
    pub(in crate::store) outdated: StaleEntries,
    /// The first claimable task of each group, and which of them limits admit.
    pub(in crate::store) offers: Offers,
    pub(in crate::store) limit_rows: LimitRowCache,
    pub(in crate::store) recent_runs: RecentRuns,
    /// Collects wakeups for waiting claims.
    pub(in crate::store) notes: WakeupCollector,
    pub(in crate::store) awaited: Waiters<Name>,
    /// Callers waiting for a task to end.
    pub(in crate::store) ends: Waiters<Uuid>,
    /// Callers that wait for any change of a task.
    pub(in crate::store) task_changes: Waiters<Uuid>,
    /// Callers waiting for a run to finish.
    pub(in crate::store) run_ends: Waiters<Name>,
    /// Callers waiting for a worker to decline any task.
    pub(in crate::store) declines: Waiters<()>,
    pub(in crate::store) watched: WatchedSessions,
    /// Collects ended spans for tracing.
    pub(in crate::store) traced: SpanCollector,
    pub(in crate::store) troubled: FailedTaskTracker,
    disk: Option<Arc<Checkpoint>>,
    /// The newest cluster version that this node supports.
    pub(in crate::store) known_version: u32,
    /// The live task that was last read from the checkpoint, cached because most changes then replace it.
    pub(in crate::store) last_read: RefCell<Option<Arc<Task>>>,
    /// The bytes that the rows in the active overlays use in addition to their fixed fields.
    pub(in crate::store) loose_bytes: usize,
    pub(in crate::store) sizes: RowSizes,
    /// The bytes of blobs that rows have released since the last snapshot. Not all of them have reached a segment.
    pub(in crate::store) released_blob_bytes: u64,
    /// The estimated size of the last snapshot.
    pub(in crate::store) last_snapshot_bytes: u64,
    pub(in crate::store) in_entry: bool,
    /// The header and the counts at the last freeze.
    frozen_header: Header,
    frozen_counts: Counts,
    frozen: bool,
    /// The number of times a snapshot has replaced the state.
    pub(in crate::store) epoch: u64,
    /// The state hash at some applied log indexes. A state that replaces this one starts without any.
    pub(in crate::store) hashes: HashHistory,
    /// When the first change after the last freeze was noticed.
    pub(in crate::store) dirty_since: Option<Duration>,
}

impl StoreState {
    pub(in crate::store) fn new(
        disk: Arc<Checkpoint>,
        sizes: StateSizes,
        epoch: u64,
        known_version: u32,
    ) -> Result<Self> {
        let header = disk.header()?.header;
        check_version(header.version, known_version)?;
        let counts: Counts = disk.rows::<schema::Counts>().collect::<Result<_>>()?;
        let documents = disk.read_all::<schema::Documents>()?;
        let figures = disk.read_all::<schema::Figures>()?;
        let ledger = Ledger::new(
            header.clone(),
            counts.clone(),
            Documents::new(documents.into_iter().collect()),
            Stats::new(figures.into_iter().collect(), header.now.wall_ns),
            sizes.history,
            sizes.queues,
        )?;
        let mut state = Self {
            ledger,
            tables: Tables {
                timers: Timers::open(&disk)?,
                ..Tables::default()
            },
            outdated: StaleEntries::default(),
            offers: Offers::default(),
            limit_rows: LimitRowCache::default(),
            recent_runs: sizes.runs,
            notes: WakeupCollector::default(),
            awaited: Waiters::default(),
            ends: Waiters::default(),
            task_changes: Waiters::default(),
            run_ends: Waiters::default(),
            declines: Waiters::default(),
            watched: WatchedSessions::default(),
            traced: SpanCollector::default(),
            troubled: FailedTaskTracker::default(),
            released_blob_bytes: disk.blobs.bytes().saturating_sub(sizes.rows.blobs),
            last_snapshot_bytes: 0,
            disk: Some(disk),
            known_version,
            last_read: RefCell::default(),
            loose_bytes: 0,
            sizes: sizes.rows,
            in_entry: false,
            frozen_header: header,
            frozen_counts: counts,
            frozen: false,
            epoch,
            hashes: HashHistory::default(),
            dirty_since: None,
        };
        state.index_large_runs(&sizes.large_runs);
        state.update_offers(Offers::build)?;
        Ok(state)
    }

    /// Subscribes a worker stream to a session's lease events from now on. Any other stream that watches the session on
    /// this node receives no more events.
    pub fn watch_session(&mut self, session: &Name, stream: u64) -> LeaseFeed {
        self.watched.watch(session, stream)
    }

    /// The tasks that a session holds, without their payloads.
    ///
    /// # Errors
    /// If a row can't be read.
    pub fn leases_of(&self, session: &Name) -> Result<Vec<Arc<Task>>> {
        let mut held = Vec::new();
        for name in lease_events::session_aliases(session) {
            let mut after = (name.clone(), 0);
            while let Some((key, uuid)) = self.tables.leases.next(Some(&after), self.disk()?)?
                && key.0 == name
            {
                let row =
                    || StoreError::corrupt("leases", format!("task {uuid} is not a live task"));
                let mut task = self.live(uuid)?.ok_or_else(row)?;
                Arc::make_mut(&mut task).payload = HashedBytes::default();
                held.push(task);
                after = key;
            }
        }
        Ok(held)
    }

    /// The approximate memory used by the changes since the last freeze.
    pub fn active_bytes(&self) -> usize {
        let tables = &self.tables;
        let rows = tables.live.active().put_count()
            + tables.archive.active().put_count()
            + tables.expiring.active().put_count();
        rows * ROW_BYTES
            + (tables.active_keys() + self.outdated.len()) * KEY_BYTES
            + tables.ready.new_lanes() * LANE_BYTES
            + self.loose_bytes
    }

    /// The approximate size of the next snapshot.
    pub(in crate::store) fn snapshot_bytes(&self) -> u64 {
        if !self.has(version::SHARED_PAYLOADS) {
            return self.sizes.total();
        }
        self.sizes.inline
    }

    /// How many tasks changed since the last freeze.
    pub fn active_tasks(&self) -> usize {
        self.tables
            .live
            .active_keys()
            .max(self.tables.archive.active_keys())
    }

    /// The state hash at sampled log indexes, including the last applied one.
    pub fn hashes(&self) -> Vec<HashSample> {
        let header = self.header();
        let now = HashSample {
            index: header.position.index,
            hash: header.state_hash,
        };
        // Index 0 means the first log entry or none.
        let now = Some(now).filter(|now| now.index > 0 && !self.in_entry);
        self.hashes.iter().chain(now).collect()
    }

    /// Starts or stops recording which queues and states receive new tasks. A state that replaces this one starts with
    /// recording off.
    pub fn watch_wakeups(&mut self, is_watched: bool) {
        self.notes.set_enabled(is_watched);
    }

    /// The queues and states that received new tasks since the last call, and the queues that may admit more claims.
    pub fn take_wakeups(&mut self) -> ClaimWakeups {
        self.notes.take()
    }

    /// The spans of traced tasks' waits and leases that ended since the last call, each with the number of its command.
    pub fn take_ended_spans(&mut self) -> Vec<(usize, EndedSpans)> {
        self.traced.take()
    }

    /// The changes to failed, dead or requeued tasks since the last call. Returns `None` if changes are missing, as
    /// after startup; the caller must then recount from scratch.
    pub fn take_failure_changes(&mut self) -> Option<Vec<FailedTaskChange>> {
        self.troubled.take()
    }

    /// Waits until an expiring row is stored under this key.
    pub fn await_row(&mut self, key: &str) -> Waiter {
        self.awaited.subscribe(key.into())
    }

    /// Waits until a task has ended or is dead.
    pub fn await_end(&mut self, uuid: Uuid) -> Waiter {
        self.ends.subscribe(uuid)
    }

    /// Waits until a live task changes or ends.
    pub fn await_change(&mut self, uuid: Uuid) -> Waiter {
        self.task_changes.subscribe(uuid)
    }

    /// Waits until a worker declines a task.
    pub fn await_decline(&mut self) -> Waiter {
        self.declines.subscribe(())
    }

    /// Waits until a run has no unfinished tasks.
    pub fn await_run(&mut self, run: &str) -> Waiter {
        self.run_ends.subscribe(run.into())
    }

    /// Whether a call or a worker stream waits for a change of this state. Only a background task waits for declines.
    pub(in crate::store) fn has_waiters(&mut self) -> bool {
        self.watched.has_any()
            || self.awaited.has_any()
            || self.ends.has_any()
            || self.task_changes.has_any()
            || self.run_ends.has_any()
    }

    /// Whether anything changed since the last freeze.
    pub(in crate::store) fn is_dirty(&self) -> bool {
        self.header() != &self.frozen_header
    }

    /// Whether frozen changes are being written to the checkpoint.
    pub(in crate::store) fn is_frozen(&self) -> bool {
        self.frozen
    }

    /// Whether a freeze is possible now: between log entries, and while no frozen changes are being written.
    pub(in crate::store) fn can_freeze(&self) -> bool {
        !self.frozen && !self.in_entry && self.disk.is_some()
    }

    pub(in crate::store) fn freeze(&mut self) -> FrozenMemtable {
        let bytes = self.active_bytes() as u64;
        self.frozen = true;
        self.frozen_header = self.header().clone();
        self.dirty_since = None;
        self.loose_bytes = 0;
        self.prune_lookup_hints();
        let mut tables = self.tables.freeze();
        tables.push(self.outdated.freeze(&self.tables));
        let documents = self.ledger.freeze_documents();
        tables.push(Box::new(FrozenList::<schema::Documents>(documents)));
        let figures = self.ledger.freeze_stats();
        tables.push(Box::new(FrozenList::<schema::Figures>(figures)));
        let now = self.counts().clone();
        let before = std::mem::replace(&mut self.frozen_counts, now.clone());
        tables.push(Box::new(FrozenCounts { before, now }));
        FrozenMemtable {
            epoch: self.epoch,
            bytes,
            header: StoredHeader {
                header: self.header().clone(),
                held_bytes: self.sizes.total(),
            },
            tables,
        }
    }

    /// Discards the indexes' lookup hints for queues that no longer need them.
    fn prune_lookup_hints(&mut self) {
        self.tables.ready.retain_skipped(|queue| {
            let expired = TimerRange {
                queue: Some(queue),
                after: None,
                until_ns: self.expired_upto_ns(),
                limit: 1,
            };
            self.timers(Timer::Expiry, expired)
                .is_ok_and(|expired| !expired.is_empty())
        });
    }

    /// Drops the frozen changes, which are in the checkpoint now.
    pub(in crate::store) fn drop_frozen(&mut self) {
        self.frozen = false;
        self.last_read.replace(None);
        self.tables.finish();
    }

    /// Closes the checkpoint; subsequent reads fail.
    pub(in crate::store) fn close(&mut self) {
        self.disk = None;
    }

    /// Continues with a checkpoint that has the same rows as the closed one.
    pub(in crate::store) fn reopen(&mut self, disk: Arc<Checkpoint>) {
        self.disk = Some(disk);
    }

    /// Fails if corruption was found in the checkpoint.
    ///
    /// # Errors
    /// The corruption that was found first.
    pub fn check_not_corrupt(&self) -> Result<()> {
        self.disk
            .as_ref()
            .map_or(Ok(()), |disk| disk.check_not_corrupt())
    }

    pub(in crate::store) fn disk(&self) -> Result<&Checkpoint> {
        let disk = self.disk.as_deref().ok_or(StoreError::Suspended)?;
        disk.check_not_corrupt().map(|()| disk)
    }

    /// Updates the offers, which determine the tasks that claims can get.
    pub(in crate::store) fn update_offers(
        &mut self,
        update: impl FnOnce(&mut Offers, &mut EvalContext<'_, Self>) -> Result<()>,
    ) -> Result<()> {
        let mut offers = std::mem::take(&mut self.offers);
        let mut look = EvalContext::new(self);
        let updated = update(&mut offers, &mut look);
        let grown = look.grown;
        self.offers = offers;
        for (queue, state) in &grown {
            self.notes.wake_lane(queue, state);
        }
        updated
    }
}

impl OfferSource for StoreState {
    fn read_head(&self, lane: (&Name, &Name), group: &str) -> Result<Option<(&Name, Head)>> {
        let (queue, state) = lane;
        let found = self.counts().groups().queue(queue);
        let found = found.and_then(|groups| groups.lane(state, group));
        let Some((group, count)) = found.filter(|(_, count)| count.claimable() > 0) else {
            return Ok(None);
        };
        let (ready, lane) = (&self.tables.ready, lane_name(state, group));
        let first = ready.first_unexpired(queue, &lane, self.expired_upto_ns(), self.disk()?)?;
        let head = first.map(|(place, uuid)| Head {
            place,
            uuid,
            claimable: count.claimable(),
        });
        Ok(head.map(|head| (group, head)))
    }
}
