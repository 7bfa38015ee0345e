//! Bulk commands: they change all tasks that match the flags.

use std::cell::Cell;

use clap::Args;
use corndogs_console::CommandError;
use corndogs_console::escape::escape_control;
use corndogs_server::api::wire::bulk_requests::has_condition;

use super::bulk_operation::{BulkOptions, BulkReport, BulkSelection};
use super::celery;
use super::placement::PlacementFlags;
use super::state_names::{RETRYING, SCHEDULED};
use crate::cli::commands::audit::OperationKind;
use crate::cli::connection::client::{MutationFlags, TaskService};
use crate::cli::connection::unknown_queue;
use crate::cli::flags::confirmation::{ConfirmationFlag, confirm};
use crate::cli::flags::filter::{ContentFlags, DEAD, FilterFlags, describe_filter};
use crate::cli::output::command_result::CommandOutput;
use crate::cli::output::terminal::is_terminal;
use crate::config::value::parse_seconds;
use crate::proto::v1alpha1::{
    CancelTasksRequest, RequeueTasksRequest, TaskFilter, UpdateTasksRequest,
};

/// The tasks that a bulk operation changes, and its options.
#[derive(Debug, Args)]
pub struct SelectionFlags {
    #[command(flatten)]
    filter: FilterFlags,
    /// Select all live tasks, or all of --queue. Required if no other filter is given; with --queue, --all also suffices.
    #[arg(long)]
    everything: bool,
    /// Allows the verb to be written without -many, and --state to name a status. A requeue then selects dead and
    /// retrying tasks by default.
    #[arg(long, conflicts_with = "idempotency_key")]
    all: bool,
    #[command(flatten)]
    reach: BulkOptions,
}

impl SelectionFlags {
    async fn into_selection(self, client: &MutationFlags) -> Result<BulkSelection, CommandError> {
        if let Some(flag) = self.filter.first_empty_flag() {
            return Err(empty_filter_error(flag));
        }
        let may_translate = self.all && self.filter.allows_state_synonym();
        let extra = self.filter.to_extra_filter();
        let filter = self.filter.into_filter()?;
        // The server's check would come too late for a dry run, and would count the cutoff of a failover as a condition.
        let is_whole = self.everything || self.all && !filter.queue.is_empty();
        if !has_condition(&filter) && extra.is_empty() && !is_whole {
            let reason = "no tasks selected\nhint: select tasks with --uuid, --status or another filter, or all \
             tasks of --queue or of all queues with --everything";
            return Err(CommandError::Usage(reason.to_owned()));
        }
        let mut tasks = BulkSelection {
            filter,
            extra,
            reach: self.reach,
            cause: String::new(),
        };
        tasks.resolve_names(&client.client, may_translate).await?;
        Ok(tasks)
    }
}

/// The error for an empty filter, which would make a bulk operation affect more tasks than the user intended.
pub fn empty_filter_error(flag: &str) -> CommandError {
    CommandError::Usage(format!(
        "{flag} is empty or 0, which would select all tasks\nhint: omit the option if that is intended"
    ))
}

/// Builds the filter of a bulk operation, and rejects empty values.
pub fn strict_filter(flags: &ContentFlags) -> Result<TaskFilter, CommandError> {
    match flags.first_empty_flag() {
        Some(flag) => Err(empty_filter_error(flag)),
        None => flags.to_filter(),
    }
}

/// Returns the queue that a bulk operation applies to. `None` means all queues; an empty name is an error.
pub fn queue_or_all(queue: Option<String>) -> Result<String, CommandError> {
    match queue {
        Some(queue) if queue.is_empty() => Err(empty_filter_error("--queue")),
        queue => Ok(queue.unwrap_or_default()),
    }
}

/// Cancel all tasks that match a filter
///
/// At a terminal, the command shows the number of tasks and asks for confirmation. A task whose handler handles
/// cancellation stays live until it has cleaned up.
#[derive(Debug, Args)]
pub struct CancelTasks {
    /// Archive the tasks immediately, even if their handlers handle cancellation. Running tasks that are included free
    /// their keys and limits. With --queue, it implies --yes.
    #[arg(long, overrides_with = "force")]
    force: bool,
    #[command(flatten)]
    confirmation: ConfirmationFlag,
    #[command(flatten)]
    target: SelectionFlags,
    #[command(flatten)]
    client: MutationFlags,
}

