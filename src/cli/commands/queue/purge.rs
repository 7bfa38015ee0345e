//! `corndogs queue purge` and `queue delete`.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use corndogs_console::CommandError;
use corndogs_console::escape::escape_name;

use super::display::format_removed_settings;
use super::settings::reset_settings;
use crate::cli::commands::task::bulk_operation::{BulkOptions, BulkSelection};
use crate::cli::commands::task::{bulk, celery};
use crate::cli::connection::client::{MutationFlags, TaskService};
use crate::cli::connection::unknown_queue::unknown_queue_message;
use crate::cli::flags::confirmation::{ConfirmationFlag, confirm};
use crate::cli::flags::filter::{AgeFlag, ContentFlags, StatusFlag};
use crate::cli::output::command_result::CommandOutput;
use crate::proto::v1alpha1::{GetTaskStateCountsRequest, TaskFilter};

/// Cancel all tasks in a queue that are not running
///
/// Shows the number of tasks and asks for confirmation; without a terminal, --yes is required. The canceled tasks move to the archive without running their handlers, and the
/// queue keeps its settings.
#[derive(Debug, Args)]
pub struct PurgeQueue {
    /// The queue's name.
    // An empty name, as from an unset variable, would select all queues.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    queue: String,
    #[command(flatten)]
    status: StatusFlag,
    /// Cancel only the tasks in this custom state.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    state: Option<String>,
    #[command(flatten)]
    age: AgeFlag,
    #[command(flatten)]
    content: ContentFlags,
    #[command(flatten)]
    confirmation: ConfirmationFlag,
    #[command(flatten)]
    reach: BulkOptions,
    #[command(flatten)]
    client: MutationFlags,
}

/// Cancel all tasks in a queue, and remove its settings
///
/// This also removes the queue's pause, rate limit and retention. Its finished tasks, their logs and its statistics remain
/// until they expire (see `queue delete-logs`), and the next submit creates the queue again. If a filter is given or tasks are still running, the command
/// only purges. It asks for confirmation; without a terminal, --yes is required.
#[derive(Debug, Args)]
pub struct DeleteQueue {
    #[command(flatten)]
    purge: PurgeQueue,
}

impl DeleteQueue {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        self.purge.execute(true).await
    }
}

impl PurgeQueue {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        self.execute(false).await
    }

    async fn execute(self, is_delete: bool) -> Result<CommandOutput, CommandError> {
        let client = &self.client.client;
        if let Some(message) = unknown_queue_message(client, &self.queue).await {
            return Err(CommandError::Failed(message));
        }
        let mut tasks = BulkSelection {
            filter: TaskFilter {
                queue: self.queue.clone(),
                statuses: self.status.statuses,
                current_state: self.state.unwrap_or_default(),
                updated_before: self.age.updated_before(),
                ..bulk::strict_filter(&self.content)?
            },
            extra: self.content.to_extra_filter(),
            reach: self.reach,
            cause: String::new(),
        };
        tasks.resolve_names(client, true).await?;
        celery::warn_before_cancel(&self.client, &tasks).await;
        let whole_queue = TaskFilter {
            queue: self.queue.clone(),
            ..TaskFilter::default()
        };
        let is_delete = is_delete && !tasks.reach.dry_run;
        let resets = is_delete && tasks.filter == whole_queue && tasks.extra.is_empty();
        let name = escape_name(&self.queue);
        if !(self.confirmation.yes || self.confirmation.should_ask() || tasks.reach.dry_run) {
            return Err(CommandError::Usage(format!(
                "this would cancel {} in the queue {name}{}; nothing was done\nhint: confirm with --yes",
                tasks.describe_count(client).await?,
                if resets {
                    ", and remove its settings"
                } else {
                    ""
                }
            )));
        }
        if resets && self.confirmation.should_ask() {
            let count = tasks.describe_count(client).await?;
            confirm(&format!(
                "Delete the queue {name}, with its settings and {count}?"
            ))?;
        } else {
            bulk::confirm_cancel(&self.client, &tasks, &self.confirmation).await?;
        }
        let cancellation = match resets {
            true => bulk::Cancellation::Unannounced,
            false => bulk::Cancellation::Forced,
        };
        let output = bulk::cancel(&self.client, tasks, cancellation).await?;
        if !is_delete || !output.matched {
            return Ok(output);
        }
        Ok(output.with_note(&delete_purged(self.client, self.queue, resets).await?))
    }
}

/// Removes the settings if the whole queue was purged and is empty. Returns a note about the outcome.
async fn delete_purged(
    flags: MutationFlags,
    queue: String,
    is_whole_queue: bool,
) -> Result<String, CommandError> {
    let name = escape_name(&queue);
    let request = GetTaskStateCountsRequest {
        queue: queue.clone(),
    };
    let counts = flags
        .client
        .read(request, TaskService::get_task_state_counts);
    let left = counts.await?.count;
    // Without the pause and the limits, the remaining tasks would run unrestricted.
    if !is_whole_queue || left > 0 {
        return Ok(format!(
            "the queue {name} was only purged, and keeps its settings; live tasks left: {left}\nhint: to delete it, use no filter, and add --include-in-flight for running tasks"
        ));
    }
    let removed = reset_settings(&flags.without_idempotency_key(), queue).await?;
    let note = format!(
        "deleted the queue {name} and its settings; it stays listed while it has activity in the last hour, and a submit or schedule creates it again\n{}",
        format_removed_settings(&removed)
    );
    Ok(note.trim_end().to_owned())
}
