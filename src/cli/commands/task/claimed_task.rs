//! Commands for a claimed task: complete, fail, cancel, extend.

use std::collections::BTreeMap;

use clap::Args;
use corndogs_console::CommandError;
use corndogs_console::escape::escape_control;
use corndogs_console::notice::print_note;
use serde::Serialize;
use tonic::{Request, Response, Status};

use super::celery::RUNNING_NOTE;
use super::lookup::{KeyFlag, find_in_one_queue, resolve_id};
use super::no_op_reasons::explain_if_unchanged;
use super::submit_get_claim::{format_optional_task, is_other_task};
use crate::cli::commands::limit::unknown_limits_warning;
use crate::cli::connection::client::{MutationFlags, TaskService};
use crate::cli::flags::amounts::{collect_units, parse_cost};
use crate::cli::flags::json_input::from_json;
use crate::cli::flags::request_fields::parse_list_item;
use crate::cli::flags::task_ref::{TaskRef, TaskTarget};
use crate::cli::flags::trace_context;
use crate::cli::output::command_result::CommandOutput;
use crate::cli::output::text_format::{CELERY_ID, format_section};
use crate::config::value::parse_seconds;
use crate::proto::v1alpha1::{
    CancelTaskRequest, CompleteTaskRequest, CompleteTaskResponse, ExtendTaskRequest,
    FailTaskRequest, Progress, SubmitTaskRequest, Task,
};

/// Sends a request that changes a task. A mismatch gives an empty response, which [`explain_if_unchanged`] explains.
async fn send<Q: Clone, R: Default>(
    client: &MutationFlags,
    request: Q,
    rpc: impl AsyncFn(&mut TaskService, Request<Q>) -> Result<Response<R>, Status>,
) -> Result<R, CommandError> {
    let call = async |service: &mut TaskService, request| match rpc(service, request).await {
        Err(status) if is_mismatch(&status) => Ok(Response::new(R::default())),
        result => result,
    };
    client.mutate(request, call).await
}

fn is_mismatch(status: &Status) -> bool {
    let reason = status.metadata().get("corndogs-reason");
    reason.is_some_and(|reason| reason == "task_mismatch")
}

/// Sends a request that changes a task, and shows the updated task. If nothing changed, the output explains why.
async fn mutate_task<Q: Clone, R: Default + Serialize>(
    client: &MutationFlags,
    named: &TaskRef,
    request: Q,
    rpc: impl AsyncFn(&mut TaskService, Request<Q>) -> Result<Response<R>, Status>,
    task: fn(&R) -> Option<&Task>,
) -> Result<CommandOutput, CommandError> {
    let response = send(client, request, rpc).await?;
    let answer = client.render(&response, |response| format_optional_task(task(response)))?;
    Ok(explain_if_unchanged(&client.client, answer, task(&response).is_some(), named).await)
}

/// The actual cost of an attempt.
#[derive(Debug, Args)]
struct UsedFlags {
    /// Actual consumption to count against quotas, such as tokens=3120. May be repeated [default: the task's --cost].
    #[arg(long = "used", value_name = "UNIT=NUMBER", value_parser = parse_cost)]
    used: Vec<(String, i64)>,
}

impl UsedFlags {
    fn into_units(self) -> Result<BTreeMap<String, i64>, CommandError> {
        collect_units("--used", self.used)
    }
}

/// Mark a task as completed
///
/// With --next-task, a follow-up task is submitted in the same atomic operation.
#[derive(Debug, Args)]
pub struct CompleteTask {
    #[command(flatten)]
    target: TaskTarget,
    /// Follow-up task to submit: a SubmitTaskRequest in JSON, with its payload in payload_text, or in payload as
    /// base64.
    #[arg(long, value_name = "JSON", value_parser = from_json::<SubmitTaskRequest>)]
    next_task: Option<SubmitTaskRequest>,
    /// Result of the task, returned to clients that wait for it.
    #[arg(long, value_name = "TEXT")]
    result: Option<String>,
    #[command(flatten)]
    used: UsedFlags,
    #[command(flatten)]
    client: MutationFlags,
}

impl CompleteTask {
    pub async fn run(mut self) -> Result<CommandOutput, CommandError> {
        trace_context::propagate(&mut self.next_task);
        let named = self.target.into_task_ref();
        let request = CompleteTaskRequest {
            next_task: self.next_task.clone(),
            result: self.result.map(Into::into),
            used: self.used.into_units()?,
            ..named.clone().into()
        };
        let done = send(&self.client, request, TaskService::complete_task).await?;
        for warning in &done.warnings {
            print_note(&escape_control(warning));
        }
        let answer = self.client.render(&done, format_completion)?;
        let answer =
            explain_if_unchanged(&self.client.client, answer, done.task.is_some(), &named).await;
        let next = self.next_task.as_ref().zip(done.next_task.as_ref());
        Ok(match next.is_some_and(|(asked, made)| is_other_task(asked, made)) {
            true => answer.with_note(
                "the next task was not created: the task shown above has the same unique key and a different payload",
            ),
            false => answer,
        })
    }
}

/// Formats a completion in human-readable form.
pub fn format_completion(response: &CompleteTaskResponse) -> String {
    let mut text = format_optional_task(response.task.as_ref());
    if response.next_task.is_some() {
        text.push_str(&format_section(
            "next_task",
            &format_optional_task(response.next_task.as_ref()),
        ));
    }
    text
}

