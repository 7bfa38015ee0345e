//! `corndogs task send`, `task reply` and `task value`: messages to a task, and queries of its state.

use std::time::Duration;

use clap::Args;
use corndogs_console::CommandError;
use corndogs_console::escape::{escape_control, escape_name};
use corndogs_console::notice::print_note;

use super::step_flags::{NO_LIVE_TASK, TaskOrKey, ValueFlags};
use super::steps::{describe_error, describe_source};
use super::wait_for_result::{
    INDEFINITE_WAIT, MAX_POLL_WAIT, format_result, long_poll_request, poll_until,
};
use crate::cli::connection::client::{ClientFlags, MutationFlags, TaskService};
use crate::cli::flags::json_input::from_json;
use crate::cli::flags::trace_context;
use crate::cli::output::command_result::CommandOutput;
use crate::cli::output::text_format::format_pairs;
use crate::config::value::parse_duration;
use crate::proto::v1alpha1::{
    GetStepRequest, GetStepResponse, GetTaskRequest, SendMessageRequest, SendMessageResponse, Step,
    SubmitTaskRequest,
};

#[derive(Debug, Args)]
struct WaitFlag {
    /// Wait up to this long for the value or reply, and print it [default: do not wait; without a DURATION, wait
    /// indefinitely].
    #[arg(long, value_name = "DURATION", num_args = 0..=1, default_missing_value = INDEFINITE_WAIT, value_parser = parse_duration)]
    wait: Option<Duration>,
}

/// Append a message to a task's inbox
///
/// The task receives each message of a topic once, in order. To retry the command safely, pass --idempotency-key.
#[derive(Debug, Args)]
#[command(mut_args = allow_submit)]
pub struct SendMessage {
    #[command(flatten)]
    task: TaskOrKey,
    /// Topic that the task receives from.
    topic: String,
    #[command(flatten)]
    value: ValueFlags,
    /// Task to send to, which is submitted unless a live task has its unique key: a SubmitTaskRequest in JSON, with its
    /// payload in payload_text.
    #[arg(long, value_name = "JSON", value_parser = from_json::<SubmitTaskRequest>, conflicts_with_all = ["uuid", "unique_key", "queue"])]
    submit: Option<SubmitTaskRequest>,
    #[command(flatten)]
    reply: WaitFlag,
    #[command(flatten)]
    client: MutationFlags,
}

fn allow_submit(arg: clap::Arg) -> clap::Arg {
    match arg.get_id() == "uuid" {
        true => arg.required_unless_present("submit"),
        false => arg,
    }
}

impl SendMessage {
    pub async fn run(mut self) -> Result<CommandOutput, CommandError> {
        trace_context::propagate(&mut self.submit);
        let request = SendMessageRequest {
            uuid: self.task.uuid.unwrap_or_default(),
            queue: self.task.queue,
            unique_key: self.task.unique_key.unwrap_or_default(),
            submit: self.submit,
            topic: self.topic,
            value: self.value.into_bytes()?,
        };
        let receipt = self
            .client
            .mutate(request, TaskService::send_message)
            .await?;
        if receipt.message_id.is_empty() {
            let output = self.client.render(&receipt, |_| String::new())?;
            return Ok(output.with_failure(NO_LIVE_TASK));
        }
        if self.reply.wait.is_none() {
            return self.client.render(&receipt, format_receipt);
        }

        print_note(&escape_control(&format!(
            "sent message {} to task {}",
            receipt.message_id, receipt.uuid
        )));
        let request = GetStepRequest {
            uuid: receipt.uuid,
            queue: receipt.queue,
            unique_key: receipt.unique_key,
            message_id: receipt.message_id,
            ..GetStepRequest::default()
        };
        read_value(&self.client.client, request, self.reply).await
    }
}

fn format_receipt(receipt: &SendMessageResponse) -> String {
    format_pairs(&[
        ("uuid", escape_control(&receipt.uuid)),
        ("message_id", escape_control(&receipt.message_id)),
        ("submitted", receipt.submitted.to_string()),
    ])
}

/// Print a task's reply to a message
///
/// Replies are kept as long as results. The exit code is 1 if there is no reply.
#[derive(Debug, Args)]
pub struct GetReply {
    /// UUID of the task, as printed by `task send`.
    uuid: String,
    /// ID of the message, as printed by `task send`.
    message_id: String,
    #[command(flatten)]
    wait: WaitFlag,
    #[command(flatten)]
    client: ClientFlags,
}

impl GetReply {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        // The message may have passed to a next task with the same unique key.
        let request = GetTaskRequest {
            uuid: self.uuid.clone(),
            ..GetTaskRequest::default()
        };
        let response = self.client.read(request, TaskService::get_task).await?;
        let task = response.task.unwrap_or_default();
        let request = GetStepRequest {
            uuid: self.uuid,
            queue: task.queue,
            unique_key: task.unique_key,
            message_id: self.message_id,
            ..GetStepRequest::default()
        };
        read_value(&self.client, request, self.wait).await
    }
}

/// Print one named value of a task
///
/// The value can be that of a step, a signal or a child. Only published values remain after the task has finished. The
/// exit code is 1 if the name has no value, or if its step or child has failed.
#[derive(Debug, Args)]
pub struct GetValue {
    #[command(flatten)]
    task: TaskOrKey,
    /// Name of the value.
    name: String,
    /// Print the newest value whose name begins with NAME.
    #[arg(long)]
    prefix: bool,
    #[command(flatten)]
    wait: WaitFlag,
    #[command(flatten)]
    client: ClientFlags,
}

impl GetValue {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let request = GetStepRequest {
            uuid: self.task.uuid.unwrap_or_default(),
            queue: self.task.queue,
            unique_key: self.task.unique_key.unwrap_or_default(),
            name: self.name,
            is_prefix: self.prefix,
            ..GetStepRequest::default()
        };
        read_value(&self.client, request, self.wait).await
    }
}

async fn read_value(
    client: &ClientFlags,
    request: GetStepRequest,
    flag: WaitFlag,
) -> Result<CommandOutput, CommandError> {
    let poll = async |mut service: TaskService, left: Duration| {
        let request =
            long_poll_request(client, left.min(MAX_POLL_WAIT), |wait_ms| GetStepRequest {
                wait_ms,
                ..request.clone()
            });
        Ok(service.get_step(request).await?.into_inner())
    };
    let is_final = |response: &GetStepResponse| response.step.is_some() || response.has_ended;
    let response = match flag.wait {
        Some(limit) => poll_until(client, limit, poll, is_final).await?,
        None => client.read(request.clone(), TaskService::get_step).await?,
    };

    let wanted = if request.message_id.is_empty() {
        "value"
    } else {
        "reply"
    };
    let problem = match &response.step {
        Some(step) if has_value(step) => {
            return client.render(&response, |_| format_result(&step.value));
        }
        Some(step) => {
            let error = describe_error(step).map(|error| format!(": {}", escape_control(&error)));
            format!(
                "no {wanted} ({}){}",
                describe_source(step),
                error.unwrap_or_default()
            )
        }
        None if response.state.is_empty() => format!("no {wanted}: task not found"),
        None if response.has_ended => {
            format!("no {wanted}: the task is {}", escape_name(&response.state))
        }
        None => format!("no {wanted} yet"),
    };
    Ok(client
        .render(&response, |_| String::new())?
        .with_failure(&problem))
}

fn has_value(step: &Step) -> bool {
    match step.source.as_str() {
        "failure" | "timeout" | "canceled" => false,
        "child" => step.child_outcome == "completed" && step.child_error.is_empty(),
        _ => true,
    }
}
