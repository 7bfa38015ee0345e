//! Looks up tasks by uuid, or by the target of an update, complete, cancel, extend or fail command.

mod related_tasks;

use std::slice;
use std::sync::Arc;

use uuid::Uuid;

use super::filter::matches_name;
use super::queue_scope;
use super::step::parse_uuid;
use crate::proto::durable::Target;
use crate::queue::{Outcome, Rejection, TaskRow};
use crate::store::rows::{Name, Task};
use crate::store::rows::{Transition, TransitionKind};
use crate::store::{StoreError, View};
use crate::version;
pub(crate) use related_tasks::{ancestors, find_by_key};

/// Returns the live or archived task with the given uuid.
///
/// # Errors
/// If the view can't be read.
pub fn find_by_uuid(
    view: &(impl View + ?Sized),
    uuid: Uuid,
) -> Result<Option<TaskRow>, StoreError> {
    match view.live(uuid)? {
        Some(task) => Ok(Some(TaskRow::Live(task))),
        None => Ok(view.archived(uuid)?.map(TaskRow::Archived)),
    }
}

/// Loads the live task that an index entry refers to.
///
/// # Errors
/// If the task doesn't exist, which means that the index is corrupt.
pub(crate) fn load_indexed(
    view: &(impl View + ?Sized),
    index: &str,
    uuid: Uuid,
) -> Result<Arc<Task>, StoreError> {
    let missing = || StoreError::corrupt(index, format!("task {uuid} is not a live task"));
    view.live(uuid)?.ok_or_else(missing)
}

/// Looks up an in-flight task in the same way as a lease extension does.
///
/// # Errors
/// If the view can't be read.
pub fn find_in_flight(
    view: &(impl View + ?Sized),
    target: Option<&Target>,
) -> Result<Outcome, StoreError> {
    Ok(match find_target(view, target)? {
        Lookup::Live(task) if task.is_in_flight() => Outcome::Task(Some(TaskRow::Live(task))),
        Lookup::Live(_) | Lookup::Nothing => Outcome::Task(None),
        Lookup::Refused(refusal) => Outcome::Refused(refusal),
    })
}

/// The result of looking up a target.
pub(crate) enum Lookup {
    /// The live task that the command applies to.
    Live(Arc<Task>),
    /// The task is finished or unknown, or has left the working state that the command names.
    Nothing,
    /// The command must be rejected.
    Refused(Rejection),
}

/// Returns the target and its parsed uuid.
pub(crate) fn parse_target(target: Option<&Target>) -> Result<(&Target, Uuid), Rejection> {
    let target = target.ok_or(Rejection::Malformed {
        reason: "it specifies no task",
    })?;
    Ok((target, parse_uuid(&target.uuid)?))
}

/// Looks up a target. The attempt is checked before the state, so that a worker whose lease was lost gets a
/// stale-attempt error regardless of the task's current state.
pub(crate) fn find_target(
    view: &(impl View + ?Sized),
    target: Option<&Target>,
) -> Result<Lookup, StoreError> {
    let (target, uuid) = match parse_target(target) {
        Ok(read) => read,
        Err(refusal) => return Ok(Lookup::Refused(refusal)),
    };
    let Some(task) = view.live(uuid)? else {
        return Ok(Lookup::Nothing);
    };
    if !is_authorized(view, target, &task) {
        return Ok(Lookup::Nothing);
    }
    if !matches_name(&target.queue, &task.queue) {
        return Ok(mismatch(view, &task));
    }
    if target.attempt > 0 && target.attempt != task.attempt {
        return Ok(Lookup::Refused(Rejection::StaleAttempt {
            uuid,
            attempt: task.attempt,
            worker: task.worker.clone(),
        }));
    }
    if matches_name(&target.current_state, &task.current_state) {
        return Ok(Lookup::Live(task));
    }
    // This is how a worker without an attempt meets its expired lease, and how a repeated failure arrives.
    let working_state = task.last_working_state();
    Ok(
        match working_state.is_some_and(|it| **it == *target.current_state) {
            true => Lookup::Nothing,
            false => mismatch(view, &task),
        },
    )
}

