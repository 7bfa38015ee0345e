//! The requests that end an attempt without success, for both programs and HTTP endpoints.

use crate::cli::flags::task_ref::TaskRef;
use crate::proto::v1alpha1::{Task, UpdateTaskRequest};

/// The maximum retry delay for a task that has no backoff of its own.
const MAX_BACKOFF_S: i64 = 600;

/// 1 s, 2 s, 4 s … after 0, 1, 2 … earlier retries.
pub fn exponential_delay_s(earlier_retries: i64) -> i64 {
    MAX_BACKOFF_S.min(1 << earlier_retries.clamp(0, 16))
}

/// The `retry_after` of a failed attempt. Without a delay, a task that has no backoff would fail in a tight loop.
pub fn default_retry_after(task: &Task) -> i64 {
    match task.retry_backoff {
        Some(_) => 0,
        None => exponential_delay_s(task.failed_attempts),
    }
}

/// Returns a task to the state it was claimed from, so that it can be claimed immediately. This doesn't count as a
/// failure.
pub fn release_request(task: &Task) -> UpdateTaskRequest {
    UpdateTaskRequest {
        // A claim has swapped the two states.
        new_state: task.auto_target_state.clone(),
        auto_target_state: task.current_state.clone(),
        priority: task.priority,
        ..TaskRef::from(task).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failed_attempts_lengthen_the_default_delay() {
        let delay = |attempt, failed_attempts| {
            default_retry_after(&Task {
                attempt,
                failed_attempts,
                ..Task::default()
            })
        };
        assert_eq!([delay(1, 0), delay(2, 1), delay(3, 2)], [1, 2, 4]);
        assert_eq!(delay(7, 0), 1, "six claims were throttled");
        assert_eq!(delay(100, 99), MAX_BACKOFF_S);
    }
}
