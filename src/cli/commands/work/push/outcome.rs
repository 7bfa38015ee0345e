//! The worker operation that reports the outcome of a request.

use corndogs_push::{Delivery, MAX_BODY_BYTES};
use corndogs_server::api::convert::results::MAX_RESULT_BYTES;

use crate::cli::commands::work::operations::{default_retry_after, exponential_delay_s};
use crate::cli::flags::task_ref::TaskRef;
use crate::proto::v1alpha1::work_act::Act;
use crate::proto::v1alpha1::{CompleteTaskRequest, FailTaskRequest, Task};

const _: () = assert!(MAX_BODY_BYTES == MAX_RESULT_BYTES);

/// The maximum backoff for a task that the endpoint has not tried.
const MAX_UNTRIED_DELAY_S: i64 = 60;

/// The operator's additions to the meaning of responses.
pub struct OutcomeRules {
    pub dead_on: Vec<u16>,
    pub pause_limits: Vec<String>,
}

impl OutcomeRules {
    pub fn operation(&self, task: &Task, delivery: Delivery) -> Act {
        let untried = |message, retry_after: Option<i64>| FailTaskRequest {
            message,
            retry_after: retry_after
                .unwrap_or(exponential_delay_s(task.attempt - 1).min(MAX_UNTRIED_DELAY_S)),
            not_tried: true,
            ..TaskRef::from(task).into()
        };
        match delivery {
            Delivery::Accepted(_) if !task.keep_result => Act::Complete(TaskRef::from(task).into()),
            Delivery::Accepted(result) => Act::Complete(CompleteTaskRequest {
                result_missing: match result {
                    Some(_) => String::new(),
                    None => format!("the response has more than {MAX_BODY_BYTES} bytes"),
                },
                result,
                ..TaskRef::from(task).into()
            }),
            Delivery::Throttled {
                message,
                retry_after,
            } => Act::Fail(FailTaskRequest {
                pause_limits: self.pause_limits.clone(),
                ..untried(message, retry_after)
            }),
            Delivery::Unreachable(message) => Act::Fail(untried(message, None)),
            Delivery::Failed { message, status } => Act::Fail(FailTaskRequest {
                message,
                retry_after: match status {
                    Some(status) if self.dead_on.contains(&status) => -1,
                    _ => default_retry_after(task),
                },
                ..TaskRef::from(task).into()
            }),
        }
    }
}
