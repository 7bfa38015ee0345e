//! Erases the errors that a task's steps store, as far as no replay depends on them.

use super::rows;
use crate::queue::rules::kept_payloads;
use crate::store::rows::encoding::decode;
use crate::store::rows::{Name, StepRow, StepSource, Task};
use crate::store::{Change, StoreError, View};

/// Returns the changes that replace the errors with `text`, and the size of the values that they delete.
pub(crate) fn erase_errors(
    view: &(impl View + ?Sized),
    task: &Task,
    is_archived: bool,
    text: &str,
) -> Result<(Vec<Change>, u64), StoreError> {
    let (mut changes, mut bytes) = (Vec::new(), 0);
    let names = task.extras.steps.as_ref().map_or(0, |steps| steps.names);
    let kept = kept_payloads::row_key(task).map(|key| rows::kept_row_key(&key, ""));
    for prefix in kept.into_iter().chain([rows::row_key(task.seq, "")]) {
        for stored in rows::with_prefix(view, &prefix, names)? {
            let before: StepRow = decode("a step", &stored.value)?;
            let mut after = before.clone();
            if is_archived || !is_replayed(task, &before) {
                bytes += erase(&mut after, text);
            }
            if after != before {
                let key = Name::from(format!("{prefix}{}", before.name()));
                changes.extend([rows::remove(&key, &before)?, rows::insert(key, &after)?]);
            }
        }
    }
    Ok((changes, bytes))
}

/// Whether a replay may receive the row's error, and choose another branch if its text changes. A requeue discards the
/// failures that a dead task has not caught.
fn is_replayed(task: &Task, row: &StepRow) -> bool {
    let state = task.extras.step_state.as_ref();
    let reports_caught = state.is_some_and(|state| state.reports_caught);
    match row {
        StepRow::Open(wait) => wait.details.error_state.is_some(),
        StepRow::Written(step) => step.details.is_handled || !task.is_dead() || !reports_caught,
    }
}

/// Returns the size of the deleted value, which is the client's copy of the error.
fn erase(row: &mut StepRow, text: &str) -> u64 {
    match row {
        StepRow::Open(wait) => {
            wait.details.error_state = None;
            let step = wait.details.pending.as_mut();
            if let Some(failure) = step.and_then(|step| step.failure.as_mut()) {
                failure.message = text.into();
            }
            0
        }
        StepRow::Written(step) if step.source.is_failure() => {
            match &mut step.source {
                StepSource::Failure(failure) => failure.message = text.into(),
                StepSource::Child { error, .. } if !error.is_empty() => *error = text.into(),
                _ => {}
            }
            std::mem::take(&mut step.value).len() as u64
        }
        StepRow::Written(_) => 0,
    }
}
