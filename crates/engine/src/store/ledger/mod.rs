//! The ledger, which every kind of store uses to update the header, counts, documents, statistics and archive buckets
//! with each change.

pub mod controls;
pub mod counts;
pub mod cow_map;
pub mod documents;
pub mod group_counts;
pub mod history_size;
pub mod holds;
pub mod keyed_limits;
pub mod name_memory;
pub mod queue_sizes;
pub mod recent_runs;
pub mod run_counts;
pub mod usage;

use std::collections::BTreeMap;

use crate::now::Now;
use crate::store::change::Change;
use crate::store::error::{Result, StoreError};
use crate::store::rows::{
    Bucket, BucketKey, EXPIRED, Header, LaneCount, Name, Position, Task, group_key,
};
use crate::store::stats::{FrozenStats, Stats};
use crate::version;
use controls::{ControlChange, Controls};
use counts::Counts;
use documents::{Documents, FrozenDocuments};
use history_size::HistorySize;
use name_memory::{LiveNames, NameMemory};
use queue_sizes::QueueSizes;
use usage::Usage;

/// The header, counts, documents and statistics. A store forwards every change that it records, so that they stay
/// consistent with its rows.
///
/// The store must check a change against its rows before the ledger applies it, because the ledger can check it only
/// against the header, counts and documents.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ledger {
    header: Header,
    counts: Counts,
    names: LiveNames,
    documents: Documents,
    figures: Stats,
    /// Queue settings, claim rate limiter state and limits, decoded from the documents.
    controls: Controls,
    /// The current usage of limits.
    taken: Usage,
    history: HistorySize,
    queue_sizes: QueueSizes,
    /// The tasks that the current log entry has archived so far, by queue.
    archived: BTreeMap<Name, Bucket>,
    entry_value_bytes: usize,
    entry_paused_tasks: usize,
}

impl Ledger {
    /// Restores the ledger from a checkpoint.
    ///
    /// # Errors
    /// If a document can't be decoded.
    pub fn new(
        header: Header,
        counts: Counts,
        documents: Documents,
        figures: Stats,
        history: HistorySize,
        queue_sizes: QueueSizes,
    ) -> Result<Self> {
        let controls = Controls::read(&documents)?;
        Ok(Self {
            header,
            taken: Usage::new(&controls, &counts),
            names: LiveNames::new(&counts),
            counts,
            controls,
            documents,
            figures,
            history,
            queue_sizes,
            archived: BTreeMap::new(),
            entry_value_bytes: 0,
            entry_paused_tasks: 0,
        })
    }

    /// Clock, next sequence number, totals, hash and position.
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// Live tasks by queue and state.
    pub fn counts(&self) -> &Counts {
        &self.counts
    }

    /// The estimated memory of the queues, states, keys and runs.
    pub fn name_memory(&self) -> NameMemory {
        NameMemory::new(self.names, &self.counts, &self.taken, &self.history)
    }

    /// All documents.
    pub fn documents(&self) -> &Documents {
        &self.documents
    }

    /// The settings and claim rate limiter state of queues.
    pub fn controls(&self) -> &Controls {
        &self.controls
    }

    /// The current usage of limits.
    pub fn usage(&self) -> &Usage {
        &self.taken
    }

    /// The size of the archive, idempotency responses and runs.
    pub fn history(&self) -> &HistorySize {
        &self.history
    }

    /// The bytes that each queue stores.
    pub fn queue_sizes(&self) -> &QueueSizes {
        &self.queue_sizes
    }

    /// The size of the expiring rows that the current log entry has written so far, without the payloads that they share.
    pub fn entry_value_bytes(&self) -> usize {
        self.entry_value_bytes
    }

    /// How many tasks the current log entry has moved to the lanes of paused functions so far.
    pub fn entry_paused_tasks(&self) -> usize {
        self.entry_paused_tasks
    }

    /// Subtracts a purged bucket from the size of the history. Only the store knows `oldest`, the queue's oldest remaining bucket.
    pub fn record_purge(&mut self, key: &BucketKey, bucket: &Bucket, oldest: Option<&Bucket>) {
        self.history.remove_bucket(&key.queue, bucket, oldest);
    }

    /// The documents that changed since they were last frozen.
    pub fn freeze_documents(&mut self) -> FrozenDocuments {
        self.documents.freeze()
    }

    /// The statistics.
    pub fn stats(&self) -> &Stats {
        &self.figures
    }

    /// The statistics that changed since they were last frozen.
    pub fn freeze_stats(&mut self) -> FrozenStats {
        self.figures.freeze()
    }

