//! Statistics of queues, states and workers: current counts, and events in a time window.

use std::collections::{BTreeMap, BTreeSet};

use super::lane_heads::for_each_waiting_head;
use super::{backlog, longest_wait};
use crate::queue::base::payloads::PayloadBudget;
use crate::store::counts::Queues;
use crate::store::rows::{DEAD, Direction, LaneCount, Name, TaskList};
use crate::store::stats::{Event, Histogram, SlotKey, StatsCell, SubjectKind, Window};
use crate::store::{StoreError, View};

/// The maximum number of tasks that one response scans to find the oldest task of each lane, in addition to the first
/// task of each lane.
const MAX_SCANNED_TASKS: usize = 1000;

/// Decides whether the caller may see a queue's statistics. `None` stands for the totals over all queues.
pub type VisibilityFilter<'a> = dyn Fn(Option<&str>) -> bool + 'a;

/// The statistics of a lane (a queue and state): its current tasks, and its events in a window.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LaneStats {
    /// The queue.
    pub queue: Name,
    /// The state.
    pub state: Name,
    /// Its live tasks now.
    pub counts: LaneCount,
    /// How many of its delayed tasks are suspended.
    pub suspended: u64,
    /// The submit time of the oldest task that is neither delayed nor in flight, in nanoseconds since 1970.
    pub oldest_submit_ns: Option<i64>,
    /// False if the search reached its limit: an older task may exist.
    pub is_oldest_exact: bool,
    /// When the longest current wait began, in nanoseconds since 1970.
    pub waiting_since_ns: Option<i64>,
    /// The events in the window.
    pub cell: StatsCell,
}

/// A worker's activity in one queue and state during a window.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkerActivity {
    /// The queue.
    pub queue: Name,
    /// The worker.
    pub worker: Name,
    /// The state of the tasks that it worked on.
    pub state: Name,
    /// The events in the window.
    pub cell: StatsCell,
}

/// One page of a list, and whether more items follow.
pub type StatsPage<T> = (Vec<T>, bool);

/// A copy of the data from which a page of lanes is selected without the lock.
pub struct LaneSnapshot {
    queues: Queues,
    totals: BTreeMap<(Name, Name), StatsCell>,
    queue: Option<Name>,
}

impl LaneSnapshot {
    /// Copies the counts, and the events in a window, for one queue or for all.
    pub fn take(view: &(impl View + ?Sized), window: Window, queue: Option<&str>) -> Self {
        let totals = view
            .stats()
            .totals(window, SubjectKind::Lane, queue)
            .into_iter();
        let totals = totals.map(|(lane, cell)| ((lane.queue.clone(), lane.state.clone()), cell));
        Self {
            queues: view.counts().queues().clone(),
            totals: totals.collect(),
            queue: queue.map(Name::from),
        }
    }

    /// Returns the first `limit` lanes after a given queue and state. A lane is included if it has live tasks, or events
    /// in the window. [`LaneSearch`] adds what requires reading its tasks.
    pub fn select(
        mut self,
        after: Option<(&str, &str)>,
        limit: usize,
        sees: &VisibilityFilter,
    ) -> StatsPage<LaneStats> {
        let is_after =
            |(queue, state): &(Name, Name)| after.is_none_or(|after| (&**queue, &**state) > after);
        let (after_queue, after_state) = after.unwrap_or_default();
        let only = self.queue.as_deref();
        let queues = self.queues.iter_from(only.unwrap_or(after_queue));
        let queues = queues
            .take_while(|(name, _)| only.is_none_or(|only| ***name == *only))
            .filter(|(name, _)| sees(Some(name)));
        let live = queues.flat_map(|(queue, counts)| {
            let first = if **queue == *after_queue {
                after_state
            } else {
                ""
            };
            let states = counts.states.iter_from(first);
            states.map(move |(state, _)| (queue.clone(), state.clone()))
        });
        let mut keys: BTreeSet<_> = live.filter(is_after).take(limit + 1).collect();
        let active = self
            .totals
            .keys()
            .filter(|key| is_after(key) && sees(Some(&key.0)));
        keys.extend(active.cloned());
        let has_more = keys.len() > limit;
        let mut lines = Vec::new();
        for key in keys.into_iter().take(limit) {
            let cell = self.totals.remove(&key).unwrap_or_default();
            let (queue, state) = key;
            let counts = self
                .queues
                .get(&queue)
                .and_then(|(_, it)| it.states.get(&state));
            lines.push(LaneStats {
                counts: counts
                    .map(|(_, it)| it.reported(&state))
                    .unwrap_or_default(),
                queue,
                state,
                suspended: 0,
                oldest_submit_ns: None,
                is_oldest_exact: true,
                waiting_since_ns: None,
                cell,
            });
        }
        (lines, has_more)
    }
}

/// The tasks that the lanes of one page may still scan, for each statistic.
pub struct LaneSearch {
    oldest: usize,
    suspended: usize,
    waits: usize,
}

