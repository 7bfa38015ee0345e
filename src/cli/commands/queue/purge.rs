//! `corndogs queue purge`.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use corndogs_console::CommandError;
use corndogs_console::escape::escape_name;

use crate::cli::commands::task::bulk;
use crate::cli::commands::task::bulk_operation::{BulkOptions, BulkSelection};
use crate::cli::connection::client::MutationFlags;
use crate::cli::connection::unknown_queue::unknown_queue_message;
use crate::cli::flags::confirmation::ConfirmationFlag;
use crate::cli::flags::filter::{AgeFlag, ContentFlags};
use crate::cli::output::command_result::CommandOutput;
use crate::proto::v1alpha1::TaskFilter;

/// Cancel all waiting, delayed and dead tasks in a queue
///
/// Shows the number of tasks and asks for confirmation; without a terminal, --yes is required. The canceled tasks move to the archive without running their handlers, and the
/// queue keeps its settings.
#[derive(Debug, Args)]
pub struct PurgeQueue {
    /// The queue's name.
    // An empty name, as from an unset variable, would select all queues.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    queue: String,
    /// Cancel only the tasks in this state, such as waiting, scheduled, retrying or dead.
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

impl PurgeQueue {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let client = &self.client.client;
        if let Some(message) = unknown_queue_message(client, &self.queue).await {
            return Err(CommandError::Failed(message));
        }
        let mut tasks = BulkSelection {
            filter: TaskFilter {
                queue: self.queue,
                current_state: self.state.unwrap_or_default(),
                updated_before: self.age.updated_before(),
                ..bulk::strict_filter(&self.content)?
            },
            extra: self.content.to_extra_filter(),
            reach: self.reach,
            cause: String::new(),
        };
        tasks.translate_state(client).await?;
        if !(self.confirmation.yes || self.confirmation.should_ask() || tasks.reach.dry_run) {
            return Err(CommandError::Usage(format!(
                "this would cancel {} in the queue {}; nothing was done\nhint: confirm with --yes",
                tasks.describe_count(client).await?,
                escape_name(&tasks.filter.queue)
            )));
        }
        bulk::confirm_cancel(&self.client, &tasks, &self.confirmation).await?;
        bulk::cancel(&self.client, tasks, bulk::Cancellation::Forced).await
    }
}
