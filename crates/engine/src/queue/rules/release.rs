//! Releases a task whose lease has timed out, or whose worker has ended it.

use xxhash_rust::xxh3::xxh3_64;

use super::retry_policy::RetryPolicy;
use super::{backoff, return_state, stage, transition};
use crate::now::Now;
use crate::queue::base::interned_names;
use crate::store::View;
use crate::store::rows::{CachedHash, Task, TransitionKind};
use crate::version;

const NS_PER_S: i64 = 1_000_000_000;

/// When a released task may be claimed again.
pub(crate) enum Retry {
    /// After the task's own backoff, or immediately if it has none.
    ByBackoff,
    /// After the given number of seconds.
    AfterSeconds(i64),
    /// After the given number of seconds, or after the task's backoff if that is 0. The attempt doesn't count as a
    /// failure.
    Untried(i64),
    /// Immediately. The attempt doesn't count as a failure.
    Immediately,
    /// Never: the task moves to the state `dead`.
    Never,
}

impl RetryPolicy {
    /// Returns the retry delay after this many failures, in nanoseconds, or `None` if there is no delay.
    pub fn delay_ns(&self, task: &Task, retry: &Retry, failures: i64) -> Option<i64> {
        match retry {
            Retry::Never | Retry::Immediately => None,
            Retry::AfterSeconds(seconds) | Retry::Untried(seconds @ 1..) => {
                Some(seconds.saturating_mul(NS_PER_S))
            }
            Retry::ByBackoff | Retry::Untried(_) => Some(backoff::delay_ns(
                &self.backoff?,
                task.uuid,
                (failures - task.extras.requested_retries).max(1),
            )),
        }
    }
}

/// Identifies a worker by the first of its names that is not empty; 0 if there is none.
pub fn worker_id<const N: usize>(names: [&str; N]) -> u64 {
    let name = names.into_iter().find(|name| !name.is_empty());
    name.map_or(0, |name| xxh3_64(name.as_bytes()).max(1))
}

/// Returns the row after the lease has ended. The task returns to the state that it was claimed from, or moves to
/// `dead` if too many attempts have failed. It keeps its position in the queue and the timeout for its future claims,
/// but no timeout is running.
///
/// A waiting task that times out moves to its auto target state. A task that was claimed from `dead` returns there.
pub(crate) fn to_released(
    view: &impl View,
    now: Now,
    before: &Task,
    kind: TransitionKind,
    retry: &Retry,
) -> Task {
    to_released_by(view, now, before, kind, retry, &RetryPolicy::of(before))
}

/// Like [`to_released`], with a policy in place of the task's own.
pub(crate) fn to_released_by(
    view: &impl View,
    now: Now,
    before: &Task,
    kind: TransitionKind,
    retry: &Retry,
    policy: &RetryPolicy,
) -> Task {
    let back = return_state::after_timeout(view, before);
    let is_failure = before.is_in_flight() && back != interned_names::dead();
    let counts = is_failure && !matches!(retry, Retry::Untried(_) | Retry::Immediately);
    let failures = before.extras.failures.saturating_add(counts.into());
    let awaits_report = before.extras.reports_loss && matches!(kind, TransitionKind::TimedOut);
    let is_used_up =
        counts && !awaits_report && policy.max_attempts > 0 && failures >= policy.max_attempts;
    let is_last = is_failure && (is_used_up || matches!(retry, Retry::Never));
    let (current_state, auto_target_state) = match is_last {
        true => (interned_names::dead(), back),
        false => (back, before.current_state.clone()),
    };
    let wait_ns = match is_failure && !is_last {
        true => policy.delay_ns(before, retry, failures),
        false => None,
    };
    let later = wait_ns.map(|wait_ns| Now {
        wall_ns: now.wall_ns.saturating_add(wait_ns),
        steady_ns: now.steady_ns.saturating_add(wait_ns),
    });
    let mut after = Task {
        current_state,
        auto_target_state,
        timeout_s: 0,
        update_time_ns: now.wall_ns,
        timed_from: later.unwrap_or(before.timeout_start(now)),
        claimed_ns: 0,
        not_before_ns: later.map_or(before.not_before_ns, |later| later.wall_ns),
        is_delayed: wait_ns.map_or(before.is_delayed, |wait_ns| wait_ns > 0),
        queue: before.queue.clone(),
        history: transition::append(before, kind, now.wall_ns),
        extras: match counts {
            true => before.extras.with(|extras| {
                extras.failures = failures;
                extras.restore_paid_costs();
            }),
            false => before.extras.clone(),
        },
        payload: before.payload.clone(),
        worker: before.worker.clone(),
        known_hash: CachedHash::default(),
        ..*before
    };
    stage::record_death(view, before, &mut after);
    return_state::record_displacement(view, before, &mut after);
    if after.is_delayed && later.is_some() && view.has(version::STAGES) {
        let end_ns = after.not_before_ns;
        after.extras.edit(|extras| extras.backoff_end_ns = end_ns);
    }
    after
}

/// The maximum number of errors that a task keeps, and the maximum length of each in bytes. The last error is also kept
/// in full.
const MAX_ERRORS: usize = 50;
const MAX_ERROR_BYTES: usize = 200;

/// Returns the task with the worker's message as its last error.
pub(crate) fn with_error(mut task: Task, message: &str) -> Task {
    if message.is_empty()
        && task.extras.last_error.is_empty()
        && task.extras.error_details.is_none()
    {
        return task;
    }
    task.extras = task.extras.with(|extras| {
        extras.last_error = message.into();
        extras.error_details = None;
        if message.is_empty() {
            return;
        }
        let end = message.floor_char_boundary(MAX_ERROR_BYTES);
        let surplus = (extras.errors.len() + 1).saturating_sub(MAX_ERRORS);
        extras.errors.drain(..surplus);
        extras.errors.push((task.attempt, message[..end].into()));
    });
    task
}

/// The usage of an attempt that costs nothing. An omitted unit would be charged at its declared cost.
pub(crate) fn zero_usage(task: &Task) -> impl Iterator<Item = (String, u64)> {
    let units = task.costs().map(|costs| costs.most.keys());
    units.into_iter().flatten().map(|unit| (unit.clone(), 0))
}
