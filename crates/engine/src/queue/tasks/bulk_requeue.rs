//! Decides what a bulk requeue does to one task, which depends on how precisely its filter selects the task.

use crate::now::Now;
use crate::proto::durable::{Filter, Requeue, SkipReason};
use crate::queue::rules::requeue::to_requeued;
use crate::queue::rules::return_state;
use crate::store::View;
use crate::store::rows::{Statuses, Task};
use crate::version;

/// Returns the requeued row, or `None` if the requeue doesn't apply to the task.
pub(super) fn plan(
    view: &impl View,
    now: Now,
    (filter, requeue): (&Filter, &Requeue),
    task: &Task,
) -> Result<Option<Task>, SkipReason> {
    let requeue_in = |state: &str, working: &str| {
        let requeue = Requeue {
            new_state: state.into(),
            auto_target_state: working.into(),
            ..Requeue::default()
        };
        Ok(to_requeued(view, now, &requeue, task))
    };
    if lacks_part(task) && filter.uuids.len() != 1 && view.has(version::JOINS_WAIT) {
        return Err(SkipReason::FailedPart);
    }
    if !requeue.new_state.is_empty() {
        return Ok(to_requeued(view, now, requeue, task));
    }
    // A timeout may also move tasks on purpose, to a state that has workers. A filter for a whole queue leaves them there.
    let names_task = !filter.uuids.is_empty() || !filter.current_state.is_empty();
    match return_state::displaced(view, task).map(|displaced| displaced.states) {
        Some((state, working)) if names_task => requeue_in(&state, &working),
        _ if names_delay(filter, task) => requeue_in(&task.current_state, &task.auto_target_state),
        Some(_) if requeue.from_step.is_empty() => Err(SkipReason::Displaced),
        _ if task.is_dead()
            && view.has(version::RETURN_STATES)
            && return_state::expected(view, task).is_none() =>
        {
            Err(SkipReason::NoReturnState)
        }
        _ => Ok(to_requeued(view, now, requeue, task)),
    }
}

/// Whether the task is a join that died before all its parts had completed. A routine redrive must not run it.
fn lacks_part(task: &Task) -> bool {
    let mut join = task.extras.join.iter();
    task.is_dead() && task.attempt == 0 && join.any(|join| join.left > 0 && !join.is_held)
}

/// Whether the task has a due time, and the filter names its status. A filter for all live tasks names none, so that it
/// doesn't run scheduled tasks early.
fn names_delay(filter: &Filter, task: &Task) -> bool {
    let named = Statuses(filter.statuses);
    let status = task.status(false);
    let is_selective = !Statuses::LIVE.iter().all(|live| named.contains(live));
    is_selective && named.contains(status) && Statuses::TIMED.contains(status)
}