    /// Moves the clock forward to `now`, never back, and returns it.
    pub fn begin_entry(&mut self, now: Now) -> Now {
        self.header.now = self.header.now.at_least(now);
        self.archived.clear();
        let unfinished = self.unfinished();
        let moved = self.figures.advance(self.header.now.wall_ns, unfinished);
        self.add_hash(moved);
        self.header.now
    }

    /// Sets the clock to `now`, whose wall time an operator has moved back by `back_ns`.
    pub fn rewind_clock(&mut self, now: Now, back_ns: i64) {
        self.header.now = now;
        let unfinished = self.unfinished();
        let moved = self.figures.rewind_clock(now.wall_ns, back_ns, unfinished);
        self.add_hash(moved);
    }

    /// The number of unfinished tasks for the statistics' sums, if the cluster version keeps them.
    fn unfinished(&self) -> Option<u64> {
        let keeps_sums = version::STATISTICS_SUMS.is_in(self.header.version);
        keeps_sums.then(|| self.counts.unfinished())
    }

    /// Updates the ledger for one change. Returns its effect on the groups of queues, other than the group of its own
    /// task.
    ///
    /// # Errors
    /// If the change contradicts the header, counts or documents.
    pub fn apply(&mut self, change: &Change) -> Result<ControlChange> {
        let Header { now, version, .. } = &self.header;
        self.figures.record(change, now.wall_ns, *version);
        self.queue_sizes.apply(change);
        match change {
            Change::Submit(task) => self.submit(task),
            Change::Replace { before, after } | Change::Amend { before, after } => {
                self.replace(before, after)
            }
            Change::TimeOut { before, after } => {
                self.header.totals.timed_out += 1;
                self.replace(before, after)
            }
            Change::Fail { before, after } => self.fail(before, after),
            Change::Complete { before, after, .. } => {
                self.header.totals.completed += 1;
                self.archive(before, after)
            }
            Change::Cancel { before, after } => {
                self.header.totals.canceled += u64::from(*after.current_state != *EXPIRED);
                self.archive(before, after)
            }
            Change::PurgeArchive { bucket, .. } => {
                self.subtract_hash(bucket.hash_sum);
                Ok(())
            }
            Change::Rearchive(task) => {
                self.add_to_bucket(task);
                Ok(())
            }
            Change::AmendArchived { before, after, .. } => {
                self.add_hash(after.hash().wrapping_sub(before.hash()));
                Ok(())
            }
            Change::Remember {
                key,
                row,
                footprint,
            } => {
                self.entry_value_bytes += row.value.len();
                self.history.add_expiring(key, *footprint);
                self.add_hash(footprint.hash);
                Ok(())
            }
            Change::Forget { expiry, footprint } => {
                self.history.remove_expiring(&expiry.key, *footprint);
                self.subtract_hash(footprint.hash);
                Ok(())
            }
            Change::Link { key, before, after } => {
                self.subtract_hash(before.as_ref().map_or(0, |before| key.hash(before)));
                self.add_hash(after.as_ref().map_or(0, |after| key.hash(after)));
                Ok(())
            }
            Change::RaiseVersion(version) => {
                self.header.version = *version;
                Ok(())
            }
            Change::TakeOver { .. } | Change::Refuse { .. } | Change::ForgetCauses => Ok(()),
            Change::Document { key, before, after } => {
                self.subtract_hash(before.as_ref().map_or(0, |before| key.hash(before)));
                self.add_hash(after.as_ref().map_or(0, |after| key.hash(after)));
                self.documents.apply(key, before.as_ref(), after.as_ref())?;
                let change = self.controls.apply(key, after.as_ref())?;
                self.recompute_usage(&change);
                return Ok(change);
            }
        }?;
        Ok(ControlChange::None)
    }

    fn fail(&mut self, before: &Task, after: &Task) -> Result<()> {
        let is_throttled = crate::store::stats::is_throttled(before, after, self.header.version);
        self.header.totals.failed += u64::from(!is_throttled);
        self.replace(before, after)
    }

    /// Recomputes the usage after a change to settings or limits.
    fn recompute_usage(&mut self, change: &ControlChange) {
        let Self {
            controls,
            counts,
            taken,
            ..
        } = self;
        match change {
            ControlChange::None => {}
            ControlChange::Hold { hold, is_new } => taken.count_hold(controls, hold, *is_new),
            ControlChange::Queue(queue) => taken.recompute_queue(controls, counts, queue),
            ControlChange::Limit(change) => {
                if let (Some(before), Some(after)) = (&change.before, &change.after)
                    && before.kept.number == after.kept.number
                    && before.kept.queues == after.kept.queues
                {
                    return;
                }
                if let Some(before) = &change.before {
                    taken.remove_limit(before);
                }
                if let Some(after) = &change.after {
                    taken.add_limit(controls, counts, after);
                }
            }
        }
    }

