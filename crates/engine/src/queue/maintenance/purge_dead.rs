//! Purge dead: cancels the dead tasks whose retention has ended.
//!
//! Joins, runs and parents see an ordinary cancellation. The task's own handler does not, because a clean-up must not
//! start a compensation long after the failure.

use std::sync::Arc;

use crate::now::Now;
use crate::proto::durable::PurgeDead;
use crate::queue::base::interned_names;
use crate::queue::base::step::{Step, for_each_listed};
use crate::queue::rules::archive::to_archived;
use crate::queue::rules::transition;
use crate::store::rows::{Task, TransitionKind};
use crate::store::{Change, StoreError, View};

/// Takes the place of an operator in the task's history.
const OPERATOR: &str = "dead_retention";

/// How much longer a task is retained; 0 if it is due, and `None` if it is not dead or the retention is not set.
///
/// The retention must have passed on both clocks: the wall time can jump, and not every update records the steady time.
pub fn remaining_ns(task: &Task, retention_s: i64, now: Now) -> Option<i64> {
    let wall_age_ns = now.wall_ns.saturating_sub(task.update_time_ns);
    let steady_age_ns = now.steady_ns.saturating_sub(task.timed_from.steady_ns);
    let retention_ns = retention_s.saturating_mul(1_000_000_000);
    let remaining_ns = retention_ns.saturating_sub(wall_age_ns.min(steady_age_ns));
    (task.is_dead() && retention_s > 0).then_some(remaining_ns.max(0))
}

fn is_due(view: &impl View, task: &Task, now: Now) -> bool {
    let control = view.controls().get(&task.queue);
    control.and_then(|control| remaining_ns(task, control.settings.dead_retention_s, now))
        == Some(0)
}

/// Checks each task again, because it or its queue's settings may have changed since the leader selected it.
pub(crate) fn step(view: &impl View, now: Now, purge: &PurgeDead) -> Result<Step, StoreError> {
    for_each_listed(view, &purge.uuids, |before, budget| {
        if !is_due(view, &before, now) {
            return None;
        }
        budget.charge_steps(&before);
        let after = to_archived(
            view,
            now,
            &before,
            TransitionKind::Canceled,
            interned_names::canceled(),
        );
        let after = Arc::new(transition::with_operator(after, OPERATOR));
        Some(Change::Cancel { before, after })
    })
}
