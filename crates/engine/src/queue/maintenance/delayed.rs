//! Makes delayed tasks claimable when the replicated clock reaches their due time.
//!
//! Delayed tasks have a separate index. A task enters its lane with the first log entry whose clock has reached its
//! `not_before`, or with a later entry if very many tasks are due. A claim therefore never has to skip delayed tasks.

use std::sync::Arc;

use crate::now::Now;
use crate::queue::base::payloads::PayloadBudget;
use crate::queue::base::{lookup, step};
use crate::queue::steps::timeouts;
use crate::store::rows::{DEAD, Task, Timer};
use crate::store::{Change, StoreError, View};
use crate::version;

/// Returns the changes that make up to `limit` due tasks claimable, in one queue or in all, and whether more are due.
/// For each kind of delay, tasks are promoted in order of their due time.
///
/// Costs nothing if no task is delayed.
pub(crate) fn promote_due(
    view: &impl View,
    queue: Option<&str>,
    now: Now,
    limit: usize,
    budget: &mut PayloadBudget,
) -> Result<(Vec<Change>, bool), StoreError> {
    let mut changes = Vec::new();
    if !view.counts().any_delayed() {
        return Ok((changes, false));
    }
    let mut left = limit;
    for timer in Timer::DELAYS {
        let (tasks, more) = step::due_timers(view, (timer, queue), timer.now_ns(now), left)?;
        for uuid in tasks {
            if left == 0 || budget.is_spent() {
                return Ok((changes, true));
            }
            let before = lookup::load_indexed(view, "timers", uuid)?;
            budget.charge(&before);
            if let Some(steps) = before
                .extras
                .steps
                .as_ref()
                .filter(|_| before.is_suspended())
            {
                // All of its steps are read, so each counts like a task.
                left = left.saturating_sub(steps.names as usize);
                budget.charge_bytes(usize::try_from(steps.bytes).unwrap_or(usize::MAX));
                changes.extend(timeouts::time_out_waits(view, before)?);
                continue;
            }
            left -= 1;
            let after = Arc::new(to_promoted(view, now, &before));
            changes.push(Change::Replace { before, after });
        }
        if more {
            return Ok((changes, true));
        }
    }
    Ok((changes, false))
}

/// Returns whether a task is delayed, and until when, after a client has moved it to `state`. Moving a task to `dead`
/// clears its delay.
pub(crate) fn delay_after_move(view: &impl View, before: &Task, state: &str) -> (bool, i64) {
    let dies = before.delay_reason().is_some() && *state == *DEAD && *before.current_state != *DEAD;
    match dies && view.has(version::DEAD_TASKS_LOSE_DELAYS) {
        true => (false, 0),
        false => (before.is_delayed, before.not_before_ns),
    }
}

/// Returns the row of a task that becomes claimable. Its timeout is measured from `not_before`. If the wall time jumped
/// to that point, the timeout starts now instead, so that a clock jump can't end it early. So does a start
/// deadline that has no wall time.
fn to_promoted(view: &impl View, now: Now, before: &Task) -> Task {
    let planned_ns = now.steady_at(before.not_before_ns);
    let mut after = Task {
        is_delayed: false,
        ..before.clone()
    };
    if before.timed_from.steady_ns == planned_ns {
        return after;
    }
    after.timed_from = now;
    if let Some(start_by) = before.extras.start_by
        && view.has(version::DEADLINES_FOLLOW_DELAYS)
    {
        let from = match before.extras.has_wall_deadline {
            true => now,
            false => before.timed_from,
        };
        let waits_ns = start_by.wall_ns.saturating_sub(from.wall_ns);
        after.extras = after.extras.with(|extras| {
            extras.start_by = Some(Now {
                wall_ns: now.wall_ns.saturating_add(waits_ns),
                steady_ns: now.steady_ns.saturating_add(waits_ns),
            });
        });
    }
    after
}
