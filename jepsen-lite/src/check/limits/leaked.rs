//! Checks that usage is released: a claim finds a task if there is capacity for all waiting tasks.
//!
//! This can be checked only when the state is fully known: each task has certainly ended, awaits its first claim, or is held by
//! its first claim. The workload creates such moments at the end of each round. Uncertain usage counts as not released.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{AttemptReport, LimitUsage, Request, Response, TaskSpec};

use super::super::finding::Findings;
use super::super::history_index::{HistoryIndex, TaskHistory};
use super::super::op::Op;
use super::super::origin::Certainty;
use super::super::state_intervals::state_intervals;
use super::limit_history::{LimitHistory, limit_histories};
use super::reservations::{earliest_end_us, ending_operations};

/// Units come back at most a sixtieth of their period late; the rest is for slow machines.
const MAX_US_PER_S: u64 = 1_100_000;
const SLACK_US: u64 = 500_000;
/// The state in which these tasks wait.
const WAITING_STATE: &str = "submitted";

/// What is known of a task.
struct TaskLifecycle<'a> {
    uuid: &'a str,
    submitted: &'a TaskSpec,
    /// The earliest moment at which it may exist.
    since: usize,
    /// The first answer that shows its end: when that began and ended.
    over: Option<(usize, u64)>,
    /// The first answer that shows that it waits for its first claim, and the last.
    waits: Option<(Op<'a>, Op<'a>)>,
    /// When its first claim ended, and when that attempt may have ended.
    held: Option<(usize, u64)>,
    /// The most that its attempts can have taken, for each unit that they took.
    attempts: i64,
    most_used: BTreeMap<&'a str, i64>,
    /// For how long its attempts may have paused limits.
    pauses_us: u64,
}

/// What a task does during a call.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Activity {
    /// It isn't there, or has ended.
    Nothing,
    Waits,
    IsHeld,
}

struct LeakChecker<'a> {
    lives: Vec<TaskLifecycle<'a>>,
    limits: BTreeMap<&'a str, LimitHistory<'a>>,
    /// How long a limit may know a task that has ended.
    longest_us: u64,
}

/// Claims that found nothing though there was room, and limits that show units which nobody has.
pub fn check(view: &HistoryIndex, findings: &mut Findings) {
    let limits = limit_histories(view);
    let queues: BTreeSet<&str> = limits
        .values()
        .flat_map(|changes| &changes.limit.queues)
        .map(String::as_str)
        .collect();
    let periods = limits
        .values()
        .map(|changes| max_period_us(changes.limit.per_s));
    let known = LeakChecker {
        lives: task_lifecycles(view, &queues),
        longest_us: periods.max().unwrap_or_default(),
        limits,
    };
    for op in &view.ops {
        match (op.request, op.response()) {
            (Request::Claim(claim), Some(Response::Task { task: None, .. }))
                if claim.state == WAITING_STATE && queues.contains(claim.queue.as_str()) =>
            {
                known.check_claim(op, &claim.queue, findings);
            }
            (Request::Limits { name }, Some(Response::Limits { uses, .. })) => {
                known.check_usage(op, name, uses, findings);
            }
            _ => {}
        }
    }
}

fn task_lifecycles<'a>(view: &HistoryIndex<'a>, queues: &BTreeSet<&str>) -> Vec<TaskLifecycle<'a>> {
    let mut waits = BTreeMap::new();
    for stint in state_intervals(view) {
        if stint.seen.attempt == 0 && stint.state == WAITING_STATE && queues.contains(stint.queue) {
            waits.insert(stint.uuid, (stint.first, stint.last));
        }
    }
    let mut lives = Vec::new();
    for (uuid, task) in &view.tasks {
        let Some(origin) = task.origin.filter(|origin| origin.done != Certainty::No) else {
            continue;
        };
        if queues.contains(origin.submitted.queue.as_str()) {
            let waits = waits.get(uuid).copied();
            lives.push(task_lifecycle(
                uuid,
                task,
                origin.submitted,
                origin.since,
                waits,
            ));
        }
    }
    lives
}

fn task_lifecycle<'a>(
    uuid: &'a str,
    task: &TaskHistory<'a>,
    submitted: &'a TaskSpec,
    since: usize,
    waits: Option<(Op<'a>, Op<'a>)>,
) -> TaskLifecycle<'a> {
    let ends = task.touches.iter();
    let ends = ends.filter(|touch| touch.seen.is_some_and(|seen| seen.is_archived));
    let over = ends.map(|touch| (touch.op.returned, touch.op.end_us)).min();
    let first = task.claims().find(|(_, seen)| seen.attempt == 1);
    let held = first.map(|(claim, seen)| (claim.returned, earliest_end_us(task, &claim, seen)));
    let seen = task.touches.iter().filter_map(|touch| touch.seen);
    let attempts = seen.map(|seen| seen.attempt).max().unwrap_or_default();
    let mut most_used: BTreeMap<&str, i64> = BTreeMap::new();
    let costs = submitted.costs.iter();
    let reports = (1..=attempts).flat_map(|attempt| ending_operations(task, attempt));
    let reports: Vec<&AttemptReport> = reports.filter_map(|(_, act)| act.report.as_ref()).collect();
    let pauses = reports.iter().map(|report| report.retry_after_s);
    let pauses_us = pauses.max().filter(|pause_s| *pause_s > 0);
    let used = reports.iter().flat_map(|report| &report.used);
    for (unit, used) in costs.chain(used) {
        let most = most_used.entry(unit).or_default();
        *most = (*most).max(*used);
    }
    TaskLifecycle {
        uuid,
        submitted,
        since,
        over,
        waits,
        held,
        attempts,
        most_used,
        pauses_us: pauses_us.map(max_period_us).unwrap_or_default(),
    }
}