impl CancelTasks {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let tasks = self.target.into_selection(&self.client).await?;
        celery::warn_before_cancel(&self.client, &tasks).await;
        if !self.force || tasks.filter.queue.is_empty() {
            confirm_cancel(&self.client, &tasks, &self.confirmation).await?;
        }
        let cancellation = if self.force {
            Cancellation::Forced
        } else {
            Cancellation::Graceful
        };
        cancel(&self.client, tasks, cancellation).await
    }
}

/// Whether a handler that handles cancellation may clean up first.
#[derive(Clone, Copy, PartialEq)]
pub enum Cancellation {
    Graceful,
    Forced,
    /// Forced, and without notices for Celery, which no worker would read.
    Unannounced,
}

/// Asks whether to cancel the selected tasks, if a person can answer.
pub async fn confirm_cancel(
    client: &MutationFlags,
    tasks: &BulkSelection,
    confirmation: &ConfirmationFlag,
) -> Result<(), CommandError> {
    if confirmation.should_ask() && !tasks.reach.dry_run {
        let count = tasks.describe_count(&client.client).await?;
        let filter =
            escape_control(&(describe_filter(&tasks.filter, "") + &tasks.extra.describe()));
        confirm(&format!("Cancel {count} ({filter})?"))?;
    }
    Ok(())
}

/// Cancels the selected tasks.
pub async fn cancel(
    client: &MutationFlags,
    tasks: BulkSelection,
    cancellation: Cancellation,
) -> Result<CommandOutput, CommandError> {
    let force = cancellation != Cancellation::Graceful;
    let statuses = &tasks.filter.statuses;
    if !force && (statuses.is_empty() || statuses.iter().any(|status| status == DEAD)) {
        // A second cancellation would archive a task whose clean-up has failed since the first.
        client.forbid_repeats();
    }
    let dropped_notices = Cell::new(0);
    let call = async |target| {
        let request = CancelTasksRequest {
            target,
            force,
            skip_notices: cancellation == Cancellation::Unannounced,
        };
        let done = client.mutate(request, TaskService::cancel_tasks).await?;
        dropped_notices.set(dropped_notices.get() + done.dropped_notices);
        Ok(BulkReport::from(done))
    };
    let deed = OperationKind {
        call: "CancelTasks",
        done: "canceled",
        spares_waiting: false,
    };
    let output = tasks.execute(client, deed, call).await;
    celery::warn_of_dropped_notices(dropped_notices.get());
    output
}

/// Requeue all tasks that match a filter
///
/// The tasks become claimable immediately, and their failure counts are reset. Without --new-state, only dead and
/// in-flight tasks are requeued, and scheduled or retrying ones if --status names them. Tasks that their timeout moved
/// while they waited return to their earlier state if --state names their current one.
#[derive(Debug, Args)]
pub struct RequeueTasks {
    #[command(flatten)]
    target: SelectionFlags,
    /// New state [default: for dead and in-flight tasks, the state that they were claimed from].
    #[arg(long, value_name = "STATE", default_value_t, hide_default_value = true)]
    new_state: String,
    /// State that the next claim moves the tasks to [default: the new state with the suffix -working].
    #[arg(long, value_name = "STATE", default_value_t, hide_default_value = true)]
    auto_target_state: String,
    /// Discard this durable step and the later ones that may depend on it, so that they run again. Tasks without it are not changed.
    #[arg(long, value_name = "STEP", value_parser = clap::builder::NonEmptyStringValueParser::new(), conflicts_with = "dry_run")]
    from_step: Option<String>,
    /// Set if the command was spelled `task run-now --all`.
    #[arg(long, hide = true)]
    run_now: bool,
    /// Has no effect, because a requeue asks for no confirmation.
    #[arg(short, long, hide = true)]
    yes: bool,
    #[command(flatten)]
    client: MutationFlags,
}

