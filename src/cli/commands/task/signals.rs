//! `corndogs task signal` and `task wake`, which end a task's waits.

use clap::Args;
use corndogs_console::CommandError;
use corndogs_console::escape::escape_name;

use super::step_flags::{NO_LIVE_TASK, TaskOrKey, ValueFlags};
use super::steps::{describe_awaited, describe_source, fetch_steps, format_steps, is_timer};
use crate::cli::connection::client::{ClientFlags, MutationFlags, TaskService};
use crate::cli::output::command_result::CommandOutput;
use crate::proto::v1alpha1::{
    GetStepRequest, GetStepsResponse, SignalTaskRequest, SignalTaskResponse,
};

/// Send a signal, such as an approval, to a task
///
/// The signal writes a named value, and resumes the task if it waits for that name. It is kept if it arrives before the
/// wait. The first value of a name wins: the command fails if another signal or a timeout came first. For repeated
/// values, use `task send`.
#[derive(Debug, Args)]
pub struct SignalTask {
    #[command(flatten)]
    task: TaskOrKey,
    /// Name that the task waits for.
    name: String,
    #[command(flatten)]
    value: ValueFlags,
    #[command(flatten)]
    client: MutationFlags,
}

impl SignalTask {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let request = SignalTaskRequest {
            uuid: self.task.uuid.unwrap_or_default(),
            queue: self.task.queue,
            unique_key: self.task.unique_key.unwrap_or_default(),
            name: self.name,
            value: self.value.into_bytes()?,
            ends_wait: false,
        };
        let response = self
            .client
            .mutate(request.clone(), TaskService::signal_task)
            .await?;
        let output = render_signal(&self.client, &response)?;

        let is_early = response.accepted && response.step.is_some_and(|step| !step.was_awaited);
        if is_early && let Some(awaited) = fetch_awaited(&self.client.client, &request).await {
            return Ok(output.with_note(&format!(
                "the signal is kept, but the task is not waiting for {}; it is waiting for {awaited}",
                escape_name(&request.name)
            )));
        }
        Ok(output)
    }
}

/// Returns the uuid of a signal's task.
async fn resolve_uuid(
    client: &ClientFlags,
    signal: &SignalTaskRequest,
) -> Result<String, CommandError> {
    let request = GetStepRequest {
        uuid: signal.uuid.clone(),
        queue: signal.queue.clone(),
        unique_key: signal.unique_key.clone(),
        name: signal.name.clone(),
        ..GetStepRequest::default()
    };
    Ok(client.read(request, TaskService::get_step).await?.uuid)
}

async fn fetch_awaited(client: &ClientFlags, signal: &SignalTaskRequest) -> Option<String> {
    let uuid = resolve_uuid(client, signal).await.ok()?;
    describe_awaited(&fetch_steps(client, &uuid).await.ok()?)
}

fn render_signal(
    client: &MutationFlags,
    response: &SignalTaskResponse,
) -> Result<CommandOutput, CommandError> {
    let output = client.render(response, |response| match &response.step {
        Some(step) => format_steps(&GetStepsResponse {
            steps: vec![step.clone()],
            ..GetStepsResponse::default()
        }),
        None => String::new(),
    })?;
    Ok(match &response.step {
        None => output.with_failure(NO_LIVE_TASK),
        Some(_) if response.accepted => output,
        Some(step) => output.with_failure(&format!(
            "{} already has a value ({}); nothing was done",
            escape_name(&step.name),
            describe_source(step)
        )),
    })
}

/// End a task's sleep, or retry its failed step now
///
/// The wait ends as if its deadline had passed. If you name a wait for a signal, a message or a child, it times out.
#[derive(Debug, Args)]
pub struct WakeTask {
    /// UUID of the task.
    uuid: String,
    /// Name of the wait [default: the task's only sleep or step backoff].
    name: Option<String>,
    #[command(flatten)]
    client: MutationFlags,
}

impl WakeTask {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let client = &self.client.client;
        let name = match self.name {
            Some(name) => name,
            None => only_timer(&fetch_steps(client, &self.uuid).await?)?,
        };
        let request = SignalTaskRequest {
            uuid: self.uuid,
            name,
            ends_wait: true,
            ..SignalTaskRequest::default()
        };
        let response = self
            .client
            .mutate(request, TaskService::signal_task)
            .await?;
        render_signal(&self.client, &response)
    }
}

fn only_timer(response: &GetStepsResponse) -> Result<String, CommandError> {
    let awaited = response.waits.iter().filter(|wait| wait.is_awaited);
    let timers: Vec<_> = awaited
        .filter(|wait| is_timer(wait, &response.steps))
        .collect();
    let problem = match (&timers[..], describe_awaited(response)) {
        ([timer], _) => return Ok(timer.name.clone()),
        (_, Some(awaited)) => format!("the task is waiting for {awaited}\nhint: add the name of the wait to end"),
        (_, None) => "no suspended task has this uuid\nhint: to run a delayed task now, use `corndogs task requeue`".to_owned(),
    };
    Err(CommandError::Failed(format!("nothing was done: {problem}")))
}
