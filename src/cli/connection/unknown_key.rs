//! Detects mistyped metadata keys in settings. Tasks that lack a key are not told apart by it.

use std::collections::BTreeSet;

use corndogs_console::escape::escape_name;
use corndogs_console::notice::print_note;

use super::client::{ClientFlags, TaskService};
use crate::cli::output::name_hints;
use crate::proto::v1alpha1::{ListTasksRequest, TaskFilter};

const SAMPLE_SIZE: i32 = 200;
/// Stands for a task's run, unless its metadata has this key.
const RUN_KEY: &str = "run";

/// Prints the warnings of [`mistyped_keys`].
pub async fn warn_if_mistyped(client: &ClientFlags, queue: &str, keys: Vec<String>) {
    for warning in mistyped_keys(client, queue, keys).await {
        print_note(&format!("warning: {warning}"));
    }
}

/// A warning for each key that a sample of live tasks lacks, if they have a similar one. An empty queue means all queues.
pub async fn mistyped_keys(
    client: &ClientFlags,
    queue: &str,
    mut keys: Vec<String>,
) -> Vec<String> {
    keys.retain(|key| !key.is_empty() && key != RUN_KEY);
    if keys.is_empty() {
        return Vec::new();
    }
    let request = ListTasksRequest {
        filter: Some(TaskFilter {
            queue: queue.to_owned(),
            ..TaskFilter::default()
        }),
        page_size: SAMPLE_SIZE,
        ..ListTasksRequest::default()
    };
    // The caller may not be authorized to check.
    let page = client.read(request, TaskService::list_tasks).await;
    let listed = page.unwrap_or_default().tasks.into_iter();
    let tasks = listed.filter_map(|listed| listed.task);
    let known: BTreeSet<String> = tasks.flat_map(|task| task.metadata.into_keys()).collect();
    keys.retain(|key| !known.contains(key));
    let warnings = keys.iter().filter_map(|key| {
        let meant = name_hints::did_you_mean(key, known.iter().cloned());
        let key = escape_name(key);
        (!meant.is_empty()).then(|| format!("no sampled task has the metadata key {key}{meant}"))
    });
    warnings.collect()
}