impl RequeueTasks {
    pub async fn run(mut self) -> Result<CommandOutput, CommandError> {
        let request = RequeueTasksRequest {
            target: None,
            new_state: self.new_state,
            auto_target_state: self.auto_target_state,
            from_step: self.from_step.unwrap_or_default(),
        };
        let keeps_states = self.target.all && request == RequeueTasksRequest::default();
        // Without a filter, this requeues only the tasks with the default statuses.
        self.target.everything |= keeps_states && !self.target.reach.include_in_flight;
        let mut tasks = self.target.into_selection(&self.client).await?;
        let filter = &mut tasks.filter;
        if self.run_now {
            filter.is_delayed.get_or_insert(true);
        }
        if filter.statuses.is_empty() && filter.current_state != DEAD {
            let statuses: &[&str] = match filter.is_delayed {
                _ if self.run_now => &[SCHEDULED],
                _ if !keeps_states => &[],
                Some(true) => &[SCHEDULED, RETRYING],
                _ if tasks.reach.include_in_flight || filter.is_in_flight() => {
                    &[DEAD, RETRYING, "running"]
                }
                _ => &[DEAD, RETRYING],
            };
            filter.statuses = statuses.iter().map(|name| (*name).to_owned()).collect();
        }
        requeue(&self.client, tasks, request).await
    }
}

/// Requeues the selected tasks, as `request` specifies.
pub async fn requeue(
    client: &MutationFlags,
    tasks: BulkSelection,
    request: RequeueTasksRequest,
) -> Result<CommandOutput, CommandError> {
    let runs_early = is_terminal() && tasks.filter.statuses == [SCHEDULED];
    let deed = OperationKind {
        call: "RequeueTasks",
        done: if runs_early {
            "set to run now"
        } else {
            "requeued"
        },
        spares_waiting: request.new_state.is_empty(),
    };
    let call = async |target| {
        let request = RequeueTasksRequest {
            target,
            ..request.clone()
        };
        let done = client.mutate(request, TaskService::requeue_tasks);
        done.await.map(BulkReport::from)
    };
    tasks.execute(client, deed, call).await
}

/// Reschedule, move or update all tasks that match a filter
///
/// Fields that are not specified remain unchanged. Tasks that cannot be moved or rescheduled are counted as skipped, by
/// reason; --dry-run does not detect them.
#[derive(Debug, Args)]
pub struct UpdateTasks {
    #[command(flatten)]
    placement: PlacementFlags,
    /// New state.
    #[arg(long, value_name = "STATE", default_value_t, hide_default_value = true)]
    new_state: String,
    /// State that the next claim moves the tasks to [default: the new state with the suffix -working].
    #[arg(long, value_name = "STATE", default_value_t, hide_default_value = true)]
    auto_target_state: String,
    /// New priority.
    #[arg(long, allow_negative_numbers = true)]
    priority: Option<i64>,
    /// New timeout: seconds, or a duration such as 10m. 0 or a negative value means no timeout.
    #[arg(long, value_parser = parse_seconds, allow_negative_numbers = true)]
    timeout: Option<i64>,
    #[command(flatten)]
    target: SelectionFlags,
    #[command(flatten)]
    client: MutationFlags,
}

impl UpdateTasks {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let change = UpdateTasksRequest {
            target: None,
            new_state: self.new_state,
            auto_target_state: self.auto_target_state,
            priority: self.priority,
            timeout: self.timeout,
            payload: None,
            due_time: self.placement.reschedule,
            new_queue: self.placement.move_to.clone().unwrap_or_default(),
        };
        unknown_queue::warn_if_unused(&self.client.client, &change.new_queue).await;
        let call = async |target| {
            let request = UpdateTasksRequest {
                target,
                ..change.clone()
            };
            let done = self.client.mutate(request, TaskService::update_tasks);
            done.await.map(BulkReport::from)
        };
        let deed = OperationKind {
            call: "UpdateTasks",
            done: self.placement.done(),
            spares_waiting: false,
        };
        let tasks = self.target.into_selection(&self.client).await?;
        tasks.execute(&self.client, deed, call).await
    }
}
