//! Updates header, counts, documents, figures and the archive's buckets with each change, for every kind of store.

pub mod controls;
pub mod counts;
pub mod documents;
pub mod groups;
pub mod history;
pub mod limits;
pub mod runs;
pub mod shared_map;
pub mod taken;

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::now::Now;
use crate::store::change::Change;
use crate::store::error::{Result, StoreError};
use crate::store::rows::{Bucket, BucketKey, EXPIRED, Header, LaneCount, Name, Position, Task};
use crate::store::stats::{Figures, FrozenFigures};
use crate::version;
use controls::{ControlChange, Controls};
use counts::Counts;
use documents::{Documents, FrozenDocuments};
use history::HistorySize;
use limits::Limit;
use taken::Taken;

/// Header, counts, documents and figures. A store passes on each change that it records, so that they match its rows.
///
/// A store checks a change against its rows before the ledger absorbs it: the
/// ledger can check it only against header, counts and documents.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ledger {
    header: Header,
    counts: Counts,
    documents: Documents,
    figures: Figures,
    /// The settings and paces of queues, and limits, decoded from the documents.
    controls: Controls,
    /// What tasks take of limits.
    taken: Taken,
    history: HistorySize,
    /// The tasks that the current log entry has archived so far, by queue.
    archived: BTreeMap<Name, Bucket>,
}