impl Default for LaneSearch {
    fn default() -> Self {
        Self {
            oldest: MAX_SCANNED_TASKS,
            suspended: MAX_SCANNED_TASKS,
            waits: MAX_SCANNED_TASKS,
        }
    }
}

impl LaneSearch {
    /// Adds a lane's oldest task, longest wait and suspended tasks.
    ///
    /// # Errors
    /// If the view can't be read.
    pub fn examine(
        &mut self,
        view: &(impl View + ?Sized),
        mut line: LaneStats,
    ) -> Result<LaneStats, StoreError> {
        let (queue, state) = (&*line.queue, &*line.state);
        let oldest = oldest_submit_time(view, queue, state, &mut self.oldest)?;
        if oldest.is_some() && state != DEAD {
            line.waiting_since_ns =
                longest_wait::of_lane(view, (queue, state), &mut self.waits, |_| true)?;
        }
        line.oldest_submit_ns = oldest.map(|(at_ns, _)| at_ns);
        line.is_oldest_exact = oldest.is_none_or(|(_, is_exact)| is_exact);
        let list = TaskList::State { queue, state };
        let delayed = view.counts().lane(queue, state).reported(state).delayed;
        let suspended = count_suspended(view, list, (queue, state), delayed, &mut self.suspended)?;
        // The line's counts are older than this view.
        line.suspended = suspended.min(line.counts.delayed);
        Ok(line)
    }
}

/// Returns how many of the `delayed` tasks that a list has in a lane are suspended. Only queues keep that count, so if it
/// doesn't settle the question, up to `looks` tasks are scanned, and the result is a lower bound.
///
/// # Errors
/// If the view can't be read.
pub fn count_suspended(
    view: &(impl View + ?Sized),
    list: TaskList<'_>,
    (queue, state): (&str, &str),
    delayed: u64,
    looks: &mut usize,
) -> Result<u64, StoreError> {
    let in_queue = view.counts().suspended(queue);
    let all_delayed = view
        .counts()
        .queue(queue)
        .map_or(0, |counts| counts.delayed);
    let at_least = in_queue.saturating_sub(all_delayed.saturating_sub(delayed));
    if at_least == in_queue.min(delayed) || *looks == 0 {
        return Ok(at_least);
    }
    let mut found = 0;
    let mut budget = PayloadBudget::for_read();

    for uuid in view
        .list_page(list, None, Direction::Forward, *looks)?
        .uuids
    {
        if budget.is_spent() {
            *looks = 0;
            break;
        }
        *looks = looks.saturating_sub(1);
        let task = view.live(uuid)?.inspect(|task| budget.charge(task));
        let task = task.filter(|task| task.is_suspended());
        found += u64::from(
            task.is_some_and(|task| *task.queue == *queue && *task.current_state == *state),
        );
    }
    Ok(at_least.max(found))
}

/// Returns the submit time of a lane's oldest task, and whether that time is exact. Only the first task of each
/// priority is checked.
pub(crate) fn oldest_submit_time(
    view: &(impl View + ?Sized),
    queue: &str,
    state: &str,
    looks: &mut usize,
) -> Result<Option<(i64, bool)>, StoreError> {
    let mut oldest_ns: Option<i64> = None;
    let is_exact = for_each_waiting_head(view, (queue, state), looks, |task| {
        let at_ns = task.submit_time_ns;
        oldest_ns = Some(oldest_ns.map_or(at_ns, |oldest_ns| oldest_ns.min(at_ns)));
    })?;
    Ok(oldest_ns.map(|at_ns| (at_ns, is_exact)))
}

/// The first `limit` workers after a given queue, worker and state, of one queue or of all.
pub fn workers(
    view: &(impl View + ?Sized),
    window: Window,
    queue: Option<&str>,
    after: Option<(&str, &str, &str)>,
    limit: usize,
    sees: &VisibilityFilter,
) -> StatsPage<WorkerActivity> {
    let totals = view.stats().totals(window, SubjectKind::Worker, queue);
    let mut found: Vec<_> = totals
        .into_iter()
        .map(|(subject, cell)| WorkerActivity {
            queue: subject.queue.clone(),
            worker: subject.worker.clone(),
            state: subject.state.clone(),
            cell,
        })
        .filter(|worker| after.is_none_or(|after| worker.key() > after))
        .filter(|worker| sees(Some(&worker.queue)))
        .collect();
    found.sort_unstable_by(|a, b| a.key().cmp(&b.key()));
    let has_more = found.len() > limit;
    found.truncate(limit);
    (found, has_more)
}

impl WorkerActivity {
    fn key(&self) -> (&str, &str, &str) {
        (&self.queue, &self.worker, &self.state)
    }
}

/// The statistics of one slot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HistoryStep {
    /// How often each event happened.
    pub totals: EventTotals,
    /// How long the claimed tasks had waited.
    pub waited: Histogram,
    /// The durations of the leases that ended.
    pub worked: Histogram,
    /// How many tasks were neither archived nor dead at the end of the slot (or now, for the current slot), or `None`
    /// if that is unknown.
    pub unfinished: Option<u64>,
}