/// The longest time of so many seconds.
fn max_period_us(seconds: i64) -> u64 {
    u64::try_from(seconds).unwrap_or_default() * MAX_US_PER_S + SLACK_US
}

impl TaskLifecycle<'_> {
    /// What it certainly does during the whole call; none if that isn't known.
    fn activity_during(&self, op: &Op) -> Option<Activity> {
        if self.since > op.returned {
            return Some(Activity::Nothing);
        }
        if let Some((end, end_us)) = self.over
            && end < op.invoked
        {
            let is_paused = op.at_us < end_us + self.pauses_us;
            return (!is_paused).then_some(Activity::Nothing);
        }
        if self.pauses_us > 0 {
            return None;
        }
        if let Some((first, last)) = &self.waits
            && first.is_before(op)
            && op.is_before(last)
        {
            return Some(Activity::Waits);
        }
        let (claimed, ends_us) = self.held?;
        (claimed < op.invoked && op.end_us < ends_us).then_some(Activity::IsHeld)
    }
}

impl<'a> LeakChecker<'a> {
    /// What each task does during the call, without those that limits have forgotten. None if it isn't known of all.
    fn activities_during(&self, op: &Op) -> Option<Vec<(&TaskLifecycle<'a>, Activity)>> {
        let mut lives = Vec::new();
        for life in &self.lives {
            let does = life.activity_during(op)?;
            let is_recent = |(_, end_us)| op.at_us < end_us + self.longest_us;
            if does != Activity::Nothing || life.over.is_some_and(is_recent) {
                lives.push((life, does));
            }
        }
        Some(lives)
    }

    fn check_claim(&self, op: &Op, queue: &str, findings: &mut Findings) {
        let Some(lives) = self.activities_during(op) else {
            return;
        };
        let waiting: Vec<&TaskLifecycle> = lives
            .iter()
            .filter(|(life, does)| *does == Activity::Waits && life.submitted.queue == queue)
            .map(|(life, _)| *life)
            .collect();
        if waiting.is_empty() {
            return;
        }
        findings.count_checked();
        let has_room = |life: &&TaskLifecycle| self.has_capacity(life, &lives, op);
        if waiting.iter().all(has_room) {
            let uuids: Vec<&str> = waiting.iter().map(|life| life.uuid).collect();
            let says = format!(
                "{} tasks were waiting in {queue} and all limits had capacity for each, but a claim returned no task",
                uuids.len()
            );
            let signs = waiting.iter().filter_map(|life| life.waits.as_ref());
            let first = signs.take(1).flat_map(|(first, last)| [first, last]);
            let ops: Vec<&Op> = first.chain([op]).collect();
            findings.report_violation(&uuids, says, &ops);
        }
    }

    /// Whether all limits certainly have room for the task, and it needn't wait for another one of its key.
    fn has_capacity(
        &self,
        life: &TaskLifecycle,
        lives: &[(&TaskLifecycle, Activity)],
        op: &Op,
    ) -> bool {
        let submitted = life.submitted;
        let is_first = !lives.iter().any(|(other, does)| {
            let is_same = other.submitted.metadata == submitted.metadata;
            *does == Activity::IsHeld && is_same && other.submitted.queue == submitted.queue
        });
        let mut limits = self.limits.values();
        is_first
            && limits.all(|changes| {
                let limit = changes.limit;
                let key = limit.key(&submitted.metadata);
                let Some(key) = key.filter(|_| limit.covers(&submitted.queue, WAITING_STATE))
                else {
                    return true;
                };
                let taken = lives.iter().map(|(other, does)| {
                    let is_same = limit.key(&other.submitted.metadata).as_ref() == Some(&key);
                    i64::from(is_same) * max_usage(changes, other, *does, op)
                });
                let taken: i64 = taken.sum();
                let cost = limit.cost(&submitted.costs);
                let amount = changes.amount_range(&key, op.invoked, op.returned);
                amount.is_none_or(|(least, _)| taken + cost <= least)
            })
    }

    /// Once all has ended and come back, nothing is taken.
    fn check_usage(&self, op: &Op, name: &str, uses: &[LimitUsage], findings: &mut Findings) {
        let Some(changes) = self.limits.get(name) else {
            return;
        };
        let is_quiet = self.activities_during(op).is_some_and(|lives| {
            lives.iter().all(|(life, does)| {
                *does != Activity::IsHeld && max_usage(changes, life, *does, op) == 0
            })
        });
        if !is_quiet {
            return;
        }
        findings.count_checked();
        for one in uses.iter().filter(|one| one.reserved + one.spent != 0) {
            let says = format!(
                "no task is in flight, but {name} reports {} reserved and {} spent for {:?}",
                one.reserved, one.spent, one.key
            );
            findings.report_excess(says, op);
        }
    }
}

/// The most that the task can have taken of the limit during the call.
fn max_usage(changes: &LimitHistory, life: &TaskLifecycle, does: Activity, op: &Op) -> i64 {
    let limit = changes.limit;
    let most = match limit.unit.as_str() {
        "" => 1,
        unit => life.most_used.get(unit).copied().unwrap_or_default(),
    };
    match does {
        Activity::Waits => 0,
        Activity::IsHeld => most,
        Activity::Nothing => {
            let over = life.over.filter(|_| life.since < op.returned);
            let is_spent =
                over.is_some_and(|(_, end_us)| op.at_us < end_us + max_period_us(limit.per_s));
            match is_spent && limit.per_s > 0 {
                true => most * life.attempts,
                false => 0,
            }
        }
    }
}
