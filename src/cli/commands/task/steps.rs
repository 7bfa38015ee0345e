//! `corndogs task steps`, and the descriptions of steps and waits that other commands share.

use clap::Args;
use corndogs_console::CommandError;
use corndogs_console::escape::{escape_control, escape_name};
use corndogs_console::timestamp::format_timestamp;

use super::lookup::TaskLookup;
use super::rerun::describe_retention;
use crate::cli::connection::client::{ClientFlags, TaskService};
use crate::cli::output::command_result::CommandOutput;
use crate::cli::output::name_hints::did_you_mean;
use crate::cli::output::table::{format_table, header_row};
use crate::cli::output::text_format::{format_payload, format_section};
use crate::proto::v1alpha1::{
    DroppedSteps, GetStepsRequest, GetStepsResponse, GetTaskRequest, OpenWait, Step, Unread,
};

/// Longer values are shown in full only as JSON.
const MAX_VALUE_CHARS: usize = 200;
const MAX_DESCRIBED_WAITS: usize = 10;

/// List a task's durable steps, waits and unread messages
///
/// Steps are listed in the order in which they were written. JSON output has their full values, in base64. An archived
/// task keeps the names and times of its steps, and their values for as long as its payload (`queue set --payload-retention`).
#[derive(Debug, Args)]
pub struct ListSteps {
    #[command(flatten)]
    task: TaskLookup,
    #[command(flatten)]
    client: ClientFlags,
}

impl ListSteps {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let uuid = self.task.find(&self.client).await?;
        let response = fetch_steps(&self.client, &uuid).await?;
        let request = GetTaskRequest {
            uuid,
            ..GetTaskRequest::default()
        };
        let found = self.client.read(request, TaskService::get_task).await?;
        if response == GetStepsResponse::default() {
            let output = self.client.render(&response, |_| String::new())?;
            return Ok(match found.task {
                Some(_) => output.with_note("the task has no steps"),
                None => output.with_failure("task not found"),
            });
        }
        let output = self.client.render(&response, format_steps)?;
        Ok(
            match found
                .task
                .filter(|_| found.is_archived && !found.is_payload_kept)
            {
                Some(task) => {
                    let retention = describe_retention(&self.client, &task.queue).await;
                    output.with_note(&format!("the values were not kept; {retention}"))
                }
                None => output,
            },
        )
    }
}

/// Fetches all pages of a task's steps.
pub async fn fetch_steps(
    client: &ClientFlags,
    uuid: &str,
) -> Result<GetStepsResponse, CommandError> {
    fetch_pages(client, uuid, "").await
}

async fn fetch_pages(
    client: &ClientFlags,
    uuid: &str,
    from_step: &str,
) -> Result<GetStepsResponse, CommandError> {
    let (mut steps, mut page_token) = (Vec::new(), String::new());
    loop {
        let request = GetStepsRequest {
            uuid: uuid.to_owned(),
            page_token,
            from_step: from_step.to_owned(),
            ..GetStepsRequest::default()
        };
        let mut page = client.read(request, TaskService::get_steps).await?;
        steps.append(&mut page.steps);
        if page.next_page_token.is_empty() {
            return Ok(GetStepsResponse { steps, ..page });
        }
        page_token = page.next_page_token;
    }
}

/// Returns what a requeue from this step would discard. Fails with a suggestion if the task has no such step.
pub async fn preview_rewind(
    client: &ClientFlags,
    uuid: &str,
    name: &str,
) -> Result<DroppedSteps, CommandError> {
    let response = fetch_pages(client, uuid, name).await?;
    if let Some(dropped) = response.dropped {
        return Ok(dropped);
    }
    if response
        .steps
        .iter()
        .any(|step| step.name == name && step.source == "pending")
    {
        return Err(CommandError::Failed(format!(
            "nothing was done: {} has no value to discard\nhint: `corndogs task requeue` runs it again",
            escape_name(name)
        )));
    }
    let names: Vec<String> = response.steps.into_iter().map(|step| step.name).collect();
    let shown = escape_name(name);
    let problem = match response.waits.iter().any(|wait| wait.name == name) {
        true => format!("{shown} has no value yet\nhint: end the wait with `corndogs task wake`"),
        false => format!(
            "the task has no step {shown}{}\nhint: list its steps with `corndogs task steps`",
            did_you_mean(name, names)
        ),
    };
    Err(CommandError::Failed(format!("nothing was done: {problem}")))
}

pub fn format_dropped(dropped: &DroppedSteps) -> String {
    let mut text = String::new();
    for (heading, names) in [
        ("discarded_steps", &dropped.names),
        ("canceled_children", &dropped.canceled_children),
    ] {
        if !names.is_empty() {
            let names: Vec<String> = names.iter().map(|name| escape_name(name)).collect();
            text += &format_section(heading, &names.join("\n"));
        }
    }
    text
}

