//! Erases the errors of live and archived tasks, and their copies in steps, schedules and pauses, because they can
//! contain secrets.

use std::sync::Arc;

use uuid::Uuid;

use crate::proto::durable::{EraseErrors, TaskPlace};
use crate::queue::base::document;
use crate::queue::steps::erasure;
use crate::queue::{Outcome, schedule, schedule_outcomes};
use crate::store::reserved::{SCHEDULE_OUTCOMES, SCHEDULES};
use crate::store::rows::{BucketKey, Extras, LEASE_EXPIRED, Name, TIME_LIMIT_EXCEEDED, Task};
use crate::store::{Change, StoreError, View, ViewMut, limit_capacity};

/// Replaces an error. Changing it requires a new cluster version.
pub const ERASED: &str = "erased by an operator";
/// The metadata key with the error of a task that died in another system.
pub const IMPORTED_ERROR_KEY: &str = "imported_error";

/// Records each task's changes before it plans the next, because tasks share buckets, schedules and limits.
pub(crate) fn apply(store: &mut impl ViewMut, erase: &EraseErrors) -> Result<Outcome, StoreError> {
    let mut tasks = 0;
    for place in &erase.tasks {
        let changes = plan(&*store, &erase.queue, place)?;
        tasks += u64::from(!changes.is_empty());
        changes.into_iter().try_for_each(|it| store.record(it))?;
    }
    if erase.includes_schedules {
        let changes = erase_schedules(&*store, &erase.queue)?;
        changes.into_iter().try_for_each(|it| store.record(it))?;
    }
    if erase.is_last {
        store.record(Change::ForgetCauses)?;
    }
    Ok(Outcome::Erased { tasks })
}

/// Whether an erasure would change the task or its steps.
///
/// # Errors
/// If the view can't be read.
pub fn has_errors(view: &dyn View, task: &Task, is_archived: bool) -> Result<bool, StoreError> {
    Ok(to_erased(view, task, is_archived)?.is_some())
}

fn plan(view: &impl View, queue: &str, place: &TaskPlace) -> Result<Vec<Change>, StoreError> {
    let (uuid, is_archived) = (Uuid::from_slice(&place.uuid), place.bucket != 0);
    let found = match uuid {
        Ok(uuid) if is_archived => view.archived(uuid)?,
        Ok(uuid) => view.live(uuid)?,
        Err(_) => None,
    };
    let Some(before) = found.filter(|task| *task.queue == *queue) else {
        return Ok(Vec::new());
    };
    let Some((after, mut changes)) = to_erased(view, &before, is_archived)? else {
        return Ok(Vec::new());
    };
    changes.extend(erase_pauses(view, &before)?);
    if let Some((name, _)) = before.extras.schedule.as_deref() {
        changes.extend(erase_outcomes(view, name, Some(before.uuid))?);
    }
    let row = match is_archived {
        true => amend_archived(view, place.bucket, before, after)?,
        false => Some(Change::Amend { before, after }),
    };
    Ok(row.map_or_default(|row| changes.into_iter().chain([row]).collect()))
}

/// A task's new row, and the changes to its steps.
type Erased = (Arc<Task>, Vec<Change>);

/// Returns `None` if the task has nothing to erase.
fn to_erased(
    view: &(impl View + ?Sized),
    task: &Task,
    is_archived: bool,
) -> Result<Option<Erased>, StoreError> {
    let (changes, step_bytes) = erasure::erase_errors(view, task, is_archived, ERASED)?;
    let extras = task.extras.with(|extras| {
        erase_fields(extras);
        if let Some(steps) = &mut extras.steps {
            steps.bytes = steps.bytes.saturating_sub(step_bytes);
        }
    });
    Ok((extras != task.extras || !changes.is_empty()).then(|| {
        let after = Task {
            extras,
            ..task.clone()
        };
        (Arc::new(after), changes)
    }))
}

fn erase_fields(extras: &mut Extras) {
    let earlier = extras.errors.iter_mut().map(|(_, error)| error);
    for error in earlier.chain([&mut extras.last_error]) {
        *error = replacement(error).into();
    }
    extras.error_details = None;
    if let Some(error) = extras.metadata.get_mut(IMPORTED_ERROR_KEY) {
        ERASED.clone_into(error);
    }
}

/// The start of the server's own errors remains, because rules and workers recognize it.
fn replacement(error: &str) -> &'static str {
    let mut own = [LEASE_EXPIRED, TIME_LIMIT_EXCEEDED].into_iter();
    match own.find(|own| error.starts_with(own)) {
        Some(own) => own,
        None if error.is_empty() => "",
        None => ERASED,
    }
}

/// Returns `None` if the task is not in that bucket.
fn amend_archived(
    view: &impl View,
    index: u64,
    before: Arc<Task>,
    after: Arc<Task>,
) -> Result<Option<Change>, StoreError> {
    let previous = BucketKey {
        queue: before.queue.clone(),
        index: index - 1,
    };
    let found = view.next_bucket(Some(&previous))?;
    let found = found.filter(|(_, bucket)| bucket.uuids.contains(&before.uuid));
    Ok(found.map(|(key, mut bucket)| {
        let difference = after.hash().wrapping_sub(before.hash());
        bucket.hash_sum = bucket.hash_sum.wrapping_add(difference);
        Change::AmendArchived {
            key,
            bucket,
            before,
            after,
        }
    }))
}

/// A failure that pauses a limit leaves its message as the reason.
fn erase_pauses(view: &impl View, task: &Task) -> Result<Vec<Change>, StoreError> {
    let mut changes = Vec::new();
    let errors = task.extras.errors.iter().map(|(_, error)| error);
    // The failure may have happened in an earlier stage.
    for limit in view.controls().limits().for_queue(&task.queue) {
        let Some(key) = limit.key_of(&task.extras.group) else {
            continue;
        };
        let mut state = limit_capacity::load_key_state(view, limit, key)?;
        if let Some(pause) = &mut state.pause
            && errors
                .clone()
                .any(|it| !it.is_empty() && pause.reason.starts_with(&**it))
        {
            ERASED.clone_into(&mut pause.reason);
            changes.extend(limit_capacity::save_key_state(view, limit, key, &state)?);
        }
    }
    Ok(changes)
}

fn erase_schedules(view: &impl View, queue: &str) -> Result<Vec<Change>, StoreError> {
    let mut changes = Vec::new();
    for (name, value) in view.documents().of_kind(SCHEDULES) {
        let task = schedule::decode(value)?.task;
        if task.is_some_and(|task| task.queue == queue) {
            changes.extend(erase_outcomes(view, name, None)?);
        }
    }
    Ok(changes)
}

/// Erases the errors of all of a schedule's listed tasks, or `only` of one.
fn erase_outcomes(
    view: &impl View,
    name: &Name,
    only: Option<Uuid>,
) -> Result<Option<Change>, StoreError> {
    let before = schedule_outcomes::find(view, name)?;
    let mut after = before.clone();
    let tasks = after.recent.iter_mut();
    let tasks = tasks.filter(|task| only.is_none_or(|uuid| task.uuid == uuid.as_bytes()[..]));
    for end in tasks.filter_map(|task| task.end.as_mut()) {
        end.error = replacement(&end.error).to_owned();
    }
    Ok((after != before).then(|| document::write(view, SCHEDULE_OUTCOMES, name.clone(), &after)))
}
