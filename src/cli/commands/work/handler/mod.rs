//! The two ways to run a task: a program, or a request to an HTTP endpoint.

mod breaker;
pub mod guard;
mod orphans;
pub mod program;
pub mod push;
pub mod push_flags;
mod report;
pub mod route;
pub mod stderr;
mod streams;

use std::convert::Infallible;
use std::time::Duration;

use corndogs_console::CommandError;
use corndogs_console::escape::escape_control;
use corndogs_console::notice::print_note;
use tokio::sync::oneshot;

use crate::cli::flags::task_ref::TaskRef;
use crate::proto::v1alpha1::work_act::Act;
use crate::proto::v1alpha1::{FailTaskRequest, ReleaseTaskRequest, RetryBackoff, Task};

/// Resolves when an attempt must end early: with the queue's time limit if it has exceeded that, or with an error after
/// another loss of its lease or a forced shutdown.
pub type Interrupt = oneshot::Receiver<Duration>;

pub trait Handler {
    /// Runs one attempt, and returns the operation that reports its outcome.
    ///
    /// # Errors
    /// If no task can be started. The worker then releases this one, and shuts down.
    async fn run(&self, task: &Task, interrupt: Interrupt) -> Result<Act, CommandError>;

    /// Background work, for as long as the worker runs.
    async fn maintain(&self) -> Infallible;

    /// The handler's own limit on concurrent attempts, which may change at any time.
    fn capacity(&self) -> usize {
        usize::MAX
    }
}

/// A failed attempt, whose retry delay the server chooses.
pub fn failure(task: &Task, message: String) -> FailTaskRequest {
    FailTaskRequest {
        message,
        fallback_backoff: Some(RetryBackoff::default()),
        ..TaskRef::from(task).into()
    }
}

pub fn overrun_message(limit: Duration) -> String {
    format!("the attempt exceeded its queue's time limit of {limit:?}")
}

/// Makes the task dead, because a retry would repeat finished work and fail in the same way.
pub fn permanent_failure(task: &Task, message: &str) -> FailTaskRequest {
    log(task, message);
    FailTaskRequest {
        retry_after: -1,
        ..failure(task, stderr::failure_message(message.as_bytes()))
    }
}

pub fn release(task: &Task, has_begun: bool) -> ReleaseTaskRequest {
    ReleaseTaskRequest {
        uuid: task.uuid.clone(),
        attempt: task.attempt,
        has_begun,
        ..ReleaseTaskRequest::default()
    }
}

/// Logs a line about a task.
pub fn log(task: &Task, text: &str) {
    print_note(&format!("{}: {}", task.uuid, escape_control(text)));
}
