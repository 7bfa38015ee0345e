//! The failure table: counts by cause and queue, and counts of requeued tasks by time and operator.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use super::entry::FailureEntry;
use super::metadata_counts::MetadataCounts;
use super::minute_counts::MinuteCounts;
use super::repeats::RepeatedFailures;
use super::stage_counts::StageCounts;
use crate::store::rows::{DEFAULT_STATES, Name, is_custom_state};

/// The maximum number of cause and queue pairs. Once it is reached, new causes are counted together until the next
/// restart.
const MAX_GROUPS: usize = 100_000;
/// The cause under which the overflow is counted.
const OVERFLOW_CAUSE: &str = "*";
/// The maximum number of requeues tracked, each identified by its time and operator. The newest are kept.
const MAX_REQUEUES: usize = 20_000;
/// The maximum number of dead join parts tracked.
const MAX_DEAD_PARTS: usize = 1000;
/// The maximum number of tasks tracked whose leases keep expiring.
const MAX_POISON_TASKS: usize = 1000;
/// After this long without a failure, the next one begins a new series.
const SERIES_GAP_NS: i64 = 240_000_000_000;
/// The maximum number of stages that a series names.
const MAX_SERIES_STAGES: usize = 256;
/// How long a cause without tasks is retained after its last failure.
const RETENTION_NS: i64 = 24 * 3_600_000_000_000;

/// An update to the failure table.
pub enum CountUpdate {
    /// Resets the table, because the scan starts again.
    Anew,
    /// An existing task that the scan found.
    Found(FailureEntry),
    /// A task before and after a change.
    Changed(Option<FailureEntry>, Option<FailureEntry>),
}

/// The failures of the live tasks that have been scanned.
#[derive(Default)]
pub struct FailureTable {
    /// The percentage of live tasks scanned.
    pub percent: u64,
    /// When counting began. Of earlier failures, only the last one of each live task is known.
    pub since_ns: Option<i64>,
    /// Ordered, because a hash map's order would depend on the thread that creates it, even in a simulation.
    causes: BTreeMap<Name, BTreeMap<Name, CauseGroup>>,
    groups: usize,
    is_full: bool,
    requeued: BTreeMap<(i64, Name), RequeuedCounts>,
    parts: BTreeSet<Uuid>,
    /// The tasks whose leases have expired repeatedly; only a subset if there are very many.
    pub poison: BTreeMap<Uuid, FailureEntry>,
    /// The tasks that workers keep declining; likewise only a subset.
    pub declined: BTreeMap<Uuid, FailureEntry>,
    /// The failures that the statistics count twice.
    pub repeats: RepeatedFailures,
}

/// The tasks of a queue with the same cause.
#[derive(Default)]
pub struct CauseGroup {
    /// The number of dead tasks, which get no further attempt.
    pub dead: u64,
    /// The number of tasks that are still being retried.
    pub retried: u64,
    /// How many of those have asked for their retry, and how many others keep failing.
    pub requested: u64,
    pub persistent: u64,
    /// The time of the first failure, in nanoseconds since 1970.
    pub first_ns: i64,
    /// The time of the last failure, in nanoseconds since 1970.
    pub last_ns: i64,
    /// The time of the last failure that made a task dead, in nanoseconds since 1970.
    pub last_death_ns: i64,
    /// The full error and the task of that failure.
    pub last_death: (Name, Uuid),
    /// The full error of the last failure.
    pub last_error: Name,
    /// The task that failed last.
    pub last_uuid: Uuid,
    /// The tasks' metadata values, which show whom the cause affects.
    pub values: MetadataCounts,
    /// The same for the dead tasks alone.
    pub dead_values: MetadataCounts,
    stages: StageCounts,
    minutes: MinuteCounts,
    /// The latest series of failures. Operators still need to know who was affected after the tasks have finished.
    pub series: FailureSeries,
}

/// Failures that followed each other within minutes.
#[derive(Default)]
pub struct FailureSeries {
    /// The last failure before the series, in nanoseconds since 1970; 0 if there was none.
    pub after_ns: i64,
    pub failures: u64,
    pub values: MetadataCounts,
    custom_stages: BTreeSet<Name>,
    has_default_stage: bool,
}

