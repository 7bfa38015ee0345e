//! Reports what happened to a task. The server decides what follows.

use std::sync::atomic::Ordering;
use std::time::Duration;

use prost::Message;

use super::HeldTask;
use crate::convert::{to_s, truncate_utf8};
use crate::failure::{MAX_MESSAGE_BYTES, MAX_RETRY_S};
use crate::proto::work_act::Act;
use crate::proto::{ReleaseCause, ReleaseTaskRequest, RetryBackoff};
use crate::steps::Uncaught;
use crate::task_requests::extend_request;
use crate::worker::handler::Fault;
use crate::worker::job::Outcome;
use crate::worker::session::MAX_REQUEST_BYTES;
use crate::worker::summary::TaskEnd;
use crate::{Completion, Error, Event, Failure, Submit, Task, task_context};

/// The maximum number of tasks that one completion submits.
const MAX_NEXT_TASKS: usize = 1000;
const RESEND_DELAY: Duration = Duration::from_millis(100);
/// How long the last progress may delay a failure. It outlasts a failover.
const LAST_PROGRESS_WAIT: Duration = Duration::from_secs(10);

fn is_outage(error: &Error) -> bool {
    matches!(error, Error::Unavailable { .. }) && !error.is_temporary()
}

impl HeldTask {
    pub(super) async fn report(&self, outcome: Outcome) -> TaskEnd {
        let operation = match outcome {
            Outcome::Move(_) => "move",
            _ => "completion",
        };
        let is_final = matches!(&outcome, Outcome::Complete(done) if done.is_dead_if_rejected);
        let is_permanent = |error: &Error| {
            error.is_permanent() || is_final && error.reason() == Some("dependency_not_found")
        };
        match task_context::scope(&self.task, self.apply(outcome)).await {
            Ok(end) => end,
            Err(error) if error.is_temporary() => {
                tracing::warn!(uuid = %self.task.uuid, %error, "task finished, but its outcome was not accepted in time");
                self.release().await
            }
            Err(error) if is_permanent(&error) => {
                let message = format!("the server rejected the {operation}: {error}");
                self.emit(Event::OutcomeRejected {
                    task: &self.task,
                    message: &message,
                });
                self.fail_permanently(message).await
            }
            Err(error @ Error::Unavailable { .. }) => self.unconfirmed(&error),
            Err(error) if error.is_lost() => match self.run.overrun() {
                Some(fault) => self.report_fault(fault).await,
                None => self.unconfirmed(&error),
            },
            Err(error) => self.report_fault(Fault::of(&error)).await,
        }
    }

    async fn apply(&self, outcome: Outcome) -> Result<TaskEnd, Error> {
        let done = Completion::default();
        Ok(match outcome {
            Outcome::Done => self.complete(done, Vec::new()).await?,
            Outcome::Result(result) => self.complete(done.result(result), Vec::new()).await?,
            Outcome::Next(next) => self.complete(done.next(next), Vec::new()).await?,
            Outcome::Complete(completion) => self.complete(completion, Vec::new()).await?,
            Outcome::Gather { mut parts, then } => {
                if let Some(then) = then {
                    let uuids: Vec<_>;
                    (parts, uuids) = parts.into_iter().map(Submit::into_part).unzip();
                    parts.push(then.after(uuids));
                }
                self.complete(done, parts).await?
            }
            Outcome::Move(update) => self.move_task(update).await?,
            Outcome::Retry { after } => {
                let mut failure = Failure::because("the handler requested a retry");
                // An explicit delay is at least a second, but nothing else overrides the task's own backoff.
                let is_explicit =
                    |after: &Duration| !after.is_zero() || self.task.retry_backoff.is_some();
                if let Some(after) = after.filter(is_explicit) {
                    failure = failure.retry_after(after);
                }
                self.fail(failure, after).await
            }
            Outcome::Failed(failure) => self.fail(failure, None).await,
            Outcome::Dead => {
                let failure = Failure::because("the handler marked the task as dead");
                self.fail(failure.dead(), None).await
            }
            Outcome::Release { has_begun } => self.release_as(has_begun).await,
            Outcome::NotTried { why } => self.decline(ReleaseCause::UnknownFunction, why).await,
            Outcome::InvalidArguments { why } => {
                self.decline(ReleaseCause::InvalidArguments, why).await
            }
            Outcome::For { .. } => {
                let why = "use Outcome::for_job only once, and only in a batch handler";
                return Err(Error::Invalid(why.into()));
            }
        })
    }

