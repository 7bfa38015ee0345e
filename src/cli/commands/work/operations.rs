//! The requests that end an attempt without success, for both programs and HTTP endpoints.

use crate::cli::flags::task_ref::TaskRef;
use crate::proto::v1alpha1::{Task, UpdateTaskRequest};

/// The maximum retry delay for a task that has no backoff of its own.
const MAX_BACKOFF_S: i64 = 600;

/// 1 s, 2 s, 4 s … for successive attempts.
pub fn exponential_delay_s(task: &Task) -> i64 {
    MAX_BACKOFF_S.min(1 << (task.attempt - 1).clamp(0, 16))
}

/// The `retry_after` of a failed attempt. Without a delay, a task that has no backoff would fail in a tight loop.
pub fn default_retry_after(task: &Task) -> i64 {
    match task.retry_backoff {
        Some(_) => 0,
        None => exponential_delay_s(task),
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
