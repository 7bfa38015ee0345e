//! A task without a retry policy is delivered again no earlier than a second after its worker has reported a failure.

use crate::history::{OperationKind, Request};

use super::finding::Findings;
use super::history_index::{HistoryIndex, TaskHistory};
use super::op::Op;

/// The shortest second of the servers by the clients' clock.
const MIN_US_PER_S: u64 = 950_000;

/// Claims that came too soon after a failure.
pub fn check(view: &HistoryIndex, findings: &mut Findings) {
    for (uuid, task) in &view.tasks {
        let submitted = task.origin.map(|origin| origin.submitted);
        if !submitted.is_some_and(|submitted| submitted.has_default_backoff) {
            continue;
        }
        for (claim, seen) in task.claims() {
            let Some(fail) = certain_failure(task, seen.attempt - 1) else {
                continue;
            };
            findings.count_checked();
            let waited_us = claim.end_us.saturating_sub(fail.at_us);
            if waited_us < MIN_US_PER_S {
                let ms = waited_us / 1_000;
                let says = format!("task {uuid} was claimed again {ms} ms after it had failed");
                findings.report_violation(&[uuid], says, &[&fail, &claim]);
            }
        }
    }
}

/// The failure that ended an attempt. One that comes after the lease may have expired proves nothing: it may be answered like a
/// repetition, and an expired lease has no backoff.
fn certain_failure<'a>(task: &TaskHistory<'a>, attempt: i64) -> Option<Op<'a>> {
    let (claim, seen) = task.claims().find(|(_, seen)| seen.attempt == attempt)?;
    let lease_us = u64::try_from(seen.timeout_s).ok()? * MIN_US_PER_S;
    let mut acts = task
        .touches
        .iter()
        .filter_map(|touch| match touch.op.request {
            Request::Act(act) if act.attempt == attempt => Some((touch, act)),
            _ => None,
        });
    let (touch, act) = acts.next()?;
    let is_certain = act.deed == OperationKind::Fail
        && touch.seen.is_some()
        && touch.op.end_us < claim.at_us + lease_us
        && acts.next().is_none();
    is_certain.then_some(touch.op)
}
