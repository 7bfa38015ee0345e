//! Checks that the totals agree with each other and with the responses that clients received.

use std::ops::RangeInclusive;

use crate::history::{OperationKind, Request, Response, RoundPhase, Totals};

use super::effects::{self, Effects};
use super::finding::Findings;
use super::history_index::{AccessKind, HistoryIndex, TaskHistory};
use super::op::Op;
use super::origin::{Certainty, Origin};
use super::steps::totals::submits_and_ends;

/// A total for this round, and how much of it belongs to tasks with steps.
type Counted = (i64, RangeInclusive<i64>);

/// Totals that don't add up, or that don't match the number of submits and ends.
pub fn check(view: &HistoryIndex, findings: &mut Findings) {
    // The totals of earlier rounds are the base of this one.
    let begin = |op: &&Op| {
        matches!(
            op.request,
            Request::Totals {
                when: RoundPhase::Begin
            }
        )
    };
    let base = view
        .ops
        .iter()
        .filter(begin)
        .find_map(|op| match op.response() {
            Some(Response::Totals(totals)) => Some((op.returned, *totals)),
            _ => None,
        });
    let (began, from) = base.unwrap_or_default();
    let [step_submits, step_ends] = submits_and_ends(view);
    let effects = effects::collect(view);
    for op in &view.ops {
        let Some(Response::Totals(totals)) = op.response() else {
            continue;
        };
        findings.count_checked();
        check_sum(view, op, totals, findings);
        if op.invoked > began {
            let submitted = (
                totals.submitted - from.submitted,
                step_submits.counted_by(op),
            );
            check_submits(view, &effects, op, submitted, began, findings);
            let archived = (totals.archived - from.archived, step_ends.counted_by(op));
            check_ends(view, op, archived, began, findings);
        }
    }
}

fn check_sum(view: &HistoryIndex, op: &Op, totals: &Totals, findings: &mut Findings) {
    let Totals {
        live,
        submitted,
        archived,
    } = *totals;
    if submitted != live + archived {
        let says = format!(
            "{submitted} submitted tasks do not equal {live} live plus {archived} archived"
        );
        findings.report_violation(&[], says, &[op]);
    }
    // A submit with an unknown outcome may be done after all other tasks were completed.
    let doubtful = view
        .tasks
        .values()
        .filter(|task| may_appear_later(task))
        .count();
    let may_come = i64::try_from(doubtful + view.nameless.len()).unwrap_or(i64::MAX);
    let is_end = matches!(
        op.request,
        Request::Totals {
            when: RoundPhase::End
        }
    );
    if is_end && live > may_come {
        let says = format!("{live} live tasks remain, but no claim returns them");
        findings.report_excess(says, op);
    }
}

/// Whether its submit has an unknown outcome, and no answer shows that it has ended.
fn may_appear_later(task: &TaskHistory) -> bool {
    let mut seen = task.touches.iter().filter_map(|touch| touch.seen);
    let has_ended = seen.any(|seen| seen.is_archived);
    !has_ended
        && task
            .origin
            .is_some_and(|origin| origin.done == Certainty::Maybe)
}

fn check_submits(
    view: &HistoryIndex,
    effects: &Effects,
    read: &Op,
    counted: Counted,
    began: usize,
    findings: &mut Findings,
) {
    let mut sure = Vec::new();
    let mut possible = 0;
    let origins = view.tasks.values().filter_map(|task| task.origin.as_ref());
    for origin in origins.filter(|origin| origin.done != Certainty::No) {
        let is_possible = origin.since < read.returned && origin.op.returned > began;
        possible += i64::from(is_possible);
        let effect = effects.get(origin.submitted.payload.as_str());
        let is_acknowledged = effect.is_some_and(|effect| effect.acknowledged < read.invoked);
        if is_acknowledged || is_certainly_counted(origin, read, began) {
            sure.push(&origin.op);
        }
    }
    let nameless = view.nameless.values();
    let nameless = nameless.filter(|op| op.invoked < read.returned).count();
    possible += i64::try_from(nameless).unwrap_or_default();
    check_range("submits", counted, sure, possible, read, findings);
}

/// Whether this read certainly counts it and the base certainly doesn't.
fn is_certainly_counted(origin: &Origin, read: &Op, began: usize) -> bool {
    origin.is_certainly_before(read) && origin.since > began
}

fn check_ends(
    view: &HistoryIndex,
    read: &Op,
    counted: Counted,
    began: usize,
    findings: &mut Findings,
) {
    let mut sure = Vec::new();
    let mut possible = 0;
    for task in view.tasks.values() {
        let Some(end) = TaskEnd::from_task(task) else {
            continue;
        };
        let is_possible = end.since < read.returned && end.known_at() > began;
        possible += i64::from(is_possible);
        if let Some(op) = end
            .sure
            .filter(|op| op.is_before(read) && end.since > began)
        {
            sure.push(op);
        }
    }
    check_range("finished tasks", counted, sure, possible, read, findings);
}

/// The end of a task, if it is known.
struct TaskEnd<'a> {
    /// The first answer that shows it.
    sure: Option<&'a Op<'a>>,
    /// The earliest position at which it may have ended.
    since: usize,
}

impl<'a> TaskEnd<'a> {
    fn from_task(task: &'a TaskHistory<'a>) -> Option<Self> {
        let mut since = usize::MAX;
        let mut sure: Option<&Op> = None;
        for touch in &task.touches {
            let ends = touch.role == AccessKind::Act
                && matches!(touch.op.request, Request::Act(act)
                    if matches!(act.deed, OperationKind::Complete { .. } | OperationKind::Cancel));
            if ends && (touch.op.is_unknown() || touch.seen.is_some()) {
                since = since.min(touch.op.invoked);
            }
            let is_shown = touch.seen.is_some_and(|seen| seen.is_archived);
            if is_shown && sure.is_none_or(|sure| touch.op.returned < sure.returned) {
                sure = Some(&touch.op);
            }
        }
        // It may have ended without a call about it: it expired, its run was canceled, or it was outdated when it failed.
        let may_end = |one: &Origin| {
            let submitted = one.submitted;
            submitted.expires_s > 0 || !submitted.run.is_empty() || !submitted.newest_key.is_empty()
        };
        if let Some(origin) = task.origin.filter(may_end) {
            since = since.min(origin.since);
        }
        (since != usize::MAX).then_some(Self { sure, since })
    }

    fn known_at(&self) -> usize {
        self.sure.map_or(usize::MAX, |op| op.returned)
    }
}

/// `sure` is the number of acknowledged ones, `possible` also includes those with an unknown outcome.
fn check_range<'a>(
    what: &str,
    (counted, with_steps): Counted,
    mut sure: Vec<&'a Op<'a>>,
    possible: i64,
    read: &'a Op<'a>,
    findings: &mut Findings,
) {
    let acknowledged = sure.len() as i64 + with_steps.start();
    let possible = possible + with_steps.end();
    let number = usize::try_from(counted - with_steps.start()).unwrap_or_default();
    if acknowledged > counted {
        let says = format!("{counted} {what} are counted, but {acknowledged} were acknowledged");
        // One more than the count is enough to prove it.
        sure.truncate(number + 1);
        sure.insert(0, read);
        findings.report_violation(&[], says, &sure);
    }
    if counted > possible {
        let says =
            format!("{counted} {what} are counted, but at most {possible} can have been applied");
        findings.report_excess(says, read);
    }
}
