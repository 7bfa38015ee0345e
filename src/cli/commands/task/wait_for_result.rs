//! Waits until a task has finished, and shows its result.

use std::cell::RefCell;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use corndogs_console::CommandError;
use corndogs_console::escape::escape_control;
use corndogs_console::notice::print_note;
use corndogs_console::rpc_error::{format_status, is_node_failure};
use tokio::time::sleep;
use tonic::{Request, Status};

use crate::cli::connection::client::{ClientFlags, ServiceClient, TaskService};
use crate::cli::flags::filter::DEAD;
use crate::cli::output::command_result::CommandOutput;
use crate::cli::output::text_format::format_progress;
use crate::clock;
use crate::config::value::parse_duration;
use crate::proto::v1alpha1::{GetTaskRequest, GetTaskResponse};

/// The maximum duration of one long poll.
pub const MAX_POLL_WAIT: Duration = Duration::from_secs(5);
/// The duration of one long poll for a task whose worker reports progress.
const PROGRESS_POLL_WAIT: Duration = Duration::from_secs(1);
/// The delay after a failed call, because a failover may be in progress.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The duration that stands for waiting indefinitely.
pub const INDEFINITE_WAIT: &str = "36500d";
/// Why a completed task has no result.
pub const RESULT_NOT_KEPT: &str =
    "no result was kept, because the task was submitted without --keep-result";

/// How long to wait for a task to finish.
#[derive(Debug, Args)]
pub struct WaitFlags {
    /// Wait up to this long for it to finish, and print the result. The exit code is 0 if it completed [default: do not
    /// wait; without a DURATION, wait indefinitely].
    #[arg(long, value_name = "DURATION", num_args = 0..=1, default_missing_value = INDEFINITE_WAIT, value_parser = parse_duration)]
    pub wait: Option<Duration>,
}

impl WaitFlags {
    /// Whether `--wait` was given without a duration.
    pub fn is_indefinite(&self) -> bool {
        self.wait == parse_duration(INDEFINITE_WAIT).ok()
    }
}

/// Long-polls until `is_over` accepts a response or `limit` has passed. While no server responds, it retries for as
/// long as the deadline allows.
pub async fn poll_until<R>(
    client: &ClientFlags,
    limit: Duration,
    ask: impl AsyncFn(TaskService, Duration) -> Result<R, Status>,
    mut is_over: impl FnMut(&R) -> bool,
) -> Result<R, CommandError> {
    let mut channel = client.connect_lazily()?;
    let begun = clock::monotonic();
    let mut answered = begun;
    loop {
        let left = limit.saturating_sub(clock::monotonic().saturating_sub(begun));
        match ask(TaskService::from_channel(channel.clone()), left).await {
            Ok(answer) if is_over(&answer) || left.is_zero() => return Ok(answer),
            Ok(_) => answered = clock::monotonic(),
            Err(status) if is_node_failure(&status) => {
                let silent = clock::monotonic().saturating_sub(answered);
                if silent > client.deadline.saturating_add(left.min(MAX_POLL_WAIT)) {
                    let why = format_status(&status);
                    return Err(CommandError::Failed(format!(
                        "{}: {why}",
                        client.addresses()?.join(",")
                    )));
                }
                if client.can_fail_over() {
                    client.use_next_node();
                    channel = client.connect_lazily()?;
                }
                sleep(RETRY_DELAY).await;
            }
            Err(status) => {
                let why = format_status(&status);
                return Err(CommandError::Failed(format!("{}: {why}", client.target()?)));
            }
        }
    }
}

/// Builds a long-poll request that lets the server wait for up to `wait`.
pub fn long_poll_request<Q>(
    client: &ClientFlags,
    wait: Duration,
    request: impl FnOnce(i64) -> Q,
) -> Request<Q> {
    let wait_ms = i64::try_from(wait.as_millis()).unwrap_or(i64::MAX);
    let mut request = Request::new(request(wait_ms));
    request.set_timeout(client.deadline.saturating_add(wait));
    request
}

