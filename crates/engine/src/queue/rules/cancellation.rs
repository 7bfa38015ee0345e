//! Decides what canceling does to a task: it is archived, or stays live so that its handler can compensate.

use std::sync::Arc;

use uuid::Uuid;

use super::archive::to_archived;
use super::release::with_error;
use super::requeue::to_requeued;
use super::transition;
use crate::proto::durable::Requeue;
use crate::queue::base::interned_names;
use crate::queue::base::step::amend;
use crate::store::rows::{Declined, Task, TaskCondition, TransitionKind};
use crate::store::{Change, View};
use crate::version;

const CANCELED_BY_PARENT: &str = "its parent task canceled it";

/// The options of a cancellation.
#[derive(Clone, Copy, Default)]
pub(crate) struct CancelOptions<'a> {
    pub force: bool,
    pub operator: &'a str,
    /// The last error of a task that is archived; empty keeps its own.
    pub reason: &'a str,
}

/// Returns the change that cancels a task, or `None` if it is canceling already.
pub(crate) fn cancel(
    view: &impl View,
    before: Arc<Task>,
    options: CancelOptions,
) -> Option<Change> {
    let state = before.extras.cancellation;
    if state.is_handled && !options.force {
        if state.is_requested && !before.is_dead() {
            return None;
        }
        if !state.is_requested
            && let Some(after) = to_canceling(view, &before)
        {
            let after = Arc::new(transition::with_operator(after, options.operator));
            return Some(Change::Amend { before, after });
        }
    }

    let now = view.header().now;
    let mut after = to_archived(
        view,
        now,
        &before,
        TransitionKind::Canceled,
        interned_names::canceled(),
    );
    if !options.reason.is_empty() {
        after = with_error(after, options.reason);
    }
    let records_force = view.has(version::HOLD_ENDS)
        || after.extras.steps.is_some() && view.has(version::STEP_RECOVERY);
    if options.force && records_force {
        after.extras = after
            .extras
            .with(|extras| extras.cancellation.is_forced = true);
    }
    let after = Arc::new(transition::with_operator(after, options.operator));
    Some(Change::Cancel { before, after })
}

/// The row of a task whose handler must learn of its cancellation, or `None` if the task cannot run.
/// A dead task doesn't reclaim its unique key: it must compensate even if a newer task holds that.
fn to_canceling(view: &impl View, before: &Task) -> Option<Task> {
    let now = view.header().now;
    let mut after = before.clone();
    match before.condition() {
        TaskCondition::HeldBack | TaskCondition::Behind => return None,
        TaskCondition::Claimable | TaskCondition::InFlight(_) => {}
        TaskCondition::Delayed(_) if !before.is_dead() => after.delay(now, now.wall_ns),
        TaskCondition::Delayed(_) | TaskCondition::Dead { .. } => {
            after = to_requeued(view, now, &Requeue::default(), before)?;
        }
    }

    after.history = transition::append(before, TransitionKind::Canceling, now.wall_ns);
    after.update_time_ns = now.wall_ns;
    after
        .extras
        .edit(|extras| extras.cancellation.is_requested = true);
    // The compensation gets its own attempts. A running handler may already rely on this one being its last.
    let is_compensating = after
        .extras
        .step_state
        .iter()
        .any(|state| state.is_compensating);
    if !before.is_in_flight() && !is_compensating {
        after.reset_failures();
    }
    Some(after)
}

/// Cancels a child whose parent waits for its end. Work that may have had an effect is finished first.
pub(crate) fn cancel_softly(view: &impl View, child: Arc<Task>) -> Option<Change> {
    let state = child.extras.cancellation;
    if !state.is_handled && has_unfinished_attempt(&child) {
        let request = || amend(child, |extras| extras.cancellation.is_requested = true);
        return (!state.is_requested).then(request);
    }
    cancel(
        view,
        child,
        CancelOptions {
            reason: CANCELED_BY_PARENT,
            ..CancelOptions::default()
        },
    )
}

/// Whether a task is running, or its last attempt was cut off.
fn has_unfinished_attempt(task: &Task) -> bool {
    use TransitionKind::{Canceling, Released, TimedOut, Updated};
    let mut kinds = task.history.newest_first().map(|one| one.kind);
    let last = kinds.find(|kind| !matches!(kind, Updated | Canceling));
    let declined = task
        .extras
        .declined
        .as_ref()
        .filter(|it| it.class != Declined::SKIPPED);
    let has_run = task.attempt > declined.map_or(0, |declined| declined.attempt);
    task.is_in_flight() || has_run && !task.is_dead() && matches!(last, Some(TimedOut | Released))
}

/// Returns a softly canceled task that a change leaves without work to finish.
pub(crate) fn stopped_by(change: &Change) -> Option<Uuid> {
    let after = change.live_rows().1?;
    let state = after.extras.cancellation;
    (state.is_requested && !state.is_handled && !has_unfinished_attempt(after))
        .then_some(after.uuid)
}
