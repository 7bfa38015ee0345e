//! The lifecycle of one held task: running its handler and sending heartbeats.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::handler::{
    CLEAN_UP_TIMEOUT, Fault, Handler, HandlerResult, RunningHandler, sleep_if_set,
};
use super::job::Job;
use super::lease::Lease;
use super::release::{ReleaseReason, release_task};
use super::stream::StreamHandle;
use super::summary::TaskEnd;
use crate::log_throttle::LogThrottle;
use crate::proto::work_act::Act;
use crate::proto::{CompleteTaskRequest, ExtendTaskRequest};
use crate::steps::Halt;
use crate::task_requests::{complete_request, extend_request, progress_request};
use crate::{Client, Error, Submit, Task, Uuid};

/// The minimum interval between progress reports.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// The settings for each task.
#[derive(Debug, Clone)]
pub struct TaskSettings {
    pub concurrency: u32,
    pub prefetch: u32,
    pub lease: Duration,
    pub grace: Duration,
    pub retry_delay: Duration,
    pub time_limit: Option<Duration>,
}

impl TaskSettings {
    /// The number of tasks that the worker may hold.
    pub const fn capacity(&self) -> u32 {
        self.concurrency + self.prefetch
    }
}

/// A claimed task.
pub struct HeldTask {
    pub client: Client,
    pub task: Arc<Task>,
    pub settings: TaskSettings,
    /// The runtime in which the handler runs.
    pub handlers: Handle,
    pub halt: CancellationToken,
    /// Cancelled once a worker that is shutting down has stopped claiming.
    pub drained: CancellationToken,
    /// The slots that the task has to wait for, if the worker prefetches single tasks.
    pub slots: Option<Arc<Semaphore>>,
    pub lease: Lease,
    /// Throttles the log message that a next task's queue is full. All tasks of a worker share it.
    pub full: Arc<LogThrottle>,
    /// The state that is shared with the handler.
    pub job: Job,
    /// The stream that delivered the task; `None` if a unary call claimed it.
    pub stream: Option<StreamSlot>,
}

/// A task's slot in the worker's stream.
pub struct StreamSlot {
    pub link: StreamHandle,
    pub uuid: Uuid,
    pub attempt: i64,
    /// Cancelled when the server reports that the lease is lost.
    pub lost: CancellationToken,
}

impl Drop for StreamSlot {
    fn drop(&mut self) {
        self.link.free_slot(self.uuid, self.attempt);
    }
}

impl HeldTask {
    /// Runs the handler and applies its outcome, unless the lease is lost or the worker halts first. `is_late` means
    /// that the claim may have taken effect well before its response arrived.
    pub async fn work(self, handler: Handler, is_late: bool) -> TaskEnd {
        let slot = match self.wait_for_slot(is_late).await {
            Ok(slot) => slot,
            Err(end) => return end,
        };
        if is_late && !self.confirm_lease().await {
            return self.lost_before_start();
        }
        let (mut running, has_begun) =
            RunningHandler::start(&self.handlers, handler, self.job.clone(), &self.lease).await;
        if !has_begun {
            tracing::warn!(uuid = %self.task.uuid, "task released: other handlers block all threads");
            let end = self.release_unfinished(false).await;
            // Keep the slot: no other handler could start in it before this one is scheduled.
            self.halt.run_until_cancelled(running.result()).await;
            return end;
        }
        tokio::select! {
            biased;
            result = running.result() => {
                // The next handler needn't wait for the server.
                drop(slot);
                self.handle_result(result).await
            }
            () = self.hold_lease() => self.end_without_lease(running).await,
            limit = sleep_if_set(self.settings.time_limit) => {
                // The failure begins first: after the cancellation, a step would mark the attempt as lost.
                let end = self.handle_result(Some(Err(Fault::time_limit(limit))));
                let (end, ()) = tokio::join!(end, async { self.job.cancelled.cancel() });
                self.halt.run_until_cancelled(running.task.abandon()).await;
                end
            }
            () = self.halt.cancelled() => {
                self.job.cancelled.cancel();
                let patience = async { timeout(CLEAN_UP_TIMEOUT, self.hold_lease()).await.unwrap_or(()) };
                let result = running.abort(patience).await;
                match self.is_finished(result.as_ref()) {
                    true => self.handle_result(result).await,
                    false => self.release_unfinished(true).await,
                }
            }
        }
    }

