//! Once a task has a later attempt, a call with an earlier one changes nothing.
//!
//! A reserved attempt excludes a reported completion only from its confirmed start on, which `linearizability` checks.

use crate::history::{ObservedTask, Request};

use super::finding::Findings;
use super::history_index::{AccessKind, HistoryIndex};
use super::op::Op;

/// Calls that succeeded although a claim with a later attempt had ended before they began.
pub fn check(view: &HistoryIndex, findings: &mut Findings) {
    for (uuid, task) in &view.tasks {
        let mut claims: Vec<(Op, &ObservedTask)> = task.claims().collect();
        claims.sort_by_key(|(claim, _)| claim.returned);
        for touch in task
            .touches
            .iter()
            .filter(|touch| touch.role == AccessKind::Act)
        {
            let Request::Act(act) = touch.op.request else {
                continue;
            };
            if touch.op.response().is_none() && !touch.op.had_no_effect() {
                continue;
            }
            findings.count_checked();
            // A linear search: a task has only a few claims.
            let mut earlier = claims
                .iter()
                .take_while(|(claim, _)| claim.is_before(&touch.op));
            let fence = earlier.find(|(_, held)| {
                held.attempt > act.attempt && !(held.is_reserved && act.is_reported_completion())
            });
            if let (Some(seen), Some((fence, held))) = (touch.seen, fence) {
                let says = format!(
                    "attempt {} changed task {uuid} after attempt {} was delivered: {seen}",
                    act.attempt, held.attempt
                );
                findings.report_violation(&[uuid], says, &[fence, &touch.op]);
            }
        }
    }
}
