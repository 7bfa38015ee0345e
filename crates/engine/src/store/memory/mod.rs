//! The state in plain maps: for tests, and as the simplest specification of a store.

mod reference_scheduler;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use uuid::Uuid;

use crate::now::Now;
use crate::store::error::Result;
use crate::store::ledger::Ledger;
use crate::store::ledger::keyed_limits::Limit;
use crate::store::rows::{
    Bucket, BucketKey, ClaimOrder, Deadline, Direction, ExpiringRow, Expiry, Footprint, IndexEntry,
    Label, Link, LinkKey, Name, Position, SubmitOrder, Task, TaskList, Timer,
};
use crate::store::{
    AdmissibleCount, Change, LabelPage, LaneFilter, OversizedHeads, StoreError, TaskPage,
    TimerRange, UuidPage, View, ViewMut,
};

type Ready = BTreeMap<ClaimOrder, Arc<Task>>;

/// A store without persistence.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemoryStore {
    live: BTreeMap<Uuid, Arc<Task>>,
    /// By queue, then by state. No map in it is empty.
    ready: BTreeMap<Name, BTreeMap<Name, Ready>>,
    /// The queue and the task of each running timer.
    timers: BTreeMap<(Timer, Deadline), (Name, Uuid)>,
    archive: BTreeMap<Uuid, Arc<Task>>,
    buckets: BTreeMap<BucketKey, Bucket>,
    expiring: BTreeMap<Name, ExpiringRow>,
    expiries: BTreeMap<Expiry, Footprint>,
    links: BTreeMap<LinkKey, Link>,
    ledger: Ledger,
}

impl MemoryStore {
    /// An empty store.
    pub fn new() -> Self {
        Self::default()
    }

    /// All live tasks, by uuid.
    pub fn live_tasks(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.live.values()
    }

    /// All archived tasks, by uuid.
    pub fn archived_tasks(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.archive.values()
    }

    /// All expiring rows, by key.
    pub fn expiring_rows(&self) -> impl Iterator<Item = (&Name, &ExpiringRow)> {
        self.expiring.iter()
    }

    /// All links between tasks.
    pub fn links(&self) -> impl Iterator<Item = (&LinkKey, &Link)> {
        self.links.iter()
    }

    /// The live tasks of one queue and state, in the order in which they are claimed.
    pub fn ready_tasks(&self, queue: &str, state: &str) -> impl Iterator<Item = &Arc<Task>> {
        self.ready_map(queue, state)
            .into_iter()
            .flat_map(BTreeMap::values)
    }

    fn timers_of(
        &self,
        timer: Timer,
        until_ns: i64,
    ) -> impl Iterator<Item = (Deadline, &Name, Uuid)> {
        let bound = |at_ns, seq| (timer, Deadline { at_ns, seq });
        let timers = self
            .timers
            .range(bound(i64::MIN, 0)..=bound(until_ns, u64::MAX));
        timers.map(|((_, due), (queue, uuid))| (*due, queue, *uuid))
    }

    fn ready_map(&self, queue: &str, state: &str) -> Option<&Ready> {
        self.ready.get(queue)?.get(state)
    }

    fn insert(&mut self, task: &Arc<Task>) -> Result<()> {
        if let Some(key) = task.unique_key()
            && self.unique_key_holder(&task.queue, key)?.is_some()
        {
            return Err(corrupt_task(
                "unique keys",
                task,
                "has the unique key of another task",
            ));
        }
        if self.live.insert(task.uuid, task.clone()).is_some() {
            return Err(corrupt_task("tasks", task, "already exists"));
        }
        self.update_indexes(None, Some(task))
    }

    fn replace(&mut self, before: &Arc<Task>, after: &Arc<Task>) -> Result<()> {
        match self.live.get_mut(&before.uuid) {
            Some(row) if is_same(row, before) => *row = after.clone(),
            _ => {
                return Err(corrupt_task(
                    "tasks",
                    before,
                    "does not match the row to be replaced",
                ));
            }
        }
        self.update_indexes(Some(before), Some(after))
    }

    fn archive(&mut self, before: &Arc<Task>, after: &Arc<Task>) -> Result<()> {
        match self.live.remove(&before.uuid) {
            Some(row) if is_same(&row, before) => {}
            _ => {
                return Err(corrupt_task(
                    "tasks",
                    before,
                    "does not match the row to be archived",
                ));
            }
        }
        self.update_indexes(Some(before), None)?;
        self.insert_archived(after)
    }

    fn insert_archived(&mut self, task: &Arc<Task>) -> Result<()> {
        if self.archive.insert(task.uuid, task.clone()).is_some() {
            return Err(corrupt_task("archive", task, "is already archived"));
        }
        Ok(())
    }