    /// Records `position` as applied. Returns the log entry's buckets with their keys, if it archived anything.
    ///
    /// # Errors
    /// If `position` is before the last applied one.
    pub fn end_entry(&mut self, position: Position) -> Result<Vec<(BucketKey, Bucket)>> {
        let index = position.index;
        if index < self.header.position.index {
            return Err(corruption_error(format!(
                "entry {index} is out of order after entry {}",
                self.header.position.index
            )));
        }
        self.header.position = position;
        (self.entry_value_bytes, self.entry_paused_tasks) = (0, 0);
        let booked = self.figures.end_entry();
        self.add_hash(booked);
        let archived_ns = self.header.now.steady_ns;
        let buckets = std::mem::take(&mut self.archived)
            .into_iter()
            .map(|(queue, bucket)| {
                let bucket = Bucket {
                    archived_ns,
                    ..bucket
                };
                self.history.add_bucket(&queue, &bucket);
                self.queue_sizes.add_archived(&queue, bucket.disk_bytes());
                (BucketKey { queue, index }, bucket)
            });
        Ok(buckets.collect())
    }

    fn submit(&mut self, task: &Task) -> Result<()> {
        if task.seq != self.header.next_seq {
            return Err(corruption_error(format!(
                "task {} has sequence number {}, expected {}",
                task.uuid, task.seq, self.header.next_seq
            )));
        }
        self.header.next_seq += 1;
        self.header.totals.submitted += 1;
        self.add_hash(task.hash());
        self.count_task(task);
        Ok(())
    }

    fn replace(&mut self, before: &Task, after: &Task) -> Result<()> {
        check_same_task(before, after)?;
        self.subtract_hash(before.hash());
        self.add_hash(after.hash());
        let is_regrouped = before.group() != after.group();
        if is_regrouped && group_key::function_of(&after.extras.group).is_some() {
            self.entry_paused_tasks += 1;
        }
        let moved = before.current_state != after.current_state
            || before.queue != after.queue
            || is_regrouped
            || (before.is_delayed && before.status(false) != after.status(false))
            || before.is_suspended() != after.is_suspended()
            || before.blocked_join().is_some() != after.blocked_join().is_some()
            || before.extras.has_lost_payload != after.extras.has_lost_payload
            || before.extras.limited_stage != after.extras.limited_stage
            || before.extras.has_released_key != after.extras.has_released_key
            || before.extras.is_in_order != after.extras.is_in_order;
        if moved || LaneCount::of(before) != LaneCount::of(after) {
            self.uncount_task(before)?;
            self.count_task(after);
        }
        Ok(())
    }

    fn archive(&mut self, before: &Task, after: &Task) -> Result<()> {
        check_same_task(before, after)?;
        self.subtract_hash(before.hash());
        self.add_to_bucket(after);
        self.uncount_task(before)
    }

    fn add_to_bucket(&mut self, task: &Task) {
        let hash = task.hash();
        self.add_hash(hash);
        let bucket = self.archived.entry(task.queue.clone()).or_default();
        bucket.hash_sum = bucket.hash_sum.wrapping_add(hash);
        bucket.uuids.push(task.uuid);
        if version::BOUNDED_HISTORY.is_in(self.header.version) {
            bucket.extra_bytes += task.extra_archived_bytes();
        }
    }

    fn count_task(&mut self, task: &Task) {
        self.counts.add_task(task);
        self.names.increase(LiveNames::only_of(task, &self.counts));
        self.taken.add_task(&self.controls, task);
    }

    fn uncount_task(&mut self, task: &Task) -> Result<()> {
        self.names.decrease(LiveNames::only_of(task, &self.counts));
        self.taken.remove_task(&self.controls, task);
        if self.counts.remove_task(task) {
            return Ok(());
        }
        Err(corruption_error(format!(
            "task {} is not counted in its queue and state",
            task.uuid
        )))
    }

    fn add_hash(&mut self, hash: u64) {
        self.header.state_hash = self.header.state_hash.wrapping_add(hash);
    }

    fn subtract_hash(&mut self, hash: u64) {
        self.header.state_hash = self.header.state_hash.wrapping_sub(hash);
    }
}

/// Rejects a change that would turn one task into another.
fn check_same_task(before: &Task, after: &Task) -> Result<()> {
    let same = before.uuid == after.uuid
        && before.seq == after.seq
        && (before.queue == after.queue || !(before.is_in_flight() || after.is_in_flight()))
        && before.original_unique_key() == after.original_unique_key();
    if same {
        return Ok(());
    }
    Err(corruption_error(format!(
        "a change would replace task {} with task {}",
        before.uuid, after.uuid
    )))
}

fn corruption_error(detail: String) -> StoreError {
    StoreError::corrupt("the state", detail)
}
