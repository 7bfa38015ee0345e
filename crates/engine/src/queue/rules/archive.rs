//! Builds the archived row of a task that has ended.

use super::{stage, transition};
use crate::now::Now;
use crate::store::View;
use crate::store::rows::{CachedHash, HashedBytes, Name, Task, TransitionKind};

/// Returns the task in its final state, without its payload and stack trace. All other fields are kept.
pub(crate) fn to_archived(
    view: &impl View,
    now: Now,
    before: &Task,
    kind: TransitionKind,
    state: Name,
) -> Task {
    let mut after = Task {
        current_state: state.clone(),
        auto_target_state: state,
        update_time_ns: now.wall_ns,
        timed_from: Now::default(),
        claimed_ns: 0,
        payload: HashedBytes::default(),
        queue: before.queue.clone(),
        worker: before.worker.clone(),
        history: transition::append(before, kind, now.wall_ns),
        extras: match before.extras.session.is_empty()
            && before.blocked_join().is_none()
            && before.extras.error_details.is_none()
        {
            true => before.extras.clone(),
            false => before.extras.with(|extras| {
                extras.session = Name::default();
                extras.error_details = None;
                if let Some(join) = &mut extras.join {
                    join.is_held = false;
                }
            }),
        },
        not_before_ns: match before.blocked_join() {
            Some(join) => join.not_before_ns,
            None => before.not_before_ns,
        },
        is_delayed: false,
        known_hash: CachedHash::default(),
        ..*before
    };
    stage::record_end(view, before, &mut after);
    after
}