    fn purge_bucket(&mut self, key: &BucketKey, bucket: &Bucket) -> Result<()> {
        if self.buckets.remove(key).as_ref() != Some(bucket) {
            let detail = format!("bucket {key:?} does not match the bucket to be deleted");
            return Err(StoreError::corrupt("buckets", detail));
        }
        for uuid in &bucket.uuids {
            if self.archive.remove(uuid).is_none() {
                let detail = format!("task {uuid} of bucket {key:?} is missing");
                return Err(StoreError::corrupt("archive", detail));
            }
        }
        let oldest = self.oldest_bucket(&key.queue)?;
        self.ledger.record_purge(key, bucket, oldest.as_ref());
        Ok(())
    }

    /// Updates the indexes after a live task was added, changed or removed.
    fn update_indexes(
        &mut self,
        before: Option<&Arc<Task>>,
        after: Option<&Arc<Task>>,
    ) -> Result<()> {
        if let Some(before) = before {
            for timer in before.timers().into_iter().flatten() {
                let missing = || corrupt_task("timers", before, "is missing");
                self.timers.remove(&timer).ok_or_else(missing)?;
            }
            if before.is_claimable() {
                self.remove_ready(before)?;
            }
        }
        let Some(after) = after else {
            return Ok(());
        };
        for timer in after.timers().into_iter().flatten() {
            let task = (after.queue.clone(), after.uuid);
            if self.timers.insert(timer, task).is_some() {
                return Err(corrupt_task(
                    "timers",
                    after,
                    "would overwrite another task",
                ));
            }
        }
        match after.is_claimable() {
            true => self.insert_ready(after),
            false => Ok(()),
        }
    }

    fn insert_expiring(
        &mut self,
        key: &Name,
        row: &ExpiringRow,
        footprint: Footprint,
    ) -> Result<()> {
        let expiry = row.expiry(key);
        self.expiries.insert(expiry, footprint);
        match self.expiring.insert(key.clone(), row.clone()) {
            None => Ok(()),
            Some(_) => Err(corrupt_row(key, "already exists")),
        }
    }

    fn remove_expiring(&mut self, expiry: &Expiry, footprint: &Footprint) -> Result<()> {
        if self.expiries.remove(expiry).as_ref() != Some(footprint) {
            let detail = "does not match the record to be deleted";
            return Err(corrupt_row(&expiry.key, detail));
        }
        match self.expiring.remove(&expiry.key) {
            Some(_) => Ok(()),
            None => Err(corrupt_row(&expiry.key, "is missing")),
        }
    }

    fn insert_ready(&mut self, task: &Arc<Task>) -> Result<()> {
        let states = match self.ready.get_mut(&task.queue) {
            Some(states) => states,
            None => self.ready.entry(task.queue.clone()).or_default(),
        };
        let ready = match states.get_mut(&task.current_state) {
            Some(ready) => ready,
            None => states.entry(task.current_state.clone()).or_default(),
        };
        match ready.insert(task.claim_order(), task.clone()) {
            None => Ok(()),
            Some(_) => Err(corrupt_task(
                "ready index",
                task,
                "would overwrite another task",
            )),
        }
    }

    fn remove_ready(&mut self, task: &Arc<Task>) -> Result<()> {
        let missing = || corrupt_task("ready index", task, "is missing");
        let states = self.ready.get_mut(&task.queue).ok_or_else(missing)?;
        let ready = states.get_mut(&task.current_state).ok_or_else(missing)?;
        ready.remove(&task.claim_order()).ok_or_else(missing)?;
        if ready.is_empty() {
            states.remove(&task.current_state);
        }
        if states.is_empty() {
            self.ready.remove(&task.queue);
        }
        Ok(())
    }
}

impl View for MemoryStore {
    fn live(&self, uuid: Uuid) -> Result<Option<Arc<Task>>> {
        Ok(self.live.get(&uuid).cloned())
    }

    fn archived(&self, uuid: Uuid) -> Result<Option<Arc<Task>>> {
        Ok(self.archive.get(&uuid).cloned())
    }

    fn live_after(
        &self,
        after: Option<Uuid>,
        direction: Direction,
        limit: usize,
    ) -> Result<TaskPage> {
        Ok(page(&self.live, after, direction, limit))
    }

    fn archived_after(
        &self,
        after: Option<Uuid>,
        direction: Direction,
        limit: usize,
    ) -> Result<TaskPage> {
        Ok(page(&self.archive, after, direction, limit))
    }

