//! The two ways to run a task: a program, or a request to an HTTP endpoint.

mod breaker;
pub mod guard;
mod lines;
mod orphans;
pub mod program;
pub mod push;
pub mod push_flags;
mod report;
pub mod route;
mod stderr;
mod streams;

use std::convert::Infallible;
use std::time::Duration;

use corndogs_client::{Job, Outcome, Task};
use corndogs_console::CommandError;
use corndogs_console::escape::escape_control;
use corndogs_console::notice::print_note;

pub trait Handler: Send + Sync + 'static {
    /// Runs one attempt.
    ///
    /// # Errors
    /// If no task can be started. The worker then releases this one, and shuts down.
    fn run(&self, job: &Job) -> impl Future<Output = Result<Outcome, CommandError>> + Send;

    /// Background work, for as long as the worker runs.
    async fn maintain(&self) -> Infallible;

    /// The handler's own limit on concurrent attempts, which may change at any time.
    fn capacity(&self) -> u32 {
        u32::MAX
    }
}

/// Returns when an attempt must end early: with the queue's time limit if it has exceeded that, or with `None` after
/// another loss of its lease or a forced shutdown.
async fn interrupted(job: &Job) -> Option<Duration> {
    job.cancelled().cancelled().await;
    job.exceeded_time_limit()
}

pub fn overrun_message(limit: Duration) -> String {
    format!("the attempt exceeded its queue's time limit of {limit:?}")
}

/// Logs a line about a task.
pub fn log(task: &Task, text: &str) {
    print_note(&format!("{}: {}", task.uuid, escape_control(text)));
}
