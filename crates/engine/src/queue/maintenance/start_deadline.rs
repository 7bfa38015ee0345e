//! Start deadlines: a task that no worker has started in time is automatically archived as `expired`.
//!
//! This happens in the first log entry whose clock has reached the deadline, before the entry's commands, so a claim
//! never returns such a task.

use std::collections::BTreeSet;
use std::sync::Arc;

use uuid::Uuid;

use crate::now::Now;
use crate::queue::base::payloads::PayloadBudget;
use crate::queue::base::{interned_names, lookup, step};
use crate::queue::rules::archive::to_archived;
use crate::store::rows::{Task, Timer, TransitionKind};
use crate::store::{Change, StoreError, View};
use crate::version;

/// Returns the changes that expire up to `limit` tasks, in one queue or in all, earliest deadline first, and whether
/// more are due. Costs nothing if no task has a start deadline.
pub(crate) fn expire_due(
    view: &impl View,
    queue: Option<&str>,
    now: Now,
    limit: usize,
    budget: &mut PayloadBudget,
) -> Result<(Vec<Change>, bool), StoreError> {
    let mut changes = Vec::new();
    let (tasks, more) = due_tasks(view, queue, now, limit)?;
    for uuid in tasks {
        if budget.is_spent() {
            return Ok((changes, true));
        }
        let before = lookup::load_indexed(view, "timers", uuid)?;
        budget.charge(&before);
        changes.push(match postpone_if_delayed(view, now, &before) {
            Some(after) => Change::Replace {
                before,
                after: Arc::new(after),
            },
            None => expire(view, now, before),
        });
    }
    Ok((changes, more))
}

/// Up to `limit` tasks whose deadline has passed by either clock, and whether there are more.
fn due_tasks(
    view: &impl View,
    queue: Option<&str>,
    now: Now,
    limit: usize,
) -> Result<(Vec<Uuid>, bool), StoreError> {
    let due = |timer: Timer| step::due_timers(view, (timer, queue), timer.now_ns(now), limit);
    let ((mut tasks, more), (by_wall, more_by_wall)) = (due(Timer::Expiry)?, due(Timer::StartBy)?);
    let listed: BTreeSet<Uuid> = tasks.iter().copied().collect();
    tasks.extend(by_wall.into_iter().filter(|uuid| !listed.contains(uuid)));
    let more = more || more_by_wall || tasks.len() > limit;
    tasks.truncate(limit);
    Ok((tasks, more))
}

/// Returns the change that archives a task as expired.
pub(crate) fn expire(view: &impl View, now: Now, before: Arc<Task>) -> Change {
    let state = interned_names::expired();
    let after = Arc::new(to_archived(
        view,
        now,
        &before,
        TransitionKind::Expired,
        state,
    ));
    Change::Cancel { before, after }
}

/// Postpones the start deadline of a task that is still delayed because the wall time reaches its `not_before` later
/// than predicted. The task thus still gets its full time to be started.
fn postpone_if_delayed(view: &impl View, now: Now, before: &Task) -> Option<Task> {
    let awaits_not_before = before.delay_reason().is_some() && before.attempt == 0;
    if !awaits_not_before
        || before.is_past_wall_deadline(now)
        || !view.has(version::DEADLINES_FOLLOW_DELAYS)
    {
        return None;
    }
    let mut after = before.clone();
    after.extras = after.extras.with(|extras| {
        if let Some(start_by) = &mut extras.start_by {
            // The deadline must also move if the delay has ended, but other tasks are promoted first.
            let soon_ns = now.steady_ns.saturating_add(1);
            start_by.steady_ns = now.steady_at(start_by.wall_ns).max(soon_ns);
        }
    });
    Some(after)
}
