//! `corndogs task requeue` and `task run-now`, for one task.

use clap::Args;
use corndogs_console::CommandError;
use corndogs_console::escape::{escape_control, escape_name};
use corndogs_console::notice::print_note;

use super::list_and_history::fetch_task_page;
use super::lookup::TaskLookup;
use super::state_names::SCHEDULED;
use super::steps::{format_dropped, preview_rewind};
use crate::cli::connection::client::{ClientFlags, MutationFlags, TaskService};
use crate::cli::flags::filter::DEAD;
use crate::cli::output::command_result::CommandOutput;
use crate::cli::output::terminal::is_terminal;
use crate::cli::output::text_format::format_task;
use crate::proto::v1alpha1::{
    BulkTarget, GetTaskRequest, GetTaskStateByIdRequest, ListTasksRequest, ListedTask,
    RequeueTasksRequest, RequeueTasksResponse, TaskFilter,
};

/// Run a scheduled task now, ahead of its time
///
/// To run many scheduled tasks, pass --all and the filters of `task requeue-many` instead of a UUID.
#[derive(Debug, Args)]
pub struct RunTaskNow {
    #[command(flatten)]
    task: TaskLookup,
    #[command(flatten)]
    client: MutationFlags,
}

impl RunTaskNow {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let requeue = RequeueTask {
            task: self.task,
            include_in_flight: false,
            from_step: None,
            dry_run: false,
            only_dead: false,
            as_retry: false,
            client: self.client,
        };
        requeue.run().await
    }
}

/// Requeue a dead or retrying task
///
/// The task becomes claimable immediately, and its count of failed attempts is reset. To requeue many tasks, pass --all
/// and the filters of `task requeue-many` instead of a UUID. A scheduled task starts early if you pass its UUID, but
/// --all skips it by default. A task that its timeout moved while it waited returns to its earlier state.
#[derive(Debug, Args)]
pub struct RequeueTask {
    #[command(flatten)]
    task: TaskLookup,
    /// Requeue the task even if a worker is processing it. That worker loses its lease.
    #[arg(long)]
    include_in_flight: bool,
    /// Discard this durable step and the later ones that may depend on it, so that they run again. The command lists them.
    #[arg(long, value_name = "STEP", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    from_step: Option<String>,
    /// List what --from-step would discard, without changing the task.
    #[arg(long, requires = "from_step")]
    dry_run: bool,
    /// Set if the command was spelled `dead requeue UUID`.
    #[arg(long, hide = true)]
    only_dead: bool,
    /// Set if the command was spelled `task retry`.
    #[arg(long, hide = true)]
    as_retry: bool,
    #[command(flatten)]
    client: MutationFlags,
}

impl RequeueTask {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let client = &self.client.client;
        let uuid = self.task.find_exactly(client).await?;
        let request = ListTasksRequest {
            filter: Some(TaskFilter {
                uuids: vec![uuid.clone()],
                or_archived: true,
                ..TaskFilter::default()
            }),
            ..ListTasksRequest::default()
        };
        let listed = fetch_task_page(client, request).await?.tasks.pop();
        let listed = listed.unwrap_or_default();
        if self.only_dead {
            // There, an unset variable would select the whole dead-letter queue.
            print_note(
                "in scripts, use `corndogs task requeue UUID`: without a uuid, `dead requeue` requeues all dead tasks",
            );
            if listed
                .task
                .as_ref()
                .is_some_and(|task| task.current_state != DEAD)
            {
                return Err(CommandError::Failed(
                    "the task is not dead; nothing was done".to_owned(),
                ));
            }
        }
        let starts_early = listed.status == SCHEDULED;
        let moves_back = listed.status == "waiting" && is_displaced(client, &uuid).await?;
        let request = build_request(listed, self.include_in_flight || self.dry_run, moves_back);
        let mut request = request.map_err(CommandError::Failed)?;
        let mut dropped = None;
        if let Some(step) = self.from_step {
            dropped = Some(preview_rewind(client, &uuid, &step).await?);
            request.from_step = step;
        }
        if let Some(dropped) = dropped.as_ref().filter(|_| self.dry_run) {
            let output = client.render(dropped, format_dropped)?;
            return Ok(output.with_note("dry run: nothing was changed"));
        }

