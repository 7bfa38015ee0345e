//! Time out: moves tasks whose deadline has passed to their auto target state, or to `dead`.

use std::sync::Arc;

use super::start_deadline;
use crate::now::Now;
use crate::proto::durable::{RunTimers, TimeOut};
use crate::queue::Outcome;
use crate::queue::base::payloads::PayloadBudget;
use crate::queue::base::step::{Step, due_timers, limit_or_default};
use crate::queue::base::{interned_names, lookup};
use crate::queue::handlers::expiry;
use crate::queue::rules::late_cancellation;
use crate::queue::rules::release::{Retry, to_released, with_error};
use crate::store::rows::{DEAD, Deadline, LEASE_EXPIRED, Task, Timer, TransitionKind};
use crate::store::{Change, StoreError, TimerRange, View};
use crate::version;

pub(crate) fn step(view: &impl View, now: Now, time_out: TimeOut) -> Result<Step, StoreError> {
    let limit = limit_or_default(time_out.limit);
    let at_time_ns = match time_out.at_time_ns {
        0 => now.wall_ns,
        at_time_ns => at_time_ns,
    };
    let after = time_out.after.map(|after| Deadline {
        at_ns: after.at_ns,
        seq: after.seq,
    });
    let range = TimerRange {
        queue: None,
        after,
        until_ns: last_due_ns(now, at_time_ns),
        limit,
    };
    let due = view.timers(Timer::Timeout, range)?;
    let (mut changes, mut tasks) = (Vec::new(), time_out.already);
    let (mut budget, mut last) = (PayloadBudget::for_step(view), None);
    for (deadline, uuid) in &due {
        if budget.is_spent() {
            break;
        }

        let before = lookup::load_indexed(view, "timers", *uuid)?;
        budget.charge(&before);
        last = Some(*deadline);
        if !time_out.queue.is_empty() && *before.queue != *time_out.queue {
            continue;
        }
        let at = Now {
            wall_ns: at_time_ns,
            steady_ns: now.steady_at(at_time_ns),
        };
        if let Some(postponed) = expiry::postpone(at, &before, time_out.recovered_ns) {
            changes.push(postponed);
            continue;
        }
        let timed_out = timeout_changes(view, now, at_time_ns, before, time_out.uses_up_timeout);
        tasks = tasks.saturating_add((!timed_out.is_empty()).into());
        changes.extend(timed_out);
    }
    let outcome = Outcome::TimedOut {
        tasks,
        resume: last.filter(|_| due.len() == limit || budget.is_spent()),
    };
    Ok((outcome, changes))
}

/// The changes that time out up to `limit` due tasks of a queue, and whether more are due.
pub(crate) fn time_out_due(
    view: &impl View,
    queue: &str,
    now: Now,
    (limit, run): (usize, &RunTimers),
    budget: &mut PayloadBudget,
) -> Result<(Vec<Change>, bool), StoreError> {
    let until_ns = last_due_ns(now, now.wall_ns);
    let (tasks, more) = due_timers(view, (Timer::Timeout, Some(queue)), until_ns, limit)?;
    let mut changes = Vec::new();
    for uuid in tasks {
        if budget.is_spent() {
            return Ok((changes, true));
        }
        let before = lookup::load_indexed(view, "timers", uuid)?;
        budget.charge(&before);
        match expiry::postpone(now, &before, run.recovered_ns) {
            Some(postponed) => changes.push(postponed),
            None => changes.extend(timeout_changes(
                view,
                now,
                now.wall_ns,
                before,
                run.uses_up_timeout,
            )),
        }
    }
    Ok((changes, more))
}

/// Whether a timeout that is given to a waiting task with these states runs. In any state but `dead`, no worker might look for it.
pub(crate) fn runs_while_waiting(view: &impl View, state: &str, auto_target_state: &str) -> bool {
    match view.has(version::LEASE_ONLY_TIMEOUTS) {
        true => auto_target_state == DEAD,
        false => !interned_names::is_default_target_state(state, auto_target_state),
    }
}

/// A timeout is due once its deadline is strictly before the given wall time.
fn last_due_ns(now: Now, at_time_ns: i64) -> i64 {
    now.steady_at(at_time_ns).saturating_sub(1)
}

/// The changes for a task whose deadline has passed by the steady time.
fn timeout_changes(
    view: &impl View,
    now: Now,
    at_time_ns: i64,
    before: Arc<Task>,
    uses_up_timeout: bool,
) -> Vec<Change> {
    if before.reports_handler() {
        let change = expiry::expire(view, now, before);
        let end = change
            .live_rows()
            .1
            .and_then(|after| match after.is_expired(now) {
                true => Some(start_deadline::expire(view, now, after.clone())),
                false => late_cancellation::cancel_after_expiry(view, after),
            });
        return [change].into_iter().chain(end).collect();
    }
    // The wall time may reach `not_before` later than the steady time predicted: a task that is still delayed times
    // out only if its deadline has passed by the wall time, too.
    let is_over = before
        .expires_at_ns()
        .is_some_and(|at_ns| at_ns < at_time_ns);
    Vec::from_iter((is_over || !before.is_delayed).then(|| {
        let mut after = to_timed_out(view, now, &before, uses_up_timeout);
        // A task that was claimed from `dead` for inspection has not failed again, and keeps its error.
        let has_failed = after.extras.failures > before.extras.failures;
        if has_failed && view.has(version::FAILURE_CAUSES) {
            after = with_error(after, LEASE_EXPIRED);
        }
        let after = Arc::new(after);
        Change::TimeOut { before, after }
    }))
}

/// The row after its timeout. A lease that timed out counts as a failure, so the task's backoff applies.
fn to_timed_out(view: &impl View, now: Now, before: &Task, uses_up_timeout: bool) -> Task {
    let mut after = to_released(
        view,
        now,
        before,
        TransitionKind::TimedOut,
        &Retry::ByBackoff,
    );
    if uses_up_timeout {
        after.given_timeout_s = 0;
        // The original only swaps the states.
        if !after.is_dead() {
            after.current_state = before.auto_target_state.clone();
        }
    }
    after
}