    /// Completes the task and submits the next ones, as soon as their queues have capacity for all of them.
    async fn complete(&self, completion: Completion, parts: Vec<Submit>) -> Result<TaskEnd, Error> {
        let parts = parts.into_iter().map(Submit::into_request);
        let mut parts = parts.collect::<Result<Vec<_>, _>>()?;
        let mut request = completion.into_request(&self.task)?;
        request.next_task = request.next_task.or_else(|| parts.pop());
        let count = parts.len() + usize::from(request.next_task.is_some());
        request.further_tasks = parts;
        let reported = self.job.used.totals().into_iter();
        request.used = reported.chain(request.used).collect();
        request.handler = self.run.final_report();
        request.read_signals = self.job.journal.read_signals(count > 0);

        let bytes = request.encoded_len();
        let problem = if count > MAX_NEXT_TASKS {
            format!("at most {MAX_NEXT_TASKS} next tasks are allowed, got {count}")
        } else if count > 1 && bytes > MAX_REQUEST_BYTES {
            format!("the next tasks must total at most {MAX_REQUEST_BYTES} bytes, got {bytes}")
        } else {
            self.send_success(Act::Complete(request)).await?;
            return Ok(TaskEnd::Completed);
        };
        Err(Error::Invalid(problem))
    }

    /// Sends a completion or a move. Finished work outlasts an outage of any length, unless the task has been claimed
    /// again.
    pub(super) async fn send_success(&self, mut act: Act) -> Result<(), Error> {
        // This also reads the clock, because after a stall, the server's notice can precede the timer.
        let has_expired = || {
            self.has_expired.load(Ordering::Relaxed)
                || self.lease_start().elapsed() >= self.session.settings.lease
        };
        let session = &self.session;
        let shutdown = match session.settings.waits_for_handlers {
            true => &session.halted,
            false => &session.stopping,
        };
        // Such a move is repeated unchanged, so that its idempotency key reveals whether it has taken effect.
        let mut may_have_moved = false;
        let mut requires_state = true;
        loop {
            if has_expired() && !may_have_moved {
                // A timeout changes the task's state, but only a claim changes its attempt.
                match &mut act {
                    Act::Complete(request) => request.current_state.clear(),
                    Act::Update(request) => request.current_state.clear(),
                    _ => {}
                }
                requires_state = false;
            }
            let sent = session.send_until(&self.task, act.clone(), self.given_up());
            let Err(error) = sent.await else {
                return Ok(());
            };
            match (error.reason(), &mut act) {
                // An earlier try of the move has reached the server.
                (Some("idempotency_key_reused"), _) => return Err(Error::NotFound),
                (Some("message_too_large"), Act::Complete(request)) if request.result.is_some() => {
                    let bytes = request.result.take().unwrap_or_default().len();
                    request.result_missing = format!(
                        "the server's --max-message is too small for a result of {bytes} bytes"
                    );
                    continue;
                }
                _ => {}
            }
            may_have_moved = is_outage(&error) && matches!(act, Act::Update(_));
            if is_outage(&error) && !shutdown.is_cancelled() {
                tokio::time::sleep(RESEND_DELAY).await;
            } else if !error.is_lost() || !has_expired() || !requires_state {
                return Err(error);
            }
        }
    }

    /// Returns when a temporary rejection becomes final. A worker that waits for its handlers also waits for their
    /// outcomes, until the grace period ends.
    async fn given_up(&self) {
        match self.session.settings.waits_for_handlers {
            true => self.session.halted.cancelled().await,
            false => self.interrupted().await,
        }
    }

    pub(super) async fn report_fault(&self, fault: Fault) -> TaskEnd {
        let uncaught = self.job.journal.uncaught(&fault.message);
        let (step, uncaught) = uncaught.unwrap_or((String::new(), Uncaught::Retry));
        let failure = Failure::because(&fault.message).details(fault.error_type, "");
        let failure = match uncaught {
            // The server archives the task as canceled.
            Uncaught::Canceled => {
                let completed = Box::pin(self.complete(Completion::default(), Vec::new())).await;
                return completed.unwrap_or_else(|error| self.unconfirmed(&error));
            }
            Uncaught::Retry => failure,
            Uncaught::Dead => failure.dead(),
            Uncaught::Fail(own) => own,
        };
        let Task { uuid, attempt, .. } = *self.task;
        tracing::warn!(%uuid, attempt, error = %fault.message, "a handler failed");
        self.fail_at(step, failure, None).await
    }

    /// Makes the task dead, because a retry would repeat the work and fail in the same way.
    pub(super) async fn fail_permanently(&self, error: String) -> TaskEnd {
        tracing::warn!(uuid = %self.task.uuid, %error, "a task failed permanently");
        self.fail(Failure::because(error).dead(), None).await
    }

    /// `fallback_delay` replaces the worker's retry delay.
    async fn fail(&self, failure: Failure, fallback_delay: Option<Duration>) -> TaskEnd {
        let uncaught = self.job.journal.uncaught(&failure.to_string());
        let step = uncaught.map(|(step, _)| step).unwrap_or_default();
        self.fail_at(step, failure, fallback_delay).await
    }

