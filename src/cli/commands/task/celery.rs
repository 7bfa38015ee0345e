//! What differs for Celery tasks: their fields, and their cancellation.

use corndogs_console::escape::escape_control;
use corndogs_console::notice::print_note;

use super::bulk_operation::BulkSelection;
use super::list_and_history::fetch_task_page;
use crate::cli::connection::client::MutationFlags;
use crate::cli::output::terminal::is_terminal;
use crate::cli::output::text_format::{CELERY_ID, SIDEKIQ_JID};
use crate::proto::v1alpha1::{FrameworkDetails, ListTasksRequest, Task, TaskFilter};

pub const RUNNING_NOTE: &str = "a Celery task that is running is interrupted only in the prefork pool; in other pools, its function continues";

/// Adds the decoded fields. On a terminal, they replace the envelope.
pub fn add_fields(
    fields: &mut Vec<(&'static str, String)>,
    task: &Task,
    details: &FrameworkDetails,
) {
    if is_terminal() {
        fields.retain(|(name, _)| *name != "payload" || details.arguments.is_empty());
    }
    let retries = match task.requested_retries {
        retries if retries == 0 || task.metadata.contains_key(SIDEKIQ_JID) => String::new(),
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

/// Reports what canceling the Celery tasks on the selection's first page will not do.
pub async fn warn_before_cancel(client: &MutationFlags, tasks: &BulkSelection) {
    if !tasks.reach.include_in_flight {
        return;
    }
    let request = ListTasksRequest {
        filter: Some(TaskFilter {
            is_archived: Some(false),
            ..tasks.filter.clone()
        }),
        ..ListTasksRequest::default()
    };
    let page = fetch_task_page(&client.client, request).await;
    let listed = page.unwrap_or_default().tasks.into_iter();
    let mut running = listed.filter(|it| it.is_in_flight).filter_map(|it| it.task);
    if running.any(|task| task.metadata.contains_key(CELERY_ID)) {
        print_note(RUNNING_NOTE);
    }
}

/// Reports the canceled tasks that Celery will not learn of.
pub fn warn_of_dropped_notices(tasks: i64) {
    if tasks > 0 {
        print_note(&format!(
            "the server had no space to notify Celery of {tasks} canceled tasks; their results stay PENDING, and their chords keep waiting\nhint: cancel fewer tasks at a time while a worker is running, or raise --max-results"
        ));
    }
}
