//! Commands for durable steps: `task steps` and `task signal`.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use corndogs_console::CommandError;
use corndogs_console::escape::{escape_control, escape_name, shell_quote};
use corndogs_console::timestamp::format_timestamp;

use super::list_and_history::expand_uuid;
use crate::cli::connection::client::{ClientFlags, MutationFlags, TaskService};
use crate::cli::flags::task_ref::TaskId;
use crate::cli::output::command_result::CommandOutput;
use crate::cli::output::name_hints::did_you_mean;
use crate::cli::output::table::{format_table, header_row};
use crate::cli::output::text_format::format_payload;
use crate::proto::v1alpha1::{
    GetStepsRequest, GetStepsResponse, GetTaskRequest, OpenWait, SignalTaskRequest, Step,
};

/// Longer values are shown in full only as JSON.
const MAX_VALUE_CHARS: usize = 200;

/// List a task's durable steps and open waits
///
/// Steps are listed in the order in which they were written. JSON output has their full values, in base64. An archived
/// task keeps the names and times of its steps, but not their values.
#[derive(Debug, Args)]
pub struct ListSteps {
    #[command(flatten)]
    task: TaskId,
    #[command(flatten)]
    client: ClientFlags,
}

impl ListSteps {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let uuid = expand_uuid(&self.client, self.task.into_uuid()).await?;
        let response = fetch_steps(&self.client, &uuid).await?;
        if !response.steps.is_empty() || !response.waits.is_empty() {
            return self.client.render(&response, format_steps);
        }
        let request = GetTaskRequest {
            uuid,
            ..GetTaskRequest::default()
        };
        let output = self.client.render(&response, |_| String::new())?;
        Ok(
            match self.client.read(request, TaskService::get_task).await?.task {
                Some(_) => output.with_note("the task has no steps"),
                None => output.with_failure("task not found"),
            },
        )
    }
}

/// Fetches all pages of a task's steps.
pub async fn fetch_steps(
    client: &ClientFlags,
    uuid: &str,
) -> Result<GetStepsResponse, CommandError> {
    let (mut steps, mut page_token) = (Vec::new(), String::new());
    loop {
        let request = GetStepsRequest {
            uuid: uuid.to_owned(),
            page_token,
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

/// Fails with a suggestion unless the task has a step or a wait of this name.
pub async fn check_step_exists(
    client: &ClientFlags,
    uuid: &str,
    name: &str,
) -> Result<(), CommandError> {
    let GetStepsResponse { steps, waits, .. } = fetch_steps(client, uuid).await?;
    let names = steps.into_iter().map(|step| step.name);
    let names: Vec<String> = names
        .chain(waits.into_iter().map(|wait| wait.name))
        .collect();
    if names.iter().any(|known| known == name) {
        return Ok(());
    }
    Err(CommandError::Failed(format!(
        "nothing was done: the task has no step {}{}\nhint: list its steps with `corndogs task steps`",
        escape_name(name),
        did_you_mean(name, names)
    )))
}

fn format_steps(response: &GetStepsResponse) -> String {
    let mut rows = vec![header_row(&["name", "time", "attempt", "source", "value"])];
    rows.extend(response.steps.iter().map(step_row));
    rows.extend(response.waits.iter().map(wait_row));
    format_table(&rows)
}

fn step_row(step: &Step) -> Vec<String> {
    let value = match format_payload(&step.value) {
        _ if !step.child_error.is_empty() => step.child_error.clone(),
        ("payload", text) => text,
        (_, encoded) => format!("base64:{encoded}"),
    };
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

fn describe_source(step: &Step) -> String {
    escape_control(&match step.source.as_str() {
        "signal" if !step.caller.is_empty() => format!("signal from {}", step.caller),
        "child" => format!("child {}, {}", step.child_uuid, step.child_outcome),
        source => source.to_owned(),
    })
}

fn wait_row(wait: &OpenWait) -> Vec<String> {
    let mut status = match wait.child_uuid.as_str() {
        _ if !wait.is_awaited => "open, but not awaited now".to_owned(),
        _ if wait.is_sleep => "sleeping".to_owned(),
        "" => "waiting for a signal".to_owned(),
        child => format!("waiting for child {}", escape_control(child)),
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

/// Send a signal, such as an approval, to a task
///
/// The signal writes a named value, and resumes the task if it waits for that name. It is kept if it arrives before the
/// wait. The first value of a name wins: the command fails if another signal or a timeout came first.
#[derive(Debug, Args)]
#[command(allow_missing_positional = true)]
pub struct SignalTask {
    /// UUID of the task.
    #[arg(required_unless_present = "unique_key", conflicts_with = "unique_key")]
    uuid: Option<String>,
    /// Name that the task waits for.
    name: String,
    /// Value, as JSON; a string needs its double quotes [default: empty, which clients read as null].
    #[arg(long, value_name = "JSON", allow_negative_numbers = true)]
    value: Option<String>,
    /// Send the value even if it is not JSON.
    #[arg(long, requires = "value")]
    raw: bool,
    /// Signal the live task with this unique key, instead of specifying a UUID.
    #[arg(long, value_name = "KEY", value_parser = NonEmptyStringValueParser::new())]
    unique_key: Option<String>,
    /// Queue of the task with the unique key [default: the server's default queue].
    #[arg(short, long, default_value_t, hide_default_value = true)]
    queue: String,
    #[command(flatten)]
    client: MutationFlags,
}

impl SignalTask {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        // A value can't be taken back, and one that doesn't decode makes the task dead.
        if let Some(text) = self.value.as_ref().filter(|_| !self.raw)
            && serde_json::from_str::<serde::de::IgnoredAny>(text).is_err()
        {
            let quoted = shell_quote(&serde_json::json!(text).to_string());
            return Err(CommandError::Usage(format!(
                "--value is not JSON\nhint: for a string, write --value {quoted}; for other formats, add --raw"
            )));
        }
        let request = SignalTaskRequest {
            uuid: self.uuid.unwrap_or_default(),
            queue: self.queue,
            unique_key: self.unique_key.unwrap_or_default(),
            name: self.name,
            value: self.value.unwrap_or_default().into(),
        };
        let response = self
            .client
            .mutate(request, TaskService::signal_task)
            .await?;
        let output = self
            .client
            .render(&response, |response| match &response.step {
                Some(step) => format_steps(&GetStepsResponse {
                    steps: vec![step.clone()],
                    ..GetStepsResponse::default()
                }),
                None => String::new(),
            })?;
        Ok(match &response.step {
            None => output.with_failure(
                "no such live task: it does not exist or has finished; nothing was done",
            ),
            Some(_) if response.accepted => output,
            Some(step) => output.with_failure(&format!(
                "{} already has a value ({}); nothing was done",
                escape_name(&step.name),
                describe_source(step)
            )),
        })
    }
}
