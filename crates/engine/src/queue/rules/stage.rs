//! Stores a task's stage, and starts the next one after a move.

use super::retry_policy;
use crate::now::Now;
use crate::store::View;
use crate::store::rows::{DEFAULT_STATES, Name, Task};
use crate::version;

/// Stores the states of a claim. A claim from `dead` keeps the stage in which the task died.
pub(crate) fn record_claim(view: &impl View, before: &Task, after: &mut Task) {
    if !view.has(version::STAGES) {
        return;
    }
    let states = (before.stage().clone(), after.current_state.clone());
    let stored = (states != *DEFAULT_STATES).then_some(states);
    if stored.as_ref() != after.extras.claimed_states.as_deref()
        || !after.extras.ended_in.is_empty()
    {
        after.extras.edit(|extras| {
            (extras.claimed_states, extras.ended_in) = (stored.map(Box::new), Name::default());
        });
    }
}

/// Stores the stage of a task that has died while it was waiting.
pub(crate) fn record_death(view: &impl View, before: &Task, after: &mut Task) {
    if after.is_dead() {
        record_end(view, before, after);
    }
}

/// Stores the stage of a task that has died or is archived, if it was waiting.
pub(super) fn record_end(view: &(impl View + ?Sized), before: &Task, after: &mut Task) {
    if before.is_in_flight() || before.is_dead() || !view.has(version::STAGES) {
        return;
    }
    let claimed = before.extras.claimed_states.as_deref();
    let stage = match before.current_state == claimed.unwrap_or(&DEFAULT_STATES).0 {
        true => Name::default(),
        false => before.current_state.clone(),
    };
    if stage != after.extras.ended_in {
        after.extras.edit(|extras| extras.ended_in = stage);
    }
}

/// Whether an update takes a task to a state other than its stage, the working state of that stage, and `dead`.
pub(crate) fn is_move(view: &(impl View + ?Sized), before: &Task, after: &Task) -> bool {
    let (stage, state) = (before.stage(), &after.current_state);
    let claimed = before.extras.claimed_states.as_deref();
    let (claimed_from, working) = claimed.unwrap_or(&DEFAULT_STATES);
    view.has(version::STAGES)
        && !after.is_dead()
        && *state != before.current_state
        && state != stage
        && (state != working || stage != claimed_from)
}

/// Applies the consequences of an update's new state. The earlier stage's failures, backoff and error don't concern the
/// next one.
pub(crate) fn apply_to_update(view: &impl View, now: Now, before: &Task, mut after: Task) -> Task {
    if after.is_dead() && before.is_in_flight() && view.has(version::STAGES) {
        // The error belongs to an earlier attempt, and is not the cause of this death.
        return without_error(after);
    }
    if !is_move(view, before, &after) {
        return after;
    }
    if before.is_backing_off() {
        after.delay(now, now.wall_ns);
    }
    after.extras.edit(|extras| {
        (extras.declined, extras.backoff_end_ns) = (None, 0);
    });
    retry_policy::enter_stage(view, without_error(after))
}

fn without_error(mut task: Task) -> Task {
    task.extras
        .edit(|extras| (extras.last_error, extras.error_details) = (Name::default(), None));
    task
}