    /// Holds a prefetched task until a slot is free, its lease is lost, or the worker begins to shut down.
    async fn wait_for_slot(&self, is_late: bool) -> Result<Option<SemaphorePermit<'_>>, TaskEnd> {
        let Some(slots) = &self.slots else {
            return Ok(None);
        };
        let lost = async {
            if !is_late || self.confirm_lease().await {
                self.hold_lease().await;
            }
        };
        let slot = tokio::select! {
            biased;
            () = self.job.stopping.cancelled() => None,
            () = lost => return Err(self.lost_before_start()),
            slot = slots.acquire() => slot.ok(),
        };
        match slot {
            None => Err(self.release_unfinished(false).await),
            Some(slot) if self.lease.allows_start() => Ok(Some(slot)),
            Some(_) => Err(self.lost_before_start()),
        }
    }

    fn lost_before_start(&self) -> TaskEnd {
        tracing::warn!(uuid = %self.task.uuid, "lease lost before the handler started");
        TaskEnd::Lost
    }

    async fn end_without_lease(&self, mut running: RunningHandler) -> TaskEnd {
        self.job.cancelled.cancel();
        let in_time = timeout(self.settings.grace, running.result());
        let in_time = self.halt.run_until_cancelled(in_time).await;
        let result = match in_time {
            Some(Ok(result)) => result,
            // A handler that blocks keeps its slot.
            _ => running.abort(self.halt.cancelled()).await,
        };
        // The lease may only have been unconfirmed, so the server decides.
        if self.is_finished(result.as_ref()) {
            return self.handle_result(result).await;
        }
        tracing::warn!(uuid = %self.task.uuid, attempt = self.task.attempt, "lease lost");
        TaskEnd::Lost
    }

    /// Whether a cancelled handler has reached an outcome that the cancellation can't have caused.
    fn is_finished(&self, result: Option<&HandlerResult>) -> bool {
        match self.job.journal.halt() {
            Some(halt) => halt != Halt::Lost,
            None => matches!(result, Some(Ok(_))) && !self.job.is_watching.load(Ordering::Relaxed),
        }
    }

    /// Extends the lease, and returns whether that succeeded.
    async fn confirm_lease(&self) -> bool {
        tokio::select! {
            extended = self.extend_lease(self.settings.lease) => extended.is_ok(),
            () = self.halt.cancelled() => false,
        }
    }

    /// The stream, if there is one.
    pub(super) fn open_stream(&self) -> Option<&StreamHandle> {
        let link = self.stream.as_ref().map(|stream| &stream.link);
        link.filter(|link| !link.is_closed())
    }

    /// Completes the task with its result, and submits the next one if there is one.
    pub(super) async fn complete(
        &self,
        next: Option<Submit>,
        result: Option<Bytes>,
    ) -> Result<(), Error> {
        let next = next.map(Submit::into_request).transpose()?;
        let request = CompleteTaskRequest {
            used: self.job.used.totals(),
            ..complete_request(&self.task, next, result)
        };
        self.send_completion(request).await
    }

    /// Sends a completion over the stream, or else as a unary call.
    pub(super) async fn send_completion(&self, request: CompleteTaskRequest) -> Result<(), Error> {
        if let Some(link) = self.open_stream()
            && link
                .send_operation(Act::Complete(request.clone()), Duration::MAX)
                .await?
                .is_some()
        {
            return Ok(());
        }
        self.client.send_completion(request).await.map(drop)
    }

    async fn send_extension(
        &self,
        request: ExtendTaskRequest,
        within: Duration,
    ) -> Result<(), Error> {
        if let Some(link) = self.open_stream()
            && link
                .send_operation(Act::Extend(request.clone()), within)
                .await?
                .is_some()
        {
            return Ok(());
        }
        self.client
            .extend_with_timeout(request, within)
            .await
            .map(drop)
    }

    /// Releases the task because the worker is shutting down.
    pub async fn release_unfinished(&self, has_begun: bool) -> TaskEnd {
        if self.job.stopping.is_cancelled() {
            // A pending claim of this worker would otherwise take the task again.
            self.drained.cancelled().await;
        }
        let why = ReleaseReason::Stopped { has_begun };
        match release_task(&self.client, &self.task, why, self.job.used.totals()).await {
            Ok(_) => TaskEnd::Released,
            Err(error) => self.handle_unconfirmed(&error),
        }
    }

    /// Keeps extending the lease, and returns once it is lost: either the server reports the loss, or it has not
    /// responded for the duration of the lease.
    pub(super) async fn hold_lease(&self) {
        let told = self.stream.as_ref().map(|stream| stream.lost.cancelled());
        tokio::select! {
            () = self.send_heartbeats() => {}
            () = self.report_progress() => {}
            () = async { match told { Some(told) => told.await, None => std::future::pending().await } } => {}
        }
    }

    /// Extends the lease whenever a third of it has elapsed.
    async fn send_heartbeats(&self) {
        let lease = self.settings.lease;
        let mut next = self.lease.start() + lease / 3;
        loop {
            let end = self.lease.start() + lease;
            sleep_until(next.min(end)).await;
            let left = end.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return;
            }
            match self.extend_lease(left).await {
                Ok(()) => next = self.lease.start() + lease / 3,
                Err(error) if error.is_lost() => return,
                Err(error) => {
                    tracing::warn!(uuid = %self.task.uuid, %error, "cannot extend the lease");
                    next = Instant::now() + lease / 10;
                }
            }
        }
    }

    /// Tries to extend the lease, for at most `within`. The new lease is measured from before the request.
    async fn extend_lease(&self, within: Duration) -> Result<(), Error> {
        let begin = Instant::now();
        let request = extend_request(&self.task, self.settings.lease);
        self.send_extension(request, within).await?;
        self.lease.restart(begin);
        Ok(())
    }

    /// Forwards the handler's progress reports, and returns once the lease is lost.
    async fn report_progress(&self) {
        let mut said = self.job.progress.subscribe();
        said.mark_changed();
        // The channel is never closed, because `self` also holds the sender.
        while let Ok(()) = said.changed().await {
            let Some(progress) = said.borrow_and_update().clone() else {
                continue;
            };
            match self
                .send_extension(progress_request(&self.task, progress), PROGRESS_INTERVAL)
                .await
            {
                Err(error) if error.is_lost() => return,
                Err(_) => said.mark_changed(),
                Ok(()) => {}
            }
            sleep(PROGRESS_INTERVAL).await;
        }
    }

    /// Handles an outcome that the server rejected or did not confirm. If the task is still held, its lease will
    /// expire.
    pub(super) fn handle_unconfirmed(&self, error: &Error) -> TaskEnd {
        let Task { uuid, attempt, .. } = *self.task;
        tracing::warn!(%uuid, attempt, %error, "the task's outcome was rejected or not confirmed");
        match error.is_lost() {
            true => TaskEnd::Lost,
            false => TaskEnd::Unknown,
        }
    }
}
