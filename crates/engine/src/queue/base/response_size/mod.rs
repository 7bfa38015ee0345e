//! Bounds a task's encoded size in a public response, which limits how many tasks one call claims.
//!
//! Every node must compute the same number for a log entry, whichever binary it runs. The bound therefore counts only the
//! fields whose length users choose, and has a fixed reserve for all others. A new field that fits into the reserve needs
//! no change here, and no version gate; a test in `api::tasks::batch` fails if it doesn't fit.

mod legacy;

use crate::store::rows::Task;
use crate::version;

/// Covers the uuid, the stage, all numbers, and the tags and lengths of the other fields.
const RESERVE_BYTES: u64 = 768;
/// The most that a map's entry needs besides its texts: tags, lengths and a number.
const ENTRY_BYTES: usize = 24;

/// An upper bound for the encoded size of a live task in a public response that lists several tasks.
pub fn response_bytes(task: &Task) -> u64 {
    let extras = &task.extras;
    let names = [
        &task.queue,
        &task.current_state,
        &task.auto_target_state,
        &task.worker,
        task.requested_unique_key(),
        &extras.last_error,
        &extras.run,
    ];
    let names = names
        .into_iter()
        .chain(extras.progress.iter().map(|progress| &progress.text));
    let labels = extras
        .metadata
        .iter()
        .map(|(key, value)| key.len() + value.len());
    let units = task
        .costs()
        .into_iter()
        .flat_map(|costs| costs.most.keys().chain(costs.used.keys()));
    let entries = labels
        .chain(units.map(String::len))
        .map(|len| len + ENTRY_BYTES);
    let variable: usize = names.map(|name| name.len()).chain(entries).sum();
    RESERVE_BYTES + (variable + task.payload.len()) as u64
}

/// A task's size as the given cluster version counts it when deciding how many tasks one call claims.
pub(crate) fn counted_bytes(version: u32, task: &Task) -> u64 {
    if !version::RESERVED_FIELD_SIZES.is_in(version) {
        return legacy::counted_bytes(version, task);
    }
    response_bytes(task)
}
