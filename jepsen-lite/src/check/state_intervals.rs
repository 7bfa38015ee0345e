//! Times during which a task was certainly in a state.
//!
//! If a task was seen in a state at some attempt, and again later, it was there all the time between: only a claim moves it to a
//! working state, with a new attempt, and only a claim moves it out of a state where it waits. Calls that name a state where a task
//! waits would break this, so tasks with such calls are left out.

use std::collections::BTreeMap;

use crate::history::{ObservedTask, OperationKind, Request};

use super::history_index::{AccessKind, HistoryIndex, TaskAccess, TaskHistory};
use super::op::Op;

/// A time during which a task was certainly in a state.
#[derive(Debug, Clone, Copy)]
pub struct StateInterval<'a> {
    pub uuid: &'a str,
    pub queue: &'a str,
    pub state: &'a str,
    pub attempt: i64,
    /// The answer that proves that it had begun.
    pub first: Op<'a>,
    /// The answer that proves that it had not ended.
    pub last: Op<'a>,
    /// The task in the state or right after it.
    pub seen: &'a ObservedTask,
    /// The position at which its submit had ended.
    pub submitted: usize,
}

impl StateInterval<'_> {
    /// The position from which on it certainly lasts.
    pub fn start(&self) -> usize {
        self.first.returned
    }

    /// The position until which it certainly lasts.
    pub fn end(&self) -> usize {
        self.last.invoked
    }
}

/// What an answer proves: the task was in this state at some moment of the call.
#[derive(Debug, Clone, Copy)]
struct Evidence<'a> {
    op: Op<'a>,
    state: &'a str,
    attempt: i64,
    seen: &'a ObservedTask,
}

/// All of them.
pub fn state_intervals<'a>(view: &HistoryIndex<'a>) -> Vec<StateInterval<'a>> {
    let mut stints = Vec::new();
    for (uuid, task) in &view.tasks {
        let Some(origin) = &task.origin else { continue };
        let mut signs: BTreeMap<(&str, i64), (Evidence, Evidence)> = BTreeMap::new();
        for sign in task
            .touches
            .iter()
            .flat_map(|touch| evidence_from(task, touch))
        {
            let known = signs
                .entry((sign.state, sign.attempt))
                .or_insert((sign, sign));
            if sign.op.returned < known.0.op.returned {
                known.0 = sign;
            }
            if sign.op.invoked > known.1.op.invoked {
                known.1 = sign;
            }
        }
        for ((state, attempt), (first, last)) in signs {
            let is_long = first.op.returned < last.op.invoked;
            if is_long && !may_reenter(task, state, attempt) {
                stints.push(StateInterval {
                    uuid,
                    queue: &origin.submitted.queue,
                    state,
                    attempt,
                    first: first.op,
                    last: last.op,
                    seen: first.seen,
                    submitted: origin.op.returned,
                });
            }
        }
    }
    stints
}

/// The states before and after the call, as far as the answer proves them.
fn evidence_from<'a>(
    task: &TaskHistory<'a>,
    touch: &TaskAccess<'a>,
) -> impl Iterator<Item = Evidence<'a>> + use<'a> {
    let sign = |state, attempt, seen| Evidence {
        op: touch.op,
        state,
        attempt,
        seen,
    };
    let seen = touch.seen;
    let before = seen.and_then(|seen| match touch.op.request {
        Request::Claim(claim) => Some(sign(&claim.state, seen.attempt - 1, seen)),
        // Its lease may have expired.
        Request::Act(act) if act.is_reported_completion() => None,
        Request::Act(act) if touch.role == AccessKind::Act && !is_retry(task, touch) => {
            Some(sign(act.state.as_str(), act.attempt, seen))
        }
        _ => None,
    });
    let live = seen.filter(|seen| !seen.is_archived);
    let after = live.map(|seen| sign(&seen.state, seen.attempt, seen));
    before.into_iter().chain(after)
}

/// Whether an earlier call may have done the same. Then this one is answered as the first time, whatever state the task is in.
fn is_retry(task: &TaskHistory, touch: &TaskAccess) -> bool {
    let Request::Act(act) = touch.op.request else {
        return false;
    };
    task.touches.iter().any(|other| match other.op.request {
        Request::Act(earlier) => {
            other.op.invoked < touch.op.invoked
                && earlier.attempt == act.attempt
                && earlier.deed == act.deed
        }
        _ => false,
    })
}

/// Whether the task may have left the state and come back at the same attempt.
fn may_reenter(task: &TaskHistory, state: &str, attempt: i64) -> bool {
    let is_claimed_into = task
        .claims()
        .any(|(_, seen)| seen.state == state && seen.attempt == attempt);
    task.touches.iter().any(|touch| match touch.op.request {
        Request::Act(act) if touch.role == AccessKind::Act && act.attempt == attempt => {
            let comes_back =
                matches!(&act.deed, OperationKind::Update { new_state, .. } if new_state == state);
            let leaves = act.state == state && act.deed != OperationKind::Extend;
            match is_claimed_into {
                true => comes_back,
                false => leaves,
            }
        }
        _ => false,
    })
}
