//! Moves the tasks that have waited for their stage's `max_wait` to its `after_max_wait`.
//!
//! The history shows an update, since a timeout would leave the task displaced, with its old stage as its working state.

use std::sync::Arc;

use corndogs_clock::durations;

use crate::now::Now;
use crate::queue::base::payloads::PayloadBudget;
use crate::queue::base::{interned_names, lookup, step};
use crate::queue::cascade;
use crate::queue::limits::max_wait;
use crate::queue::rules::cancellation::{self, CancelOptions};
use crate::queue::rules::{return_state, stage, transition};
use crate::queue::steps::clear;
use crate::store::rows::{DEAD, Task, Timer, TransitionKind};
use crate::store::{Change, StoreError, View, ViewMut};

/// Takes the place of an operator in the task's history.
const OPERATOR: &str = "max_wait";

/// Processes up to `limit` due tasks, in one queue or in all. Returns their number, and whether more are due.
///
/// Each task is recorded before the next is read, because a move can change related tasks.
pub(crate) fn move_due(
    store: &mut impl ViewMut,
    queue: Option<&str>,
    now: Now,
    limit: usize,
    budget: &mut PayloadBudget,
) -> Result<(usize, bool), StoreError> {
    let mut tasks = 0;
    loop {
        let (due, _) = step::due_timers(&*store, (Timer::MaxWait, queue), now.steady_ns, 1)?;
        let Some(&uuid) = due.first() else {
            return Ok((tasks, false));
        };
        if tasks >= limit || budget.is_spent() {
            return Ok((tasks, true));
        }
        let before = lookup::load_indexed(&*store, "timers", uuid)?;
        budget.charge(&before);
        budget.charge_steps(&before);
        // The setting may have been raised or removed, and its scan may not have reached this task yet.
        let changes = match max_wait::review(&*store, before.clone()) {
            Some(corrected) => vec![corrected],
            None => plan_move(&*store, now, before)?,
        };
        cascade::record_within(store, changes, budget)?;
        tasks += 1;
    }
}

/// As after a worker's move, the next stage's handler starts without steps, and doesn't run if the task was canceled.
fn plan_move(view: &impl View, now: Now, before: Arc<Task>) -> Result<Vec<Change>, StoreError> {
    let mut after = to_moved(view, now, &before);
    let clears_steps = !after.is_dead() && after.extras.steps.is_some();
    let is_canceled = clears_steps && after.extras.cancellation.is_requested;
    let mut changes = Vec::new();
    if is_canceled {
        after
            .extras
            .edit(|extras| extras.cancellation.is_handled = false);
    } else if clears_steps {
        (after, changes) = clear::clear(view, after, None)?;
    }
    let after = Arc::new(after);
    let cancel = || cancellation::cancel(view, after.clone(), CancelOptions::default());
    let end = is_canceled.then(cancel).flatten();
    changes.push(Change::TimeOut { before, after });
    changes.extend(end);
    Ok(changes)
}

fn to_moved(view: &impl View, now: Now, before: &Task) -> Task {
    let settings = view.controls().stage(&before.queue, &before.current_state);
    let target = settings.map(|it| it.after_max_wait.as_str());
    let target = target.filter(|it| !it.is_empty()).unwrap_or(DEAD);
    let state = |name: &str| interned_names::state(view.counts(), &before.queue, &[], name);
    let mut after = Task {
        current_state: state(target),
        auto_target_state: state(&format!("{target}-working")),
        timeout_s: 0,
        update_time_ns: now.wall_ns,
        timed_from: now,
        history: transition::append(before, TransitionKind::Updated, now.wall_ns),
        extras: before.extras.with(|extras| extras.stage_wait = None),
        ..before.clone()
    };
    stage::record_death(view, before, &mut after);
    return_state::keep(view, before, &mut after);
    let mut after = stage::apply_to_update(view, now, before, after);
    if after.is_dead() {
        let limit = durations::compact(settings.map_or(0, |it| it.max_wait_s));
        let stage = &before.current_state;
        let error = format!("the task exceeded the max_wait of {limit} in the stage {stage}");
        // No attempt has failed, so the errors of the attempts stay as they are.
        after.extras.edit(|extras| {
            (extras.last_error, extras.error_details) = (error.into(), None);
        });
    }
    transition::with_operator(after, OPERATOR)
}
