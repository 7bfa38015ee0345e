//! Completes a task and submits the next one, with backpressure if the next task's queue is full.

use std::pin::pin;
use std::time::Duration;

use tokio::time::sleep;

use super::held_task::HeldTask;
use super::summary::TaskEnd;
use crate::proto::SubmitTaskRequest;
use crate::retry::jittered;
use crate::{Error, Submit};

const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(2);

impl HeldTask {
    /// Completes the task and submits the `further` tasks and the next one, as soon as their queues have capacity.
    ///
    /// A full queue is not a handler failure: the work is done, so the task is held until capacity is available.
    ///
    /// # Errors
    /// As [`crate::Client::complete_with_next`], except for [`Error::Exhausted`].
    pub(super) async fn complete_with_backpressure(
        &self,
        next: Submit,
        further: &[SubmitTaskRequest],
    ) -> Result<TaskEnd, Error> {
        let uuid = self.task.uuid;
        let mut lost = pin!(self.hold_lease());
        let mut pause = INITIAL_BACKOFF;
        loop {
            let full = match self.complete_with_tasks(next.clone(), further).await {
                Err(Error::Exhausted(full)) => full,
                done => return done.map(|()| TaskEnd::Completed),
            };
            if self.full.should_log() {
                tracing::warn!(%uuid, "task finished, but held until the queue has capacity for its next task: {full}");
            }
            tokio::select! {
                () = &mut lost => {
                    tracing::warn!(%uuid, "task finished, but its lease was lost: {full}");
                    return Ok(TaskEnd::Lost);
                }
                () = self.halt.cancelled() => {
                    tracing::warn!(%uuid, "task finished, but released because the worker is shutting down: {full}");
                    return Ok(self.release_unfinished(true).await);
                }
                () = sleep(pause / 2 + jittered(pause / 2)) => pause = MAX_BACKOFF.min(pause * 2),
            }
        }
    }
}
