//! A stage's `max_wait`: keeps the deadline of each waiting task in its row, where it is an ordinary timer.
//!
//! A wait begins when a task becomes claimable in a stage, and ends when it no longer is. Tasks that already wait when the
//! setting changes get their deadline from one scan, which the leader runs like a regrouping.

use std::sync::Arc;

use uuid::Uuid;

use crate::now::Now;
use crate::proto::durable::{QueueSettings, Regrouping};
use crate::queue::base::step::amend;
use crate::queue::{Outcome, Rejection, TaskRow};
use crate::store::rows::{StageWait, Task, TaskCondition, TransitionKind};
use crate::store::{Change, StoreError, View, ViewMut};

/// The `max_wait` of the state in which the task is; 0 if it has none.
fn max_wait_s(view: &impl View, task: &Task) -> i64 {
    let stage = view.controls().stage(&task.queue, &task.current_state);
    stage.map_or(0, |stage| stage.max_wait_s)
}

fn is_waiting(task: &Task) -> bool {
    task.condition() == TaskCondition::Claimable
}

/// Whether the task waits, and has or needs a deadline.
fn is_affected(view: &impl View, task: &Task) -> bool {
    (task.extras.stage_wait.is_some() || max_wait_s(view, task) > 0) && is_waiting(task)
}

/// The task whose deadline must be set or removed, because a change begins a new wait.
pub(crate) fn begun_by(view: &impl View, change: &Change) -> Option<Uuid> {
    let (before, after) = change.live_rows();
    let after = after.filter(|after| is_affected(view, after))?;
    let continues = before.is_some_and(|before| {
        let last = after.history.newest_first().next();
        let is_requeued = after.history != before.history
            && last.is_some_and(|last| last.kind == TransitionKind::Requeued);
        is_waiting(before)
            && before.queue == after.queue
            && before.current_state == after.current_state
            && !is_requeued
    });
    (!continues).then_some(after.uuid)
}

/// Starts a task's wait, unless a later change has ended it. This causes no cascading changes.
pub(crate) fn record_start(store: &mut impl ViewMut, uuid: Uuid) -> Result<(), StoreError> {
    let task = store.live(uuid)?.filter(|task| is_waiting(task));
    let now = store.header().now;
    match task.and_then(|task| set_deadline(&*store, task, now)) {
        Some(change) => store.record(change),
        None => Ok(()),
    }
}

/// The change that brings a waiting task's deadline in line with its stage's settings; `None` if it already is.
pub(crate) fn review(view: &impl View, task: Arc<Task>) -> Option<Change> {
    if !is_affected(view, &task) {
        return None;
    }
    let since = match &task.extras.stage_wait {
        Some(wait) => wait.since,
        None => start_in_history(&task, view.header().now),
    };
    set_deadline(view, task, since)
}

/// The start of a wait that began before its stage had a `max_wait`.
fn start_in_history(task: &Task, now: Now) -> Now {
    // The history shows no change of queue, and may have lost the start. The last update is never too early.
    let is_uncertain = task.history.dropped() > 0 || task.extras.first_queue.is_some();
    let earliest_ns = if is_uncertain { task.update_time_ns } else { 0 };
    let wall_ns = task.waiting_since_ns().max(earliest_ns).min(now.wall_ns);
    let steady_ns = now.steady_at(wall_ns);
    Now { wall_ns, steady_ns }
}

fn set_deadline(view: &impl View, task: Arc<Task>, since: Now) -> Option<Change> {
    let max_s = max_wait_s(view, &task);
    let wait = (max_s > 0).then(|| Box::new(StageWait { since, max_s }));
    if wait == task.extras.stage_wait {
        return None;
    }
    Some(amend(task, |extras| extras.stage_wait = wait))
}

/// Shows the deadlines that were set after a command had computed its outcome.
pub(crate) fn refresh_outcome(view: &impl View, outcome: Outcome) -> Result<Outcome, StoreError> {
    outcome.map_live_tasks(|task| {
        let stored = match is_affected(view, &task) {
            true => view.live(task.uuid)?,
            false => None,
        };
        let is_same = |stored: &Arc<Task>| stored.history == task.history;
        let Some(stored) = stored.filter(is_same) else {
            return Ok(TaskRow::Live(task));
        };
        let wait = stored.extras.stage_wait.clone();
        Ok(TaskRow::Live(Arc::new(Task {
            extras: task.extras.with(|extras| extras.stage_wait = wait),
            ..Task::clone(&task)
        })))
    })
}

/// Validates the new settings, and starts a scan if a stage with waiting tasks gets another `max_wait`.
pub(super) fn apply_settings(
    view: &impl View,
    queue: &str,
    before: &QueueSettings,
    mut after: QueueSettings,
) -> Result<QueueSettings, Rejection> {
    if let Some(stage) = after.stages.keys().find(|it| is_in_cycle(&after, it)) {
        let stage = stage.as_str().into();
        return Err(Rejection::WaitCycle { stage });
    }
    let seconds = |settings: &QueueSettings, stage: &str| {
        settings.stages.get(stage).map_or(0, |it| it.max_wait_s)
    };
    let needs_review = before
        .stages
        .keys()
        .chain(after.stages.keys())
        .any(|it| seconds(before, it) != seconds(&after, it) && view.claimable(queue, it) > 0);
    if needs_review {
        after.wait_review = Some(Regrouping::default());
    }
    Ok(after)
}

/// Whether a task that no worker claims would return to this stage, and so keep the leader moving it forever.
fn is_in_cycle(settings: &QueueSettings, first: &str) -> bool {
    let mut name = first;
    for _ in 0..settings.stages.len() {
        match settings.stages.get(name) {
            Some(stage) if stage.max_wait_s > 0 => name = stage.after_max_wait.as_str(),
            _ => return false,
        }
        if name == first {
            return true;
        }
    }
    false
}
