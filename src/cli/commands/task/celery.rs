//! What differs for Celery tasks: their fields, and their cancellation.

use corndogs_console::CommandError;
use corndogs_console::escape::escape_control;
use corndogs_console::notice::print_note;

use super::bulk_operation::BulkSelection;
use super::list_and_history::fetch_task_page;
use crate::cli::connection::client::{MutationFlags, TaskService};
use crate::cli::flags::filter::DEAD;
use crate::cli::flags::task_ref::TaskRef;
use crate::cli::output::terminal::is_terminal;
use crate::cli::output::text_format::CELERY_ID;
use crate::proto::v1alpha1::{
    BulkTarget, CancelTaskRequest, FrameworkDetails, ListTasksRequest, ListedTask, Task, TaskFilter,
};

/// The most tasks that are canceled with one call each. It is also the default size of a page.
const MAX_SINGLE_CANCELS: usize = 100;
pub const RUNNING_NOTE: &str = "a Celery task that is running is interrupted only in the prefork pool; in other pools, its function continues";

/// Adds the decoded fields. On a terminal, they replace the envelope and the maximum that each retry raises.
pub fn add_fields(
    fields: &mut Vec<(&'static str, String)>,
    task: &Task,
    details: &FrameworkDetails,
) {
    if is_terminal() {
        fields.retain(|(name, _)| match *name {
            "payload" => details.arguments.is_empty(),
            name => name != "max_attempts",
        });
    }
    let retries = match task.requested_retries {
        retries if retries == 0 || task.metadata.contains_key("sidekiq_jid") => String::new(),
        retries => format!("{retries} (limited by Celery's max_retries)"),
    };
    let more = [
        ("celery_retries", &retries),
        ("arguments", &details.arguments),
        ("arguments_missing", &details.arguments_missing),
        ("celery_status", &details.result_status),
    ];
    let more = more.into_iter().filter(|(_, text)| !text.is_empty());
    fields.extend(more.map(|(name, text)| (name, escape_control(text))));
}

/// Whether the command names a few tasks, and may make a call for each.
pub fn can_cancel_singly(client: &MutationFlags, tasks: &BulkSelection) -> bool {
    (1..=MAX_SINGLE_CANCELS).contains(&tasks.filter.uuids.len())
        && tasks.reach.max_tasks == 0
        && tasks.reach.page_token.is_empty()
        && client.idempotency_key().is_none()
}

/// The Celery tasks on a filter's first page, except dead ones, whose outcome Celery already knows.
async fn list_pending(
    client: &MutationFlags,
    filter: Option<TaskFilter>,
    include_in_flight: bool,
) -> Result<Vec<ListedTask>, CommandError> {
    let request = ListTasksRequest {
        filter: filter.map(|filter| TaskFilter {
            is_archived: Some(false),
            ..filter
        }),
        ..ListTasksRequest::default()
    };
    let mut tasks = fetch_task_page(&client.client, request).await?.tasks;
    let is_pending =
        |task: &Task| task.metadata.contains_key(CELERY_ID) && task.current_state != DEAD;
    tasks.retain(|it| {
        it.task.as_ref().is_some_and(is_pending) && (include_in_flight || !it.is_in_flight)
    });
    Ok(tasks)
}

/// Reports what canceling these tasks will not do.
pub async fn warn_before_cancel(client: &MutationFlags, tasks: &BulkSelection) {
    let pending = list_pending(
        client,
        Some(tasks.filter.clone()),
        tasks.reach.include_in_flight,
    );
    let pending = pending.await.unwrap_or_default();
    if pending.iter().any(|listed| listed.is_in_flight) {
        print_note(RUNNING_NOTE);
    }
    if !pending.is_empty() && !can_cancel_singly(client, tasks) {
        print_note(
            "as after `celery purge`, the results of Celery tasks that are canceled in bulk stay PENDING, and their chords keep waiting\nhint: to revoke a task instead, use `corndogs task cancel ID`",
        );
    }
}

/// Cancels a target's Celery tasks with `CancelTask`, which notifies Celery. Returns their number.
pub async fn cancel_singly(
    client: &MutationFlags,
    target: &BulkTarget,
    force: bool,
) -> Result<i64, CommandError> {
    let pending = list_pending(client, target.filter.clone(), target.include_in_flight).await?;
    let mut canceled = 0;
    for task in pending.iter().flat_map(|listed| &listed.task) {
        // With an attempt, the server could take the call for the worker's own, which leaves no notice.
        let request = CancelTaskRequest {
            force,
            attempt: 0,
            ..TaskRef::from(task).into()
        };
        let response = client.mutate(request, TaskService::cancel_task).await?;
        canceled += i64::from(response.task.is_some());
    }
    Ok(canceled)
}
