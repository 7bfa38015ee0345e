//! Every task was submitted by a client, with these fields.

use super::finding::Findings;
use super::history_index::{HistoryIndex, TaskAccess};
use super::origin::{Certainty, Origin};
use crate::history::payload::CORRUPT_PREFIX;
use crate::history::{OperationKind, Request};

/// Answers with a task that can't exist, or that differs from the submitted one.
pub fn check(view: &HistoryIndex, findings: &mut Findings) {
    for (uuid, task) in &view.tasks {
        for touch in task.touches.iter().filter(|touch| touch.seen.is_some()) {
            findings.count_checked();
            match &task.origin {
                Some(origin) => check_observed(uuid, origin, touch, findings),
                None => {
                    let says =
                        format!("a response contains task {uuid}, which was never submitted");
                    findings.report_violation(&[uuid], says, &[&touch.op]);
                }
            }
        }
    }
}

fn check_observed(uuid: &str, origin: &Origin, touch: &TaskAccess, findings: &mut Findings) {
    let Some(seen) = touch.seen else {
        return;
    };
    let submitted = origin.submitted;
    let mut broken = |what: &str| {
        let says = format!("task {} {what}: {seen}", submitted.payload);
        findings.report_violation(&[uuid], says, &[&origin.op, &touch.op]);
    };
    if origin.done == Certainty::No {
        return broken("exists, although its submit failed");
    }
    if touch.op.returned < origin.since {
        return broken("was returned before it was submitted");
    }
    // Archived tasks have no payload, and a newer submit may have replaced it.
    let is_first = submitted.newest_key.is_empty() && !seen.is_archived;
    let expected = match touch.op.request {
        // Its response omits the payload.
        Request::Act(act) if act.deed == OperationKind::Release => "",
        _ => &submitted.payload,
    };
    if seen.payload.starts_with(CORRUPT_PREFIX) {
        broken("has a corrupt payload");
    } else if seen.payload != expected && is_first {
        broken("has a different payload");
    }
    if seen.priority != submitted.priority {
        broken("has a different priority");
    }
    if seen.queue != submitted.queue {
        broken("is in a different queue");
    }
}