/// Cancel a task
///
/// If the task is running, its worker stops it by the next heartbeat. If its handler handles cancellation, the task
/// stays live until it has cleaned up. To cancel many tasks, pass --all and the filters of
/// `task cancel-many` instead of a UUID.
#[derive(Debug, Args)]
pub struct CancelTask {
    #[command(flatten)]
    target: TaskTarget,
    #[command(flatten)]
    key: KeyFlag,
    /// Archive the task immediately, even if its handler handles cancellation. Also frees the keys and limits of a
    /// hung handler, even if the task has finished.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    client: MutationFlags,
}

impl CancelTask {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let mut named = self.target.into_task_ref();
        named.uuid = match &self.key.unique_key {
            Some(key) => find_in_one_queue(&self.client.client, &named.queue, key).await?,
            None => resolve_id(&self.client.client, &named.queue, named.uuid).await?,
        };
        let request = CancelTaskRequest {
            force: self.force,
            ..named.clone().into()
        };
        let response = send(&self.client, request, TaskService::cancel_task).await?;
        let task = response.task.as_ref();
        let output = self
            .client
            .render(&response, |_| format_optional_task(task))?;
        if task.is_some_and(|task| {
            task.attempt > task.failed_attempts && task.metadata.contains_key(CELERY_ID)
        }) {
            print_note(RUNNING_NOTE);
        }
        if task.is_some_and(|task| task.is_canceling) {
            return Ok(output.with_note(
                "cancellation requested: the task stays live until its handler has cleaned up\nhint: to archive it without cleanup, add --force",
            ));
        }
        Ok(explain_if_unchanged(&self.client.client, output, task.is_some(), &named).await)
    }
}

/// Report a failed attempt of a claimed task
///
/// The task is released, and can be claimed again after its backoff, by default 1 second up to 5 minutes.
#[derive(Debug, Args)]
pub struct FailTask {
    #[command(flatten)]
    target: TaskTarget,
    /// Delay before the retry: seconds, or a duration such as 10m. 0 uses the task's backoff. -1 disables the retry and
    /// moves the task to the dead-letter queue (the state dead). With --pause-limit, the delay is at least one second
    /// [default: 0].
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds, allow_negative_numbers = true)]
    retry_after: Option<i64>,
    /// Error message, stored as the task's last_error.
    #[arg(long, default_value_t, hide_default_value = true)]
    message: String,
    /// Do not count this attempt, because work on the task never started.
    #[arg(long)]
    not_tried: bool,
    /// Limit to pause for --retry-after, for all tasks with the same keys as this one, such as after an HTTP 429.
    /// Repeat the option, or separate limits with commas.
    #[arg(long = "pause-limit", value_name = "LIMIT", value_delimiter = ',', value_parser = parse_list_item)]
    pause_limits: Vec<String>,
    #[command(flatten)]
    used: UsedFlags,
    #[command(flatten)]
    client: MutationFlags,
}

impl FailTask {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        if !self.pause_limits.is_empty() && self.retry_after.is_none() {
            return Err(CommandError::Usage(
                "--pause-limit requires --retry-after\nhint: set the duration of the pause, such as 30s".to_owned(),
            ));
        }
        let named = self.target.into_task_ref();
        let request = FailTaskRequest {
            retry_after: match self.retry_after.unwrap_or(0) {
                ..=0 if !self.pause_limits.is_empty() => 1,
                seconds => seconds,
            },
            message: self.message,
            not_tried: self.not_tried,
            pause_limits: self.pause_limits.clone(),
            used: self.used.into_units()?,
            ..named.clone().into()
        };
        let call = TaskService::fail_task;
        let answer = mutate_task(&self.client, &named, request, call, |done| {
            done.task.as_ref()
        });
        let answer = answer.await?;
        if !answer.matched {
            return Ok(answer);
        }
        Ok(
            match unknown_limits_warning(&self.client.client, &self.pause_limits).await {
                Some(missing) => answer.with_note(&missing),
                None => answer,
            },
        )
    }
}

/// Extend the lease of a claimed task (heartbeat)
///
/// Restarts the task's visibility timeout, so that its worker keeps it longer.
#[derive(Debug, Args)]
pub struct ExtendTask {
    #[command(flatten)]
    target: TaskTarget,
    /// New timeout, counted from now: seconds, or a duration such as 10m. 0 keeps the task's timeout, and a negative
    /// value means no timeout.
    #[arg(long, value_parser = parse_seconds, default_value = "0", allow_negative_numbers = true)]
    timeout: i64,
    /// Progress to report: DONE or DONE/TOTAL, a text, or both, such as "3/10 pages".
    #[arg(long, value_name = "TEXT", value_parser = parse_progress)]
    progress: Option<Progress>,
    /// Report the progress without extending the lease. This causes no disk writes on the nodes.
    #[arg(long, requires = "progress", conflicts_with = "timeout")]
    only_progress: bool,
    #[command(flatten)]
    client: MutationFlags,
}

/// Parses progress such as `3/10 pages`: optional numbers, then text.
fn parse_progress(text: &str) -> Result<Progress, String> {
    let (first, rest) = text.split_once(' ').unwrap_or((text, ""));
    let (done, total) = first.split_once('/').unwrap_or((first, "0"));
    Ok(match (done.parse(), total.parse()) {
        (Ok(done), Ok(total)) => Progress {
            done,
            total,
            text: rest.trim().to_owned(),
        },
        _ => Progress {
            text: text.to_owned(),
            ..Progress::default()
        },
    })
}

impl ExtendTask {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let named = self.target.into_task_ref();
        let request = ExtendTaskRequest {
            timeout: self.timeout,
            progress: self.progress,
            only_progress: self.only_progress,
            ..named.clone().into()
        };
        mutate_task(
            &self.client,
            &named,
            request,
            TaskService::extend_task,
            |done| done.task.as_ref(),
        )
        .await
    }
}
