//! Commands for one task: submit, look up, claim.

use std::time::Duration;

use clap::Args;
use corndogs_console::CommandError;
use corndogs_console::escape::{escape_control, escape_name, shell_quote};
use corndogs_console::notice::{print_note, print_warnings};

use super::lookup::TaskLookup;
use super::rerun::describe_retention;
use super::wait_for_result::{self, RESULT_NOT_KEPT, WaitFlags};
use super::{celery, field_notes, no_op_reasons, wait_reasons};
use crate::cli::connection::client::{ClientFlags, MutationFlags, TaskService, parse_deadline};
use crate::cli::flags::filter::DEAD;
use crate::cli::flags::request_fields::{ClaimFlags, FUNCTION_KEY, SubmitFlags, parse_future_time};
use crate::cli::flags::{stdin, trace_context};
use crate::cli::output::command_result::{CommandOutput, OutputFormat};
use crate::cli::output::name_hints;
use crate::cli::output::terminal::is_terminal;
use crate::cli::output::text_format::{self, SIDEKIQ_JID};
use crate::clock;
use crate::proto::v1alpha1::{
    ErrorDetails, GetTaskRequest, GetTaskResponse, SubmitTaskRequest, Task, UniqueMode,
};

/// Formats a task in human-readable form. Returns an empty string for `None`.
pub fn format_optional_task(task: Option<&Task>) -> String {
    task.map(text_format::format_task).unwrap_or_default()
}

/// Whether a submit returned an existing task with the same unique key but a different payload.
pub fn is_other_task(asked: &SubmitTaskRequest, made: &Task) -> bool {
    !asked.unique_key.is_empty() && !made.payload_omitted && asked.payload != made.payload
}

/// Submit a task to a queue
///
/// To submit many tasks, pass --file FILE; `task submit-many` describes the format.
#[derive(Debug, Args)]
pub struct SubmitTask {
    #[arg(hide = true, value_parser = reject_positional)]
    #[allow(dead_code)] // The parser rejects every value.
    word: Option<String>,
    #[command(flatten)]
    submit: SubmitFlags,
    /// Expire the task if no worker starts it by this time: a timestamp, or seconds or a duration from now.
    #[arg(long, alias = "expires-at", value_name = "TIME", value_parser = parse_expiry, conflicts_with_all = ["expires_in", "after", "uuid", "idempotency_key"])]
    expires: Option<i64>,
    #[command(flatten)]
    wait: WaitFlags,
    #[command(flatten)]
    client: MutationFlags,
}

/// Rejects a positional argument, and suggests the options that the user may have meant.
fn reject_positional(word: &str) -> Result<String, String> {
    let word = shell_quote(word);
    Err(format!(
        "use --payload {word} for the payload, -q {word} for the queue, or --function {word} for the function"
    ))
}

fn parse_expiry(text: &str) -> Result<i64, String> {
    parse_future_time(text).or_else(|why| parse_future_time(&format!("{text}s")).map_err(|_| why))
}

/// Converts an expiry time into `expires_in`, which counts from when the task becomes claimable.
fn seconds_until_expiry(at_ns: i64, not_before: i64) -> Result<i64, CommandError> {
    match at_ns.saturating_sub(not_before.max(clock::wall_ns())) {
left_ns @ 1.. => Ok((left_ns - 1) / 1_000_000_000 + 1),
_ => Err(CommandError::Usage(
            "the task would expire before it can start\nhint: use a later time, or --expires-in, which counts from the end of the delay".to_owned(),
        )),
}
}

/// The timeout may be the queue's or the server's default, so only the response shows that it is running.
fn hint_if_expiring(task: &Task) {
    if task.timeout > 0 && task.attempt == 0 {
        print_note(&format!(
            "unless a worker claims the task within {} s, it moves to the state {}; to limit only the lease, use --claim-timeout, with --timeout -1",
            task.timeout,
            escape_name(&task.auto_target_state)
        ));
    }
}

