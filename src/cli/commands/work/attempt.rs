//! One attempt at a claimed task: runs the handler, extends the lease, and reports the outcome.

use std::time::Duration;

use bytes::Bytes;
use corndogs_console::CommandError;
use corndogs_console::notice::print_note;
use corndogs_console::rpc_error::format_status;
use futures::future::OptionFuture;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

use super::handler::{Handler, HandlerOutcome};
use super::operations::{default_retry_after, release_request};
use super::shutdown::{FINAL_REPORT_TIMEOUT, ShutdownLevel};
use super::worker::Worker;
use crate::cli::connection::client::TaskService;
use crate::cli::flags::task_ref::TaskRef;
use crate::clock;
use crate::proto::v1alpha1::{CompleteTaskRequest, ExtendTaskRequest, FailTaskRequest, Task};

impl Worker {
    /// Runs the handler for a task.
    ///
    /// # Errors
    /// If the program can't be started. This doesn't count as a failure of the task, which is released.
    pub(super) async fn run_attempt(&self, task: &Task) -> Result<HandlerOutcome, CommandError> {
        let mut handler = match self.program.spawn(task) {
            Ok(handler) => handler,
            Err(error) => {
                self.release(task).await;
                let reason = format!(
                    "cannot run {}: {error}{}",
                    self.program,
                    self.program.spawn_hint()
                );
                return Err(CommandError::Failed(reason));
            }
        };
        let end = tokio::select! {
            biased;
            end = self.wait_for_handler(task, &mut handler) => end,
            () = self.heartbeat_until_lost(task) => HandlerOutcome::Lost,
        };
        if matches!(end, HandlerOutcome::Lost) {
            print_note(&format!(
                "{}: the lease was lost; terminating its program",
                task.uuid
            ));
            handler.terminate(self.grace).await;
        }
        Ok(end)
    }

    /// Reports a task's outcome to the server. During a forced shutdown, gives up after a short time.
    pub(super) async fn report_outcome_or_give_up(&self, task: &Task, end: HandlerOutcome) {
        let hurry = async {
            self.wait_for_shutdown(ShutdownLevel::Hurry).await;
            sleep(FINAL_REPORT_TIMEOUT).await;
        };
        tokio::select! {
            () = self.report_outcome(task, end) => {}
            () = hurry => print_note(&format!(
                "{}: the server is not responding; other workers can claim the task when its lease expires",
                task.uuid
            )),
        }
    }

    /// Waits for the handler, or terminates it at the time limit or on a forced shutdown.
    async fn wait_for_handler(&self, task: &Task, handler: &mut Handler) -> HandlerOutcome {
        let ended = tokio::select! {
            biased;
            ended = handler.wait() => ended,
            Some(()) = OptionFuture::from(self.time_limit.map(sleep)) => {
                handler.terminate(self.grace).await;
                let how = "the program exceeded its time limit".to_owned();
                let report = handler.read_report().unwrap_or_default();
                return HandlerOutcome::Failed { message: how.clone(), how, report };
            }
            () = self.wait_for_shutdown(ShutdownLevel::Hurry) => {
                handler.terminate(self.grace).await;
                return HandlerOutcome::Stopped;
            }
        };
        let report = handler.read_report().unwrap_or_else(|why| {
            warn_report_ignored(task, &why);
            FailTaskRequest::default()
        });
        let how = match ended {
            Ok(status) if status.success() => {
                let (result, missing) = handler.take_result().await;
                return HandlerOutcome::Done {
                    result,
                    missing,
                    report,
                };
            }
            Ok(status) => status.to_string(),
            Err(error) => error.to_string(),
        };
        let message = match handler.stderr_tail() {
            said if said.is_empty() => how.clone(),
            said => said,
        };
        HandlerOutcome::Failed {
            how,
            message,
            report,
        }
    }

    /// Sends heartbeats that extend the lease, and returns once the lease is lost: the server reports that, or has not
    /// responded for the duration of the lease.
    async fn heartbeat_until_lost(&self, task: &Task) {
        let mut held_from = clock::monotonic();
        loop {
            sleep(self.lease / 3).await;
            let begin = clock::monotonic();
            let left = self.lease.saturating_sub(begin.saturating_sub(held_from));
            match timeout(left, self.extend_lease(task)).await {
                Ok(true) => held_from = begin,
                Ok(false) | Err(_) => return,
            }
        }
    }

