//! `corndogs dead`: the dead-letter queue. Tasks in the state `dead` get no further attempts.

pub mod causes;

use clap::Args;
use corndogs_console::CommandError;

use super::task::bulk::{self, queue_or_all};
use super::task::bulk_operation::BulkOptions;
use super::task::bulk_operation::BulkSelection;
use super::task::list_and_history;
use crate::cli::connection::client::{ClientFlags, MutationFlags};
use crate::cli::flags::confirmation::{ConfirmationFlag, confirm};
use crate::cli::flags::filter::{AgeFlag, ContentFlags, DEAD};
use crate::cli::output::command_result::CommandOutput;
use crate::proto::v1alpha1::{ListTasksRequest, RequeueTasksRequest, TaskFilter};
use causes::{ListCauses, parse_cause};

verbs! {
    /// Inspect, requeue or purge the dead-letter queue
    ///
    /// The dead-letter queue (DLQ) consists of the tasks in the state dead: those that failed permanently.
    DeadCommand {
        List(ListDead),
        Causes(ListCauses),
        Requeue(RequeueDead),
        Purge(PurgeDead),
    }
}

/// Selects dead tasks. An empty cause selects those without an error, not all.
fn dead_filter(
    queue: String,
    cause: Option<&str>,
    age: &AgeFlag,
    content: &ContentFlags,
) -> Result<TaskFilter, CommandError> {
    Ok(TaskFilter {
        queue,
        current_state: DEAD.to_owned(),
        updated_before: age.updated_before(),
        last_error: cause.filter(|cause| cause.is_empty()).map(str::to_owned),
        ..bulk::strict_filter(content)?
    })
}

/// Drops the idempotency key if a cause is given, because each call then covers different tasks and a key identifies
/// one call. A repeated command finds only the remaining tasks.
fn client_for_selection(client: MutationFlags, tasks: &BulkSelection) -> MutationFlags {
    match tasks.cause.is_empty() {
        true => client,
        false => client.without_idempotency_key(),
    }
}

/// List the tasks in the dead-letter queue with their errors
///
/// JSON output has one line per task.
#[derive(Debug, Args)]
pub struct ListDead {
    /// Show only tasks in this queue [default: all].
    #[arg(short, long, default_value_t, hide_default_value = true)]
    queue: String,
    /// Show only tasks with this cause, as printed by `corndogs dead causes`, or with an error like this one.
    #[arg(long, value_name = "TEXT", value_parser = parse_cause)]
    cause: Option<String>,
    #[command(flatten)]
    age: AgeFlag,
    #[command(flatten)]
    content: ContentFlags,
    /// The maximum number of tasks to list, up to 1000 [default: all].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..=1000))]
    limit: Option<i32>,
    /// Include payloads.
    #[arg(long)]
    with_payload: bool,
    #[command(flatten)]
    client: ClientFlags,
}

impl ListDead {
    async fn run(self) -> Result<CommandOutput, CommandError> {
        let request = ListTasksRequest {
            filter: Some(dead_filter(
                self.queue,
                self.cause.as_deref(),
                &self.age,
                &self.content,
            )?),
            with_payload: self.with_payload,
            cause: self.cause,
            order: "submit_time".to_owned(),
            page_size: self.limit.unwrap_or_default(),
            ..ListTasksRequest::default()
        };
        let extra = self.content.to_extra_filter();
        list_and_history::list_all(&self.client, request, &extra, self.limit).await
    }
}

/// Requeue tasks from the dead-letter queue
///
/// Each task returns to the state that it was claimed from, and its failure count is reset.
#[derive(Debug, Args)]
pub struct RequeueDead {
    /// Requeue only tasks in this queue [default: all].
    #[arg(short, long)]
    queue: Option<String>,
    /// Has no effect: all tasks that match the other flags are requeued anyway.
    #[arg(long, hide = true)]
    all: bool,
    /// Requeue only tasks with this cause, as printed by `corndogs dead causes`, or with an error like this one. Cannot be combined with --max-tasks.
    #[arg(long, value_name = "TEXT", value_parser = parse_cause, conflicts_with_all = ["max_tasks", "page_token"])]
    cause: Option<String>,
    #[command(flatten)]
    age: AgeFlag,
    #[command(flatten)]
    content: ContentFlags,
    #[command(flatten)]
    reach: BulkOptions,
    #[command(flatten)]
    client: MutationFlags,
}

impl RequeueDead {
    async fn run(self) -> Result<CommandOutput, CommandError> {
        let queue = queue_or_all(self.queue)?;
        let tasks = BulkSelection {
            filter: dead_filter(queue, self.cause.as_deref(), &self.age, &self.content)?,
            extra: self.content.to_extra_filter(),
            reach: self.reach,
            cause: self.cause.unwrap_or_default(),
        };
        let client = client_for_selection(self.client, &tasks);
        bulk::requeue(&client, tasks, RequeueTasksRequest::default()).await
    }
}

/// Remove tasks from the dead-letter queue
///
/// The tasks are canceled and moved to the archive, without running their handlers. At a terminal, a purge of all queues asks for confirmation. Use --dry-run to see the count first.
#[derive(Debug, Args)]
pub struct PurgeDead {
    /// Purge only tasks in this queue.
    #[arg(short, long)]
    queue: Option<String>,
    /// Purge tasks in all queues. Implied by --cause or --older-than without --queue.
    #[arg(long, conflicts_with = "queue")]
    all: bool,
    #[command(flatten)]
    confirmation: ConfirmationFlag,
    /// Purge only tasks with this cause, as printed by `corndogs dead causes`, or with an error like this one. Cannot be combined with --max-tasks.
    #[arg(long, value_name = "TEXT", value_parser = parse_cause, conflicts_with_all = ["max_tasks", "page_token"])]
    cause: Option<String>,
    #[command(flatten)]
    age: AgeFlag,
    #[command(flatten)]
    content: ContentFlags,
    #[command(flatten)]
    reach: BulkOptions,
    #[command(flatten)]
    client: MutationFlags,
}

impl PurgeDead {
    async fn run(self) -> Result<CommandOutput, CommandError> {
        // An empty cause doesn't count: it may come from an unset script variable, and would select all tasks without
        // an error.
        let has_cause = self.cause.as_ref().is_some_and(|cause| !cause.is_empty());
        let is_by_age = self.age.updated_before() != 0 && self.queue.is_none();
        let queue = self.queue.unwrap_or_default();
        let is_chosen = self.all || has_cause || is_by_age;
        if queue.is_empty() && !is_chosen {
            let reason =
                "no queue selected\nhint: select one with --queue, or all queues with --all";
            return Err(CommandError::Usage(reason.to_owned()));
        }
        let tasks = BulkSelection {
            filter: dead_filter(queue, self.cause.as_deref(), &self.age, &self.content)?,
            extra: self.content.to_extra_filter(),
            reach: self.reach,
            cause: self.cause.unwrap_or_default(),
        };
        if tasks.filter.queue.is_empty() && self.confirmation.should_ask() && !tasks.reach.dry_run {
            let count = tasks.describe_count(&self.client.client).await?;
            confirm(&format!(
                "Purge {count} from the dead-letter queues of all queues?"
            ))?;
        }
        let client = client_for_selection(self.client, &tasks);
        bulk::cancel(&client, tasks, bulk::Cancellation::Forced).await
    }
}
