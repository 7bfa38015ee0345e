//! Builds the row of a task that is requeued.

mod replay;

use super::{retry_policy, return_state, stage, transition};
use crate::now::Now;
use crate::proto::durable;
use crate::queue::base::interned_names;
use crate::store::View;
use crate::store::rows::{CachedHash, LostLeases, Task, TaskCondition, TransitionKind};
use crate::version;

/// The requeued row: claimable now, without a lease, and with no failures.
///
/// `attempt` isn't reset, since it is the fencing token.
pub(crate) fn to_requeued(
    view: &impl View,
    now: Now,
    requeue: &durable::Requeue,
    before: &Task,
) -> Option<Task> {
    match before.condition() {
        // The task becomes claimable only when the tasks that it waits for have ended.
        TaskCondition::HeldBack | TaskCondition::Behind => return None,
        TaskCondition::Dead { has_payload } if !has_payload => return None,
        TaskCondition::Claimable
        | TaskCondition::Delayed(_)
        | TaskCondition::InFlight(_)
        | TaskCondition::Dead { .. } => {}
    }
    let state = |name: &str| {
        let known = [&before.current_state, &before.auto_target_state];
        interned_names::state(view.counts(), &before.queue, &known, name)
    };
    let (current_state, auto_target_state) = match requeue.new_state.as_str() {
        "" if !requeue.from_step.is_empty() && !before.is_dead() && !before.is_in_flight() => (
            before.current_state.clone(),
            before.auto_target_state.clone(),
        ),
        "" if !view.has(version::RETURN_STATES) => replay::states_before_claim(before)?,
        "" if before.is_dead() => return_state::expected(view, before)?,
        "" if before.is_in_flight() => (
            return_state::after_timeout(view, before),
            before.current_state.clone(),
        ),
        "" => return None,
        new_state => (state(new_state), state(&requeue.auto_target_state)),
    };
    let mut after = Task {
        current_state,
        auto_target_state,
        timeout_s: 0,
        update_time_ns: now.wall_ns,
        timed_from: now,
        claimed_ns: 0,
        is_delayed: false,
        not_before_ns: match before.is_delayed {
            true => 0,
            false => before.not_before_ns,
        },
        queue: before.queue.clone(),
        history: transition::append(before, TransitionKind::Requeued, now.wall_ns),
        extras: before.extras.with(|extras| {
            if view.has(version::FRAMEWORK_TASKS) {
                extras.requeued_ns = now.wall_ns;
            }
            extras.lost_leases = extras.lost_leases.map(|_| LostLeases::default());
        }),
        payload: before.payload.clone(),
        worker: before.worker.clone(),
        known_hash: CachedHash::default(),
        ..*before
    };
    after.reset_failures();
    return_state::keep(view, before, &mut after);
    stage::record_death(view, before, &mut after);
    Some(match stage::is_move(view, before, &after) {
        true => retry_policy::enter_stage(view, after),
        false => retry_policy::resolve(view, after),
    })
}
