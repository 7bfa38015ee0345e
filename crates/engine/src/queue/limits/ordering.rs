//! A task that has been claimed holds its ordering key until it is finished, dead or moved to another state.
//!
//! While the task is in flight or delayed, the key's usage blocks all others. Once it is claimable again, it moves to
//! the key's holder lane, so that claims find it behind any number of tasks with a higher priority. Its own position
//! in the claim order doesn't change, so it gains nothing over other keys.

use std::sync::Arc;

use uuid::Uuid;

use crate::store::rows::{Task, TaskCondition, group_key};
use crate::store::{Change, StoreError, View, ViewMut};
use crate::version;

/// A task that must enter or leave its holder lane.
pub(crate) struct LaneMove {
    uuid: Uuid,
    enters: bool,
}

/// The move that a change makes necessary.
pub(crate) fn move_after(view: &impl View, change: &Change) -> Option<LaneMove> {
    let (Some(before), Some(after)) = change.live_rows() else {
        return None;
    };
    if !after.extras.is_in_order || after.is_in_flight() || !view.has(version::HELD_ORDERING_KEYS) {
        return None;
    }

    let held = before.is_in_flight() || before.waits_for_retry() || before.is_in_holder_lane();
    let holds =
        held && !after.is_dead() && *before.waited_in(view.header().version) == after.current_state;
    let lane_move = LaneMove {
        uuid: after.uuid,
        enters: holds,
    };
    lane_move.applies_to(after).then_some(lane_move)
}

impl LaneMove {
    fn applies_to(&self, task: &Task) -> bool {
        match self.enters {
            true => !task.is_in_holder_lane() && task.condition() == TaskCondition::Claimable,
            false => task.is_in_holder_lane(),
        }
    }

    /// Moves the task, unless a later change has made that unnecessary. The move causes no cascading changes.
    pub fn record(self, store: &mut impl ViewMut) -> Result<(), StoreError> {
        let Some(before) = store.live(self.uuid)?.filter(|task| self.applies_to(task)) else {
            return Ok(());
        };
        let key = group_key::without_side_lane(&before.extras.group);
        let group = match self.enters {
            true => group_key::holder_lane(key),
            false => key.into(),
        };
        let after = Arc::new(Task {
            extras: before.extras.with(|extras| extras.group = group),
            ..Task::clone(&before)
        });
        store.record(Change::Replace { before, after })
    }
}
