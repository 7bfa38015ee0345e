//! Checks linearizability per task: a single order of all calls on a task must explain every response.
//!
//! The search is that of Wing and Gong, with Lowe's cache of visited configurations. Calls with an unknown outcome may take
//! effect at any later time, or never; leases may end at any time; a claim with an unknown outcome may have taken any task that it could find.

use std::collections::BTreeMap;

use crate::history::Request;

use super::effects::{self, Effects};
use super::finding::Findings;
use super::history_index::{AccessKind, HistoryIndex, TaskAccess, TaskHistory};
use super::op::Op;
use super::origin::{Certainty, Origin};
use model::{StateNames, Step};
use search::{Call, SearchResult, TaskCalls};

mod model;
mod search;

/// By queue and state, the start of the first claim with an unknown outcome.
type LostClaims<'a> = BTreeMap<(&'a str, &'a str), usize>;

/// Tasks whose answers no order can explain.
pub fn check(view: &HistoryIndex, findings: &mut Findings) {
    let mut lost_claims = LostClaims::new();
    for op in view.ops.iter().filter(|op| op.is_unknown()) {
        if let Request::Claim(claim) = op.request {
            lost_claims
                .entry((&claim.queue, &claim.state))
                .or_insert(op.invoked);
        }
    }
    let effects = effects::collect(view);
    for (uuid, task) in &view.tasks {
        // A task that nobody submitted is a phantom, newer submits change a task, and its run may be canceled: all have checkers of
        // their own.
        let is_one = |origin: &Origin| {
            let submitted = origin.submitted;
            let is_alone = submitted.newest_key.is_empty() && submitted.run.is_empty();
            origin.done != Certainty::No && is_alone
        };
        if task.origin.as_ref().is_some_and(is_one) {
            check_task(uuid, task, &lost_claims, &effects, findings);
        }
    }
}

fn check_task(
    uuid: &str,
    view: &TaskHistory,
    lost: &LostClaims,
    effects: &Effects,
    findings: &mut Findings,
) {
    let mut names = StateNames::default();
    let queue = view.queue().unwrap_or_default();
    let lost_claims = lost
        .iter()
        .filter(|((other, _), _)| *other == queue)
        .map(|((_, state), since)| (names.intern(state), *since));
    let mut task = TaskCalls {
        lost_claims: lost_claims.collect(),
        ..TaskCalls::default()
    };
    let mut ops: Vec<Op> = Vec::new();
    for touch in &view.touches {
        let Some(step) = to_step(touch, &mut names) else {
            // A call that changed nothing is no step. But changing nothing may itself be wrong.
            if touch.role == AccessKind::Act && touch.op.had_no_effect() {
                ops.push(touch.op);
            }
            continue;
        };
        let call = Call {
            invoked: touch.op.invoked,
            returned: touch.op.returned,
            step,
        };
        ops.push(touch.op);
        match effects::name_in(touch.op.request).and_then(|name| effects.get(name)) {
            _ if !touch.op.is_unknown() => task.required.push(call),
            None => task.optional.push(call),
            // The record shows whether a `FinishAttempt` took effect.
            Some(effect) if effect.entries > 0 && effect.op.call == touch.op.call => {
                let returned = effect.acknowledged;
                task.required.push(Call { returned, ..call });
            }
            Some(_) => {}
        }
    }
    let shown = view.touches.iter().filter_map(|touch| touch.seen);
    task.most_attempts = shown.map(|seen| seen.attempt).max().unwrap_or_default() + 1;
    task.has_lease = view
        .origin
        .is_some_and(|origin| origin.submitted.lease_s > 0);
    task.expires = view
        .origin
        .is_some_and(|origin| origin.submitted.expires_s > 0);
    findings.looked_at += task.required.len() as u64;
    match search::search(&task) {
        SearchResult::Explained => {}
        SearchResult::TooLong => findings.undecided += 1,
        SearchResult::Unexplained { most } => {
            let says = format!(
                "no order of the calls on task {uuid} explains their responses ({} in total, at most {most})",
                task.required.len()
            );
            let ops: Vec<&Op> = ops.iter().collect();
            findings.report_violation(&[uuid], says, &ops);
        }
    }
}

/// A call as a step of the model; none if it has neither an answer nor an effect.
fn to_step(touch: &TaskAccess, names: &mut StateNames) -> Option<Step> {
    let op = &touch.op;
    let shown = touch.seen.map(|seen| names.observe(seen));
    match (touch.role, op.request) {
        (AccessKind::Submit, _) => {
            // A completion that changed nothing submits nothing.
            let did_nothing = op.had_no_effect() || op.response().is_some() && op.task().is_none();
            (!did_nothing).then_some(Step::Submit(shown))
        }
        (AccessKind::Claim, Request::Claim(claim)) => Some(Step::Claim {
            from: names.intern(&claim.state),
            shown: shown?,
        }),
        (AccessKind::Act, Request::Act(act)) => names.operation_step(act, op.outcome, shown),
        (AccessKind::Look, _) => op.response().map(|_| Step::Look(shown)),
        _ => None,
    }
}
