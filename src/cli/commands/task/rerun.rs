//! `corndogs task rerun`, and the explanation of a finished task's missing payload.

use clap::Args;
use corndogs_clock::durations;
use corndogs_console::CommandError;
use corndogs_console::escape::shell_quote;

use super::lookup::TaskLookup;
use crate::cli::connection::client::{ClientFlags, MutationFlags, TaskService};
use crate::cli::flags::payload::PayloadFlags;
use crate::cli::output::command_result::CommandOutput;
use crate::cli::output::text_format::format_task;
use crate::proto::v1alpha1::{GetQueueRequest, GetTaskRequest, RerunTaskRequest};

/// Rerun a completed, canceled or expired task
///
/// Submits a new task with the same queue, metadata and options. Without a new payload, the queue must have kept the
/// old one (`queue set --payload-retention`). For a dead task, use `task requeue`. The copy of a Celery task has its UUID
/// as its Celery id, and runs only the function, without a chain or chord.
#[derive(Debug, Args)]
pub struct RerunTask {
    #[command(flatten)]
    task: TaskLookup,
    #[command(flatten)]
    payload: PayloadFlags,
    #[command(flatten)]
    client: MutationFlags,
}

impl RerunTask {
    pub async fn run(mut self) -> Result<CommandOutput, CommandError> {
        let client = &self.client.client;
        self.payload.load(client.max_payload(String::new())).await?;
        let payload = self.payload.read()?;
        let uuid = self.task.find_exactly(client).await?;
        let request = RerunTaskRequest { uuid, payload };
        let response = match self
            .client
            .mutate(request.clone(), TaskService::rerun_task)
            .await
        {
            Err(CommandError::Failed(why)) => {
                return Err(CommandError::Failed(
                    why + &rerun_hint(client, request).await.unwrap_or_default(),
                ));
            }
            response => response?,
        };
        let output = client.render(&response, |r| r.task.iter().map(format_task).collect())?;
        Ok(match response.existing {
            true => {
                output.with_note("no task was created: this existing task has the same unique key")
            }
            false => output,
        })
    }
}

async fn rerun_hint(client: &ClientFlags, rejected: RerunTaskRequest) -> Option<String> {
    let request = GetTaskRequest {
        uuid: rejected.uuid,
        ..GetTaskRequest::default()
    };
    let found = client.read(request, TaskService::get_task).await.ok()?;
    let task = found.task.filter(|_| !found.status.is_empty())?;
    if !found.is_archived {
        return Some("\nhint: use `corndogs task requeue` for a failed task, or `corndogs task run-now` for a scheduled one".to_owned());
    }
    if found.is_payload_kept || rejected.payload.is_some() {
        return None;
    }
    let retention = describe_retention(client, &task.queue).await;
    Some(format!("\nhint: pass --payload; {retention}"))
}

/// How long a queue keeps the payloads of finished tasks, or how to make it keep them.
pub async fn describe_retention(client: &ClientFlags, queue: &str) -> String {
    let request = GetQueueRequest {
        queue: queue.to_owned(),
        ..GetQueueRequest::default()
    };
    let found = client.read(request, TaskService::get_queue).await;
    match found.unwrap_or_default().payload_retention {
        ..=0 => format!(
            "to keep those of future tasks, run `corndogs queue set {} --payload-retention 7d`",
            shell_quote(queue)
        ),
        seconds => format!(
            "the queue now keeps them for up to {}",
            durations::compact(seconds)
        ),
    }
}
