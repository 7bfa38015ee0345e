//! The numbers of live tasks by queue and state. They are updated with each change, so they never require a scan.
//!
//! The checkpoint thread finds the changed counts by comparing them with those of the last checkpoint, so commands need
//! not record which counts they change.

use std::collections::BTreeSet;

use super::cow_map::CowMap;
use super::group_counts::{GroupCounts, subtract_count};
use super::run_counts::LiveRuns;
use crate::store::rows::{
    CountKey, DEAD, LaneCount, Name, Status, Statuses, Task, lane_name, split_lane,
};

/// The counts of each queue that holds live tasks.
pub type Queues = CowMap<QueueCounts>;

/// The live tasks of each queue that are blocked by dependencies, or those that are suspended.
pub type BlockedCounts = CowMap<LaneCount>;

/// The counts of all queues that hold live tasks. To read all of them, take a copy, which is cheap and blocks no other
/// operation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    queues: Queues,
    total: u64,
    /// Live tasks in all queues that can't be claimed yet.
    delayed: u64,
    /// Tasks in the state `dead`.
    dead: u64,
    /// The counts by group. Grouped tasks are counted both here and in the fields above.
    groups: GroupCounts,
    /// The live tasks of each queue that are blocked by dependencies.
    held_back: BlockedCounts,
    suspended: BlockedCounts,
    runs: LiveRuns,
    /// By queue, then by unit and group: the number of in-flight tasks with a cost, and their total cost. Under the
    /// empty unit: the number of ordered tasks awaiting a retry.
    units: CowMap<CowMap<LaneCount>>,
}

/// The counts of one queue. States without tasks are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueCounts {
    /// Live tasks in the queue.
    pub total: u64,
    /// Live tasks that a worker holds.
    pub in_flight: u64,
    /// Live tasks that can't be claimed yet.
    pub delayed: u64,
    /// The counts of each state.
    pub states: CowMap<LaneCount>,
    /// The tasks with each of [`Statuses::DELAYED`]. The other statuses follow from the fields above.
    by_delay: [u64; Status::Waiting as usize],
}

impl QueueCounts {
    /// The number of live tasks with a status.
    pub fn with_status(&self, status: Status) -> u64 {
        match status {
            Status::Running => self.in_flight,
            Status::Dead => self.dead(),
            Status::Waiting => self
                .total
                .saturating_sub(self.in_flight + self.reported_delayed() + self.dead()),
            _ => self.by_delay.get(status as usize).copied().unwrap_or(0),
        }
    }

    /// The number of dead tasks: in the state `dead`, and not held by a worker.
    pub fn dead(&self) -> u64 {
        self.dead_lane().reported(DEAD).claimable()
    }

    /// The delayed tasks that are not dead.
    pub fn reported_delayed(&self) -> u64 {
        self.delayed - self.dead_lane().delayed
    }

    /// The counts of the state `dead`.
    pub fn dead_lane(&self) -> LaneCount {
        self.states
            .get(DEAD)
            .map(|(_, lane)| *lane)
            .unwrap_or_default()
    }
}

/// Builds the counts from the rows of a checkpoint.
impl FromIterator<((Name, Name), LaneCount)> for Counts {
    fn from_iter<T: IntoIterator<Item = ((Name, Name), LaneCount)>>(rows: T) -> Self {
        let mut counts = Self::default();
        for (key, count) in rows {
            counts.add_row(CountKey::parse(&key), count);
        }
        counts
    }
}

impl Counts {
    /// The lanes whose counts differ from those in an earlier copy. Compares only the chunks that the copies don't
    /// share.
    pub fn changed_since(&self, before: &Self) -> BTreeSet<(Name, Name)> {
        let mut lanes = BTreeSet::new();
        let (none, no_count) = (QueueCounts::default(), LaneCount::default());
        for (queue, now, before) in self.queues.differences(&before.queues, &none) {
            let states = now.states.differences(&before.states, &no_count);
            lanes.extend(states.map(|(state, ..)| CountKey::State(queue, state).names()));
            let statuses = Statuses::DELAYED.iter();
            let changed = statuses.filter(|it| now.with_status(*it) != before.with_status(*it));
            lanes.extend(changed.map(|status| CountKey::Status(queue, status).names()));
        }
        lanes.extend(self.groups.changed_since(&before.groups));
        let held_back = self.held_back.differences(&before.held_back, &no_count);
        lanes.extend(held_back.map(|(queue, ..)| CountKey::Blocked(queue).names()));
        let suspended = self.suspended.differences(&before.suspended, &no_count);
        lanes.extend(suspended.map(|(queue, ..)| CountKey::Suspended(queue).names()));
        lanes.extend(self.runs.changed_since(&before.runs));
        let none = CowMap::default();
        for (queue, now, before) in self.units.differences(&before.units, &none) {
            let units = now.differences(before, &no_count);
            lanes.extend(units.map(|(unit, ..)| CountKey::Unit(queue, unit).names()));
        }
        lanes
    }