    fn list_page(
        &self,
        list: TaskList<'_>,
        after: Option<Uuid>,
        direction: Direction,
        limit: usize,
    ) -> Result<UuidPage> {
        let tasks = match list {
            TaskList::Archived { .. } => &self.archive,
            _ => &self.live,
        };
        let tasks = iter_after(tasks, after, direction).filter(|task| list.contains(task));
        let uuids: Vec<Uuid> = tasks.map(|task| task.uuid).take(limit).collect();
        let last = uuids.last().copied().filter(|_| uuids.len() == limit);
        Ok(UuidPage {
            uuids,
            resume: last,
        })
    }

    fn labeled(
        &self,
        label: Label<'_>,
        after: Option<SubmitOrder>,
        direction: Direction,
        limit: usize,
    ) -> Result<LabelPage> {
        let live = self
            .live
            .values()
            .filter(|task| label.contains(task, false));
        let archived = self
            .archive
            .values()
            .filter(|task| label.contains(task, true));
        let mut tasks: Vec<_> = live
            .chain(archived)
            .map(|task| task.submit_order())
            .collect();
        tasks.retain(|order| after.is_none_or(|after| direction.is_after(order, &after)));
        direction.sort(&mut tasks, |order| order);
        tasks.truncate(limit);
        let resume = tasks.last().copied().filter(|_| tasks.len() == limit);
        Ok(LabelPage { tasks, resume })
    }

    fn first_ready(&self, queue: &str, state: &str) -> Result<Option<Arc<Task>>> {
        reference_scheduler::first_ready(self, queue, state)
    }

    fn next_waiting(
        &self,
        queue: &str,
        state: &str,
        after: Option<ClaimOrder>,
    ) -> Result<Option<Arc<Task>>> {
        let from = (
            after.map_or(Bound::Unbounded, Bound::Excluded),
            Bound::Unbounded,
        );
        let lane = self.ready_map(queue, state);
        let next = lane.and_then(|lane| lane.range(from).next());
        Ok(next.map(|(_, task)| task.clone()))
    }

    fn admissible(&self, queue: &str, state: &str) -> (AdmissibleCount, Option<i64>) {
        (reference_scheduler::admissible(self, queue, state), None)
    }

    fn timers(&self, timer: Timer, range: TimerRange<'_>) -> Result<Vec<(Deadline, Uuid)>> {
        let timers = self.timers_of(timer, range.until_ns);
        let timers = timers.filter(|(due, queue, _)| {
            Some(*due) > range.after && range.queue.is_none_or(|wanted| ***queue == *wanted)
        });
        let timers = timers.map(|(due, _, uuid)| (due, uuid));
        Ok(timers.take(range.limit).collect())
    }

    fn next_due_queue(
        &self,
        timer: Timer,
        until_ns: i64,
        after: Option<(Deadline, Name)>,
    ) -> Result<Option<(Deadline, Name)>> {
        let mut seen = BTreeSet::new();
        let timers = self.timers_of(timer, until_ns);
        let firsts = timers.filter(|(_, queue, _)| seen.insert(*queue));
        let mut firsts = firsts.map(|(due, queue, _)| (due, queue.clone()));
        Ok(firsts.find(|first| Some(first) > after.as_ref()))
    }

    fn find_in_index(&self, entry: IndexEntry<'_>) -> Result<Option<Uuid>> {
        let has_entry = |task: &&Arc<Task>| task.index_entries().contains(&Some(entry));
        Ok(self.live.values().find(has_entry).map(|task| task.uuid))
    }

    fn next_bucket(&self, after: Option<&BucketKey>) -> Result<Option<(BucketKey, Bucket)>> {
        Ok(next_row(&self.buckets, after))
    }

    fn expiring_row(&self, key: &str) -> Result<Option<ExpiringRow>> {
        Ok(self.expiring.get(key).cloned())
    }

    fn oversized_heads(
        &self,
        queue: &str,
        state: &str,
        which: OversizedHeads<'_>,
    ) -> Result<Vec<Arc<Task>>> {
        Ok(reference_scheduler::oversized_heads(
            self, queue, state, which,
        ))
    }

    fn first_at_key(
        &self,
        limit: &Limit,
        key: &str,
        is_searched: LaneFilter<'_>,
    ) -> Result<Option<Arc<Task>>> {
        reference_scheduler::first_at_key(self, limit, key, is_searched)
    }

    fn next_expiring_row(&self, after: &str) -> Result<Option<(Name, ExpiringRow)>> {
        Ok(next_row(&self.expiring, Some(&after.into())))
    }

    fn next_expiry(&self, after: Option<&Expiry>) -> Result<Option<(Expiry, Footprint)>> {
        Ok(next_row(&self.expiries, after))
    }

