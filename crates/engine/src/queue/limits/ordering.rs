//! A task holds its ordering key from its first claim until it is archived, except while it waits in a stage that
//! releases the key.
//!
//! When its first attempt ends, the task moves to the key's holder lane, which blocks the key in every state, and in
//! which claims find it behind any number of tasks with a higher priority. Its own position in the claim order doesn't
//! change, so it gains nothing over other keys.
//!
//! A task that has released its key takes it again only if the key is free and the task is not dead, or else with its
//! next claim. So a key gets several holders only when regrouping merges keys. They then take turns, since only a
//! running or delayed holder blocks another one.

use std::collections::VecDeque;
use std::sync::Arc;

use uuid::Uuid;

use crate::store::controls::UsageScope;
use crate::store::rows::{Task, TaskCondition, group_key};
use crate::store::{Change, StoreError, View, ViewMut};
use crate::version;

/// A task that may have to enter or leave its holder lane.
pub(crate) struct LaneMove {
    uuid: Uuid,
    /// Whether the task had its key before the change.
    held: bool,
}

/// The move that a change makes necessary.
pub(crate) fn move_after(view: &impl View, change: &Change) -> Option<LaneMove> {
    let (Some(before), Some(after)) = change.live_rows() else {
        return None;
    };
    if !after.extras.is_in_order || after.is_in_flight() || !view.has(version::HELD_ORDERING_KEYS) {
        return None;
    }

    let uuid = after.uuid;
    let held = before.is_in_flight() || before.waits_for_retry() || before.is_in_holder_lane();
    if !view.has(version::KEYS_UNTIL_FINISHED) {
        let held = held
            && !after.is_dead()
            && *before.waited_in(view.header().version) == after.current_state;
        return changes_lane_within_stage(after, held).then_some(LaneMove { uuid, held });
    }
    let held = held || (!before.extras.is_in_order && after.waits_for_retry());
    may_change(view, after, held).then_some(LaneMove { uuid, held })
}

/// Whether a task keeps its key when it moves to this stage.
pub(crate) fn keeps_key(view: &(impl View + ?Sized), queue: &str, stage: &str) -> bool {
    let stage = view.controls().stage(queue, stage);
    view.has(version::KEYS_UNTIL_FINISHED) && !stage.is_some_and(|stage| stage.releases_key)
}

/// Whether a change of `releases_key` affects a task although its group stays the same.
pub(super) fn is_outdated(view: &impl View, task: &Task) -> bool {
    task.extras.is_in_order
        && !task.is_in_flight()
        && view.has(version::KEYS_UNTIL_FINISHED)
        && may_change(view, task, false)
}

/// Moves the tasks, unless later changes have made that unnecessary. The moves cause no cascading changes.
pub(crate) fn record_all(
    store: &mut impl ViewMut,
    moves: &mut VecDeque<LaneMove>,
) -> Result<(), StoreError> {
    if moves.len() > 1 && store.has(version::KEYS_UNTIL_FINISHED) {
        // A key appears to be free until its holder is in the lane.
        moves.make_contiguous().sort_by_key(|it| !it.held);
    }
    while let Some(LaneMove { uuid, held }) = moves.pop_front() {
        let Some(before) = store.live(uuid)? else {
            continue;
        };
        if let Some(after) = to_moved(&*store, &before, held) {
            let after = Arc::new(after);
            store.record(Change::Replace { before, after })?;
        }
    }
    Ok(())
}

fn to_moved(view: &impl View, task: &Task, held: bool) -> Option<Task> {
    if !view.has(version::KEYS_UNTIL_FINISHED) {
        return changes_lane_within_stage(task, held).then(|| with_key(task, held, false));
    }
    if !task.extras.is_in_order || task.is_in_flight() || !may_change(view, task, held) {
        return None;
    }
    // Otherwise, the timing of its death would decide whether a task that others may overtake stops its key.
    let takes_free_key = || !task.is_dead() && is_key_free(view, task);
    let holds = may_hold(view, task) && (held || takes_free_key());
    (holds || !task.extras.has_released_key).then(|| with_key(task, holds, !holds))
}

/// Before version 11, a move or a death released the key, and a delayed task entered the lane only when it was due.
fn changes_lane_within_stage(task: &Task, holds: bool) -> bool {
    match holds {
        true => !task.is_in_holder_lane() && task.condition() == TaskCondition::Claimable,
        false => task.is_in_holder_lane(),
    }
}

/// Whether a task that is not in flight may have to take or release its key.
fn may_change(view: &impl View, task: &Task, held: bool) -> bool {
    if task.is_in_holder_lane() {
        !may_hold(view, task)
    } else if task.extras.has_released_key {
        may_hold(view, task)
    } else {
        held || task.waits_for_retry()
    }
}

/// A task that is blocked by other tasks holds no key, because they may need it.
fn may_hold(view: &impl View, task: &Task) -> bool {
    keeps_key(view, &task.queue, &task.current_state)
        && !matches!(
            task.condition(),
            TaskCondition::HeldBack | TaskCondition::Behind
        )
}

fn is_key_free(view: &impl View, task: &Task) -> bool {
    let control = view.controls().get(&task.queue);
    let depth = control.map_or(0, |control| control.settings.order_by.len());
    let key = group_key::prefix(&task.extras.group, depth).unwrap_or_default();
    let scope = UsageScope::Order(task.queue.clone());
    let usage = view.ledger().usage().get(&scope, key);
    usage.in_flight + usage.holders + usage.retries == u64::from(task.waits_for_retry())
}

fn with_key(task: &Task, holds: bool, has_released_key: bool) -> Task {
    let key = group_key::without_side_lane(&task.extras.group);
    let group = match holds {
        true => group_key::holder_lane(key),
        false => key.into(),
    };
    Task {
        extras: task.extras.with(|extras| {
            extras.group = group;
            extras.has_released_key = has_released_key;
        }),
        ..task.clone()
    }
}
