//! Due order: a task that becomes due joins its queue behind the tasks that already wait.
//!
//! By submit time, retries overtake all later tasks, and can starve them. Frameworks promise the order of their own
//! brokers, so their tasks always use this one. A task keeps its position if a worker only returns or loses it.

use std::sync::Arc;

use uuid::Uuid;

use crate::store::rows::{Delay, Task, TaskCondition, TransitionKind};
use crate::store::{Change, StoreError, View, ViewMut};
use crate::version;

/// The task that needs a new position after a change.
pub(crate) fn due_after(view: &impl View, change: &Change) -> Option<Uuid> {
    let (Some(before), Some(after)) = change.live_rows() else {
        return None;
    };
    let is_due = view.has(version::DUE_ORDER) && begins_wait(before, after);
    (is_due && position(view, after) != after.extras.queued_ns).then_some(after.uuid)
}

fn begins_wait(before: &Task, after: &Task) -> bool {
    if after.condition() != TaskCondition::Claimable {
        return false;
    }
    match before.condition() {
        TaskCondition::Claimable => before.current_state != after.current_state,
        TaskCondition::InFlight(_) => after.history.newest_first().next().is_some_and(|last| {
            !matches!(
                last.kind,
                TransitionKind::Released | TransitionKind::TimedOut
            )
        }),
        TaskCondition::Delayed(Delay::Declined | Delay::Suspected | Delay::EarlierHandler) => false,
        TaskCondition::Delayed(Delay::Scheduled | Delay::Backoff | Delay::Suspended)
        | TaskCondition::HeldBack
        | TaskCondition::Behind
        | TaskCondition::Dead { .. } => true,
    }
}

/// The task's `queued_ns` for the wait that has just begun.
fn position(view: &impl View, task: &Task) -> i64 {
    let extras = &task.extras;
    let is_frameworks = extras.requested_retries > 0 || extras.framework_id().is_some();
    let control = view.controls().get(&task.queue);
    let has_due_order = is_frameworks || control.is_some_and(|it| it.settings.has_due_order);
    match has_due_order && !extras.is_in_order {
        true => task.waiting_since_ns(),
        false => 0,
    }
}

/// Moves a task, unless a later change has ended its wait. The move causes no cascading changes.
pub(crate) fn record(store: &mut impl ViewMut, uuid: Uuid) -> Result<(), StoreError> {
    let is_waiting = |task: &Arc<Task>| task.condition() == TaskCondition::Claimable;
    let Some(before) = store.live(uuid)?.filter(is_waiting) else {
        return Ok(());
    };
    let queued_ns = position(store, &before);
    let after = Arc::new(Task {
        extras: before.extras.with(|extras| extras.queued_ns = queued_ns),
        ..Task::clone(&before)
    });
    store.record(Change::Replace { before, after })
}
