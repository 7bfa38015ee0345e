//! Time limit: fails the attempts that have run for longer than their stage or queue allows.
//!
//! The attempt ends as if an operator had failed it, so its worker is notified, and a handler that keeps running gets a hold.
//! The retry waits for that hold, and the worker's own failure then only adds the handler's stack.

use std::sync::Arc;

use corndogs_clock::durations;

use super::release::{Retry, to_released_by, with_error};
use super::retry_policy::RetryPolicy;
use crate::now::Now;
use crate::proto::durable::FailOverdue;
use crate::queue::base::step::{Step, for_each_listed};
use crate::store::keyed_limits::NS_PER_S;
use crate::store::rows::{HandlerStage, StepSource, TIME_LIMIT_EXCEEDED, Task, TransitionKind};
use crate::store::{Change, StoreError, View};
use crate::version;

/// The time limit of a live task in seconds: its stage's, or else its queue's; 0 if it has none.
pub fn of_task(view: &(impl View + ?Sized), task: &Task) -> i64 {
    let Some(control) = view.controls().get(&task.queue) else {
        return 0;
    };
    let settings = &control.settings;
    if !settings.stages.is_empty()
        && let Some(stage) = settings.stages.get(&**task.stage())
        && stage.time_limit_s > 0
    {
        return stage.time_limit_s;
    }
    settings.time_limit_s
}

/// The value of `run_since_ns` for an attempt that starts now. Tasks without a limit don't pay for storing it.
pub(crate) fn start_ns(view: &(impl View + ?Sized), task: &Task) -> i64 {
    match of_task(view, task) {
        0 => 0,
        _ => view.header().now.steady_ns.max(1),
    }
}

/// How long the attempt has run since its start or its last saved step. For one that has not started, since its claim.
pub fn run_time_ns(task: &Task, now: Now) -> i64 {
    if task.extras.run_since_ns != 0 {
        return now.steady_ns.saturating_sub(task.extras.run_since_ns);
    }
    // The attempt began before it had a limit, so it has only timestamps.
    let mut steps = task.extras.steps.iter().flat_map(|steps| &steps.timeline);
    let saved = steps.rfind(|step| step.source == StepSource::Worker);
    let started_ns = task.claimed_ns.max(task.extras.handler.started_ns);
    now.wall_ns
        .saturating_sub(started_ns.max(saved.map_or(0, |step| step.at_ns)))
}

/// Whether an attempt has exceeded this limit. A task that waits in a worker's prefetch buffer has not.
pub fn is_overdue(task: &Task, limit_s: i64, now: Now) -> bool {
    let has_started = matches!(
        task.extras.handler.stage,
        HandlerStage::Unknown | HandlerStage::Running
    );
    limit_s > 0
        && task.is_in_flight()
        && has_started
        && run_time_ns(task, now) > limit_s.saturating_mul(NS_PER_S)
}

/// Checks each task again, because it or its queue's settings may have changed since the leader selected it.
pub(crate) fn step(view: &impl View, now: Now, overdue: &FailOverdue) -> Result<Step, StoreError> {
    for_each_listed(view, &overdue.uuids, |task, _| {
        let limit_s = of_task(view, &task);
        is_overdue(&task, limit_s, now).then(|| fail(view, now, task, limit_s))
    })
}

fn fail(view: &impl View, now: Now, before: Arc<Task>, limit_s: i64) -> Change {
    let policy = RetryPolicy {
        max_attempts: before.max_lost_attempts(),
        ..RetryPolicy::of(&before)
    };
    // Celery and Sidekiq record a final failure themselves, which they do for a last attempt that has timed out.
    let kind = match before.extras.reports_loss {
        true => TransitionKind::TimedOut,
        false => TransitionKind::Failed,
    };
    let mut after = to_released_by(view, now, &before, kind, &Retry::ByBackoff, &policy);
    // A task that was claimed from `dead` for inspection has not failed again, and keeps its error.
    if after.extras.failures > before.extras.failures {
        let limit = durations::compact(limit_s);
        after = with_error(after, &format!("{TIME_LIMIT_EXCEEDED} of {limit}"));
    }
    if view.has(version::OVERRUNS) {
        let overrun = Some(Box::new((before.attempt, limit_s)));
        after.extras.edit(|extras| extras.overrun = overrun);
    }
    let after = Arc::new(after);
    Change::Fail { before, after }
}
