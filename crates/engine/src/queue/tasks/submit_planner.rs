//! A view of the state that includes submits which are planned but not yet recorded.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use super::submit::{self, NewTask, SubmitPlan};
use crate::now::Now;
use crate::proto::durable::Submit;
use crate::queue::limits::queue_limits;
use crate::queue::{Rejection, TaskRow};
use crate::store::keyed_limits::Limit;
use crate::store::rows::{
    Bucket, BucketKey, ClaimOrder, Deadline, Direction, ExpiringRow, Expiry, Footprint, Header,
    IndexEntry, Label, Link, LinkKey, Name, SubmitOrder, Task, TaskList, Timer,
};
use crate::store::{
    AdmissibleCount, Change, LabelPage, LaneFilter, Ledger, OversizedHeads, StoreError, TaskPage,
    TimerRange, UuidPage, View,
};

type Result<T> = std::result::Result<T, StoreError>;

/// An overlay of planned submits on a view. It covers what later submits read: uuids, unique keys, the next sequence
/// number, and the number of waiting tasks. All other reads go to the underlying view.
pub(crate) struct SubmitPlanner<'a, V> {
    view: &'a V,
    header: Header,
    tasks: BTreeMap<Uuid, Arc<Task>>,
    /// The task that holds each unique key, by queue and key.
    keys: BTreeMap<Name, BTreeMap<Name, Uuid>>,
    /// The number of planned submits for each queue that has settings.
    submits: BTreeMap<Name, u64>,
    /// The number of planned submits by queue and group, where `max_waiting_per_group` applies.
    group_submits: BTreeMap<(Name, Name), u64>,
    /// The runs that tasks join if a limit requires one, by uuid.
    pub(crate) default_runs: BTreeMap<Bytes, Name>,
    /// Whether `max_waiting_per_group` is ignored.
    pub(crate) may_overfill_groups: bool,
    /// Planned links; `None` marks a removed link.
    links: BTreeMap<LinkKey, Option<Link>>,
    /// Maps a submit's uuid to the existing task that was returned instead of a new one. A join waits for that task.
    answered: BTreeMap<Bytes, Bytes>,
    /// Whether all queues are treated as empty.
    pub(crate) has_room: bool,
    changes: Vec<Change>,
}

impl<'a, V: View> SubmitPlanner<'a, V> {
    /// Creates a planner with no planned submits.
    pub(crate) fn new(view: &'a V) -> Self {
        Self {
            view,
            header: view.header().clone(),
            tasks: BTreeMap::new(),
            keys: BTreeMap::new(),
            submits: BTreeMap::new(),
            group_submits: BTreeMap::new(),
            may_overfill_groups: false,
            default_runs: BTreeMap::new(),
            links: BTreeMap::new(),
            answered: BTreeMap::new(),
            has_room: false,
            changes: Vec::new(),
        }
    }

    /// Creates a planner that treats all queues as having no waiting tasks.
    pub(crate) fn with_empty_queues(view: &'a V) -> Self {
        Self {
            has_room: true,
            ..Self::new(view)
        }
    }

    /// Creates a planner that optionally ignores `max_waiting` and `max_waiting_per_group`.
    pub(crate) fn exceeding_limits(view: &'a V, may_exceed: bool) -> Self {
        Self {
            has_room: may_exceed,
            may_overfill_groups: may_exceed,
            ..Self::new(view)
        }
    }

