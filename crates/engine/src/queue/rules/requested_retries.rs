//! Retries that a worker requests for a timestamp of its own choice.

use super::release::{Retry, to_released_by};
use super::retry_policy::RetryPolicy;
use crate::now::Now;
use crate::store::View;
use crate::store::rows::{Task, TransitionKind};
use crate::version;

/// The worker's own policy limits such retries, so the task's attempts remain for other failures, such as crashes.
pub(crate) fn to_requested_retry(view: &impl View, now: Now, before: &Task, due_ns: i64) -> Task {
    let unlimited = RetryPolicy {
        backoff: None,
        max_attempts: 0,
    };
    let mut after = to_released_by(
        view,
        now,
        before,
        TransitionKind::Failed,
        &Retry::ByBackoff,
        &unlimited,
    );
    // A task that was claimed from `dead` returns there.
    if after.extras.failures > before.extras.failures {
        after.delay(now, due_ns.max(now.wall_ns));
        after.max_attempts = after
            .max_attempts
            .saturating_add(after.max_attempts.signum());
        after.extras.edit(|extras| extras.requested_retries += 1);
        if after.is_delayed && view.has(version::RETRY_TIMESTAMPS) {
            after.extras.edit(|extras| extras.retry_at_ns = due_ns);
        }
    }
    after
}
