//! No claim exceeds a limit: the tasks that certainly count at the same time never total more than the limit's amount.
//!
//! Among tasks that count at the same time, one was claimed last, and all were within the limit at that moment. Their sum is
//! therefore compared with the highest possible amount between the start of that claim and the time in question.

use std::collections::BTreeMap;

use crate::history::Request;

use super::super::finding::Findings;
use super::super::history_index::HistoryIndex;
use super::super::op::Op;
use super::limit_history::{LimitHistory, limit_histories};
use super::reservations::{Reservation, reservation_for};

/// Keys that had more than their amount.
pub fn check(view: &HistoryIndex, findings: &mut Findings) {
    for changes in limit_histories(view).values() {
        for (key, mut holds) in reservations_by_key(view, changes) {
            holds.sort_by_key(|hold| hold.claim.end_us);
            check_key(changes, &key, &holds, findings);
        }
    }
}

/// What claims took of this limit, by key.
fn reservations_by_key<'a>(
    view: &HistoryIndex<'a>,
    changes: &LimitHistory,
) -> BTreeMap<String, Vec<Reservation<'a>>> {
    let limit = changes.limit;
    let mut holds: BTreeMap<String, Vec<Reservation>> = BTreeMap::new();
    for (uuid, task) in &view.tasks {
        let Some(submitted) = task.origin.map(|origin| origin.submitted) else {
            continue;
        };
        let Some(key) = limit.key(&submitted.metadata) else {
            continue;
        };
        if limit.queues.contains(&submitted.queue) {
            let claims = task.claims().filter(|(op, _)| {
                matches!(op.request, Request::Claim(claim) if limit.covers(&submitted.queue, &claim.state))
            });
            let taken = claims.map(|claim| reservation_for(uuid, task, submitted, claim, limit));
            holds.entry(key).or_default().extend(taken);
        }
    }
    holds
}

fn check_key(changes: &LimitHistory, key: &str, holds: &[Reservation], findings: &mut Findings) {
    let mut active: Vec<&Reservation> = Vec::new();
    for last in holds {
        let now_us = last.claim.end_us;
        active.retain(|hold| hold.until_us() > now_us);
        active.push(last);
        let to = last.claim.returned;
        let counted: Vec<&Reservation> = active
            .iter()
            .copied()
            .filter(|hold| hold.usage_at(now_us) > 0)
            // A rate limit doesn't know the claims from before its creation.
            .filter(|hold| changes.limit.per_s == 0 || changes.is_enforced(hold.claim.invoked, to))
            .collect();
        let Some(latest) = counted.iter().map(|hold| hold.claim.invoked).max() else {
            continue;
        };
        let Some((_, most)) = changes.amount_range(key, latest, to) else {
            continue;
        };
        if !changes.is_enforced(latest, to) {
            continue;
        }
        findings.count_checked();
        let taken: i64 = counted.iter().map(|hold| hold.usage_at(now_us)).sum();
        if taken > most {
            let limit = &changes.limit.name;
            let says =
                format!("usage of {limit} for {key:?} reached {taken}, but the limit is {most}");
            let uuids: Vec<&str> = counted.iter().map(|hold| hold.uuid).collect();
            let proof = changes.evidence(latest, to);
            let claims = counted.iter().map(|hold| &hold.claim);
            let ops: Vec<&Op> = claims.chain(&proof).collect();
            findings.report_violation(&uuids, says, &ops);
        }
    }
}
