//! Requests that carry a task's known queue, state and attempt as preconditions, so they have no effect if those have
//! changed.

use std::time::Duration;

use bytes::Bytes;

use crate::convert::to_s;
use crate::proto::{
    CancelTaskRequest, CompleteTaskRequest, ExtendTaskRequest, FailTaskRequest, SubmitTaskRequest,
    UpdateTaskRequest,
};
use crate::{Progress, Task};

/// The limit for a child's result. The server applies the lower limit of other tasks.
const MAX_RESULT_BYTES: usize = 256 << 10;

macro_rules! requests {
    ($($request:ident),*) => {
        $(impl From<&Task> for $request {
            fn from(task: &Task) -> Self {
                Self {
                    uuid: task.uuid.to_string(),
                    queue: task.queue.clone(),
                    current_state: task.state.clone(),
                    attempt: task.attempt,
                    ..Self::default()
                }
            }
        })*
    };
}

requests!(
    CancelTaskRequest,
    CompleteTaskRequest,
    ExtendTaskRequest,
    FailTaskRequest,
    UpdateTaskRequest
);

/// The request that completes a held task.
pub fn complete_request(
    held: &Task,
    next_task: Option<SubmitTaskRequest>,
    result: Option<Bytes>,
) -> CompleteTaskRequest {
    let result = result.filter(|_| held.keep_result);
    let too_long = result.as_ref().map(Bytes::len);
    let too_long = too_long.filter(|bytes| *bytes > MAX_RESULT_BYTES);
    CompleteTaskRequest {
        next_task,
        result: result.filter(|_| too_long.is_none()),
        result_missing: too_long.map_or_else(String::new, |bytes| {
            format!("the result is too large to store: {bytes} bytes, maximum {MAX_RESULT_BYTES}")
        }),
        ..held.into()
    }
}

/// The request that extends the lease of a held task.
pub fn extend_request(held: &Task, lease: Duration) -> ExtendTaskRequest {
    ExtendTaskRequest {
        timeout: to_s(lease),
        ..held.into()
    }
}

/// The request that reports the progress of a held task without extending its lease.
pub fn progress_request(held: &Task, progress: Progress) -> ExtendTaskRequest {
    ExtendTaskRequest {
        timeout: 0,
        progress: Some(progress.into()),
        only_progress: true,
        ..extend_request(held, Duration::ZERO)
    }
}