impl HistoryStep {
    fn add(&mut self, cell: &StatsCell) {
        self.totals.add(cell);
        self.waited.merge(cell.wait_times());
        self.worked.merge(cell.work_times());
    }
}

/// Like [`history`], for a function in one queue or all.
pub fn function_history(
    view: &dyn View,
    window: Window,
    queue: Option<&str>,
    function: &str,
    sees: &VisibilityFilter,
) -> BTreeMap<SlotKey, HistoryStep> {
    let mut steps: BTreeMap<_, _> = window
        .slots()
        .map(|slot| (slot, HistoryStep::default()))
        .collect();
    for (slot, subject, cell) in view.stats().rows_in(window) {
        if subject.kind == SubjectKind::Function
            && *subject.worker == *function
            && queue.is_none_or(|queue| *subject.queue == *queue)
            && sees(Some(&subject.queue))
        {
            steps.entry(slot).or_default().add(cell);
        }
    }
    steps
}

/// Returns the statistics of each slot in the window, for one queue or all, and for one state or all. Slots without
/// events are included.
pub fn history(
    view: &(impl View + ?Sized),
    window: Window,
    queue: Option<&str>,
    state: Option<&str>,
    sees: &VisibilityFilter,
) -> BTreeMap<SlotKey, HistoryStep> {
    let mut steps: BTreeMap<_, _> = window
        .slots()
        .map(|slot| (slot, HistoryStep::default()))
        .collect();
    for (slot, subject, cell) in view.stats().rows_in(window) {
        let is_meant = match subject.kind {
            SubjectKind::Lane => {
                sees(Some(&subject.queue))
                    && queue.is_none_or(|queue| *subject.queue == *queue)
                    && state.is_none_or(|state| *subject.state == *state)
            }
            // Lanes that share this row count only in the totals over all queues and states.
            SubjectKind::OtherLanes | SubjectKind::AllLanes => {
                queue.is_none() && state.is_none() && sees(None)
            }
            _ => false,
        };
        if is_meant && let Some(step) = steps.get_mut(&slot) {
            step.add(cell);
        }
    }
    if window.resolution().has_only_sums() {
        let now = view.counts().unfinished();
        for (slot, step) in &mut steps {
            step.unfinished = view.stats().unfinished_at(*slot, now);
        }
    } else if let (Some(queue), None) = (queue, state) {
        for (slot, size) in backlog::sizes(view, window, queue) {
            steps
                .entry(slot)
                .and_modify(|step| step.unfinished = Some(size));
        }
    }
    steps
}

/// How often each event happened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EventTotals {
    /// Tasks that were submitted.
    pub submitted: u64,
    /// Tasks that were claimed by a worker.
    pub claimed: u64,
    /// Tasks that ended as completed.
    pub completed: u64,
    /// Tasks that ended as canceled.
    pub canceled: u64,
    /// Timeouts that expired.
    pub timed_out: u64,
    /// Timeouts and failures that left a task with no further attempt.
    pub dead: u64,
    /// Attempts that a worker reported as failed.
    pub failed: u64,
    /// Tasks that missed their start deadline.
    pub expired: u64,
    /// Tasks whose first attempt failed.
    pub first_failed: u64,
    /// Tasks that a full queue rejected.
    pub refused: u64,
    /// Leases that a worker released without using an attempt.
    pub throttled: u64,
    /// Leases that ended with a move to another stage.
    pub moved: u64,
}

impl EventTotals {
    /// Returns a cell's event counts.
    pub fn of(cell: &StatsCell) -> Self {
        let mut totals = Self::default();
        totals.add(cell);
        totals
    }

    /// Adds a cell's event counts.
    pub fn add(&mut self, cell: &StatsCell) {
        for (event, total) in self.counters_mut() {
            *total += cell.count(event);
        }
    }

    /// Adds the counts of `more`.
    pub fn merge(&mut self, more: &Self) {
        let mut more = *more;
        for ((_, total), (_, more)) in self.counters_mut().into_iter().zip(more.counters_mut()) {
            *total += *more;
        }
    }

    fn counters_mut(&mut self) -> [(Event, &mut u64); 12] {
        [
            (Event::Submitted, &mut self.submitted),
            (Event::Claimed, &mut self.claimed),
            (Event::Completed, &mut self.completed),
            (Event::Canceled, &mut self.canceled),
            (Event::TimedOut, &mut self.timed_out),
            (Event::Dead, &mut self.dead),
            (Event::Failed, &mut self.failed),
            (Event::Expired, &mut self.expired),
            (Event::FirstFailed, &mut self.first_failed),
            (Event::Refused, &mut self.refused),
            (Event::Throttled, &mut self.throttled),
            (Event::Moved, &mut self.moved),
        ]
    }
}
