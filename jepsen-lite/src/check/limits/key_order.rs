//! In an ordered queue, one task per key is processed at a time, and the others wait until it has finished, whatever its
//! stage.

use std::collections::BTreeMap;

use crate::history::{OperationKind, Request, Response};

use super::super::finding::Findings;
use super::super::history_index::{AccessKind, HistoryIndex, TaskHistory};
use super::super::op::Op;

/// The time from a task's first claim to the first call that may have ended it.
struct ExclusiveSpan<'a> {
    uuid: &'a str,
    first: Op<'a>,
    claims: Vec<Op<'a>>,
    to: usize,
}

/// Tasks that were given during the turn of another one with the same key.
pub fn check(view: &HistoryIndex, findings: &mut Findings) {
    for (queue, order_by) in ordered_queues(view) {
        let mut keys: BTreeMap<Vec<&str>, Vec<ExclusiveSpan>> = BTreeMap::new();
        for (uuid, task) in &view.tasks {
            let submitted = task.origin.map(|origin| origin.submitted);
            let Some(submitted) = submitted.filter(|submitted| submitted.queue == queue) else {
                continue;
            };
            let values = order_by.iter().map(|by| submitted.metadata.get(by));
            let key = values.map(|value| value.map(String::as_str).filter(|one| !one.is_empty()));
            if let (Some(key), Some(turn)) = (key.collect(), exclusive_span(uuid, task)) {
                let turns: &mut Vec<ExclusiveSpan> = keys.entry(key).or_default();
                turns.push(turn);
            }
        }
        for (key, mut turns) in keys {
            turns.sort_by_key(|turn| turn.first.returned);
            check_key(&key, &turns, findings);
        }
    }
}

/// The queues that have an order from the beginning, with its keys.
fn ordered_queues<'a>(view: &HistoryIndex<'a>) -> BTreeMap<&'a str, &'a [String]> {
    let set = view.ops.iter().filter_map(|op| match op.request {
        Request::SetQueue {
            queue, order_by, ..
        } if op.response() == Some(&Response::Queue) && !order_by.is_empty() => {
            Some((queue.as_str(), order_by.as_slice()))
        }
        _ => None,
    });
    set.collect()
}

fn exclusive_span<'a>(uuid: &'a str, task: &TaskHistory<'a>) -> Option<ExclusiveSpan<'a>> {
    let mut claims: Vec<Op> = task.claims().map(|(claim, _)| claim).collect();
    claims.sort_by_key(|claim| claim.returned);
    let ends = task
        .touches
        .iter()
        .filter(|touch| match touch.op.request {
            Request::Act(act) if touch.role == AccessKind::Act => {
                let may_be_done = touch.op.is_unknown() || touch.seen.is_some();
                may_be_done
                    && matches!(
                        act.deed,
                        OperationKind::Complete { .. } | OperationKind::Cancel
                    )
            }
            _ => false,
        })
        .map(|touch| touch.op.invoked);
    Some(ExclusiveSpan {
        uuid,
        first: *claims.first()?,
        claims,
        to: ends.min().unwrap_or(usize::MAX),
    })
}

fn check_key(key: &[&str], turns: &[ExclusiveSpan], findings: &mut Findings) {
    let mut open: Vec<&ExclusiveSpan> = Vec::new();
    for turn in turns {
        let from = turn.claims.iter().map(|claim| claim.invoked).min();
        open.retain(|other| other.to > from.unwrap_or_default());
        findings.count_checked();
        for other in &open {
            let is_too_early =
                |claim: &&Op| other.first.is_before(claim) && claim.returned < other.to;
            if let Some(claim) = turn.claims.iter().find(is_too_early) {
                let key = key.join("/");
                let (one, two) = (other.uuid, turn.uuid);
                let says = format!(
                    "{two} was delivered before {one}, which has the same key {key}, finished"
                );
                findings.report_violation(&[one, two], says, &[&other.first, claim]);
            }
        }
        open.push(turn);
    }
}
