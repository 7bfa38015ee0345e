//! Finds the first tasks in a queue's lanes. Their age indicates the queue's health.

use std::cmp::Reverse;
use std::sync::Arc;

use crate::queue::base::payloads::PayloadBudget;
use crate::store::counts::QueueCounts;
use crate::store::rows::{ClaimOrder, DEAD, LaneCount, Name, Task, is_custom_state};
use crate::store::{StoreError, View};

/// The maximum number of priorities that are scanned to determine a queue's waiting time, in addition to the highest of
/// each state.
pub(super) const MAX_PRIORITIES: usize = 10;

/// The statistics of a queue with more states than this are coarse. States are free text, so a queue can have one for
/// each task.
pub const MAX_STATES: usize = 1000;
/// About how many states of such a queue are examined.
pub(super) const SAMPLED_STATES: usize = 100;

/// The states that a read examines under the lock. Beyond [`MAX_STATES`], these are the default states and the first
/// others by name.
pub fn examined_states(counts: &QueueCounts) -> impl Iterator<Item = (&Name, &LaneCount)> {
    let is_coarse = has_unexamined_states(counts);
    let defaults = ["submitted", "submitted-working", DEAD].into_iter();
    let defaults = defaults.filter_map(move |state| counts.states.get(state).filter(|_| is_coarse));
    let others = counts.states.iter();
    let others = others.filter(move |(state, _)| !is_coarse || is_custom_state(state));
    defaults.chain(others.take(if is_coarse {
        SAMPLED_STATES
    } else {
        MAX_STATES
    }))
}

/// Like [`examined_states`], but prefers the states with the most waiting tasks. This compares all states, so call it on
/// a copy of the counts, without the lock.
pub(super) fn largest_states(counts: &QueueCounts) -> Vec<&Name> {
    let mut states: Vec<_> = counts.states.iter().collect();
    if states.len() > MAX_STATES {
        states.select_nth_unstable_by_key(SAMPLED_STATES, |(state, count)| {
            (is_custom_state(state), Reverse(count.claimable()), *state)
        });
        states.truncate(SAMPLED_STATES);
        states.sort_unstable_by_key(|(state, _)| *state);
    }
    states.into_iter().map(|(state, _)| state).collect()
}

/// Whether [`examined_states`] omits some of a queue's states.
pub fn has_unexamined_states(counts: &QueueCounts) -> bool {
    counts.states.iter().nth(MAX_STATES).is_some()
}

/// Visits the first task of each priority in a lane, highest priority first.
///
/// `next` returns the lane's first task, or the next task after a position. Each task after the first decrements
/// `looks`. Returns false if a further priority found `looks` at 0, or the payloads are too large.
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
        if budget.is_spent() {
            return Ok(false);
        }
        let last = ClaimOrder {
            queued_ns: i64::MAX,
            seq: u64::MAX,
            ..task.claim_order()
        };
        found = next(Some(last))?;
        if found.is_some() {
            let Some(left) = looks.checked_sub(1) else {
                return Ok(false);
            };
            *looks = left;
        }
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