    /// Renews the lease. Returns false if it is lost.
    pub(super) async fn extend_lease(&self, task: &Task) -> bool {
        let request = ExtendTaskRequest {
            timeout: self.claim.override_timeout,
            ..TaskRef::from(task).into()
        };
        let answered = self
            .server
            .mutate(&request, Duration::ZERO, TaskService::extend_task)
            .await;
        answered.is_ok_and(|(answer, _)| answer.task.is_some())
    }

    async fn report_outcome(&self, task: &Task, end: HandlerOutcome) {
        match end {
            HandlerOutcome::Done {
                result,
                missing,
                report,
            } => {
                if report.retry_after != 0 || report.not_tried {
                    print_note(&format!(
                        "{}: the program exited with code 0, so only `used` in its report is applied",
                        task.uuid
                    ));
                }
                self.complete(task, result, missing, report).await;
            }
            HandlerOutcome::Failed {
                how,
                message,
                report,
            } => {
                print_note(&format!(
                    "{}: attempt {} failed: {how}",
                    task.uuid, task.attempt
                ));
                self.fail(task, message, report).await;
            }
            HandlerOutcome::Stopped => self.release(task).await,
            HandlerOutcome::Lost => {}
        }
    }

    async fn complete(
        &self,
        task: &Task,
        result: Option<Bytes>,
        result_missing: String,
        report: FailTaskRequest,
    ) {
        let complete = async |report: FailTaskRequest| {
            let request = CompleteTaskRequest {
                result: result.clone(),
                result_missing: result_missing.clone(),
                used: report.used,
                ..TaskRef::from(task).into()
            };
            let call = TaskService::complete_task;
            let (answer, _) = self.server.mutate(&request, Duration::ZERO, call).await?;
            self.server.log_warnings(&answer.warnings);
            Ok(answer.task)
        };
        if check_accepted(
            task,
            send_with_report_fallback(task, report, complete).await,
        ) {
            self.completed.update(|completed| completed + 1);
        }
    }

    async fn fail(&self, task: &Task, message: String, report: FailTaskRequest) {
        let fail = async |report: FailTaskRequest| {
            let request = FailTaskRequest {
                retry_after: match report.retry_after {
                    0 => default_retry_after(task),
                    asked => asked,
                },
                message: message.clone(),
                used: report.used,
                pause_limits: report.pause_limits,
                not_tried: report.not_tried,
                ..TaskRef::from(task).into()
            };
            let call = TaskService::fail_task;
            let (answer, _) = self.server.mutate(&request, Duration::ZERO, call).await?;
            self.server.log_warnings(&answer.warnings);
            Ok(answer.task)
        };
        if check_accepted(task, send_with_report_fallback(task, report, fail).await) {
            self.failed.update(|failed| failed + 1);
        }
    }

    pub(super) async fn release(&self, task: &Task) {
        let request = release_request(task);
        let answered = self
            .server
            .mutate(&request, Duration::ZERO, TaskService::update_task)
            .await;
        check_accepted(task, answered.map(|(answer, _)| answer.task));
    }
}

/// Sends a task's outcome together with the handler's report. If the server rejects the report, sends the outcome
/// alone, because the work has been done.
async fn send_with_report_fallback(
    task: &Task,
    report: FailTaskRequest,
    tell: impl AsyncFn(FailTaskRequest) -> Result<Option<Task>, Status>,
) -> Result<Option<Task>, Status> {
    let none = FailTaskRequest::default();
    let is_empty = report == none;
    match tell(report).await {
        Err(status) if status.code() == Code::InvalidArgument && !is_empty => {
            warn_report_ignored(task, &format_status(&status));
            tell(none).await
        }
        answered => answered,
    }
}

fn warn_report_ignored(task: &Task, why: &str) {
    print_note(&format!(
        "{}: ignoring the program's report: {why}",
        task.uuid
    ));
}

/// Whether the server accepted a task's outcome. If not, prints why the work does not count.
fn check_accepted(task: &Task, answered: Result<Option<Task>, Status>) -> bool {
    let why = match answered {
        Ok(Some(_)) => return true,
        Ok(None) => "the lease was lost".to_owned(),
        Err(status) if status.code() == Code::FailedPrecondition => {
            format!("the lease was lost: {}", format_status(&status))
        }
        Err(status) => format_status(&status),
    };
    print_note(&format!(
        "{}: the outcome of the attempt was not recorded: {why}",
        task.uuid
    ));
    false
}
