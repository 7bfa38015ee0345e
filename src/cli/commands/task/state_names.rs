//! Distinguishes statuses from custom states, because `--state` and `--status` both accept either.

use std::collections::BTreeSet;

use corndogs_console::escape::escape_name;
use corndogs_console::notice::print_note;

use crate::cli::connection::client::{ClientFlags, TaskService};
use crate::cli::connection::unknown_queue::has_had_state;
use crate::cli::flags::filter::DEAD;
use crate::proto::v1alpha1::{GetQueueAndStateCountsRequest, TaskFilter};
use crate::store::rows::{Status, Statuses};

/// The most states that a note lists.
const MAX_LISTED_STATES: usize = 10;

pub const SCHEDULED: &str = "scheduled";
pub const RETRYING: &str = "retrying";

/// The statuses that the server understands by a name.
pub fn parse_status(name: &str) -> Option<Vec<String>> {
    let statuses = Statuses::parse(name)?.iter();
    Some(statuses.map(Status::name).map(str::to_owned).collect())
}

/// Whether tasks with this status wait for a time.
pub fn has_due_time(status: &str) -> bool {
    Statuses::TIMED.iter().any(|one| one.name() == status)
}

pub fn is_finished(status: &str) -> bool {
    Statuses::FINISHED.iter().any(|one| one.name() == status)
}

/// Puts each name into the field that it belongs to, and gives statuses their documented names.
pub async fn resolve_names(client: &ClientFlags, filter: &mut TaskFilter, may_be_status: bool) {
    if let [name] = filter.statuses.as_slice()
        && filter.current_state.is_empty()
        && parse_status(name).is_none()
    {
        print_note(&format!(
            "{} is not a status, so it selects a state; --help lists the statuses",
            escape_name(name)
        ));
        filter.current_state = filter.statuses.remove(0);
    }
    if let [name] = filter.statuses.as_slice()
        && filter.current_state.is_empty()
        && Status::ALL.iter().all(|status| status.name() != name)
        && matches!(has_had_state(client, &filter.queue, name).await, Ok(true))
    {
        // A custom state takes precedence over a synonym.
        filter.current_state = filter.statuses.remove(0);
    } else if filter.statuses.is_empty() {
        resolve_state(client, filter, may_be_status).await;
    }
    let names = std::mem::take(&mut filter.statuses).into_iter();
    filter.statuses = names
        .flat_map(|name| parse_status(&name).unwrap_or(vec![name]))
        .collect();
    // The commands for dead tasks use this form too.
    if filter.statuses == [DEAD] && filter.current_state.is_empty() {
        filter.current_state = filter.statuses.remove(0);
    }
}

/// If no live task has the filter's state, takes it as a status or prints the states in use.
async fn resolve_state(client: &ClientFlags, filter: &mut TaskFilter, may_be_status: bool) {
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
    match parse_status(&filter.current_state) {
        Some(statuses) if may_be_status => {
            filter.current_state.clear();
            filter.statuses = statuses;
        }
        Some(statuses) => print_note(&format!(
            "no live task has the state {state}; try --status {}",
            statuses.join(",")
        )),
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
