//! The outcomes of each schedule's tasks, in a document that outlives the archive.
//!
//! Any client can set a task's metadata, so a task is linked to its schedule by a field that only this module sets.

use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use super::base::document;
use crate::proto::durable::{ScheduleOutcomes, ScheduledTask, TaskSummary};
use crate::store::reserved::SCHEDULE_OUTCOMES;
use crate::store::rows::{DEAD, EXPIRED, Task};
use crate::store::{Change, StoreError, View};
use crate::version;

/// How many tasks a schedule lists. Older tasks still count when they end.
pub const MAX_RECENT: usize = 20;
/// Errors are truncated, because all documents are kept in memory.
const MAX_ERROR_BYTES: usize = 120;

/// Returns a schedule's outcomes, which are empty until its first task.
///
/// # Errors
/// If the document can't be read.
pub fn find(view: &(impl View + ?Sized), name: &str) -> Result<ScheduleOutcomes, StoreError> {
    Ok(document::read(view, SCHEDULE_OUTCOMES, name)?.unwrap_or_default())
}

/// Returns how a task ended, or else its current status.
///
/// # Errors
/// If the task can't be read.
pub fn summary(
    view: &(impl View + ?Sized),
    task: &ScheduledTask,
) -> Result<TaskSummary, StoreError> {
    if let Some(end) = &task.end {
        return Ok(end.clone());
    }
    let live = view.live(Uuid::from_slice(&task.uuid).unwrap_or_default())?;
    Ok(live.map(|live| summarize(&live, false)).unwrap_or_default())
}

fn summarize(task: &Task, is_archived: bool) -> TaskSummary {
    let error = &task.extras.last_error;
    TaskSummary {
        status: task.status(is_archived).name().into(),
        run_time_ns: task.last_run_time_ns(),
        error: error[..error.floor_char_boundary(MAX_ERROR_BYTES)].into(),
    }
}

/// Links the task that the last change submits or replaces to a schedule, and lists it as the newest.
pub(super) fn track(
    view: &impl View,
    (name, generation): (&str, u64),
    time_ns: i64,
    is_manual: bool,
    changes: &mut Vec<Change>,
) -> Result<(), StoreError> {
    let last = changes.last_mut();
    let last = last.filter(|_| view.has(version::SCHEDULE_OUTCOMES));
    let Some(Change::Submit(task) | Change::Replace { after: task, .. }) = last else {
        return Ok(());
    };
    let mut outcomes = find(view, name)?;
    if outcomes.recent.is_empty() {
        outcomes.id = generation;
    }
    let link = Some(Box::new((name.into(), outcomes.id)));
    *task = Arc::new(Task {
        extras: task.extras.with(|extras| extras.schedule = link),
        ..Task::clone(task)
    });
    let newest = ScheduledTask {
        uuid: Bytes::copy_from_slice(task.uuid.as_bytes()),
        time_ns,
        is_manual,
        end: None,
    };
    outcomes.recent.retain(|older| older.uuid != newest.uuid);
    outcomes.recent.insert(0, newest);
    outcomes.recent.truncate(MAX_RECENT);
    changes.push(document::write(view, SCHEDULE_OUTCOMES, name, &outcomes));
    Ok(())
}

/// Returns the change that deletes a schedule's outcomes, if it has any.
pub(super) fn delete(view: &impl View, name: &str) -> Option<Change> {
    view.documents().get(SCHEDULE_OUTCOMES, name)?;
    Some(document::replace(view, SCHEDULE_OUTCOMES, name, None))
}

/// Returns the update of the outcomes, if a change ends, fails or requeues a schedule's task.
pub(super) fn updated_by(view: &impl View, change: &Change) -> Result<Option<Change>, StoreError> {
    let (before, after, is_archived) = match (change, change.live_rows()) {
        (Change::Complete { before, after, .. } | Change::Cancel { before, after }, _) => {
            (before, after, true)
        }
        (_, (Some(before), Some(after))) => (before, after, false),
        _ => return Ok(None),
    };
    let Some((name, id)) = before.extras.schedule.as_deref() else {
        return Ok(None);
    };
    // Negative if a durable workflow has recovered, by finishing the step that failed.
    let failed_attempts = match before.is_in_flight() && !is_archived {
        true => after.extras.failures - before.extras.failures,
        false => 0,
    };
    // Purging a dead task must not hide its failure.
    let is_purge = before.is_dead() && matches!(change, Change::Cancel { .. });
    if is_purge || (!is_archived && failed_attempts == 0 && before.is_dead() == after.is_dead()) {
        return Ok(None);
    }
    let mut outcomes = find(view, name)?;
    if outcomes.recent.is_empty() || outcomes.id != *id {
        return Ok(None);
    }
    outcomes.failed_attempts = outcomes
        .failed_attempts
        .saturating_add(failed_attempts)
        .max(0);
    let mut end = (is_archived || after.is_dead()).then(|| summarize(after, is_archived));
    match &mut end {
        Some(end) if matches!(change, Change::Complete { .. }) => {
            end.error.clear();
            outcomes.last_success_ns = view.header().now.wall_ns;
            (outcomes.failures, outcomes.failed_attempts) = (0, 0);
        }
        Some(end) if end.status == DEAD || end.status == EXPIRED => outcomes.failures += 1,
        _ => {}
    }
    let mut recent = outcomes.recent.iter_mut();
    if let Some(listed) = recent.find(|task| task.uuid == after.uuid.as_bytes()[..]) {
        listed.end = end;
    }
    let update = document::write(view, SCHEDULE_OUTCOMES, name.clone(), &outcomes);
    Ok(Some(update))
}
