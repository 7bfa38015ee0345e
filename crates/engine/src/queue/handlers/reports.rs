//! Records a handler's progress in its task, from the claim to the outcome.

use super::holds;
use crate::now::Now;
use crate::proto::durable::{Claim, HandlerReport, HandlerState, Target};
use crate::queue::base::fencing;
use crate::queue::base::lookup::{self, Lookup, find_unsuspended};
use crate::queue::limits::{consumption, queue_limits};
use crate::queue::rules::retry_policy;
use crate::queue::rules::skipped::MAX_WAIT_FOR_STOPPED_NS;
use crate::queue::rules::time_limit;
use crate::store::rows::{Extras, Handler, HandlerStage, LostLeases, Task, TransitionKind};
use crate::store::{StoreError, View};
use crate::version;

/// Sets the fields of a new attempt. `before` is the claimable row.
pub(crate) fn begin_attempt(view: &impl View, claim: &Claim, before: &Task, extras: &mut Extras) {
    if !view.has(version::HANDLER_REPORTS) {
        return;
    }
    extras.run_since_ns = time_limit::start_ns(view, before);
    let is_limited = consumption::applicable_limits(view, before)
        .next()
        .is_some();
    extras.charged_ns = if is_limited {
        view.header().now.steady_ns
    } else {
        0
    };
    if claim.reporting_slots == 0 {
        (extras.handler, extras.lost_leases) = (Handler::default(), None);
        return;
    }

    // Concurrency returns with the lease, but a rate limit or a quota is refunded only if the task certainly didn't start.
    let spends_limit = match claim.confirms_late_tasks {
        true => consumption::applicable_limits(view, before).any(|(limit, _)| limit.kept.per_s > 0),
        false => is_limited || queue_limits::has_concurrency_limit(view, before),
    };
    let is_reserved = spends_limit || before.is_on_last_attempt() || extras.lost_leases.is_some();
    extras.handler = Handler {
        stage: match is_reserved {
            true => HandlerStage::Unstarted,
            false => HandlerStage::Unreported,
        },
        max_attempts: extras.handler.max_attempts,
        ..Handler::default()
    };
}

/// The report in a command, if it counts.
pub(crate) fn of(view: &impl View, target: Option<&Target>) -> Option<HandlerReport> {
    target
        .filter(|target| target.attempt > 0 && view.has(version::HANDLER_REPORTS))?
        .handler
}

/// Applies the report in a heartbeat.
pub(crate) fn record(view: &impl View, now: Now, task: &mut Task, report: HandlerReport) {
    if report.is_stopping {
        task.extras
            .edit(|extras| extras.stopping_attempt = task.attempt);
    }
    if !task.reports_handler() || task.extras.handler.stage == HandlerStage::Running {
        return;
    }
    let stage = match report.state() {
        HandlerState::Waiting | HandlerState::Ended => return,
        HandlerState::Starting if must_wait(view, now, task, report.running_attempt) => {
            HandlerStage::Unstarted
        }
        HandlerState::Starting | HandlerState::Running => HandlerStage::Running,
    };
    let max_attempts =
        match retry_policy::attempts_with_fallback(view, task, report.fallback_max_attempts) {
            _ if report.at_most_once => 1,
            own if own == task.max_attempts => 0,
            declared => declared,
        };
    task.extras = task.extras.with(|extras| {
        (extras.handler.stage, extras.handler.max_attempts) = (stage, max_attempts);
        if stage == HandlerStage::Running {
            extras.handler.started_ns = now.wall_ns.saturating_sub(report.run_time_ns);
            extras.run_since_ns = match time_limit::start_ns(view, task) {
                0 => 0,
                now_ns => extras
                    .run_since_ns
                    .max(now_ns.saturating_sub(report.run_time_ns)),
            };
            if let Some(lost) = &mut extras.lost_leases {
                (lost.attempt, lost.reservations) = (0, 0);
            }
        }
    });
}

/// If the earlier attempt has a hold, claims have normally done the waiting.
fn must_wait(view: &impl View, now: Now, task: &Task, running_attempt: i64) -> bool {
    if running_attempt <= 0 {
        return false;
    }
    let waited_ns = holds::age_ns(view, task.uuid, running_attempt)
        .filter(|_| view.has(version::KEYLESS_HOLDS))
        .unwrap_or(now.wall_ns.saturating_sub(task.claimed_ns));
    waited_ns < MAX_WAIT_FOR_STOPPED_NS || may_complete(task, running_attempt)
}

/// A reported completion or move also counts after its lease has expired, so that finished work is not repeated.
pub(crate) fn find_finishable(
    view: &impl View,
    target: Option<&Target>,
) -> Result<Lookup, StoreError> {
    let found = fencing::admit_outcome(view, target, find_unsuspended(view, target)?);
    let is_late = !matches!(found, Lookup::Live(_)) && of(view, target).is_some();
    let Some(target) = target.filter(|_| is_late) else {
        return Ok(found);
    };
    let any_attempt = Target {
        current_state: String::new(),
        attempt: 0,
        ..target.clone()
    };
    Ok(match lookup::find_target(view, Some(&any_attempt))? {
        Lookup::Live(task) if may_complete(&task, target.attempt) => Lookup::Live(task),
        _ => found,
    })
}

/// Whether an attempt has lost only its lease: no later one has started, and no operator has changed the task since.
pub(crate) fn may_complete(task: &Task, attempt: i64) -> bool {
    use TransitionKind::{Claimed, Released, TimedOut};
    let mut transitions = task.history.newest_first();
    task.extras
        .lost_leases
        .is_some_and(|lost| lost.attempt == attempt)
        && transitions
            .find(|one| one.attempt == attempt || !matches!(one.kind, Claimed | Released))
            .is_some_and(|one| one.kind == TimedOut)
}

/// Records the outcome with which a worker has ended its own attempt. A command without an attempt is an operator's.
pub(crate) fn end_attempt(after: &mut Task, target: Option<&Target>) {
    let Some(target) = target.filter(|target| target.attempt > 0) else {
        return;
    };
    if after.extras.handler.stage == HandlerStage::Unknown || after.is_in_flight() {
        return;
    }
    let report = target.handler.unwrap_or_default();
    after.extras.edit(|extras| {
        extras.handler.run_time_ns = report.run_time_ns;
        extras.handler.stage = match report.state() {
            HandlerState::Running => HandlerStage::Running,
            _ => HandlerStage::Ended,
        };
        extras.lost_leases = extras
            .lost_leases
            .map(|lost| LostLeases { crashes: 0, ..lost });
    });
}