    /// Live tasks in all queues.
    pub fn total(&self) -> u64 {
        self.total
    }

    /// Live tasks that aren't dead.
    pub fn unfinished(&self) -> u64 {
        self.total - self.dead
    }

    /// Live tasks in one queue and state.
    pub fn live(&self, queue: &str, state: &str) -> u64 {
        self.lane(queue, state).live
    }

    /// Live tasks in one queue and state that can be claimed.
    pub fn claimable(&self, queue: &str, state: &str) -> u64 {
        self.lane(queue, state).claimable()
    }

    /// The counts of one queue and state.
    pub fn lane(&self, queue: &str, state: &str) -> LaneCount {
        let lane = self.queue(queue).and_then(|queue| queue.states.get(state));
        lane.map(|(_, lane)| *lane).unwrap_or_default()
    }

    /// The counts by group.
    pub fn groups(&self) -> &GroupCounts {
        &self.groups
    }

    /// The value of a row in the counts table.
    pub fn row(&self, key: CountKey<'_>) -> LaneCount {
        let entry = match key {
            CountKey::State(queue, state) => return self.lane(queue, state),
            CountKey::Group(queue, state, group) => return self.groups.lane(queue, state, group),
            CountKey::Run(run, lane) => return self.runs.lane(run, lane),
            CountKey::Status(queue, status) => {
                return LaneCount {
                    live: self.queue(queue).map_or(0, |it| it.with_status(status)),
                    ..LaneCount::default()
                };
            }
            CountKey::Blocked(queue) => self.held_back.get(queue),
            CountKey::Suspended(queue) => self.suspended.get(queue),
            CountKey::Unit(queue, lane) => {
                self.units.get(queue).and_then(|(_, units)| units.get(lane))
            }
        };
        entry.map_or_else(LaneCount::default, |(_, count)| *count)
    }

    /// Adds a row, as [`Counts::row`] returns it.
    fn add_row(&mut self, key: CountKey<'_>, count: LaneCount) {
        match key {
            CountKey::State(queue, state) => self.add(queue, state, count),
            CountKey::Group(queue, state, group) => {
                let interned = self.interned_state(queue, state).cloned();
                let state = interned.unwrap_or_else(|| state.into());
                self.groups.add(queue, &state, &group.into(), count);
            }
            CountKey::Run(run, lane) => self.runs.add(&run.into(), lane, count),
            CountKey::Status(queue, status) => {
                self.queues.get_or_default(queue).by_delay[status as usize] = count.live;
            }
            CountKey::Blocked(queue) => *self.held_back.get_or_default(queue) = count,
            CountKey::Suspended(queue) => *self.suspended.get_or_default(queue) = count,
            CountKey::Unit(queue, lane) => {
                let units = self.units.get_or_default(&queue.into());
                units.get_or_default(lane).increase(count);
            }
        }
    }

    /// Counts one more task.
    pub fn add_task(&mut self, task: &Task) {
        let (queue, state) = (&task.queue, &task.current_state);
        self.add(queue, state, LaneCount::of(task));
        if let Some(group) = task.group() {
            self.groups.add(queue, state, group, LaneCount::of(task));
        }
        if let Some(delayed) = self.delay_count(task) {
            *delayed += 1;
        }
        self.runs.add_task(task);
        for (unit, count) in unit_counts(task) {
            let units = self.units.get_or_default(queue);
            units.get_or_default(&unit).increase(count);
        }
        if task.is_suspended() {
            self.suspended
                .get_or_default(queue)
                .increase(LaneCount::of(task));
        }
        if task.blocked_join().is_some() {
            let held_back = self.held_back.get_or_default(queue);
            held_back.increase(LaneCount::of(task));
        }
    }