    pub(super) async fn fail_at(
        &self,
        step: String,
        failure: Failure,
        fallback_delay: Option<Duration>,
    ) -> TaskEnd {
        let mut request = failure.into_request(&self.task);
        request.failed_step = step;
        let reported = self.job.used.totals().into_iter();
        request.used = reported.chain(request.used).collect();
        request.handler = self.run.final_report();
        request.fallback_max_attempts = self.job.options.fallback_max_attempts;
        request.fallback_backoff = match fallback_delay.or(self.session.settings.retry_delay) {
            _ if request.retry_after != 0 => None,
            None => Some(RetryBackoff::default()),
            Some(Duration::ZERO) if self.task.retry_backoff.is_none() => None,
            Some(delay) => Some(RetryBackoff {
                initial: to_s(delay).min(MAX_RETRY_S),
                factor_percent: 100,
                ..Default::default()
            }),
        };
        let end = match request.not_tried {
            true => TaskEnd::NotTried,
            false => TaskEnd::GivenBack,
        };
        let progress = Box::pin(self.store_progress());
        let failure = self.end_lease(Act::Fail(request), end);
        // A stream carries both in one message, in the order in which they are first polled.
        if self.session.is_streaming() {
            return tokio::join!(progress, failure).1;
        }
        progress.await;
        failure.await
    }

    /// Sends the last progress with a lease extension, because the server keeps the periodic reports only in memory.
    async fn store_progress(&self) {
        let Some(progress) = self.job.progress.borrow().clone() else {
            return;
        };
        let mut request = extend_request(&self.task, self.session.settings.lease);
        request.progress = Some(progress.into());
        let act = Act::Extend(request);
        _ = self
            .session
            .send(&self.task, &act, LAST_PROGRESS_WAIT)
            .await;
    }

    /// Releases an unfinished task, unless its lease is lost.
    pub(super) async fn release(&self) -> TaskEnd {
        self.release_as(!self.is_withdrawn()).await
    }

    async fn release_as(&self, has_begun: bool) -> TaskEnd {
        if self.lost.is_cancelled() {
            tracing::warn!(uuid = %self.task.uuid, attempt = self.task.attempt, "lease lost");
            return TaskEnd::Lost;
        }
        if self.session.stopping.is_cancelled() {
            if !self.is_withdrawn() {
                tracing::info!(uuid = %self.task.uuid, "releasing an unfinished task, because the worker is shutting down");
            }
            // A pending claim of this worker would otherwise take the task again.
            self.session.drained.cancelled().await;
        }
        let mut request = self.release_request();
        request.has_begun = has_begun;
        self.end_lease(Act::Release(request), TaskEnd::Released)
            .await
    }

    /// Releases a task that this worker cannot run.
    async fn decline(&self, cause: ReleaseCause, why: String) -> TaskEnd {
        tracing::warn!(uuid = %self.task.uuid, why, "task released for another worker");
        let mut request = self.release_request();
        (request.cause, request.message) = (cause.into(), truncate_utf8(why, MAX_MESSAGE_BYTES));
        request.has_begun = !request.used.is_empty();
        self.end_lease(Act::Release(request), TaskEnd::GivenBack)
            .await
    }

    fn release_request(&self) -> ReleaseTaskRequest {
        ReleaseTaskRequest {
            uuid: self.task.uuid.to_string(),
            attempt: self.task.attempt,
            used: self.job.used.totals(),
            handler: self.run.final_report(),
            ..Default::default()
        }
    }

    /// Sends a failure or a release, and returns `end` if the task is waiting again.
    async fn end_lease(&self, act: Act, end: TaskEnd) -> TaskEnd {
        let (task, session) = (&self.task, &self.session);
        let resends = || session.settings.waits_for_handlers && !session.halted.is_cancelled();
        let response = loop {
            match Box::pin(session.send_until(task, act.clone(), self.given_up())).await {
                Err(error) if is_outage(&error) && resends() => {}
                response => break response,
            }
            tokio::time::sleep(RESEND_DELAY).await;
        };
        match response {
            Ok(answer) if answer.state == "dead" && task.auto_target_state != "dead" => {
                TaskEnd::Dead
            }
            Ok(_) => end,
            // The server has already failed the attempt.
            Err(_) if self.run.overrun().is_some() => end,
            Err(error) => self.unconfirmed(&error),
        }
    }

    fn emit(&self, event: Event<'_>) {
        self.session.client.nodes.options().emit(event);
    }

    /// If the task is still held, its lease will expire.
    fn unconfirmed(&self, error: &Error) -> TaskEnd {
        let Task { uuid, attempt, .. } = *self.task;
        tracing::warn!(%uuid, attempt, %error, "the task's outcome was rejected or not confirmed");
        let task = &self.task;
        self.emit(Event::OutcomeUnconfirmed { task, error });
        match error.is_lost() {
            true => TaskEnd::Lost,
            false => TaskEnd::Unknown,
        }
    }
}