fn mismatch(view: &(impl View + ?Sized), task: &Task) -> Lookup {
    if !view.has(version::MISMATCH_ERRORS) {
        return Lookup::Nothing;
    }
    Lookup::Refused(Rejection::Mismatch {
        uuid: task.uuid,
        queue: task.queue.clone(),
        state: task.current_state.clone(),
    })
}

/// Like [`find_target`], but rejects an attempt that has suspended the task: its handler has not finished.
pub(crate) fn find_unsuspended(
    view: &(impl View + ?Sized),
    target: Option<&Target>,
) -> Result<Lookup, StoreError> {
    let has_attempt = target.is_some_and(|target| target.attempt > 0);
    Ok(match find_target(view, target)? {
        Lookup::Live(task) if has_attempt && task.last_attempt_suspended() => {
            Lookup::Refused(Rejection::lease_ended(&task))
        }
        found => found,
    })
}

pub(crate) fn is_authorized(view: &(impl View + ?Sized), target: &Target, task: &Task) -> bool {
    queue_scope::is_authorized(view, slice::from_ref(&target.checked_queue), &task.queue)
}

/// Returns the target and its parsed uuid, if it specifies both a task and an attempt.
fn parse_with_attempt(target: Option<&Target>) -> Option<(&Target, Uuid)> {
    let named = parse_target(target).ok()?;
    (named.0.attempt > 0).then_some(named)
}

/// Returns the archived task if the target's attempt already ended it in `state`, which means that the command is a
/// retry.
pub(crate) fn find_already_ended(
    view: &impl View,
    target: Option<&Target>,
    state: &Name,
) -> Result<Option<Arc<Task>>, StoreError> {
    let Some((target, uuid)) = parse_with_attempt(target) else {
        return Ok(None);
    };
    let task = view.archived(uuid)?;
    let is_it = |task: &Arc<Task>| {
        let was_late = target.handler.is_some()
            && task
                .extras
                .lost_leases
                .is_some_and(|lost| lost.attempt == target.attempt);
        let has_ended =
            (task.attempt == target.attempt || was_late) && task.current_state == *state;
        has_ended && is_authorized(view, target, task)
    };
    Ok(task.filter(is_it))
}

/// Returns the task if the target's attempt was already reported as failed and the task has not been claimed since,
/// which means that the command is a retry. The task may be archived, if that failure canceled it as superseded.
pub(crate) fn find_already_failed(
    view: &impl View,
    target: Option<&Target>,
) -> Result<Option<TaskRow>, StoreError> {
    let Some((target, uuid)) = parse_with_attempt(target) else {
        return Ok(None);
    };
    let has_failed = |task: &Arc<Task>| {
        let transitions = task.history.newest_first();
        let of_attempt = |one: &&Transition| one.attempt == target.attempt;
        task.attempt == target.attempt
            && !task.is_in_flight()
            && is_authorized(view, target, task)
            && transitions
                .take_while(of_attempt)
                .any(|one| one.kind == TransitionKind::Failed)
    };
    if let Some(task) = view.live(uuid)?.filter(has_failed) {
        return Ok(Some(TaskRow::Live(task)));
    }
    if !view.has(version::SUPERSEDED_FAILURES) {
        return Ok(None);
    }
    let was_outdated = |task: &Arc<Task>| task.extras.follower.is_some() && has_failed(task);
    let ended = view.archived(uuid)?.filter(was_outdated);
    Ok(ended.map(TaskRow::Archived))
}

/// Returns the task if the target's attempt has already released it and it has not been claimed since, which means that
/// the command is a retry.
pub(crate) fn find_already_released(
    view: &impl View,
    target: Option<&Target>,
) -> Result<Option<TaskRow>, StoreError> {
    let Some((target, uuid)) = parse_with_attempt(target) else {
        return Ok(None);
    };
    Ok(find_by_uuid(view, uuid)?.filter(|task| {
        let transitions = task.history.newest_first();
        let mut of_attempt = transitions.take_while(|one| one.attempt == target.attempt);
        is_authorized(view, target, task)
            && of_attempt.any(|one| one.kind == TransitionKind::Released)
    }))
}
