//! Finds the first tasks in a queue's lanes. Their age indicates the queue's health.

use std::sync::Arc;

use crate::queue::base::interned_names;
use crate::queue::base::payloads::PayloadBudget;
use crate::store::rows::{ClaimOrder, Task};
use crate::store::{StoreError, View};

/// The maximum number of priorities that are scanned to determine a queue's waiting time, in addition to the highest of
/// each state.
pub(super) const MAX_PRIORITIES: usize = 10;

/// Visits the first task of each priority in a lane, highest priority first. Tasks of equal priority are in submission
/// order.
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
            submit_time_ns: i64::MAX,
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
    if view.has_many_groups(queue, state) {
        for_each_priority_head(
            |after| view.next_group_head(queue, state, after),
            looks,
            see,
        )?;
        return Ok(false);
    }
    for_each_priority_head(|after| view.next_waiting(queue, state, after), looks, see)
}

/// Returns when a queue's oldest task started waiting, in nanoseconds since 1970, or `None` if no task is claimable.
/// Dead tasks are ignored. Only the first task of each priority is considered, from the time when it became claimable,
/// so a task whose delay has just ended is not late.
///
/// # Errors
/// If the view can't be read.
pub fn waiting_since_ns(
    view: &(impl View + ?Sized),
    queue: &str,
) -> Result<Option<i64>, StoreError> {
    let Some(counts) = view.counts().queue(queue) else {
        return Ok(None);
    };
    let (mut since_ns, mut looks) = (None, MAX_PRIORITIES);
    let states = counts.states.iter().map(|(state, _)| state);
    for state in states.filter(|state| **state != interned_names::dead()) {
        for_each_waiting_head(view, (queue, state), &mut looks, |task| {
            let waits_ns = task.waiting_since_ns();
            since_ns = Some(since_ns.map_or(waits_ns, |earliest: i64| earliest.min(waits_ns)));
        })?;
    }
    Ok(since_ns)
}
