//! Shares a queue's limits between its stages, in the order of their tasks.
//!
//! A worker's next claim usually follows the end of its task in the same log entry, so it would always take the capacity
//! that this frees. A claim therefore names its rivals, the other states that have waiting claims, and leaves them the
//! capacity that their earlier tasks need. The leader then wakes those claims. A state that is paused or has no
//! workers is never a rival.

use super::queue_limits;
use crate::now::Now;
use crate::proto::durable::Claim;
use crate::store::rows::{Task, group_key};
use crate::store::{StoreError, View, limit_capacity};

/// The rivals that a claim names for one of its queues.
pub(crate) fn rivals_in<'a>(claim: &'a Claim, queue: &str) -> &'a [String] {
    let rivals = claim.rivals.iter().find(|rivals| rivals.queue == queue);
    rivals.map_or(&[], |rivals| &rivals.states)
}

/// Whether claiming this task could take the capacity that an earlier task in one of these states needs.
///
/// # Errors
/// If the view can't be read.
pub fn must_yield(
    view: &(impl View + ?Sized),
    now: Now,
    task: &Task,
    states: &[String],
) -> Result<bool, StoreError> {
    let mut earlier = 0;
    for state in states
        .iter()
        .filter(|state| ***state != *task.current_state)
        .filter(|state| !view.controls().is_state_paused(&task.queue, state))
    {
        let first = view.first_ready(&task.queue, state)?;
        if let Some(first) = first.filter(|first| first.claim_order() < task.claim_order())
            && !awaits_other_limit(view, now, task, &first)?
        {
            // Counting only those that come earlier would take a scan.
            let own = stage_capacity(view, now, &first)?;
            earlier += view.claimable(&task.queue, state).min(own);
            if own > 0 && shared_capacity(view, now, task, &first)? <= earlier {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// For how many claims like this one the stage's own limits without a key have capacity.
fn stage_capacity(view: &(impl View + ?Sized), now: Now, task: &Task) -> Result<u64, StoreError> {
    let now_ns = now.at_least(view.header().now).steady_ns;
    let lane = (&task.queue, &*task.current_state);
    Ok(limit_capacity::of_stage(view, lane, "", task.costs(), now_ns)?.tasks)
}

/// Whether the rival waits for a limit of the queue that this task doesn't use, such as a spent quota, so that yielding gains nothing.
fn awaits_other_limit(
    view: &(impl View + ?Sized),
    now: Now,
    task: &Task,
    rival: &Task,
) -> Result<bool, StoreError> {
    let now_ns = now.at_least(view.header().now).steady_ns;
    for limit in view.controls().limits().for_stage(&task.queue, "") {
        if limit.depth() == 0
            && limit.is_enforced()
            && limit.cost_of(task.costs()) == 0
            && !limit_capacity::of_limit(view, limit, "", rival.costs(), now_ns)?.is_available()
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// For how many more claims like these two there is capacity, in the limits and keys that count both.
fn shared_capacity(
    view: &(impl View + ?Sized),
    now: Now,
    task: &Task,
    rival: &Task,
) -> Result<u64, StoreError> {
    let now_ns = now.at_least(view.header().now).steady_ns;
    let mut left = queue_limits::claims_left(view, &task.queue, now);
    for depth in 0.. {
        let key = group_key::prefix(&task.extras.group, depth);
        let Some(key) = key.filter(|_| key == group_key::prefix(&rival.extras.group, depth)) else {
            break;
        };
        let capacity = |task: &Task| {
            let lane = (&task.queue, &*task.current_state);
            limit_capacity::shared_at_key(view, lane, key, task.costs(), now_ns).map(|it| it.tasks)
        };
        // A task that costs nothing takes nothing from its rival.
        match capacity(task)? {
            u64::MAX => {}
            own => left = left.min(own).min(capacity(rival)?),
        }
    }
    Ok(left)
}
