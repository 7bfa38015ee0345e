//! Complete: archives a live task, and submits its next tasks in the same step.

use std::sync::Arc;

use super::successors::{PlannedSuccessors, plan_successors};
use crate::now::Now;
use crate::proto::durable::Complete;
use crate::queue::base::lookup::{Lookup, find_already_ended};
use crate::queue::base::outcome::Completion;
use crate::queue::base::step::{Step, reject};
use crate::queue::base::{interned_names, lookup};
use crate::queue::handlers::reports;
use crate::queue::limits::consumption;
use crate::queue::rules::archive::to_archived;
use crate::queue::rules::transition;
use crate::queue::steps::handover;
use crate::queue::workflows::results;
use crate::queue::{Outcome, Rejection, TaskRow};
use crate::store::rows::{Task, TransitionKind};
use crate::store::{Change, StoreError, View};
use crate::version;

pub(crate) fn step(view: &impl View, now: Now, complete: Complete) -> Result<Step, StoreError> {
    Ok(match decide(view, now, complete)? {
        Ok((Completion { task, next_task }, changes)) => {
            (Outcome::Completed { task, next_task }, changes)
        }
        Err(refusal) => reject(refusal),
    })
}

/// A completion's result and changes, or its rejection.
pub(crate) type Decision = Result<(Completion, Vec<Change>), Rejection>;

/// Decides a completion without recording anything.
pub(crate) fn decide(
    view: &impl View,
    now: Now,
    mut complete: Complete,
) -> Result<Decision, StoreError> {
    let before = match reports::find_finishable(view, complete.target.as_ref())? {
        Lookup::Live(task) => task,
        Lookup::Nothing => return Ok(Ok((previous_completion(view, &complete)?, Vec::new()))),
        Lookup::Refused(refusal) => return Ok(Err(refusal)),
    };
    if before.extras.cancellation.is_delivered {
        let after = Arc::new(archive(view, now, &before, &mut complete, None)?.0);
        let completion = Completion {
            task: Some(TaskRow::Archived(after.clone())),
            next_task: None,
        };
        return Ok(Ok((completion, vec![Change::Cancel { before, after }])));
    }
    let kept = results::save(view, now, &before, &complete)?;
    let PlannedSuccessors {
        last: next,
        is_new,
        heir,
        mut changes,
    } = match plan_successors(view, now, &mut complete, &before)? {
        Ok(submits) => submits,
        Err(refusal) => return Ok(Err(refusal)),
    };
    let (mut after, handover) = archive(view, now, &before, &mut complete, heir)?;
    if !kept.is_empty() && view.has(version::RESULT_MARKS) {
        after.extras.edit(|extras| extras.had_result = true);
    }
    if let Some(next) = &next {
        after.extras = after
            .extras
            .with(|extras| extras.next_task = Some(next.uuid));
    }
    let after = Arc::new(after);
    let task = TaskRow::Archived(after.clone());
    let submitted = match &next {
        Some(TaskRow::Live(next)) if is_new => Some(next.clone()),
        _ => None,
    };
    // A lone payload replacement is recorded before the completion, and old logs depend on that order.
    let first = usize::from(matches!(changes[..], [Change::Replace { .. }]));
    let next_task = match next {
        // The next task's request is the one that created the completed task: return that task as this step leaves it.
        Some(next) if next.uuid == before.uuid => Some(task.clone()),
        next => next,
    };
    let completed = Change::Complete {
        before,
        after,
        next: submitted,
    };
    changes.insert(first, completed);
    changes.extend(kept);
    changes.extend(handover);
    let task = Some(task);
    Ok(Ok((Completion { task, next_task }, changes)))
}

/// Returns the archived row, and the changes that pass its unread messages and signals to `heir`.
fn archive(
    view: &impl View,
    now: Now,
    before: &Task,
    complete: &mut Complete,
    heir: Option<Arc<Task>>,
) -> Result<(Task, Vec<Change>), StoreError> {
    let (kind, state) = match before.extras.cancellation.is_delivered {
        true => (TransitionKind::Canceled, interned_names::canceled()),
        false => (TransitionKind::Completed, interned_names::completed()),
    };
    let mut after = to_archived(view, now, before, kind, state);
    reports::end_attempt(&mut after, complete.target.as_ref());
    after.extras = consumption::with_used_costs(&after.extras, std::mem::take(&mut complete.used));
    if !complete.unless_held || !before.is_in_flight() {
        after = transition::with_operator(after, &complete.operator);
    }
    let changes = match after.extras.steps.is_some() && view.has(version::STEP_RECOVERY) {
        true => handover::pass_on(view, &mut after, complete.read_signals.as_ref(), heir)?,
        false => Vec::new(),
    };
    Ok((after, changes))
}

/// The earlier result if this is a retry of the completion, otherwise an empty one.
fn previous_completion(view: &impl View, complete: &Complete) -> Result<Completion, StoreError> {
    let ended_as = |state| find_already_ended(view, complete.target.as_ref(), &state);
    let ended = match ended_as(interned_names::completed())? {
        None => ended_as(interned_names::canceled())?
            .filter(|task| task.extras.cancellation.is_delivered),
        completed => completed,
    };
    let next = ended.as_ref().and_then(|task| task.extras.next_task);
    let next_task = match next {
        Some(next) => lookup::find_by_uuid(view, next)?,
        None => None,
    };
    let task = ended.map(TaskRow::Archived);
    Ok(Completion { task, next_task })
}