    /// Removes one task from the counts; returns whether it was counted.
    #[must_use]
    pub fn remove_task(&mut self, task: &Task) -> bool {
        let (queue, state) = (&task.queue, &task.current_state);
        let count = LaneCount::of(task);
        if let Some(group) = task.group()
            && !self.groups.subtract(queue, state, group, count)
        {
            return false;
        }
        if task.blocked_join().is_some() && !subtract_count(&mut self.held_back, queue, count) {
            return false;
        }
        if task.is_suspended() && !subtract_count(&mut self.suspended, queue, count) {
            return false;
        }
        match self.delay_count(task) {
            Some(0) => return false,
            Some(delayed) => *delayed -= 1,
            None => {}
        }
        self.remove_task_units(task)
            && self.runs.remove_task(task)
            && self.subtract(queue, state, count)
    }

    fn delay_count(&mut self, task: &Task) -> Option<&mut u64> {
        let status = task.is_delayed.then(|| task.status(false))?;
        let queue = self.queues.get_mut(&task.queue)?;
        queue.by_delay.get_mut(status as usize)
    }

    fn remove_task_units(&mut self, task: &Task) -> bool {
        for (unit, count) in unit_counts(task) {
            let Some(units) = self.units.get_mut(&task.queue) else {
                return false;
            };
            if !subtract_count(units, &unit, count) {
                return false;
            }
            if units.is_empty() {
                self.units.remove(&task.queue);
            }
        }
        true
    }

    /// The costs of a queue's in-flight tasks by unit and group. The empty unit has the number of tasks awaiting a
    /// retry.
    pub fn units(&self, queue: &str) -> impl Iterator<Item = (&str, &str, LaneCount)> {
        let units = self.units.get(queue).into_iter();
        units
            .flat_map(|(_, units)| units.iter())
            .map(|(lane, count)| {
                let (unit, group) = split_lane(lane).unwrap_or((lane, ""));
                (unit, group, *count)
            })
    }

    /// The attempts that the limits of a stage count, by group: their total cost in a unit, or their number if it is empty.
    pub fn running_in_stage(
        &self,
        queue: &str,
        stage: &str,
        unit: &str,
    ) -> impl Iterator<Item = (&str, u64)> {
        let wanted = stage_unit(stage, unit);
        let units = self.units.get(queue).map(|(_, units)| units);
        let mut groups = Vec::new();
        for (lane, count) in units.into_iter().flat_map(|units| units.iter_from(&wanted)) {
            let (unit, group) = split_lane(lane).unwrap_or((lane, ""));
            if *unit != *wanted {
                break;
            }
            groups.push((group, count.in_flight));
        }
        groups.into_iter()
    }

    /// The dead tasks of a queue that have lost their payload. They also count as delayed.
    pub fn lost_payloads(&self, queue: &str) -> u64 {
        if self.lane(queue, DEAD).delayed == 0 {
            return 0;
        }
        let lost = self
            .units(queue)
            .filter(|(unit, ..)| *unit == LOST_PAYLOAD_UNIT);
        lost.map(|(.., count)| count.live).sum()
    }

    /// The counts by run.
    pub fn runs(&self) -> &LiveRuns {
        &self.runs
    }

    /// The live tasks of a queue that are blocked by dependencies.
    pub fn blocked(&self, queue: &str) -> u64 {
        match self.held_back.is_empty() {
            true => 0,
            false => self.held_back.get(queue).map_or(0, |(_, count)| count.live),
        }
    }

    /// The blocked tasks of all queues.
    pub fn all_blocked(&self) -> &BlockedCounts {
        &self.held_back
    }

    /// The suspended tasks of a queue. They also count as delayed.
    pub fn suspended(&self, queue: &str) -> u64 {
        self.suspended.get(queue).map_or(0, |(_, count)| count.live)
    }

    /// The suspended tasks of all queues.
    pub fn all_suspended(&self) -> &BlockedCounts {
        &self.suspended
    }

    /// Whether any task can't be claimed yet.
    pub fn any_delayed(&self) -> bool {
        self.delayed > 0
    }

    /// One queue, if it holds live tasks.
    pub fn queue(&self, queue: &str) -> Option<&QueueCounts> {
        self.queues.get(queue).map(|(_, counts)| counts)
    }

    /// The number of in-flight tasks in a queue.
    pub fn in_flight(&self, queue: &str) -> u64 {
        self.queue(queue).map_or(0, |queue| queue.in_flight)
    }