    fn link(&self, key: &LinkKey) -> Result<Option<Link>> {
        Ok(self.links.get(key).cloned())
    }

    fn next_link(&self, after: &LinkKey) -> Result<Option<(LinkKey, Link)>> {
        Ok(next_row(&self.links, Some(after)))
    }

    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl ViewMut for MemoryStore {
    fn begin_entry(&mut self, now: Now) -> Now {
        self.ledger.begin_entry(now)
    }

    fn rewind_clock(&mut self, now: Now, back_ns: i64) {
        self.ledger.rewind_clock(now, back_ns);
    }

    fn record(&mut self, change: Change) -> Result<()> {
        match &change {
            Change::Submit(task) => self.insert(task)?,
            Change::Replace { before, after }
            | Change::Amend { before, after }
            | Change::TimeOut { before, after }
            | Change::Fail { before, after } => {
                self.replace(before, after)?;
            }
            Change::Complete { before, after, .. } | Change::Cancel { before, after } => {
                self.archive(before, after)?;
            }
            Change::PurgeArchive { key, bucket } => self.purge_bucket(key, bucket)?,
            Change::Rearchive(task) => self.insert_archived(task)?,
            Change::AmendArchived {
                key, bucket, after, ..
            } => {
                self.buckets.insert(key.clone(), bucket.clone());
                self.archive.insert(after.uuid, after.clone());
            }
            Change::Remember {
                key,
                row,
                footprint,
            } => self.insert_expiring(key, row, *footprint)?,
            Change::Forget { expiry, footprint } => self.remove_expiring(expiry, footprint)?,
            Change::Link { key, before, after } => {
                let found = match after {
                    Some(after) => self.links.insert(*key, after.clone()),
                    None => self.links.remove(key),
                };
                if found != *before {
                    let detail = format!("{key:?} does not match the row to be changed");
                    return Err(StoreError::corrupt("links", detail));
                }
            }
            // This store has no worker streams or failure counts.
            Change::TakeOver { .. } | Change::Refuse { .. } | Change::ForgetCauses => {}
            // Only the ledger keeps these.
            Change::RaiseVersion(_) | Change::Document { .. } => {}
        }
        self.ledger.apply(&change)?;
        Ok(())
    }

    fn end_entry(&mut self, position: Position) -> Result<()> {
        for (key, bucket) in self.ledger.end_entry(position)? {
            if self.buckets.insert(key.clone(), bucket).is_some() {
                let detail = format!("bucket {key:?} already exists");
                return Err(StoreError::corrupt("buckets", detail));
            }
        }
        Ok(())
    }
}

/// The row after a key, or the first one.
fn next_row<K: Ord + Clone, V: Clone>(rows: &BTreeMap<K, V>, after: Option<&K>) -> Option<(K, V)> {
    let from = after.map_or(Bound::Unbounded, Bound::Excluded);
    let next = rows.range((from, Bound::Unbounded)).next();
    next.map(|(key, value)| (key.clone(), value.clone()))
}

/// The tasks after a uuid, or all of them.
fn iter_after(
    tasks: &BTreeMap<Uuid, Arc<Task>>,
    after: Option<Uuid>,
    direction: Direction,
) -> Box<dyn Iterator<Item = &Arc<Task>> + '_> {
    let after = after.map_or(Bound::Unbounded, Bound::Excluded);
    match direction {
        Direction::Forward => Box::new(tasks.range((after, Bound::Unbounded)).map(|row| row.1)),
        Direction::Backward => {
            let before = tasks.range((Bound::Unbounded, after));
            Box::new(before.rev().map(|row| row.1))
        }
    }
}

fn page(
    tasks: &BTreeMap<Uuid, Arc<Task>>,
    after: Option<Uuid>,
    direction: Direction,
    limit: usize,
) -> TaskPage {
    let tasks = iter_after(tasks, after, direction).take(limit);
    let tasks: Vec<_> = tasks.cloned().collect();
    let last = tasks.last().filter(|_| tasks.len() == limit);
    TaskPage {
        resume: last.map(|task| task.uuid),
        tasks,
    }
}

/// Whether a row is the one that a change refers to. The pointers are usually equal, since the view returns shared
/// rows.
fn is_same(row: &Arc<Task>, named: &Arc<Task>) -> bool {
    Arc::ptr_eq(row, named) || row == named
}

fn corrupt_task(what: &str, task: &Task, detail: &str) -> StoreError {
    StoreError::corrupt(what, format!("task {} {detail}", task.uuid))
}

fn corrupt_row(key: &str, detail: &str) -> StoreError {
    StoreError::corrupt(
        "idempotency records",
        format!("the record with key {key:?} {detail}"),
    )
}