impl FailureSeries {
    fn add(&mut self, task: &FailureEntry) {
        self.failures += 1;
        self.values.add(task);
        if !is_custom_state(&task.stage) {
            self.has_default_stage = true;
        } else if self.custom_stages.len() < MAX_SERIES_STAGES {
            self.custom_stages.insert(task.stage.clone());
        }
    }

    /// The stages in which the attempts failed.
    pub fn stages(&self) -> Vec<&str> {
        let mut stages: Vec<&str> = self.custom_stages.iter().map(|it| &**it).collect();
        if self.has_default_stage {
            stages.push(&DEFAULT_STATES.0);
        }
        stages
    }
}

/// The counts of requeued tasks that have not finished.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequeuedCounts {
    /// The number of tasks that are waiting or in flight.
    pub live: u64,
    /// The number of tasks that are dead again.
    pub dead: u64,
}

impl FailureTable {
    pub(super) fn apply(&mut self, change: CountUpdate) {
        match change {
            CountUpdate::Anew => *self = Self::default(),
            CountUpdate::Found(task) => {
                self.add(&task);
                self.record_failure(&task);
            }
            CountUpdate::Changed(before, after) => {
                let mut has_failed = true;
                if let Some(after) = &after {
                    self.repeats.record(before.as_ref(), after);
                }
                if let (Some(before), Some(after)) = (&before, &after) {
                    let is_counted =
                        after.is_dead || after.extras.failures != before.extras.failures;
                    has_failed = is_counted && after.failed_ns != before.failed_ns;
                }
                if let Some(before) = before {
                    self.remove(&before);
                }
                if let Some(after) = after {
                    self.add(&after);
                    if has_failed {
                        self.record_failure(&after);
                    }
                }
            }
        }
    }

    fn add(&mut self, task: &FailureEntry) {
        for (at_ns, operator) in &task.requeued {
            let left = self.requeued.entry((*at_ns, operator.clone())).or_default();
            *left.counter_mut(task) += 1;
            if self.requeued.len() > MAX_REQUEUES {
                self.requeued.pop_first();
            }
        }
        if task.expired_leases > 1 && self.poison.len() < MAX_POISON_TASKS {
            self.poison.insert(task.uuid, task.clone());
        }
        if task.declined_for_ns > 0 && self.declined.len() < MAX_POISON_TASKS {
            self.declined.insert(task.uuid, task.clone());
        }
        if task.is_part && self.parts.len() < MAX_DEAD_PARTS {
            self.parts.insert(task.uuid);
        }
        if let Some(cause) = &task.cause {
            let group = self.group_mut(cause, &task.queue);
            group.first_ns = match group.task_count() {
                0 => task.failed_ns,
                _ => group.first_ns.min(task.failed_ns),
            };
            match task.is_dead {
                true => {
                    group.dead += 1;
                    group.dead_values.add(task);
                    if task.failed_ns >= group.last_death_ns {
                        group.last_death_ns = task.failed_ns;
                        group.last_death = (task.extras.last_error.clone(), task.uuid);
                    }
                }
                false => group.retried += 1,
            }
            group.values.add(task);
            group.stages.change(task, 1);
            group.requested += u64::from(task.is_requested);
            group.persistent += u64::from(task.is_persistent);
        }
    }

    fn remove(&mut self, task: &FailureEntry) {
        for key in &task.requeued {
            if let Some(left) = self.requeued.get_mut(key) {
                let tasks = left.counter_mut(task);
                *tasks = tasks.saturating_sub(1);
                if *left == RequeuedCounts::default() {
                    self.requeued.remove(key);
                }
            }
        }
        self.poison.remove(&task.uuid);
        self.declined.remove(&task.uuid);
        if task.is_part {
            self.parts.remove(&task.uuid);
        }
        if let Some(cause) = &task.cause {
            let group = self.group_mut(cause, &task.queue);
            match task.is_dead {
                true => {
                    group.dead = group.dead.saturating_sub(1);
                    group.dead_values.remove(task);
                }
                false => group.retried = group.retried.saturating_sub(1),
            }
            group.values.remove(task);
            group.stages.change(task, -1);
            group.requested = group.requested.saturating_sub(task.is_requested.into());
            group.persistent = group.persistent.saturating_sub(task.is_persistent.into());
        }
    }

