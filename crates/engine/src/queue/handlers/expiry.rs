//! The expiry of a lease whose worker reports its handlers.

use std::sync::Arc;

use crate::now::Now;
use crate::queue::rules::release::{Retry, to_released_by, with_error};
use crate::queue::rules::retry_policy::RetryPolicy;
use crate::queue::rules::unstarted_leases::to_unstarted;
use crate::store::keyed_limits::NS_PER_S;
use crate::store::rows::{DEAD, HandlerStage, LEASE_EXPIRED, Task, TransitionKind};
use crate::store::{Change, View};
use crate::version;

/// After an outage, a worker has its lease duration to reconnect, within these bounds.
const MIN_RECONNECT_S: i64 = 5;
const MAX_RECONNECT_S: i64 = 30;
/// Further reservations that expire count as failures, because merely receiving a task may crash a worker.
const MAX_LOST_RESERVATIONS: u32 = 10;

/// Postpones the deadline of a lease that its worker could not extend before the steady time `recovered_ns`.
pub(crate) fn postpone(now: Now, before: &Arc<Task>, recovered_ns: i64) -> Option<Change> {
    let reconnect_ns = before.timeout_s.clamp(MIN_RECONNECT_S, MAX_RECONNECT_S) * NS_PER_S;
    let deadline_ns = recovered_ns.saturating_add(reconnect_ns);
    if !before.reports_handler()
        || before.timed_from.steady_ns >= recovered_ns
        || deadline_ns <= now.steady_ns
    {
        return None;
    }
    let steady_ns = deadline_ns.saturating_sub(before.timeout_s.saturating_mul(NS_PER_S));
    let wall_ns = now
        .wall_ns
        .saturating_add(steady_ns.saturating_sub(now.steady_ns));
    let after = Arc::new(Task {
        timed_from: Now { wall_ns, steady_ns },
        ..Task::clone(before)
    });
    Some(Change::Amend {
        before: before.clone(),
        after,
    })
}

/// Ends the lease. It counts as a failure only if the handler is known to have started.
pub(crate) fn expire(view: &impl View, now: Now, before: Arc<Task>) -> Change {
    let mut lost = before.extras.lost_leases.unwrap_or_default();
    if before.is_reserved() && lost.reservations < MAX_LOST_RESERVATIONS {
        lost.reservations += 1;
        let mut after = to_unstarted(view, now, &before);
        after.extras.edit(|extras| extras.lost_leases = Some(lost));
        return Change::Amend {
            before,
            after: Arc::new(after),
        };
    }

    let retry = match before.extras.handler.stage {
        HandlerStage::Unreported if view.has(version::UNREPORTED_EXPIRIES) => Retry::Immediately,
        HandlerStage::Unreported => Retry::Untried(0),
        _ => Retry::ByBackoff,
    };
    let policy = RetryPolicy {
        max_attempts: before.max_lost_attempts(),
        ..RetryPolicy::of(&before)
    };
    let mut after = to_released_by(
        view,
        now,
        &before,
        TransitionKind::TimedOut,
        &retry,
        &policy,
    );
    // A worker that was shutting down has been killed by its supervisor.
    let is_crash = before.extras.stopping_attempt != before.attempt;
    (lost.attempt, lost.crashes) = (before.attempt, lost.crashes.saturating_add(is_crash.into()));
    after.extras.edit(|extras| extras.lost_leases = Some(lost));
    // A task that was claimed from `dead` keeps its error.
    if *before.auto_target_state != *DEAD {
        after = with_error(after, LEASE_EXPIRED);
    }
    Change::TimeOut {
        before,
        after: Arc::new(after),
    }
}
