//! Changes the due time of a task that is not running.

use crate::now::Now;
use crate::proto::durable::SkipReason;
use crate::store::rows::{Task, TaskCondition};

/// A blocked task stays blocked, and then waits for this time. A retrying task keeps its failures.
pub(super) fn set_due_time(now: Now, task: &mut Task, due_ns: i64) -> Result<(), SkipReason> {
    let is_blocked = match task.condition() {
        TaskCondition::InFlight(_) => return Err(SkipReason::Running),
        TaskCondition::Dead { .. } => return Err(SkipReason::Dead),
        _ if task.is_dead() => return Err(SkipReason::Dead),
        TaskCondition::Claimable if due_ns <= now.wall_ns => return Ok(()),
        TaskCondition::Claimable | TaskCondition::Delayed(_) => false,
        TaskCondition::HeldBack | TaskCondition::Behind => true,
    };
    // Its delay belongs to its waits. One that has resumed would appear to be suspended again.
    if task.last_attempt_suspended() {
        return Err(SkipReason::Suspended);
    }

    let (due_ns, earlier) = (due_ns.max(now.wall_ns), task.timed_from);
    task.delay(now, due_ns);
    if is_blocked {
        task.block();
    }
    let due = task.timed_from;
    task.extras.edit(|extras| {
        // Otherwise, another worker could claim it early.
        extras.declined = None;
        if let Some(behind) = &mut extras.behind {
            behind.not_before_ns = due_ns;
        }
        if let Some(join) = &mut extras.join {
            join.not_before_ns = due_ns;
        }
        if let Some(start_by) = &mut extras.start_by {
            // A release can delay a task beyond its deadline.
            let from = if earlier.wall_ns < start_by.wall_ns {
                earlier
            } else {
                now
            };
            let allowed_ns = start_by.wall_ns.saturating_sub(from.wall_ns);
            *start_by = Now {
                wall_ns: due.wall_ns.saturating_add(allowed_ns),
                steady_ns: due.steady_ns.saturating_add(allowed_ns),
            };
        }
    });
    Ok(())
}
