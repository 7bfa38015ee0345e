//! Finds stuck work: tasks held by workers that have been silent for a long time, and joins that wait for a dead part.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use uuid::Uuid;

use super::joins::unfinished_parts;
use crate::queue::TaskRow;
use crate::queue::base::payloads::{self, PayloadBudget};
use crate::queue::workflows::joins::PartStatus;
use crate::queue::workflows::links::{join_links, linked_join};
use crate::store::rows::{Direction, IfPartFails, Name, StepSource, Task, TaskCondition, TaskList};
use crate::store::stats::{Histogram, Resolution, Subject, SubjectKind};
use crate::store::{StoreError, View};

const MINUTE_NS: i64 = 60_000_000_000;
const DAY_NS: i64 = 24 * 60 * MINUTE_NS;
/// The minimum silence before a worker counts as unresponsive.
const MIN_SILENCE_NS: i64 = 5 * MINUTE_NS;
/// The silence must also exceed this many times the queue's 99th percentile of processing time.
const SILENCE_FACTOR: i64 = 3;
/// The number of finished attempts from which a queue has a usual run time.
const MIN_SAMPLES: u64 = 5;
/// The maximum number of joins that are followed to find a dead task, and of parts for each.
const MAX_FOLLOWED_JOINS: usize = 20;
/// The maximum number of in-flight tasks that are scanned per queue and state.
const MAX_SCANNED_IN_FLIGHT: usize = 200;
/// The maximum number of a run's tasks that are scanned.
const MAX_SCANNED_RUN_TASKS: usize = 500;

/// When each worker was last seen, and the processing times of each queue.
#[derive(Debug, Default)]
pub struct WorkerLiveness {
    seen: BTreeMap<Name, i64>,
    worked: BTreeMap<Name, Histogram>,
    /// The same by queue and working state.
    stages: BTreeMap<Name, BTreeMap<Name, Histogram>>,
    /// The run times of the last week, so that a daily function has enough.
    functions: BTreeMap<Subject, Histogram>,
}

impl WorkerLiveness {
    /// Computes worker liveness from the statistics of the last day.
    pub fn at(view: &dyn View, now_ns: i64) -> Self {
        let now_ns = now_ns.max(view.header().now.wall_ns);
        let mut signs = Self::default();
        let since_ns = now_ns.saturating_sub(DAY_NS);
        let figures = view.stats();
        // The hourly slots include the current minute.
        let window = figures.window(since_ns, now_ns, now_ns, Some(Resolution::Hour));
        for (_, subject, cell) in figures.rows_in(window) {
            match subject.kind {
                SubjectKind::Worker => {
                    let seen = signs.seen.entry(subject.worker.clone()).or_default();
                    *seen = cell.last_seen_ns().max(*seen);
                }
                SubjectKind::Lane if cell.work_times().count() > 0 => {
                    let worked = signs.worked.entry(subject.queue.clone()).or_default();
                    worked.merge(cell.work_times());
                    let stages = signs.stages.entry(subject.queue.clone()).or_default();
                    let worked = stages.entry(subject.state.clone()).or_default();
                    worked.merge(cell.work_times());
                }
                _ => {}
            }
        }
        let week = figures.window(
            now_ns - 7 * DAY_NS,
            now_ns,
            now_ns,
            Some(Resolution::FunctionDay),
        );
        let totals = figures
            .totals(week, SubjectKind::Function, None)
            .into_iter();
        signs.functions = totals
            .map(|(subject, cell)| (subject.clone(), cell.worked))
            .collect();
        signs
    }

    /// The run times of a task's function or, if it has none, of its stage. A function's run times mix those of all its
    /// stages, so the slower of the two applies in a pipeline.
    fn run_times(&self, task: &Task) -> Option<&Histogram> {
        let stages = self.stages.get(&task.queue);
        let stage = stages.and_then(|stages| stages.get(&task.current_state));
        let Some(name) = task.extras.function() else {
            return stage;
        };
        let function = self
            .functions
            .get(&Subject::function(task.queue.clone(), name.into()))?;
        if stages.is_none_or(|stages| stages.len() == usize::from(stage.is_some())) {
            return Some(function);
        }
        [function, stage?]
            .into_iter()
            .max_by_key(|it| it.quantile_us(99))
    }

    /// The median run time of such a task in microseconds, and the timestamp after which this one is overdue. `None`
    /// if too few attempts have finished.
    pub fn usual_run_time(&self, task: &Task) -> Option<(u64, i64)> {
        let worked = self
            .run_times(task)
            .filter(|worked| worked.count() >= MIN_SAMPLES)?;
        let slow_ns = i64::try_from(worked.quantile_us(99).saturating_mul(1000)).ok()?;
        let step = task.extras.steps.as_ref().and_then(|steps| {
            steps
                .timeline
                .iter()
                .rfind(|step| matches!(step.source, StepSource::Worker))
        });
        let advanced_ns = task
            .claimed_ns
            .max(task.extras.handler.started_ns)
            .max(task.extras.advanced_ns)
            .max(step.map_or(0, |step| step.at_ns));
        Some((
            worked.quantile_us(50),
            advanced_ns.saturating_add(slow_ns.saturating_mul(SILENCE_FACTOR).max(MINUTE_NS)),
        ))
    }

    /// If the worker that holds a task is unresponsive, returns when it was last seen.
    pub fn unresponsive_since_ns(&self, task: &Task, now_ns: i64) -> Option<i64> {
        if !task.is_in_flight() {
            return None;
        }
        let seen = self.seen.get(&task.worker).copied().unwrap_or(0);
        let seen_ns = seen.max(task.claimed_ns).max(task.update_time_ns);
        let worked = self.run_times(task).or(self.worked.get(&task.queue));
        let most_us = worked.map_or(0, |worked| worked.quantile_us(99));
        let most_ns = i64::try_from(most_us.saturating_mul(1000)).unwrap_or(i64::MAX);
        let patience_ns = MIN_SILENCE_NS.max(most_ns.saturating_mul(SILENCE_FACTOR));
        (now_ns.saturating_sub(seen_ns) > patience_ns).then_some(seen_ns)
    }
}