pub fn format_steps(response: &GetStepsResponse) -> String {
    let GetStepsResponse {
        steps,
        waits,
        unread,
        ..
    } = response;
    let mut rows = vec![header_row(&["name", "time", "attempt", "source", "value"])];
    rows.extend(steps.iter().map(step_row));
    rows.extend(waits.iter().map(|wait| wait_row(wait, steps)));
    rows.extend(unread.iter().map(unread_row));
    format_table(&rows)
}

fn step_row(step: &Step) -> Vec<String> {
    let value = describe_error(step).unwrap_or_else(|| match format_payload(&step.value) {
        ("payload", text) => text,
        (_, encoded) => format!("base64:{encoded}"),
    });
    let ellipsis = if value.chars().count() > MAX_VALUE_CHARS {
        "…"
    } else {
        ""
    };
    vec![
        escape_name(&step.name),
        format_timestamp(step.time),
        step.attempt.to_string(),
        describe_source(step),
        escape_control(&format!("{value:.MAX_VALUE_CHARS$}{ellipsis}")),
    ]
}

/// The error of a step or its child, unescaped.
pub fn describe_error(step: &Step) -> Option<String> {
    match &step.failure {
        Some(failure) if failure.error_type.is_empty() => Some(failure.message.clone()),
        Some(failure) => Some(format!("{}: {}", failure.error_type, failure.message)),
        None => Some(step.child_error.clone()).filter(|error| !error.is_empty()),
    }
}

pub fn describe_source(step: &Step) -> String {
    let failures = match step.failure.as_ref().map_or(0, |failure| failure.count) {
        0 => "failed".to_owned(),
        1 => "failed once".to_owned(),
        count => format!("failed {count} times"),
    };
    let mut text = match step.source.as_str() {
        "message" => format!("message on {}", step.topic),
        "child" => format!("child {}, {}", step.child_uuid, step.child_outcome),
        // An ended sleep is stored like a wait's timeout.
        "timeout" if step.child_uuid.is_empty() => "timer ended".to_owned(),
        "failure" => failures,
        "pending" if step.failure.is_some() => format!("pending, {failures}"),
        source => source.to_owned(),
    };
    if !step.caller.is_empty() {
        text += &format!(" from {}", step.caller);
    }
    if step.is_handled {
        text += ", handled";
    }
    escape_control(&text)
}

/// Whether a wait is a sleep, or a step's backoff.
pub fn is_timer(wait: &OpenWait, steps: &[Step]) -> bool {
    wait.is_sleep || is_backoff(wait, steps)
}

fn is_backoff(wait: &OpenWait, steps: &[Step]) -> bool {
    steps
        .iter()
        .any(|step| step.is_backing_off && step.name == wait.name)
}

fn describe_wait(wait: &OpenWait, steps: &[Step]) -> String {
    escape_control(&match (wait.child_uuid.as_str(), wait.topic.as_str()) {
        _ if is_backoff(wait, steps) => "a retry".to_owned(),
        _ if wait.is_sleep => "a sleep".to_owned(),
        ("", "") => "a signal".to_owned(),
        ("", topic) => format!("a message on {topic}"),
        (child, _) => format!("child {child}"),
    })
}

/// Lists the waits that a task is suspended on, as in `approved (a signal)`; `None` if there are none.
pub fn describe_awaited(response: &GetStepsResponse) -> Option<String> {
    let mut awaited = response.waits.iter().filter(|wait| wait.is_awaited);
    let describe = |wait: &OpenWait| {
        format!(
            "{} ({})",
            escape_name(&wait.name),
            describe_wait(wait, &response.steps)
        )
    };
    let listed: Vec<String> = awaited
        .by_ref()
        .take(MAX_DESCRIBED_WAITS)
        .map(describe)
        .collect();
    match awaited.count() {
        _ if listed.is_empty() => None,
        0 => Some(listed.join(", ")),
        more => Some(format!("{} and {more} more", listed.join(", "))),
    }
}

fn wait_row(wait: &OpenWait, steps: &[Step]) -> Vec<String> {
    let mut status = match wait.is_awaited {
        false => "open, but not awaited now".to_owned(),
        true if wait.is_sleep && !is_backoff(wait, steps) => "sleeping".to_owned(),
        true => format!("waiting for {}", describe_wait(wait, steps)),
    };
    if wait.deadline != 0 {
        status += &format!(", until {}", format_timestamp(wait.deadline));
    }
    vec![
        escape_name(&wait.name),
        format_timestamp(wait.since),
        "-".to_owned(),
        status,
    ]
}

fn unread_row(unread: &Unread) -> Vec<String> {
    let plural = if unread.count == 1 { "" } else { "s" };
    vec![
        escape_name(&unread.name),
        "-".to_owned(),
        "-".to_owned(),
        escape_control(&format!(
            "{} unread {}{plural}",
            unread.count, unread.source
        )),
    ]
}
