//! The queue's default timeout and retry policy, as a submit applies them.

use super::backoff;
use crate::proto::durable::Submit;
use crate::store::View;
use crate::store::rows::Task;
use crate::version;

/// Replaces the server's default timeout with the queue's. Returns the timeout that the task's claims start with: the
/// same one, or 0 if it is a default and the queue has its own default for claims.
pub(crate) fn apply_timeout_defaults(
    view: &impl View,
    submit: &mut Submit,
    is_default: bool,
) -> i64 {
    let settings = view.controls().get(&submit.queue);
    if let Some(settings) = settings
        .map(|control| &control.settings)
        .filter(|_| is_default)
    {
        if settings.default_timeout_s > 0 {
            submit.timeout_s = settings.default_timeout_s;
        }
        if settings.default_claim_timeout_s > 0 {
            return 0;
        }
    }
    submit.timeout_s.max(-1)
}

/// Applies the queue's retry defaults where the submit requests them or specifies no value.
pub(crate) fn apply_retry_defaults(
    view: &impl View,
    submit: &mut Submit,
    queues_attempts: Option<bool>,
    queues_backoff: Option<bool>,
) {
    let control = view.controls().get(&submit.queue);
    let settings = control.map(|control| &control.settings);
    let backoff = settings.and_then(|settings| settings.default_backoff);
    if backoff.is_some() && queues_backoff.unwrap_or(submit.backoff.is_none()) {
        submit.backoff = backoff;
    }
    let max_attempts = settings.map_or(0, |settings| settings.default_max_attempts);
    if max_attempts > 0 && queues_attempts.unwrap_or(submit.max_attempts <= 0) {
        submit.max_attempts = max_attempts;
    } else if queues_attempts == Some(true)
        && submit.max_attempts > 0
        && view.has(version::DEFAULT_RETRY_CAPS)
        && let Some(given) = &mut submit.backoff
    {
        let has_no_cap = given.cap_s == backoff::NO_CAP_S;
        if has_no_cap && given.jitter_percent == 0 && !view.has(version::EXACT_JITTER) {
            given.jitter_percent = backoff::LIBRARY_BACKOFF.jitter_percent;
        }
        given.cap_s = backoff::with_default_cap((*given).into()).cap_s;
    }
}

pub(crate) fn mark_unlimited_attempts(
    view: &impl View,
    task: &mut Task,
    queues_attempts: Option<bool>,
) {
    let is_explicit = queues_attempts == Some(false);
    if is_explicit && task.max_attempts == 0 && view.has(version::RETRY_FALLBACKS) {
        task.extras = task
            .extras
            .with(|extras| extras.has_unlimited_attempts = true);
    }
}
