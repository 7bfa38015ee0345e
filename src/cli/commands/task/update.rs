//! `corndogs task update`: changes the given fields of a task.

use clap::Args;
use corndogs_console::CommandError;
use corndogs_console::escape::escape_control;

use super::lookup::resolve_id;
use super::no_op_reasons::explain_if_unchanged;
use super::placement::PlacementFlags;
use super::submit_get_claim::format_optional_task;
use crate::cli::connection::client::{ClientFlags, MutationFlags, TaskService};
use crate::cli::flags::payload::PayloadFlags;
use crate::cli::flags::task_ref::{TaskRef, TaskTarget};
use crate::cli::output::command_result::CommandOutput;
use crate::config::value::parse_seconds;
use crate::proto::v1alpha1::{
    BulkTarget, GetTaskRequest, Task, TaskFilter, UpdateTaskResponse, UpdateTasksRequest,
};

/// Reschedule or move a task, or change its priority or payload
///
/// Fields that are not specified remain unchanged. For a Celery task, a payload replaces the arguments inside its
/// message: a JSON array, an object, or `{"args": [], "kwargs": {}}`.
///
/// To change many tasks, pass --all and the filters of `task update-many` instead of a UUID.
#[derive(Debug, Args)]
pub struct UpdateTask {
    #[command(flatten)]
    target: TaskTarget,
    #[command(flatten)]
    placement: PlacementFlags,
    /// New state.
    #[arg(long, value_name = "STATE", default_value_t, hide_default_value = true)]
    new_state: String,
    /// State that the next claim moves the task to [default: the new state with the suffix -working]. For a task that
    /// stays running, the state that it returns to [default: unchanged].
    #[arg(long, value_name = "STATE", default_value_t, hide_default_value = true)]
    auto_target_state: String,
    /// New timeout: seconds, or a duration such as 10m. 0 or a negative value means no timeout.
    #[arg(long, value_parser = parse_seconds, allow_negative_numbers = true)]
    timeout: Option<i64>,
    #[command(flatten)]
    payload: PayloadFlags,
    /// New priority.
    #[arg(long, allow_negative_numbers = true)]
    priority: Option<i64>,
    #[command(flatten)]
    client: MutationFlags,
}

impl UpdateTask {
    pub async fn run(mut self) -> Result<CommandOutput, CommandError> {
        let mut named = self.target.into_task_ref();
        let server_limit = self.client.client.max_payload(named.queue.clone());
        self.payload.load(server_limit).await?;
        let change = UpdateTasksRequest {
            target: None,
            new_state: self.new_state,
            auto_target_state: self.auto_target_state,
            priority: self.priority,
            timeout: self.timeout,
            payload: self.payload.read()?,
            due_time: self.placement.reschedule,
            new_queue: self.placement.move_to.clone().unwrap_or_default(),
        };
        let client = &self.client.client;
        named.uuid = resolve_id(client, &named.queue, named.uuid).await?;
        crate::cli::connection::unknown_queue::warn_if_unused(client, &change.new_queue).await;
        let changes = change != UpdateTasksRequest::default();
        if changes {
            let filter = TaskFilter {
                uuids: vec![named.uuid.clone()],
                queue: named.queue.clone(),
                current_state: named.current_state.clone(),
                attempt: named.attempt,
                ..TaskFilter::default()
            };
            let target = BulkTarget {
                filter: Some(filter),
                include_in_flight: true,
                ..BulkTarget::default()
            };
            let request = UpdateTasksRequest {
                target: Some(target),
                ..change
            };
            let done = self
                .client
                .mutate(request, TaskService::update_tasks)
                .await?;
            if let Some(reason) = done.skipped.keys().next() {
                let (done, reason) = (self.placement.done(), escape_control(reason));
                return Err(CommandError::Failed(format!(
                    "the task was not {done}: {reason}"
                )));
            }
            if done.changed == 0 {
                return render_update(client, None, &named).await;
            }
        }
        // The call returns only counts, not the task.
        let request = GetTaskRequest {
            uuid: named.uuid.clone(),
            explain: false,
            ..Default::default()
        };
        let found = client.read(request, TaskService::get_task).await?;
        let is_meant =
            |task: &Task| changes || (!found.is_archived && matches_task_ref(task, &named));
        render_update(client, found.task.filter(is_meant), &named).await
    }
}

/// Whether a task matches the specified queue, state and attempt.
fn matches_task_ref(task: &Task, named: &TaskRef) -> bool {
    let is = |given: &str, own: &str| given.is_empty() || given == own;
    is(&named.queue, &task.queue)
        && is(&named.current_state, &task.current_state)
        && (named.attempt == 0 || named.attempt == task.attempt)
}

async fn render_update(
    client: &ClientFlags,
    task: Option<Task>,
    named: &TaskRef,
) -> Result<CommandOutput, CommandError> {
    let is_done = task.is_some();
    let response = UpdateTaskResponse {
        task,
        ..Default::default()
    };
    let answer = client.render(&response, |r| format_optional_task(r.task.as_ref()))?;
    Ok(explain_if_unchanged(client, answer, is_done, named).await)
}
