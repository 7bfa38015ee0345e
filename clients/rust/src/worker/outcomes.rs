//! Reports a handler's outcome to the server.

use std::time::Duration;

use super::handler::{Fault, HandlerResult};
use super::held_task::HeldTask;
use super::job::Outcome;
use super::release::{ReleaseOutcome, ReleaseReason, release_task};
use super::summary::TaskEnd;
use crate::steps::Halt;
use crate::{Error, Failure, Task, task_context};

impl HeldTask {
    /// Applies the handler's outcome to the task.
    pub(super) async fn handle_result(&self, result: Option<HandlerResult>) -> TaskEnd {
        match (self.job.journal.halt(), result) {
            (Some(Halt::Suspended), _) => TaskEnd::Suspended,
            (Some(Halt::Lost), _) => TaskEnd::Lost,
            (Some(Halt::Fatal(message)), _) => self.fail_permanently(message).await,
            (None, Some(Ok(outcome))) => self.apply(outcome).await,
            (None, Some(Err(fault))) => self.handle_failure(fault).await,
            (None, None) => self.release_unfinished(false).await,
        }
    }

    async fn apply(&self, outcome: Outcome) -> TaskEnd {
        let done = match outcome {
            Outcome::Done => {
                let done = self.complete(None, None).await;
                done.map(|()| TaskEnd::Completed)
            }
            Outcome::Result(result) => {
                let done = self.complete(None, Some(result)).await;
                done.map(|()| TaskEnd::Completed)
            }
            Outcome::Next(next) => {
                task_context::scope(&self.task, self.complete_with_backpressure(next, &[])).await
            }
            Outcome::Gather { parts, then } => {
                task_context::scope(&self.task, self.fan_out(parts, then)).await
            }
            Outcome::Move(update) => {
                let done = self.client.update(&self.task, update).await;
                done.map(|_| TaskEnd::Moved)
            }
            Outcome::Retry { after } => {
                let failure = Failure::because("the handler requested a retry");
                return self.retry(failure, after).await;
            }
            Outcome::NotTried { why } => {
                tracing::warn!(uuid = %self.task.uuid, why, "task released for another worker");
                return self.release_with_reason(ReleaseReason::NotTried(why)).await;
            }
            Outcome::Failed(failure) => {
                return self.release_with_reason(ReleaseReason::As(failure)).await;
            }
            Outcome::Dead => return self.release_with_reason(ReleaseReason::Dead).await,
        };
        match done {
            Ok(end) => end,
            Err(error @ Error::Unavailable { .. }) => self.handle_unconfirmed(&error),
            Err(error) if error.is_permanent() => {
                self.fail_permanently(format!("the handler's outcome was rejected: {error}"))
                    .await
            }
            Err(error) if error.is_lost() => self.handle_unconfirmed(&error),
            Err(error) => self.handle_failure(Fault::of(&error)).await,
        }
    }

    /// Makes the task dead, because a retry would repeat the work and fail in the same way.
    async fn fail_permanently(&self, error: String) -> TaskEnd {
        tracing::warn!(uuid = %self.task.uuid, %error, "a task failed permanently");
        self.release_with_reason(ReleaseReason::As(Failure::because(error).dead()))
            .await
    }

    async fn handle_failure(&self, fault: Fault) -> TaskEnd {
        if self.job.journal.is_permanent(&fault.message) {
            return self.fail_permanently(fault.message).await;
        }
        let Task { uuid, attempt, .. } = *self.task;
        tracing::warn!(%uuid, attempt, error = %fault.message, "a handler failed");
        self.retry(
            Failure::because(fault.message).details(fault.error_type, ""),
            None,
        )
        .await
    }

    async fn retry(&self, failure: Failure, after: Option<Duration>) -> TaskEnd {
        let default = self.settings.retry_delay;
        let why = ReleaseReason::Failed {
            failure,
            after,
            default,
        };
        self.release_with_reason(why).await
    }

    async fn release_with_reason(&self, why: ReleaseReason) -> TaskEnd {
        match release_task(&self.client, &self.task, why, self.job.used.totals()).await {
            Ok(ReleaseOutcome::Back) => TaskEnd::GivenBack,
            Ok(ReleaseOutcome::Dead) => TaskEnd::Dead,
            Err(error) => self.handle_unconfirmed(&error),
        }
    }
}
