//! Handles a listed state that no task has. Users choose their own states, so names from other job queues, such as
//! `failed` or `active`, are translated only if they are not in use.

use std::collections::BTreeSet;

use corndogs_console::escape::escape_name;
use corndogs_console::notice::print_note;

use crate::cli::connection::client::{ClientFlags, TaskService};
use crate::cli::flags::filter::{DEAD, ExtraFilter};
use crate::proto::v1alpha1::{GetQueueAndStateCountsRequest, TaskFilter};

/// The most states that a note lists.
const MAX_LISTED_STATES: usize = 10;

/// If no live task has the filter's state, translates a common name (if `may_translate`) or prints the states in use.
pub async fn resolve_state(
    client: &ClientFlags,
    filter: &mut TaskFilter,
    extra: &mut ExtraFilter,
    may_translate: bool,
) {
    if filter.current_state.is_empty() || filter.or_archived || filter.is_archived.is_some() {
        return;
    }
    let request = GetQueueAndStateCountsRequest {};
    let counts = client.read(request, TaskService::get_queue_and_state_counts);
    let Ok(counts) = counts.await else { return };
    let queues = counts.queue_and_state_counts.into_iter();
    let queues = queues.filter(|(name, _)| filter.queue.is_empty() || filter.queue == *name);
    let states: BTreeSet<String> = queues
        .flat_map(|(_, queue)| queue.state_counts.into_keys())
        .collect();
    let state = escape_name(&filter.current_state);
    if states.contains(&filter.current_state) || filter.current_state == DEAD {
        return;
    }
    match translate(filter) {
        Some((translated, flags)) if may_translate => {
            (extra.status, extra.was_attempted) = match filter.current_state.to_lowercase().as_str()
            {
                "scheduled" => ("delayed", Some(false)),
                "retry" | "retrying" => ("delayed", Some(true)),
                "delayed" => ("delayed", None),
                "blocked" => ("blocked", None),
                "suspended" => ("suspended", None),
                _ => ("", None),
            };
            if extra.status.is_empty() && translated.current_state != filter.current_state {
                print_note(&format!("--state {state} stands for {flags}"));
            }
            *filter = translated;
        }
        Some((_, flags)) => print_note(&format!("no live task has the state {state}; try {flags}")),
        None if states.is_empty() => {}
        None => {
            let states = states.iter().take(MAX_LISTED_STATES);
            let states: Vec<String> = states.map(|state| escape_name(state)).collect();
            print_note(&format!(
                "no live task has the state {state}; states in use: {}",
                states.join(", ")
            ));
        }
    }
}

/// Returns the filter that a common name stands for, and the equivalent flags.
fn translate(filter: &TaskFilter) -> Option<(TaskFilter, &'static str)> {
    let mut translated = filter.clone();
    let (state, flags) = match filter.current_state.to_lowercase().as_str() {
        "failed" | "failure" | "discarded" => (DEAD, "--state dead"),
        "waiting" | "wait" | "pending" | "queued" | "enqueued" | "available" => {
            translated.is_delayed.get_or_insert(false);
            ("submitted", "--state submitted --delayed=false")
        }
        "active" | "running" | "started" | "busy" | "in-flight" | "in_flight" => {
            translated.is_in_flight = Some(true);
            ("", "--in-flight")
        }
        "blocked" | "suspended" | "delayed" | "scheduled" | "retry" | "retrying" => {
            translated.is_delayed = Some(true);
            ("", "--delayed")
        }
        "completed" | "done" | "success" | "succeeded" => {
            ("completed", "--archived --state completed")
        }
        "canceled" | "cancelled" | "revoked" => ("canceled", "--archived --state canceled"),
        "expired" => ("expired", "--archived --state expired"),
        _ => return None,
    };
    state.clone_into(&mut translated.current_state);
    translated.is_archived = flags.starts_with("--archived").then_some(true);
    Some((translated, flags))
}