    /// Plans a submit as if the previous ones had been applied, and returns its task. `ending` is the live task that
    /// the same step ends first.
    pub(crate) fn add(
        &mut self,
        now: Now,
        mut submit: Submit,
        ending: Option<&Task>,
    ) -> Result<std::result::Result<TaskRow, Rejection>> {
        for part in &mut submit.after {
            if let Some(task) = self.answered.get(part) {
                part.clone_from(task);
            }
        }
        let given = submit.uuid.clone();
        let default_run = self.default_runs.get(&given);
        let task = match submit::plan_with_default_run(&*self, now, submit, ending, default_run)? {
            SubmitPlan::New(mut new) => {
                if let Some(ending) = ending {
                    if new.task.uuid == ending.uuid {
                        return Ok(Err(Rejection::UuidTaken { uuid: ending.uuid }));
                    }
                    // The `Arc` isn't shared yet, so this doesn't copy the task.
                    let task = Arc::make_mut(&mut new.task);
                    let previous = Some(ending.uuid);
                    task.extras = task.extras.with(|extras| extras.previous_task = previous);
                }
                TaskRow::Live(self.add_new_task(new))
            }
            SubmitPlan::Existing(task) => task,
            SubmitPlan::Held(task) => TaskRow::Live(task),
            SubmitPlan::Replaced(task, change) => {
                self.add_change(change);
                TaskRow::Live(task)
            }
            SubmitPlan::Refused(refusal) => return Ok(Err(refusal)),
        };
        if task.uuid.as_bytes()[..] != given[..] {
            let answer = Bytes::copy_from_slice(task.uuid.as_bytes());
            self.answered.insert(given, answer);
        }
        Ok(Ok(task))
    }

    /// Adds a task that was planned on this view, and returns it.
    fn add_new_task(&mut self, NewTask { mut task, first }: NewTask) -> Arc<Task> {
        first.iter().for_each(|change| self.track_change(change));
        if let Some(Change::Submit(before)) = self.changes.last() {
            intern_names(Arc::make_mut(&mut task), before);
        }
        self.header.next_seq += 1;
        self.tasks.insert(task.uuid, task.clone());
        if let Some(key) = task.unique_key() {
            let keys = self.keys.entry(task.queue.clone()).or_default();
            keys.insert(key.clone(), task.uuid);
        }
        if queue_limits::counts_as_waiting(self, &task)
            && self.controls().get(&task.queue).is_some()
        {
            *self.submits.entry(task.queue.clone()).or_default() += 1;
            if let Some((group, _)) = queue_limits::capped_group(self.view, &task) {
                *self
                    .group_submits
                    .entry((task.queue.clone(), group.into()))
                    .or_default() += 1;
            }
        }
        self.changes.extend(first);
        // The submit must be the last change, because the next task shares its names.
        self.changes.push(Change::Submit(task.clone()));
        task
    }

    /// Plans a change to a live or planned task.
    pub(crate) fn add_change(&mut self, change: Change) {
        self.track_change(&change);
        self.changes.push(change);
    }

    /// Makes a change visible to later plans.
    fn track_change(&mut self, change: &Change) {
        if let (_, Some(after)) = change.live_rows() {
            self.tasks.insert(after.uuid, after.clone());
        }
        if let Change::Link { key, after, .. } = change {
            self.links.insert(*key, after.clone());
        }
    }

    /// Returns a rejection for a queue whose `max_waiting` is lower than its number of planned tasks.
    pub(crate) fn find_overfull_queue(&self) -> Option<Rejection> {
        self.submits.iter().find_map(|(queue, tasks)| {
            let max_waiting = self.controls().get(queue)?.settings.max_waiting;
            (max_waiting > 0 && *tasks > max_waiting).then(|| Rejection::NeverFits {
                queue: queue.clone(),
                tasks: *tasks,
                max_waiting,
            })
        })
    }

    /// The changes, in order.
    pub(crate) fn into_changes(self) -> Vec<Change> {
        self.changes
    }
}

/// Shares names between the tasks of a batch, including names that no live task has yet.
fn intern_names(task: &mut Task, before: &Task) {
    for (name, known) in [
        (&mut task.queue, &before.queue),
        (&mut task.current_state, &before.current_state),
        (&mut task.auto_target_state, &before.auto_target_state),
    ] {
        if name == known {
            name.clone_from(known);
        }
    }
}