        let response = self.client.mutate(request, TaskService::requeue_tasks);
        let response = response.await?;
        if response.changed == 0 {
            return Err(explain_unchanged(client, uuid, &response).await);
        }
        if starts_early && self.as_retry {
            print_note(
                "the task was scheduled and had not failed; it starts early, as with `corndogs task run-now`",
            );
        } else if is_terminal() {
            print_note(if starts_early {
                "set to run now"
            } else {
                "requeued"
            });
        }
        let request = GetTaskStateByIdRequest {
            uuid,
            ..GetTaskStateByIdRequest::default()
        };
        let response = client
            .read(request, TaskService::get_task_state_by_id)
            .await?;
        client.render(&response, |r| {
            let task = r.task.iter().map(format_task);
            task.chain(dropped.iter().map(format_dropped)).collect()
        })
    }
}

/// Whether the server reports that a waiting task has left its state for one that no worker claims from.
async fn is_displaced(client: &ClientFlags, uuid: &str) -> Result<bool, CommandError> {
    let request = GetTaskRequest {
        uuid: uuid.to_owned(),
        explain: true,
        ..GetTaskRequest::default()
    };
    let waiting = client.read(request, TaskService::get_task).await?.waiting;
    let mut reasons = waiting.iter().flat_map(|waiting| &waiting.reasons);
    Ok(reasons.any(|reason| reason.kind == "displaced"))
}

/// Builds the request for the task as it was listed, or explains why it cannot be requeued.
fn build_request(
    listed: ListedTask,
    include_in_flight: bool,
    moves_back: bool,
) -> Result<RequeueTasksRequest, String> {
    let task = listed.task.ok_or("no task has that uuid")?;
    if listed.is_archived {
        return Err(format!(
            "the task is {}, and a finished task cannot be requeued\nhint: use `corndogs task rerun`",
            escape_name(&task.current_state)
        ));
    }
    if listed.is_in_flight && !include_in_flight {
        return Err("a worker is processing the task\nhint: to take it from that worker, use `corndogs task requeue --include-in-flight`".to_owned());
    }
    let mut request = RequeueTasksRequest::default();
    if !listed.is_in_flight && task.current_state != DEAD && !moves_back {
        // Without a new state, the server leaves delayed tasks alone.
        request.new_state.clone_from(&task.current_state);
        request.auto_target_state = task.auto_target_state;
    }
    request.target = Some(BulkTarget {
        filter: Some(TaskFilter {
            uuids: vec![task.uuid],
            current_state: task.current_state,
            attempt: task.attempt,
            ..TaskFilter::default()
        }),
        include_in_flight,
        ..BulkTarget::default()
    });
    Ok(request)
}

/// The server names the holder of the task's unique key only in the task's last error.
async fn explain_unchanged(
    client: &ClientFlags,
    uuid: String,
    response: &RequeueTasksResponse,
) -> CommandError {
    if let Some(reason) = response.skipped.keys().next() {
        return CommandError::Failed(format!(
            "the task was not requeued: {}\nhint: use `corndogs task update {uuid} --new-state STATE`",
            escape_control(reason)
        ));
    }
    let request = GetTaskStateByIdRequest {
        uuid,
        ..GetTaskStateByIdRequest::default()
    };
    let response = client.read(request, TaskService::get_task_state_by_id);
    let task = response.await.unwrap_or_default().task.unwrap_or_default();
    let note = task.last_error.strip_suffix(" has its unique key)");
    CommandError::Failed(match note.and_then(|note| note.rsplit(' ').next()) {
        Some(holder) if task.current_state == DEAD => format!(
            "the task was not requeued: task {} now holds its unique key\nhint: requeue it once that task has finished, or cancel that task",
            escape_name(holder)
        ),
        _ => "the task was not requeued: it has changed meanwhile, has lost its payload, or is blocked by dependencies\nhint: check it with `corndogs task get`".to_owned(),
    })
}
