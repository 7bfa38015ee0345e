//! Fencing: a command that names an attempt needs that attempt's lease.
//!
//! The attempt number changes only with the next claim, so it still matches after an operator has moved the task. A
//! command that also names the task's state needs no lease, because its caller knows where the task is.

use super::lookup::Lookup;
use crate::proto::durable::Target;
use crate::queue::Rejection;
use crate::store::View;
use crate::store::rows::{Task, TransitionKind};
use crate::version;

/// Whether a command with this target needs the lease of its attempt.
pub(crate) fn needs_lease(view: &impl View, target: Option<&Target>) -> bool {
    let is_fenced =
        |it: &Target| it.attempt > 0 && it.current_state.is_empty() && !it.has_ignored_state;
    target.is_some_and(is_fenced) && view.has(version::LEASE_FENCING)
}

/// Rejects a command that needs a lease that has ended.
pub(crate) fn require_lease(view: &impl View, target: Option<&Target>, found: Lookup) -> Lookup {
    match found {
        Lookup::Live(task) if !task.is_in_flight() && needs_lease(view, target) => {
            Lookup::Refused(Rejection::lease_ended(&task))
        }
        found => found,
    }
}

/// Like [`require_lease`], for the outcome of an attempt. It counts after a mere expiry, so that finished work is not repeated.
pub(crate) fn admit_outcome(view: &impl View, target: Option<&Target>, found: Lookup) -> Lookup {
    match found {
        Lookup::Live(task) if has_only_expired(&task) => Lookup::Live(task),
        found => require_lease(view, target, found),
    }
}

/// Whether the task's last change is the expiry of its lease.
fn has_only_expired(task: &Task) -> bool {
    let last = task.history.newest_first().next();
    last.is_some_and(|last| {
        last.kind == TransitionKind::TimedOut && task.last_working_state() == Some(&last.from)
    })
}