impl<V: View> View for SubmitPlanner<'_, V> {
    fn live(&self, uuid: Uuid) -> Result<Option<Arc<Task>>> {
        match self.tasks.get(&uuid) {
            Some(task) => Ok(Some(task.clone())),
            None => self.view.live(uuid),
        }
    }

    fn archived(&self, uuid: Uuid) -> Result<Option<Arc<Task>>> {
        self.view.archived(uuid)
    }

    fn live_after(
        &self,
        after: Option<Uuid>,
        direction: Direction,
        limit: usize,
    ) -> Result<TaskPage> {
        self.view.live_after(after, direction, limit)
    }

    fn archived_after(
        &self,
        after: Option<Uuid>,
        direction: Direction,
        limit: usize,
    ) -> Result<TaskPage> {
        self.view.archived_after(after, direction, limit)
    }

    fn list_page(
        &self,
        list: TaskList<'_>,
        after: Option<Uuid>,
        direction: Direction,
        limit: usize,
    ) -> Result<UuidPage> {
        self.view.list_page(list, after, direction, limit)
    }

    fn admissible(&self, queue: &str, state: &str) -> (AdmissibleCount, Option<i64>) {
        self.view.admissible(queue, state)
    }

    fn labeled(
        &self,
        label: Label<'_>,
        after: Option<SubmitOrder>,
        direction: Direction,
        limit: usize,
    ) -> Result<LabelPage> {
        self.view.labeled(label, after, direction, limit)
    }

    fn first_ready(&self, queue: &str, state: &str) -> Result<Option<Arc<Task>>> {
        self.view.first_ready(queue, state)
    }

    fn next_waiting(
        &self,
        queue: &str,
        state: &str,
        after: Option<ClaimOrder>,
    ) -> Result<Option<Arc<Task>>> {
        self.view.next_waiting(queue, state, after)
    }

    fn timers(&self, timer: Timer, range: TimerRange<'_>) -> Result<Vec<(Deadline, Uuid)>> {
        self.view.timers(timer, range)
    }

    fn next_due_queue(
        &self,
        timer: Timer,
        until_ns: i64,
        after: Option<(Deadline, Name)>,
    ) -> Result<Option<(Deadline, Name)>> {
        self.view.next_due_queue(timer, until_ns, after)
    }

    fn find_in_index(&self, entry: IndexEntry<'_>) -> Result<Option<Uuid>> {
        if let IndexEntry::Unique { queue, key } = entry
            && let Some(uuid) = self.keys.get(queue).and_then(|keys| keys.get(key))
        {
            return Ok(Some(*uuid));
        }
        self.view.find_in_index(entry)
    }

    fn expiring_row(&self, key: &str) -> Result<Option<ExpiringRow>> {
        self.view.expiring_row(key)
    }

    fn first_at_key(
        &self,
        limit: &Limit,
        key: &str,
        is_searched: LaneFilter<'_>,
    ) -> Result<Option<Arc<Task>>> {
        self.view.first_at_key(limit, key, is_searched)
    }

    fn next_expiring_row(&self, after: &str) -> Result<Option<(Name, ExpiringRow)>> {
        self.view.next_expiring_row(after)
    }

    fn next_expiry(&self, after: Option<&Expiry>) -> Result<Option<(Expiry, Footprint)>> {
        self.view.next_expiry(after)
    }

    fn next_bucket(&self, after: Option<&BucketKey>) -> Result<Option<(BucketKey, Bucket)>> {
        self.view.next_bucket(after)
    }

    fn link(&self, key: &LinkKey) -> Result<Option<Link>> {
        match self.links.get(key) {
            Some(link) => Ok(link.clone()),
            None => self.view.link(key),
        }
    }

    /// Ignores planned links, because planning looks up links only by their exact key.
    fn next_link(&self, after: &LinkKey) -> Result<Option<(LinkKey, Link)>> {
        self.view.next_link(after)
    }

    fn ledger(&self) -> &Ledger {
        self.view.ledger()
    }

    fn waiting(&self, queue: &str) -> u64 {
        if self.has_room {
            return 0;
        }
        self.view.waiting(queue) + self.submits.get(queue).copied().unwrap_or(0)
    }

    fn waiting_in_group(&self, queue: &Name, group: &str) -> u64 {
        if self.may_overfill_groups {
            return 0;
        }
        let planned = self.group_submits.get(&(queue.clone(), group.into()));
        self.view.waiting_in_group(queue, group) + planned.copied().unwrap_or(0)
    }

    fn oversized_heads(
        &self,
        queue: &str,
        state: &str,
        which: OversizedHeads<'_>,
    ) -> Result<Vec<Arc<Task>>> {
        self.view.oversized_heads(queue, state, which)
    }

    fn header(&self) -> &Header {
        &self.header
    }
}
