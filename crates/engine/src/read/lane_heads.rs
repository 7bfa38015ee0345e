//! Finds the first tasks in a queue's lanes. Their age indicates the queue's health.

use std::sync::Arc;

use crate::queue::base::payloads::PayloadBudget;
use crate::store::counts::QueueCounts;
use crate::store::rows::{ClaimOrder, LaneCount, Name, Task};
use crate::store::{StoreError, View};

/// The maximum number of priorities that are scanned to determine a queue's waiting time, in addition to the highest of
/// each state.
pub(super) const MAX_PRIORITIES: usize = 10;

/// The maximum number of a queue's states that its statistics examine. States are free text, so a queue can have one
/// for each task.
pub const MAX_STATES: usize = 1000;

/// The states that a queue's statistics examine: the first [`MAX_STATES`] by name.
pub fn examined_states(counts: &QueueCounts) -> impl Iterator<Item = (&Name, &LaneCount)> {
    counts.states.iter().take(MAX_STATES)
}

/// Whether [`examined_states`] omits some of a queue's states.
pub fn has_unexamined_states(counts: &QueueCounts) -> bool {
    counts.states.iter().nth(MAX_STATES).is_some()
}

/// Visits the first task of each priority in a lane, highest priority first.
///
/// `next` returns the lane's first task, or the next task after a position. Each task after the first decrements
/// `looks`. Returns false if the search stopped because `looks` reached 0, or the payloads are too large.
pub(super) fn for_each_priority_head(
    next: impl Fn(Option<ClaimOrder>) -> Result<Option<Arc<Task>>, StoreError>,
    looks: &mut usize,
    mut see: impl FnMut(&Task),
) -> Result<bool, StoreError> {
    let mut budget = PayloadBudget::for_read();
    let mut found = next(None)?;
    while let Some(task) = found {
        see(&task);
        budget.charge(&task);
        if *looks == 0 || budget.is_spent() {
            return Ok(false);
        }
        *looks -= 1;
        let last = ClaimOrder {
            queued_ns: i64::MAX,
            seq: u64::MAX,
            ..task.claim_order()
        };
        found = next(Some(last))?;
    }
    Ok(true)
}

/// Visits the first waiting task of each priority in a lane, regardless of limits. Returns false if `looks` ran out, or
/// if the lane has so many groups that only the first task of each was considered.
pub(super) fn for_each_waiting_head(
    view: &(impl View + ?Sized),
    (queue, state): (&str, &str),
    looks: &mut usize,
    see: impl FnMut(&Task),
) -> Result<bool, StoreError> {
    let is_complete = for_each_priority_head(waiting_tasks(view, queue, state), looks, see)?;
    Ok(is_complete && !view.has_many_groups(queue, state))
}

/// Finds a lane's next waiting task. In a lane with many groups, it finds only the first task of each.
pub(super) fn waiting_tasks<'a, V: View + ?Sized>(
    view: &'a V,
    queue: &'a str,
    state: &'a str,
) -> impl Fn(Option<ClaimOrder>) -> Result<Option<Arc<Task>>, StoreError> + 'a {
    let has_many_groups = view.has_many_groups(queue, state);
    move |after| match has_many_groups {
        true => view.next_group_head(queue, state, after),
        false => view.next_waiting(queue, state, after),
    }
}
