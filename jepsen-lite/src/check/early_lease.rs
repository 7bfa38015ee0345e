//! A task is delivered to another worker only after its lease has expired or was released.
//!
//! Times are measured on the clients' clock: whatever happens to the nodes' clocks, a lease expires at most 5 % early. A task's
//! timestamps follow wall clocks, so they can't be used to measure durations.

use std::collections::BTreeMap;

use crate::history::{OperationKind, Request};

use super::finding::Findings;
use super::history_index::{AccessKind, HistoryIndex, TaskHistory};
use super::op::Op;

/// The shortest lease by the clients' clock, for each second of its length.
const MIN_US_PER_S: u64 = 950_000;

/// The shortest time that a claim's lease lasts, by the answers to its holder.
struct Lease<'a> {
    /// The claim or extension that started the lease.
    op: Op<'a>,
    from_ns: i64,
    timeout_s: i64,
}

/// Pairs of claims where the later one came too early.
pub fn check(view: &HistoryIndex, findings: &mut Findings) {
    for (uuid, task) in &view.tasks {
        let mut leases: BTreeMap<i64, Lease> = BTreeMap::new();
        for touch in &task.touches {
            let Some(seen) = touch.seen else { continue };
            let is_lease = touch.role == AccessKind::Claim
                || has_operation_kind(&touch.op, &OperationKind::Extend);
            let known = leases.get(&seen.attempt);
            let is_longer = known.is_none_or(|known| known.from_ns < seen.update_time_ns);
            // A stream may take a reserved task back until its start is confirmed.
            if is_lease && is_longer && seen.timeout_s > 0 && !seen.is_reserved {
                let lease = Lease {
                    op: touch.op,
                    from_ns: seen.update_time_ns,
                    timeout_s: seen.timeout_s,
                };
                leases.insert(seen.attempt, lease);
            }
        }
        for (claim, seen) in task.claims() {
            let before = seen.attempt - 1;
            let Some(lease) = leases.get(&before) else {
                continue;
            };
            if may_be_released(task, before, &claim) {
                continue;
            }
            findings.count_checked();
            check_pair(uuid, lease, &claim, findings);
        }
    }
}

fn check_pair(uuid: &str, lease: &Lease, claim: &Op, findings: &mut Findings) {
    let seconds = u64::try_from(lease.timeout_s).unwrap_or_default();
    let real_us = claim.end_us.saturating_sub(lease.op.at_us);
    if real_us >= seconds.saturating_mul(MIN_US_PER_S) {
        return;
    }
    let real_ms = real_us / 1_000;
    let says = format!(
        "task {uuid} was claimed again {real_ms} ms after the start of a lease of {seconds} s"
    );
    findings.report_violation(&[uuid], says, &[&lease.op, claim]);
}

/// Whether a call with this attempt may have ended the lease before the claim.
fn may_be_released(task: &TaskHistory, attempt: i64, claim: &Op) -> bool {
    task.touches.iter().any(|touch| match touch.op.request {
        Request::Act(act) if touch.role == AccessKind::Act => {
            let ends = matches!(
                act.deed,
                OperationKind::Fail | OperationKind::Release | OperationKind::Update { .. }
            );
            let may_be_done = touch.op.is_unknown() || touch.seen.is_some();
            ends && may_be_done && act.attempt == attempt && touch.op.invoked < claim.returned
        }
        _ => false,
    })
}

fn has_operation_kind(op: &Op, deed: &OperationKind) -> bool {
    matches!(op.request, Request::Act(act) if act.deed == *deed)
}
