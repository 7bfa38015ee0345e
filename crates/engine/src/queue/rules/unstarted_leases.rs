//! Leases that end before their handler has begun.

use super::release::{Retry, to_released, zero_usage};
use crate::now::Now;
use crate::queue::limits::consumption;
use crate::store::View;
use crate::store::rows::{HandlerStage, Task, TransitionKind};
use crate::version;

/// Returns the row after a lease whose handler never began. The attempt costs nothing, and the task can still expire.
pub(crate) fn to_unstarted(view: &impl View, now: Now, before: &Task) -> Task {
    let mut after = to_released(
        view,
        now,
        before,
        TransitionKind::Released,
        &Retry::Immediately,
    );
    after.extras = consumption::with_used_costs(&after.extras, zero_usage(before).collect());
    after.extras.edit(|extras| {
        if extras.unstarted_attempts == before.attempt - 1 && extras.start_by.is_some() {
            extras.unstarted_attempts = before.attempt;
        }
        if view.has(version::HANDLER_REPORTS) {
            extras.handler.stage = HandlerStage::Unstarted;
        }
    });
    after
}
