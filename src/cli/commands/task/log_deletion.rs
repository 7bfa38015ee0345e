//! `corndogs task delete-logs` and `queue delete-logs`.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use corndogs_console::CommandError;
use corndogs_console::escape::escape_name;

use super::lookup::TaskLookup;
use crate::cli::connection::client::{MutationFlags, TaskService};
use crate::cli::connection::unknown_queue::unknown_queue_message;
use crate::cli::flags::confirmation::{ConfirmationFlag, confirm};
use crate::cli::output::command_result::CommandOutput;
use crate::proto::v1alpha1::DeleteTaskLogsRequest;

/// Delete the logs and errors of a task
///
/// The task and its history remain, without their error messages. If an attempt is still running, the rest of its log is dropped too.
#[derive(Debug, Args)]
pub struct DeleteTaskLogs {
    #[command(flatten)]
    task: TaskLookup,
    #[command(flatten)]
    client: MutationFlags,
}

impl DeleteTaskLogs {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let request = DeleteTaskLogsRequest {
            uuid: self.task.find_exactly(&self.client.client).await?,
            ..DeleteTaskLogsRequest::default()
        };
        delete(&self.client, request, None).await
    }
}

/// Delete the logs and errors of all tasks of a queue
///
/// This includes the logs that moved tasks wrote in the queue. The tasks and their histories remain, without their error messages. If an attempt is still running, the rest of its log is dropped too. The command asks for
/// confirmation; without a terminal, --yes is required.
#[derive(Debug, Args)]
pub struct DeleteQueueLogs {
    /// The queue's name.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    queue: String,
    #[command(flatten)]
    confirmation: ConfirmationFlag,
    #[command(flatten)]
    client: MutationFlags,
}

impl DeleteQueueLogs {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let logs = format!(
            "all task logs and errors of the queue {}",
            escape_name(&self.queue)
        );
        if self.confirmation.should_ask() {
            confirm(&format!("Delete {logs}?"))?;
        } else if !self.confirmation.yes {
            return Err(CommandError::Usage(format!(
                "this would delete {logs}; nothing was done\nhint: confirm with --yes"
            )));
        }
        // A queue whose tasks have all been moved is unknown, but can still have logs.
        let unknown = unknown_queue_message(&self.client.client, &self.queue).await;
        let request = DeleteTaskLogsRequest {
            queue: self.queue,
            ..DeleteTaskLogsRequest::default()
        };
        delete(&self.client, request, unknown).await
    }
}

/// Fails with `if_none` if there was neither a log nor an error.
async fn delete(
    flags: &MutationFlags,
    request: DeleteTaskLogsRequest,
    if_none: Option<String>,
) -> Result<CommandOutput, CommandError> {
    let response = flags.mutate(request, TaskService::delete_task_logs).await?;
    if let Some(message) = if_none.filter(|_| response.deleted + response.erased == 0) {
        return Err(CommandError::Failed(message));
    }
    flags.client.render(&response, |response| {
        let logs = match response.deleted {
            0 => "no logs were stored\n".to_owned(),
            1 => "deleted the log of 1 attempt\n".to_owned(),
            attempts => format!("deleted the logs of {attempts} attempts\n"),
        };
        match response.erased {
            0 => logs,
            1 => logs + "erased the errors of 1 task\n",
            tasks => format!("{logs}erased the errors of {tasks} tasks\n"),
        }
    })
}