    fn record_failure(&mut self, task: &FailureEntry) {
        let Some(cause) = &task.cause else {
            return;
        };
        let group = self.group_mut(cause, &task.queue);
        group.minutes.add(task.failed_ns);
        if task.failed_ns.saturating_sub(group.last_ns) > SERIES_GAP_NS {
            group.series = FailureSeries {
                after_ns: group.last_ns,
                ..FailureSeries::default()
            };
        }
        group.series.add(task);
        if task.failed_ns >= group.last_ns {
            group.last_ns = task.failed_ns;
            group.last_error = task.extras.last_error.clone();
            group.last_uuid = task.uuid;
        }
    }

    fn group_mut(&mut self, cause: &Name, queue: &Name) -> &mut CauseGroup {
        let known = self.causes.get(cause);
        let is_known = known.is_some_and(|queues| queues.contains_key(queue));
        self.is_full |= !is_known && self.groups >= MAX_GROUPS;
        let cause = match is_known || !self.is_full {
            true => cause.clone(),
            false => OVERFLOW_CAUSE.into(),
        };
        let queues = self.causes.entry(cause).or_default();
        self.groups += usize::from(!queues.contains_key(queue));
        queues.entry(queue.clone()).or_default()
    }

    /// Removes causes that have no tasks and whose last failure was more than a day ago.
    pub(super) fn expire(&mut self, now_ns: i64) {
        let before_ns = now_ns.saturating_sub(RETENTION_NS);
        for queues in self.causes.values_mut() {
            queues.retain(|_, group| group.task_count() > 0 || group.last_ns > before_ns);
        }
        self.causes.retain(|_, queues| !queues.is_empty());
        self.groups = self.causes.values().map(BTreeMap::len).sum();
    }

    /// The causes of the last day and those of live tasks, with their queues.
    pub fn causes(&self) -> impl Iterator<Item = (&Name, &BTreeMap<Name, CauseGroup>)> {
        self.causes.iter()
    }

    /// The tasks of a cause in one queue.
    pub fn group(&self, cause: &str, queue: &str) -> Option<&CauseGroup> {
        self.causes.get(cause)?.get(queue)
    }

    /// Like [`FailureTable::group`], with the table's copy of the queue's name.
    pub fn named_group(&self, cause: &str, queue: &str) -> Option<(&Name, &CauseGroup)> {
        self.causes.get(cause)?.get_key_value(queue)
    }

    /// The queues of a cause.
    pub fn queues_with_cause(
        &self,
        cause: &str,
    ) -> impl Iterator<Item = (&Name, &CauseGroup)> + Clone {
        self.causes.get(cause).into_iter().flatten()
    }

    /// Dead tasks that joins may be waiting for; only a subset if there are very many.
    pub fn dead_parts(&self) -> impl Iterator<Item = Uuid> {
        self.parts.iter().copied()
    }

    /// Counts the unfinished tasks that an operator requeued after `after_ns`, up to and including `until_ns`.
    pub fn remaining_requeued(
        &self,
        operator: &str,
        after_ns: i64,
        until_ns: i64,
    ) -> RequeuedCounts {
        let from = (after_ns.saturating_add(1), Name::default());
        let requeued = self.requeued.range(from..);
        let requeued = requeued.take_while(|((at_ns, _), _)| *at_ns <= until_ns);
        let theirs = requeued.filter(|((_, name), _)| **name == *operator);
        theirs.fold(RequeuedCounts::default(), |sum, (_, left)| RequeuedCounts {
            live: sum.live + left.live,
            dead: sum.dead + left.dead,
        })
    }
}

impl CauseGroup {
    /// Each stage with its dead and retried tasks; empty if all are in the default stage.
    pub fn stages(&self) -> Vec<(&str, u64, u64)> {
        self.stages.with_default(self.dead, self.retried)
    }

    /// The number of live tasks with this cause.
    pub fn task_count(&self) -> u64 {
        self.dead + self.retried
    }

    /// The number of attempts that failed in a time range. Only the last 240 minutes with failures are stored.
    pub fn failures_between(&self, since_ns: i64, until_ns: i64) -> u64 {
        self.minutes.count_between(since_ns, until_ns)
    }
}

impl RequeuedCounts {
    fn counter_mut(&mut self, task: &FailureEntry) -> &mut u64 {
        match task.is_dead {
            true => &mut self.dead,
            false => &mut self.live,
        }
    }
}
