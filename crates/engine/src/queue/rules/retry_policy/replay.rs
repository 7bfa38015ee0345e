//! The retry policies of cluster versions before 11, in which a submit copies its queue's policy once.

use super::{DeclaredDefaults, RetryPolicy};
use crate::queue::rules::backoff;
use crate::store::View;
use crate::store::rows::{Backoff, Task};
use crate::version;

/// Applies the queue's defaults where the submit requests them or specifies no value.
pub(super) fn for_new_task(view: &impl View, mut task: Task, declared: DeclaredDefaults) -> Task {
    let control = view.controls().get(&task.queue);
    let settings = control.map(|control| &control.settings);
    let mut chosen = task.extras.backoff;
    if let Some(default) = settings.and_then(|settings| settings.default_backoff)
        && declared.backoff.unwrap_or(chosen.is_none())
    {
        chosen = Some(default.into());
    }
    let max_attempts = settings.map_or(0, |settings| settings.default_max_attempts);
    if max_attempts > 0 && declared.attempts.unwrap_or(task.max_attempts == 0) {
        task.max_attempts = max_attempts;
    } else if declared.attempts == Some(true)
        && task.max_attempts > 0
        && view.has(version::DEFAULT_RETRY_CAPS)
        && let Some(given) = &mut chosen
    {
        let has_no_cap = given.cap_s == backoff::NO_CAP_S;
        if has_no_cap && given.jitter_percent == 0 && !view.has(version::EXACT_JITTER) {
            given.jitter_percent = backoff::LIBRARY_BACKOFF.jitter_percent;
        }
        *given = backoff::with_default_cap(*given);
    }
    let is_unlimited = declared.attempts == Some(false)
        && task.max_attempts == 0
        && view.has(version::RETRY_FALLBACKS);
    if is_unlimited || chosen != task.extras.backoff {
        task.extras.edit(|extras| {
            (extras.backoff, extras.has_unlimited_attempts) = (chosen, is_unlimited);
        });
    }
    task
}

/// The task's own policy, completed by a worker's fallbacks.
pub(super) fn with_fallback(
    task: &Task,
    backoff: Option<Backoff>,
    max_attempts: i64,
) -> RetryPolicy {
    let mut policy = RetryPolicy::of(task);
    // A backoff without a maximum means unlimited attempts, also in tasks that were stored before version 6.
    if policy.backoff.is_none() {
        policy.backoff = backoff;
        if policy.max_attempts == 0 && !task.extras.has_unlimited_attempts {
            policy.max_attempts = super::with_requested_retries(task, max_attempts);
        }
    }
    policy
}
