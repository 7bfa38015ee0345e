//! Detects function names that no task has had, most of which are typos.

use std::collections::BTreeSet;

use corndogs_console::CommandError;
use corndogs_console::escape::escape_name;
use corndogs_console::notice::print_note;

use super::client::{ClientFlags, TaskService};
use super::unknown_queue::{fetch_used_stages, unknown_queue_message, unused_stage_warning};
use crate::cli::flags::request_fields::FUNCTION_KEY;
use crate::cli::output::name_hints;
use crate::clock;
use crate::proto::v1alpha1::{GetFunctionsRequest, ListTasksRequest, TaskFilter};

const LOOKBACK_NS: i64 = 99 * 86_400 * 1_000_000_000;

/// Prints a warning with similar names. An empty queue means all queues.
pub async fn warn_if_unknown(client: &ClientFlags, queue: &str, function: &str) {
    if let Some(message) = unknown_function_message(client, queue, function).await {
        print_note(&format!("warning: {message}"));
    }
}

/// Explains why nothing matches a filter, if its queue, stage or function is unknown.
pub async fn unknown_name_message(client: &ClientFlags, filter: &TaskFilter) -> Option<String> {
    if let Some(message) = unknown_queue_message(client, &filter.queue).await {
        return Some(message);
    }
    if !filter.stage.is_empty() && !filter.queue.is_empty() {
        let used = fetch_used_stages(client, &filter.queue).await;
        if let Some(message) = unused_stage_warning(&used, &filter.stage) {
            return Some(message);
        }
    }
    unknown_function_message(client, &filter.queue, filter.metadata.get(FUNCTION_KEY)?).await
}

async fn unknown_function_message(
    client: &ClientFlags,
    queue: &str,
    function: &str,
) -> Option<String> {
    // The caller may not be authorized to check.
    let known = known_functions(client, queue, function).await.ok()?;
    if known.is_empty() || known.contains(function) {
        return None;
    }
    let meant = name_hints::did_you_mean(function, known);
    Some(format!(
        "no task has the function {}{meant}",
        escape_name(function)
    ))
}

/// The functions that have run, and those of some live tasks.
async fn known_functions(
    client: &ClientFlags,
    queue: &str,
    wanted: &str,
) -> Result<BTreeSet<String>, CommandError> {
    let request = GetFunctionsRequest {
        queue: queue.to_owned(),
        since: clock::wall_ns().saturating_sub(LOOKBACK_NS),
        max_functions: 1000,
        ..GetFunctionsRequest::default()
    };
    let ran = client.read(request, TaskService::get_functions).await?;
    let mut known: BTreeSet<_> = ran.functions.into_iter().map(|one| one.function).collect();
    for only in [Some(wanted), None] {
        if known.contains(wanted) {
            break;
        }
        let filter = TaskFilter {
            queue: queue.to_owned(),
            metadata: only
                .map(|name| (FUNCTION_KEY.to_owned(), name.to_owned()))
                .into_iter()
                .collect(),
            ..TaskFilter::default()
        };
        let request = ListTasksRequest {
            filter: Some(filter),
            page_size: if only.is_some() { 1 } else { 200 },
            ..ListTasksRequest::default()
        };
        let page = client.read(request, TaskService::list_tasks).await?;
        let tasks = page.tasks.into_iter().filter_map(|listed| listed.task);
        known.extend(tasks.filter_map(|mut task| task.metadata.remove(FUNCTION_KEY)));
    }
    Ok(known)
}
