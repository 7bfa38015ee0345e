//! Advances the virtual times of a fair queue's groups: by one step per claim or, under a shared quota, by cost.

use crate::proto::durable::Turn;
use crate::store::keyed_limits::Limit;
use crate::store::rows::{Task, VirtualClock, group_key};
use crate::store::virtual_time::shared_quota;
use crate::store::{Change, StoreError, View};

/// How far one claim advances the virtual time of a group with weight 1.
const STEP: u64 = 1_000_000;
/// Costs are scaled so that a limit's whole amount is about this many steps at most, which prevents overflow.
const STEPS_PER_AMOUNT: u64 = 1 << 16;
/// A task without a cost counts as this fraction of the amount. If it were free, its group could occupy all workers.
const FREE_TASKS_PER_AMOUNT: u64 = 1000;

/// How far a cost in a limit's unit advances a virtual time.
pub(super) fn step_for(limit: &Limit, cost: u64) -> u64 {
    let amount = limit.kept.amount;
    let cost = match cost {
        0 => amount.div_ceil(FREE_TASKS_PER_AMOUNT),
        cost => cost.min(amount),
    };
    STEP.saturating_mul(cost)
        .div_ceil((amount / STEPS_PER_AMOUNT).max(1))
}

/// The task's group and its weight, if its queue is fair.
fn weighted_group<'a>(view: &impl View, task: &'a Task) -> Option<(VirtualClock<'a>, u64)> {
    let control = view
        .controls()
        .get(&task.queue)
        .filter(|control| control.is_fair())?;
    let group = group_key::prefix(&task.extras.group, 1).unwrap_or_default();
    Some((
        VirtualClock::Group(&task.queue, group),
        control.weight(group),
    ))
}

/// Returns the changes that charge a claim to its group, and record when its queue was served.
pub(super) fn charge_claim(
    view: &impl View,
    task: &Task,
    served_ns: i64,
) -> Result<Vec<Change>, StoreError> {
    let Some((group, weight)) = weighted_group(view, task) else {
        return Ok(Vec::new());
    };
    let step = match shared_quota(view, &task.queue, task.limited_stage()) {
        Some(quota) => step_for(quota, quota.cost_of(task.costs())).div_ceil(weight),
        None => STEP / weight,
    };
    let queue = VirtualClock::Queue(&task.queue);
    let turn = queue.load(view)?.turn.max(group.load(view)?.turn);
    let mut changes = queue.save(
        view,
        Turn {
            turn,
            served_ns,
            offered_ns: 0,
        },
    )?;
    let turn = turn.saturating_add(step);
    changes.extend(group.save(
        view,
        Turn {
            turn,
            ..Turn::default()
        },
    )?);
    Ok(changes)
}

/// Returns the changes that replace a finished attempt's declared cost with its reported usage.
pub(super) fn charge_usage(
    view: &impl View,
    task: &Task,
    used: impl Fn(&str) -> Option<u64>,
) -> Result<Vec<Change>, StoreError> {
    let (Some((group, weight)), Some(quota)) = (
        weighted_group(view, task),
        shared_quota(view, &task.queue, task.limited_stage()),
    ) else {
        return Ok(Vec::new());
    };
    let declared = quota.cost_of(task.costs());
    let Some(used) = used(&quota.kept.unit).filter(|used| *used != declared) else {
        return Ok(Vec::new());
    };
    let [used, declared] = [used, declared].map(|cost| step_for(quota, cost).div_ceil(weight));
    let mut time = group.load(view)?;
    time.turn = time.turn.saturating_add(used).saturating_sub(declared);
    group.save(view, time)
}