    /// The queue's name, sharing memory with its live tasks.
    pub fn interned_queue(&self, queue: &str) -> Option<&Name> {
        self.queues.get(queue).map(|(name, _)| name)
    }

    /// The state's name, sharing memory with the queue's live tasks.
    pub fn interned_state(&self, queue: &str, state: &str) -> Option<&Name> {
        let states = &self.queue(queue)?.states;
        states.get(state).map(|(name, _)| name)
    }

    /// All queues that hold live tasks.
    pub fn queues(&self) -> &Queues {
        &self.queues
    }

    /// Adds to the counts of a queue and state.
    pub fn add(&mut self, queue: &Name, state: &Name, more: LaneCount) {
        if more.live == 0 {
            return;
        }
        self.total += more.live;
        self.delayed += more.delayed;
        if **state == *DEAD {
            self.dead += more.live;
        }
        let counts = self.queues.get_or_default(queue);
        counts.total += more.live;
        counts.in_flight += more.in_flight;
        counts.delayed += more.delayed;
        counts.states.get_or_default(state).increase(more);
    }

    /// Subtracts from the counts of a queue and state. Queues and states without tasks are removed.
    ///
    /// Returns whether the counts were high enough.
    #[must_use]
    pub fn subtract(&mut self, queue: &str, state: &str, less: LaneCount) -> bool {
        let Some(counts) = self.queues.get_mut(queue) else {
            return false;
        };
        let Some(lane) = counts.states.get_mut(state) else {
            return false;
        };
        let Some(left) = lane.checked_sub(less) else {
            return false;
        };
        *lane = left;
        if left.live == 0 {
            counts.states.remove(state);
        }
        counts.total -= less.live;
        counts.in_flight -= less.in_flight;
        counts.delayed -= less.delayed;
        if counts.total == 0 {
            self.queues.remove(queue);
        }
        self.total -= less.live;
        self.delayed -= less.delayed;
        if *state == *DEAD {
            self.dead -= less.live;
        }
        true
    }
}

/// Takes the place of a unit in the counts of a group's suspended tasks. No unit contains a control character.
pub(super) const SUSPENDED_UNIT: &str = "\u{18}";
/// The same for tasks that have lost their payload. Their lane counts them as delayed, although they are dead.
pub(super) const LOST_PAYLOAD_UNIT: &str = "\u{19}";

/// Takes the place of a unit in the counts of the attempts that a stage's limits count. Their working state can't identify
/// them, because stages may share it.
fn stage_unit(stage: &str, unit: &str) -> Name {
    format!("\u{15}{stage}\u{15}{unit}").into()
}

/// An attempt's contributions to the counts of its stage: 1 under the empty unit, and each of its costs.
fn stage_counts(task: &Task) -> impl Iterator<Item = (Name, LaneCount)> {
    let stage = &task.extras.limited_stage;
    let is_counted = task.is_in_flight() && !stage.is_empty();
    let costs = task.costs().filter(|_| is_counted).into_iter();
    let costs = costs.flat_map(|costs| &costs.most);
    let costs = costs.map(|(unit, cost)| (unit.as_str(), *cost));
    let all = costs.chain(is_counted.then_some(("", 1)));
    all.map(move |(unit, in_flight)| {
        let count = LaneCount {
            live: 1,
            delayed: 0,
            in_flight,
        };
        let lane = lane_name(&stage_unit(stage, unit), &task.extras.group);
        (lane, count)
    })
}

/// A task's contributions to the counts by unit and group.
fn unit_counts(task: &Task) -> impl Iterator<Item = (Name, LaneCount)> {
    let one = LaneCount {
        live: 1,
        ..LaneCount::default()
    };
    let costs = task.costs().filter(|_| task.is_in_flight()).into_iter();
    let costs = costs
        .flat_map(|costs| &costs.most)
        .map(move |(unit, cost)| {
            let in_flight = *cost;
            (unit.as_str(), LaneCount { in_flight, ..one })
        });
    let retry = task.waits_for_retry().then_some(("", one));
    let suspended =
        (task.is_suspended() && task.group().is_some()).then_some((SUSPENDED_UNIT, one));
    let lost = task
        .extras
        .has_lost_payload
        .then_some((LOST_PAYLOAD_UNIT, one));
    let all = costs.chain(retry).chain(suspended).chain(lost);
    all.map(|(unit, count)| (lane_name(&unit.into(), &task.extras.group), count))
        .chain(stage_counts(task))
}