/// Returns the tasks of a queue and state whose workers are unresponsive, each with the time when its worker was last
/// seen. The tasks have no payloads.
///
/// # Errors
/// If the view can't be read.
pub fn abandoned_tasks(
    view: &dyn View,
    (queue, state): &(Name, Name),
    signs: &WorkerLiveness,
    now_ns: i64,
) -> Result<Vec<(Arc<Task>, i64)>, StoreError> {
    let list = TaskList::State { queue, state };
    // The tasks that were submitted first have usually been in flight the longest.
    let page = view.list_page(list, None, Direction::Forward, MAX_SCANNED_IN_FLIGHT)?;
    let mut missed = Vec::new();
    let mut budget = PayloadBudget::for_read();
    for uuid in page.uuids {
        if budget.is_spent() {
            break;
        }
        if let Some(task) = view.live(uuid)?.inspect(|task| budget.charge(task))
            && let Some(since_ns) = signs.unresponsive_since_ns(&task, now_ns)
        {
            missed.push((payloads::strip(&task), since_ns));
        }
    }
    Ok(missed)
}

/// Returns the joins that are blocked until a dead task is requeued and completed, without their payloads. Stops after
/// the join that spends the budget.
///
/// # Errors
/// If the view can't be read.
pub fn joins_blocked_by(
    view: &dyn View,
    dead: Uuid,
    budget: &mut PayloadBudget,
) -> Result<Vec<Arc<Task>>, StoreError> {
    let row = view
        .live(dead)?
        .inspect(|task| budget.charge(task))
        .map(TaskRow::Live);
    if !matches!(row.as_ref().map(PartStatus::of), Some(PartStatus::Dead)) {
        return Ok(Vec::new());
    }
    let mut joins = Vec::new();
    for link in join_links(view, dead)? {
        let join = linked_join(view, &link)?.inspect(|task| budget.charge(task));
        let waits = |join: &Arc<Task>| {
            let held = join.blocked_join();
            held.is_some_and(|held| held.if_part_fails == IfPartFails::Wait)
        };
        joins.extend(join.filter(waits).as_deref().map(payloads::strip));
        if budget.is_spent() {
            break;
        }
    }
    Ok(joins)
}

/// The reason why a run can't continue without intervention.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunBlocker {
    /// A join waits for this dead part.
    DeadPart(Arc<Task>),
    /// The run's in-flight tasks are held by unresponsive workers.
    Missed,
}

/// Returns why a run can't continue without intervention, or `None` if it can or has finished. `missed` is the number
/// of its in-flight tasks that are held by unresponsive workers.
///
/// # Errors
/// If the view can't be read.
pub fn find_run_blocker(
    view: &dyn View,
    run: &str,
    missed: u64,
) -> Result<Option<RunBlocker>, StoreError> {
    let Some(counts) = view.counts().runs().get(run) else {
        return Ok(None);
    };
    if counts.unfinished == 0 || counts.claimable() > 0 || counts.in_flight > missed {
        return Ok(None);
    }
    if counts.in_flight > 0 {
        return Ok(Some(RunBlocker::Missed));
    }
    let blocked = view.counts().all_blocked();
    let has_joins = || {
        !blocked.is_empty()
            && counts
                .lanes()
                .any(|(queue, ..)| blocked.get(queue).is_some())
    };
    if counts.live == counts.unfinished && !has_joins() {
        return Ok(None);
    }
    let list = TaskList::Run { run };
    let page = view.list_page(list, None, Direction::Forward, MAX_SCANNED_RUN_TASKS)?;
    let mut budget = PayloadBudget::for_read();
    let (mut dead_part, mut joins) = (None, Vec::new());
    for uuid in page.uuids {
        if budget.is_spent() {
            break;
        }
        let Some(task) = view.live(uuid)?.inspect(|task| budget.charge(task)) else {
            continue;
        };
        match task.condition() {
            // A delayed task becomes claimable automatically, so the run isn't stuck.
            TaskCondition::Delayed(_) => return Ok(None),
            TaskCondition::Dead { .. }
                if dead_part.is_none()
                    && !joins_blocked_by(view, uuid, &mut budget)?.is_empty() =>
            {
                dead_part = Some(RunBlocker::DeadPart(task));
            }
            TaskCondition::HeldBack => joins.push(payloads::strip(&task)),
            _ => {}
        }
    }
    match dead_part {
        None => Ok(find_dead_dependency(view, joins)?.map(RunBlocker::DeadPart)),
        found => Ok(found),
    }
}

/// Follows joins, also into other runs, to a dead task that they wait for.
fn find_dead_dependency(
    view: &dyn View,
    mut joins: Vec<Arc<Task>>,
) -> Result<Option<Arc<Task>>, StoreError> {
    let mut followed = BTreeSet::new();
    let mut budget = PayloadBudget::for_read();
    while followed.len() < MAX_FOLLOWED_JOINS
        && !budget.is_spent()
        && let Some(join) = joins.pop()
    {
        if !followed.insert(join.uuid) {
            continue;
        }
        for uuid in unfinished_parts(view, &join, MAX_FOLLOWED_JOINS)? {
            match view.live(uuid)?.inspect(|task| budget.charge(task)) {
                Some(part) if part.is_dead() => return Ok(Some(part)),
                part => joins.extend(part.filter(|part| part.blocked_join().is_some())),
            }
        }
    }
    Ok(None)
}