/// Waits until a task has finished, and shows its result.
pub async fn wait_for_task(
    client: &ClientFlags,
    uuid: &str,
    limit: Duration,
) -> Result<CommandOutput, CommandError> {
    let said = RefCell::new(String::new());
    let ask = async |mut service: TaskService, left: Duration| {
        let wait = left.min(match said.borrow().is_empty() {
            true => MAX_POLL_WAIT,
            false => PROGRESS_POLL_WAIT,
        });
        let request = long_poll_request(client, wait, |wait_ms| GetTaskRequest {
            uuid: uuid.to_owned(),
            wait_ms,
            ..GetTaskRequest::default()
        });
        Ok(service.get_task(request).await?.into_inner())
    };
    let is_over_or_goes_on = |response: &GetTaskResponse| {
        let task = response.task.as_ref();
        let now = task.and_then(|task| task.progress.as_ref());
        let now = now.map(format_progress).unwrap_or_default();
        if !is_finished(response) && !now.is_empty() && now != *said.borrow() {
            print_note(&now);
            said.replace(now);
        }
        is_finished(response)
    };
    let response = poll_until(client, limit, ask, is_over_or_goes_on).await?;
    render_result(client, &response)
}

fn is_finished(response: &GetTaskResponse) -> bool {
    let is_dead = |task: &_| is_dead(task) && !response.is_in_flight;
    response.is_archived || response.task.as_ref().is_none_or(is_dead)
}

fn is_dead(task: &crate::proto::v1alpha1::Task) -> bool {
    task.current_state == DEAD
}

/// A task's own result, or else its result in Celery's backend; and the reason if it is missing.
pub fn result_of(response: &GetTaskResponse) -> (Option<&[u8]>, &str) {
    match &response.framework {
        Some(details) if response.result.is_none() && response.result_missing.is_empty() => {
            let result = Some(details.result.as_bytes()).filter(|json| !json.is_empty());
            (result, &details.result_missing)
        }
        _ => (response.result.as_deref(), &response.result_missing),
    }
}

fn render_result(
    client: &ClientFlags,
    response: &GetTaskResponse,
) -> Result<CommandOutput, CommandError> {
    let (result, missing) = result_of(response);
    // Celery also stores exceptions and progress as results.
    let is_completed = response
        .task
        .iter()
        .any(|task| task.current_state == "completed");
    let answer = client.render(response, |_| {
        result
            .filter(|_| is_completed || response.result.is_some())
            .map(format_result)
            .unwrap_or_default()
    })?;
    let Some(task) = &response.task else {
        return Ok(
            answer.with_failure("task not found; it does not exist or is no longer retained")
        );
    };
    Ok(match task.current_state.as_str() {
        "completed" if result.is_some() => answer,
        "completed" if !missing.is_empty() => answer.with_note(&format!(
            "completed, but the result is unavailable: {}",
            escape_control(missing)
        )),
        "completed" if !task.keep_result => {
            answer.with_note(&format!("completed; {RESULT_NOT_KEPT}"))
        }
        "completed" => answer.with_note("completed without a result"),
        _ if is_dead(task) => {
            answer.with_failure(&format!("dead: {}", escape_control(&task.last_error)))
        }
        state if response.is_archived => answer.with_failure(&escape_control(state)),
        state => {
            let status = if response.status.is_empty() {
                state
            } else {
                &response.status
            };
            answer.with_failure(&format!("not finished yet: {}", escape_control(status)))
        }
    })
}

/// Formats a result unchanged if it is text, and otherwise in base64.
pub fn format_result(result: &[u8]) -> String {
    let mut text = match std::str::from_utf8(result) {
        Ok(text) => text.to_owned(),
        Err(_) => STANDARD.encode(result),
    };
    if !text.ends_with('\n') {
        text.push('\n');
    }
    text
}