impl SubmitTask {
    pub async fn run(mut self) -> Result<CommandOutput, CommandError> {
        let is_bare = !self.submit.has_payload();
        let client = &self.client.client;
        let server_limit = |queue| client.max_payload(queue);
        self.submit.load_payload(server_limit).await?;
        let mut request = self.submit.into_request()?;
        if is_bare && stdin::has_piped_input() {
            print_note("the task has no payload; to read it from stdin, use --payload-file -");
        }
        if let Some(at_ns) = self.expires {
            request.expires_in = seconds_until_expiry(at_ns, request.not_before)?;
        }
        if request.timeout > 0 && self.wait.is_indefinite() {
            print_note(&format!(
                "waiting indefinitely: --timeout is the task's lease duration; to limit the wait, write --wait {}s",
                request.timeout
            ));
        }
        request.keep_result |= self.wait.wait.is_some();
        let replaces = request.unique_mode() != UniqueMode::Keep;
        name_hints::warn_if_invisible(name_hints::submit_names(&request));
        trace_context::propagate([&mut request]);
        let response = self
            .client
            .mutate(request, TaskService::submit_task)
            .await?;
        print_warnings(&response.warnings);
        if let Some(task) = response.task.as_ref().filter(|_| !response.existing) {
            hint_if_expiring(task);
        }
        if let (Some(limit), Some(task)) = (self.wait.wait, &response.task) {
            if response.existing && !response.warnings.is_empty() && !replaces {
                return Err(CommandError::Failed(format!(
                    "there is no result to wait for: task {} of another function has this unique key",
                    task.uuid
                )));
            }
            print_note(&format!("waiting for task {}", task.uuid));
            return wait_for_result::wait_for_task(&self.client.client, &task.uuid, limit).await;
        }
        let answer = self
            .client
            .render(&response, |r| format_optional_task(r.task.as_ref()))?;
        Ok(match response.existing {
            true if replaces => answer
                .with_note("no task was created: this existing task has the same unique key, and now has the new \
                 payload"),
            true => answer.with_note("no task was created: this existing task has the same unique key"),
            false => answer,
        })
    }
}

/// Show a live or archived task, or wait for its result
///
/// A unique prefix of the UUID, of at least eight digits, is sufficient, and so is a Celery id. To find a task by your application's own
/// id, submit it with --unique-key, and pass that key here.
#[derive(Debug, Args)]
pub struct GetTask {
    #[command(flatten)]
    task: TaskLookup,
    #[command(flatten)]
    wait: WaitFlags,
    /// Wait up to this long for the result, as --wait DURATION does.
    #[arg(long, value_name = "DURATION", value_parser = parse_deadline)]
    timeout: Option<Duration>,
    #[command(flatten)]
    client: ClientFlags,
}

impl GetTask {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let uuid = self.task.find(&self.client).await?;
        if let Some(limit) = self.wait.wait.into_iter().chain(self.timeout).min() {
            return wait_for_result::wait_for_task(&self.client, &uuid, limit).await;
        }
        let request = GetTaskRequest {
            uuid,
            explain: true,
            with_kept_payload: true,
            ..GetTaskRequest::default()
        };
        let response = self.client.read(request, TaskService::get_task).await?;
        let why = response.waiting.as_ref().map(wait_reasons::format_reasons);
        let mut fields = task_fields(&response);
        if let Some(task) = &response.task
            && response.is_archived
            && !response.is_payload_kept
            && self.client.format == OutputFormat::Human
        {
            let retention = describe_retention(&self.client, &task.queue).await;
            fields.push(("payload_missing", format!("not kept; {retention}")));
        }
        let answer = self
            .client
            .render(&response, |r| format_task_details(r, fields, why))?;
        Ok(if response.task.is_some() {
            answer
        } else {
            answer.with_failure("task not found")
        })
    }
}

