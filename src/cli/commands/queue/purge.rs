//! `corndogs queue purge` and `queue delete`.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use corndogs_console::CommandError;
use corndogs_console::escape::escape_name;

use super::affected_tasks::list_tasks;
use super::display::{format_removed_settings, format_stage};
use super::settings::{get_queue, reset_settings};
use super::stage::{clear_stage_request, find_stage};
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
/// This also removes the queue's pause, rate limit, retention and the settings of its stages. Its finished tasks, their logs and its statistics remain
/// until they expire (see `queue delete-logs`), and the next submit creates the queue again. If a filter is given or tasks are still running, the command
/// only purges. It asks for confirmation; without a terminal, --yes is required.
///
/// With --stage as the only filter, it cancels that stage's tasks, and removes only that stage's settings.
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
        let whole = TaskFilter {
            queue: self.queue.clone(),
            stage: tasks.filter.stage.clone(),
            ..TaskFilter::default()
        };
        let is_delete = is_delete && !tasks.reach.dry_run;
        let is_whole = is_delete && tasks.filter == whole && tasks.extra.is_empty();
        let resets = is_whole && whole.stage.is_empty();
        let removed = is_whole.then_some(whole.stage.as_str());
        require_confirmation(&self.client, &tasks, &self.confirmation, removed).await?;
        let cancellation = match resets {
            true => bulk::Cancellation::Unannounced,
            false => bulk::Cancellation::Forced,
        };
        let output = bulk::cancel(&self.client, tasks, cancellation).await?;
        if !is_delete || !output.matched {
            return Ok(output);
        }
        let note = match is_whole && !resets {
            true => delete_purged_stage(self.client, whole).await?,
            false => delete_purged(self.client, self.queue, resets).await?,
        };
        Ok(output.with_note(&note))
    }
}

/// `removed` is the stage whose settings are removed too, or empty for those of the whole queue.
async fn require_confirmation(
    flags: &MutationFlags,
    tasks: &BulkSelection,
    confirmation: &ConfirmationFlag,
    removed: Option<&str>,
) -> Result<(), CommandError> {
    let queue = format!("the queue {}", escape_name(&tasks.filter.queue));
    let place = match removed {
        None | Some("") => queue,
        Some(stage) => format!("the stage {} of {queue}", escape_name(stage)),
    };
    if !(confirmation.yes || confirmation.should_ask() || tasks.reach.dry_run) {
        return Err(CommandError::Usage(format!(
            "this would cancel {} in {place}{}; nothing was done\nhint: confirm with --yes",
            tasks.describe_count(&flags.client).await?,
            removed.map_or("", |_| ", and remove its settings")
        )));
    }
    if removed.is_some() && confirmation.should_ask() {
        let count = tasks.describe_count(&flags.client).await?;
        return confirm(&format!("Delete {place}, with its settings and {count}?"));
    }
    bulk::confirm_cancel(flags, tasks, confirmation).await
}

/// Removes the settings of the filter's stage if it is empty. Returns a note about the outcome.
async fn delete_purged_stage(
    flags: MutationFlags,
    filter: TaskFilter,
) -> Result<String, CommandError> {
    let name = escape_name(&filter.stage);
    let settings = get_queue(&flags, &filter.queue).await?.settings;
    let settings = settings.unwrap_or_default();
    let Some(stage) = find_stage(&settings, &filter.stage) else {
        return Ok(format!(
            "the stage {name} has no settings, and the queue keeps its own"
        ));
    };
    let request = clear_stage_request(&filter.queue, &filter.stage);
    if !list_tasks(&flags.client, filter).await?.0.is_empty() {
        return Ok(format!(
            "the stage {name} still has tasks, and keeps its settings\nhint: add --include-in-flight for running tasks"
        ));
    }
    let flags = flags.without_idempotency_key();
    flags.mutate(request, TaskService::set_queue).await?;
    Ok(format!(
        "removed the settings of {}",
        format_stage(stage).trim_end()
    ))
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