impl Ledger {
    /// Goes on from a checkpoint.
    ///
    /// # Errors
    /// If a document can't be decoded.
    pub fn new(
        header: Header,
        counts: Counts,
        documents: Documents,
        figures: Figures,
        history: HistorySize,
    ) -> Result<Self> {
        let controls = Controls::read(&documents)?;
        Ok(Self {
            header,
            taken: Taken::new(&controls, &counts),
            counts,
            controls,
            documents,
            figures,
            history,
            archived: BTreeMap::new(),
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

    /// All documents.
    pub fn documents(&self) -> &Documents {
        &self.documents
    }

    /// The settings and paces of queues.
    pub fn controls(&self) -> &Controls {
        &self.controls
    }

    /// What tasks take of limits now.
    pub fn taken(&self) -> &Taken {
        &self.taken
    }

    /// The size of the archive, idempotency responses and runs.
    pub fn history(&self) -> &HistorySize {
        &self.history
    }

    /// Subtracts a purged bucket from the size of the history. Only the store knows `oldest`, the queue's oldest remaining bucket.
    pub fn note_purged(&mut self, key: &BucketKey, bucket: &Bucket, oldest: Option<&Bucket>) {
        self.history.remove_bucket(&key.queue, bucket, oldest);
    }

    /// The documents that changed since they were last frozen.
    pub fn freeze_documents(&mut self) -> FrozenDocuments {
        self.documents.freeze()
    }

    /// The figures.
    pub fn figures(&self) -> &Figures {
        &self.figures
    }

    /// The figures that changed since they were last frozen.
    pub fn freeze_figures(&mut self) -> FrozenFigures {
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

    /// Sets the clock to `now`, whose wall time goes back by `back_ns`: an operator has set it.
    pub fn turn_back(&mut self, now: Now, back_ns: i64) {
        self.header.now = now;
        let unfinished = self.unfinished();
        let moved = self.figures.turn_back(now.wall_ns, back_ns, unfinished);
        self.add_hash(moved);
    }

    /// For the sums of figures, in a cluster version that keeps them.
    fn unfinished(&self) -> Option<u64> {
        let keeps_sums = self.header.version >= version::WITH_RESULTS;
        keeps_sums.then(|| self.counts.unfinished())
    }

    /// Updates the ledger for one change. Returns what it changes for the groups of queues, besides that of its task.
    ///
    /// # Errors
    /// If the change contradicts header, counts or documents.
    pub fn absorb(&mut self, change: &Change) -> Result<ControlChange> {
        let Header { now, version, .. } = &self.header;
        self.figures.book(change, now.wall_ns, *version);
        match change {
            Change::Submit(task) => self.submit(task),
            Change::Replace { before, after } | Change::Amend { before, after } => {
                self.replace(before, after)
            }
            Change::TimeOut { before, after } => {
                self.header.totals.timed_out += 1;
                self.replace(before, after)
            }
            Change::Fail { before, after } => {
                self.header.totals.failed += 1;
                self.replace(before, after)
            }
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
            Change::Remember { key, footprint, .. } => {
                self.history.remember(key, *footprint);
                self.add_hash(footprint.hash);
                Ok(())
            }
            Change::Forget { expiry, footprint } => {
                self.history.forget(&expiry.key, *footprint);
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
            Change::TakeOver { .. } | Change::Refuse { .. } => Ok(()),
            Change::Document { key, before, after } => {
                self.subtract_hash(before.as_ref().map_or(0, |before| key.hash(before)));
                self.add_hash(after.as_ref().map_or(0, |after| key.hash(after)));
                self.documents
                    .change(key, before.as_ref(), after.as_ref())?;
                let change = self.controls.change(key, after.as_ref())?;
                self.sum_anew(&change);
                return Ok(change);
            }
        }?;
        Ok(ControlChange::None)
    }

    /// Follows a change of settings or limits.
    fn sum_anew(&mut self, change: &ControlChange) {
        let Self {
            controls,
            counts,
            taken,
            ..
        } = self;
        match change {
            ControlChange::None => {}
            ControlChange::Queue(queue) => taken.sum_queue(controls, counts, queue),
            ControlChange::Limit(change) => {
                let number =
                    |limit: &Option<Arc<Limit>>| limit.as_ref().map(|limit| limit.kept.number);
                if number(&change.before) == number(&change.after) {
                    return;
                }
                if let Some(before) = &change.before {
                    taken.forget(before);
                }
                if let Some(after) = &change.after {
                    taken.sum_limit(counts, after);
                }
            }
        }
    }

    /// Notes `position` as applied. Returns the buckets of the log entry with their keys, if it archived anything.
    ///
    /// # Errors
    /// If `position` is before the last applied one.
    pub fn end_entry(&mut self, position: Position) -> Result<Vec<(BucketKey, Bucket)>> {
        let index = position.index;
        if index < self.header.position.index {
            return Err(damaged(format!(
                "entry {index} comes after entry {}",
                self.header.position.index
            )));
        }
        self.header.position = position;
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
                (BucketKey { queue, index }, bucket)
            });
        Ok(buckets.collect())
    }

    fn submit(&mut self, task: &Task) -> Result<()> {
        if task.seq != self.header.next_seq {
            return Err(damaged(format!(
                "task {} has sequence number {}, expected {}",
                task.uuid, task.seq, self.header.next_seq
            )));
        }
        self.header.next_seq += 1;
        self.header.totals.submitted += 1;
        self.add_hash(task.hash());
        self.count(task);
        Ok(())
    }

    fn replace(&mut self, before: &Task, after: &Task) -> Result<()> {
        check_same(before, after)?;
        self.subtract_hash(before.hash());
        self.add_hash(after.hash());
        let moved = before.current_state != after.current_state
            || before.group() != after.group()
            || before.held_back().is_some() != after.held_back().is_some()
            || before.extras.is_in_order != after.extras.is_in_order;
        if moved || LaneCount::of(before) != LaneCount::of(after) {
            self.uncount(before)?;
            self.count(after);
        }
        Ok(())
    }

    fn archive(&mut self, before: &Task, after: &Task) -> Result<()> {
        check_same(before, after)?;
        self.subtract_hash(before.hash());
        self.add_to_bucket(after);
        self.uncount(before)
    }

    fn add_to_bucket(&mut self, task: &Task) {
        let hash = task.hash();
        self.add_hash(hash);
        let bucket = self.archived.entry(task.queue.clone()).or_default();
        bucket.hash_sum = bucket.hash_sum.wrapping_add(hash);
        bucket.uuids.push(task.uuid);
        if self.header.version >= version::WITH_BOUNDED_HISTORY {
            bucket.extra_bytes += task.extra_archived_bytes();
        }
    }

    fn count(&mut self, task: &Task) {
        self.counts.count(task);
        self.taken.count(&self.controls, task);
    }

    fn uncount(&mut self, task: &Task) -> Result<()> {
        self.taken.uncount(&self.controls, task);
        if self.counts.uncount(task) {
            return Ok(());
        }
        Err(damaged(format!(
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

/// The unique key that a task was submitted with, also while another one has it.
fn key(task: &Task) -> &Name {
    match task.extras.unique_key.is_empty() {
        true => &task.extras.lost_key,
        false => &task.extras.unique_key,
    }
}

/// Refuses a change that would turn one task into another.
fn check_same(before: &Task, after: &Task) -> Result<()> {
    let same = before.uuid == after.uuid
        && before.seq == after.seq
        && before.queue == after.queue
        && key(before) == key(after);
    if same {
        return Ok(());
    }
    Err(damaged(format!(
        "task {} would turn into task {}",
        before.uuid, after.uuid
    )))
}

fn damaged(detail: String) -> StoreError {
    StoreError::damaged("the state", detail)
}