/// A task's fields with its status. On a terminal, that replaces the states unless they are custom.
fn task_fields(response: &GetTaskResponse) -> Vec<(&'static str, String)> {
    let Some(task) = &response.task else {
        return Vec::new();
    };
    let mut fields = text_format::task_fields(task);
    fields.insert(2, ("status", escape_control(&response.status)));
    if is_terminal() && !response.has_custom_state {
        fields.retain(|(name, _)| !name.ends_with("_state"));
    }
    // A framework's own options limit and delay its retries.
    let is_frameworks = response.framework.is_some() || task.metadata.contains_key(SIDEKIQ_JID);
    let has_own_retries = is_frameworks && is_terminal();
    if has_own_retries {
        fields.retain(|(name, _)| !["max_attempts", "retry_backoff"].contains(name));
    }
    if !is_frameworks && !response.retries.is_empty() {
        fields.push(("retries", escape_control(&response.retries)));
    }
    let failures = match task.max_attempts {
        _ if has_own_retries => task.failed_attempts.to_string(),
        ..=0 => format!("{} (no maximum)", task.failed_attempts),
        most => format!("{} of {most}", task.failed_attempts),
    };
    fields.extend((task.attempt > 0).then_some(("failures", failures)));
    let run_time = text_format::format_run_time(response.run_time_us);
    fields.extend((!run_time.is_empty()).then_some(("run_time", run_time)));
    if let Some(details) = &response.framework {
        celery::add_fields(&mut fields, task, details);
    }
    if is_terminal() {
        field_notes::add_notes(&mut fields, task, &response.status);
        let function = task.metadata.get(FUNCTION_KEY);
        fields.extend(function.map(|name| ("function", escape_control(name))));
        let first = [
            "uuid",
            "queue",
            "status",
            "function",
            "arguments",
            "payload",
        ];
        fields.sort_by_key(|(name, _)| first.iter().take_while(|one| *one != name).count());
    }
    fields
}

fn format_task_details(
    response: &GetTaskResponse,
    mut stands: Vec<(&str, String)>,
    why: Option<String>,
) -> String {
    for (name, uuid) in [
        ("previous", &response.previous_uuid),
        ("next", &response.next_uuid),
    ] {
        if !uuid.is_empty() {
            stands.push((name, uuid.clone()));
        }
    }
    let (result, missing) = wait_for_result::result_of(response);
    if let Some(result) = result {
        let (how, text) = text_format::format_payload(result);
        stands.push((
            if how == "payload" {
                "result"
            } else {
                "result_base64"
            },
            text,
        ));
    }
    if !missing.is_empty() {
        stands.push(("result_missing", escape_control(missing)));
    } else if let (Some(task), None) = (&response.task, result)
        && task.current_state == "completed"
    {
        let why = match task.keep_result {
            true => "the worker returned no result, or it is no longer retained",
            false => RESULT_NOT_KEPT,
        };
        stands.push(("result_missing", why.to_owned()));
    }
    let dead = response
        .task
        .as_ref()
        .filter(|task| task.current_state == DEAD);
    match (dead, why) {
        (Some(task), Some(_)) => {
            let command = format!("corndogs task requeue {}", escape_control(&task.uuid));
            stands.push(("to_requeue", command));
        }
        (None, Some(why)) => stands.push(("waits", why)),
        _ => {}
    }
    text_format::format_pairs(&stands)
        + &response
            .task
            .as_ref()
            .map(text_format::format_metadata)
            .unwrap_or_default()
        + &response
            .error_details
            .as_ref()
            .map(format_error_details)
            .unwrap_or_default()
}

fn format_error_details(details: &ErrorDetails) -> String {
    let pairs = [
        ("error_type", &details.error_type),
        ("error_location", &details.location),
    ];
    let pairs = pairs.iter().filter(|(_, text)| !text.is_empty());
    let pairs: Vec<_> = pairs
        .map(|(name, text)| (name, escape_control(text)))
        .collect();
    let mut text = text_format::format_pairs(&pairs);
    if !details.stack_trace.is_empty() {
        let lines = details.stack_trace.lines();
        let lines: Vec<_> = lines
            .map(|line| escape_control(&line.replace('\t', "    ")))
            .collect();
        text += &text_format::format_section("stack_trace", &lines.join("\n"));
    }
    text
}

/// Claim the next available task
///
/// Tasks are claimed by highest priority, then oldest first.
#[derive(Debug, Args)]
pub struct NextTask {
    #[command(flatten)]
    claim: ClaimFlags,
    #[command(flatten)]
    client: MutationFlags,
}

impl NextTask {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let (claim, wait) = self.claim.into_request();
        let response = self
            .client
            .mutate_with_wait(claim.clone(), wait, TaskService::get_next_task)
            .await?;
        let answer = self
            .client
            .render(&response, |r| format_optional_task(r.task.as_ref()))?;
        Ok(if response.task.is_some() {
            answer
        } else {
            answer.with_note(&no_op_reasons::explain_empty_claim(&self.client.client, &claim).await)
        })
    }
}
