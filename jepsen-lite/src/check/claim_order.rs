//! A claim returns the first task by priority, then submit time, then arrival. It finds a task if there is one.
//!
//! Concurrent calls may take effect in any order. But if a task certainly waited during a whole claim, the claim must return that task or
//! one that goes before it. A stage's limits exempt only the claims from that stage.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::history::{Claim, ObservedTask, OperationKind, Request};

use super::finding::Findings;
use super::history_index::HistoryIndex;
use super::interval_tree::IntervalTree;
use super::op::Op;
use super::state_intervals::{StateInterval, state_intervals};

/// A task's place in the order of claims: priority, submit time, and when its submit had ended.
type OrderKey = (Reverse<i64>, i64, usize);
type FirstWaiting<'a> = Option<(OrderKey, usize)>;

/// Claims that skipped a task, or that found none although there was one.
pub fn check(view: &HistoryIndex, findings: &mut Findings) {
    let stints = state_intervals(view);
    let mut lines: BTreeMap<(&str, &str), Vec<&StateInterval>> = BTreeMap::new();
    for stint in stints.iter().filter(|stint| is_unconstrained(view, stint)) {
        let line = (stint.queue, stint.state);
        lines.entry(line).or_default().push(stint);
    }
    let mut claims: BTreeMap<(&str, &str), Vec<(&Op, &Claim)>> = BTreeMap::new();
    for op in &view.ops {
        if let (Request::Claim(claim), Some(_)) = (op.request, op.response()) {
            let line = (claim.queue.as_str(), claim.state.as_str());
            claims.entry(line).or_default().push((op, claim));
        }
    }
    for op in &view.ops {
        if let Request::SetStage(limit) = op.request {
            claims.retain(|(queue, state), _| !limit.covers(queue, state));
        }
    }
    for (line, claims) in claims {
        if let Some(stints) = lines.get_mut(&line) {
            if view.ops.iter().any(|op| reports_handlers(op, line.0)) {
                stints.retain(|stint| !may_be_suspect(view, stint));
            }
            check_lane(view, stints, &claims, findings);
        }
    }
}

/// Whether it needn't wait for another task, nor for a limit.
fn is_unconstrained(view: &HistoryIndex, stint: &StateInterval) -> bool {
    let task = view.tasks.get(stint.uuid);
    let origin = task.and_then(|task| task.origin);
    origin.is_none_or(|origin| {
        let submitted = origin.submitted;
        let is_free = submitted.newest_key.is_empty() && submitted.after.is_empty();
        is_free && submitted.metadata.is_empty()
    })
}

fn reports_handlers(op: &Op, queue: &str) -> bool {
    matches!(op.request, Request::Claim(claim) if claim.reports_handlers && claim.queue == queue)
}

/// Whether one of its leases may have expired. Workers that report their handlers then skip it while they run other such tasks.
fn may_be_suspect(view: &HistoryIndex, stint: &StateInterval) -> bool {
    let was_returned = |attempt| {
        let task = view.tasks.get(stint.uuid).into_iter();
        task.flat_map(|task| &task.touches)
            .any(|touch| match touch.op.request {
                Request::Act(act) if act.attempt == attempt && touch.seen.is_some() => {
                    matches!(act.deed, OperationKind::Fail | OperationKind::Release)
                }
                _ => false,
            })
    };
    !(1..=stint.attempt).all(was_returned)
}

/// The claims must be in the order in which they began.
fn check_lane(
    view: &HistoryIndex,
    stints: &mut [&StateInterval],
    claims: &[(&Op, &Claim)],
    findings: &mut Findings,
) {
    stints.sort_by_key(|stint| stint.start());
    let ends = stints.iter().map(|stint| stint.end());
    let mut sweep: IntervalTree<FirstWaiting> = IntervalTree::new(ends, None, min_waiting);
    let mut begun = 0;
    for (claim, _) in claims {
        while let Some(stint) = stints
            .get(begun)
            .filter(|stint| stint.start() < claim.invoked)
        {
            sweep.insert(
                stint.end(),
                Some((order_key(stint.seen, stint.submitted), begun)),
            );
            begun += 1;
        }
        let Some((place, at)) = sweep.fold_ending_after(claim.returned) else {
            continue;
        };
        findings.count_checked();
        let passed = stints.get(at).filter(|_| is_skipped(view, place, claim));
        if let Some(stint) = passed {
            report_skipped(stint, claim, findings);
        }
    }
}

fn min_waiting<'a>(one: FirstWaiting<'a>, other: FirstWaiting<'a>) -> FirstWaiting<'a> {
    match (one, other) {
        (Some(one), Some(other)) => Some(one.min(other)),
        (one, other) => one.or(other),
    }
}

fn order_key(seen: &ObservedTask, submitted: usize) -> OrderKey {
    (Reverse(seen.priority), seen.submit_time_ns, submitted)
}

/// Whether the task at this place must go before the task that the claim returned.
fn is_skipped(view: &HistoryIndex, waiting: OrderKey, claim: &Op) -> bool {
    let Some(given) = claim.task() else {
        return true;
    };
    let (priority, submit_time_ns, submitted) = waiting;
    let given_place = (Reverse(given.priority), given.submit_time_ns);
    if (priority, submit_time_ns) != given_place {
        return (priority, submit_time_ns) < given_place;
    }
    // With equal submit times, arrival decides. Its order is certain only if one submit had ended before the other began.
    let origin = view.tasks.get(given.uuid.as_str());
    let origin = origin.and_then(|task| task.origin);
    origin.is_some_and(|origin| submitted < origin.since)
}

fn report_skipped(stint: &StateInterval, claim: &Op, findings: &mut Findings) {
    let waiting = stint.seen;
    let task = format!(
        "task {} (priority {}, submitted at {})",
        stint.uuid, waiting.priority, waiting.submit_time_ns
    );
    let ops = [&stint.first, claim, &stint.last];
    match claim.task() {
        Some(given) => {
            let says = format!(
                "{task} was waiting in {}, but a claim returned {} (priority {}, submitted at {})",
                stint.state, given.uuid, given.priority, given.submit_time_ns
            );
            findings.report_violation(&[stint.uuid, &given.uuid], says, &ops);
        }
        None => {
            let says = format!(
                "{task} was waiting in {}, but a claim returned no task",
                stint.state
            );
            findings.report_violation(&[stint.uuid], says, &ops);
        }
    }
}
