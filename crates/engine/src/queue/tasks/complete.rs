//! Complete: archives a live task, and submits its next tasks in the same step.

use std::sync::Arc;

use super::submit_planner::SubmitPlanner;
use crate::now::Now;
use crate::proto::durable::{Complete, Submit, Target};
use crate::queue::base::lookup::{Lookup, find_already_ended, find_unsuspended};
use crate::queue::base::outcome::Completion;
use crate::queue::base::step::{Step, reject};
use crate::queue::base::{interned_names, lookup};
use crate::queue::handlers::reports;
use crate::queue::limits::consumption;
use crate::queue::rules::archive::to_archived;
use crate::queue::rules::{transition, unique_keys};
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
    let before = match find_completable(view, complete.target.as_ref())? {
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
    // A lone payload replacement is recorded before the completion, as in earlier cluster versions.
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

/// A reported completion also counts after its lease has expired, so that finished work is not repeated.
fn find_completable(view: &impl View, target: Option<&Target>) -> Result<Lookup, StoreError> {
    let found = find_unsuspended(view, target)?;
    let is_late = !matches!(found, Lookup::Live(_)) && reports::of(view, target).is_some();
    let Some(target) = target.filter(|_| is_late) else {
        return Ok(found);
    };
    let any_attempt = Target {
        current_state: String::new(),
        attempt: 0,
        ..target.clone()
    };
    Ok(match lookup::find_target(view, Some(&any_attempt))? {
        Lookup::Live(task) if reports::may_complete(&task, target.attempt) => Lookup::Live(task),
        _ => found,
    })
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
    if view.has(version::LIMITS) {
        after.extras =
            consumption::with_used_costs(&after.extras, std::mem::take(&mut complete.used));
    }
    let is_told = !complete.unless_held || !before.is_in_flight();
    if is_told && view.has(version::COMPLETION_OPERATORS) {
        after = transition::with_operator(view, after, &complete.operator);
    }
    let changes = match after.extras.steps.is_some() && view.has(version::STEP_RECOVERY) {
        true => handover::pass_on(view, &mut after, complete.read_signals.as_ref(), heir)?,
        false => Vec::new(),
    };
    Ok((after, changes))
}

/// The tasks that a completion submits.
#[derive(Default)]
struct PlannedSuccessors {
    /// The last task.
    last: Option<TaskRow>,
    /// Whether the last task is newly created.
    is_new: bool,
    /// The task that continues under the unique key.
    heir: Option<Arc<Task>>,
    /// The changes that submit all of them.
    changes: Vec<Change>,
}

/// Plans the submits of a completion; either all succeed or none.
///
/// They are planned against the state before the completion. That matters only for the completed task's unique key,
/// which is treated as free: a completion frees no uuid, and changes neither the clock nor the next sequence number.
fn plan_successors(
    view: &impl View,
    now: Now,
    complete: &mut Complete,
    ending: &Task,
) -> Result<Result<PlannedSuccessors, Rejection>, StoreError> {
    let mut submits = std::mem::take(&mut complete.further_tasks);
    if !view.has(version::FURTHER_TASKS) {
        submits.clear();
    }
    if let (Some(parent), Some(next)) = (ending.extras.parents.first(), &complete.next_task)
        && let Some(reason) = unique_keys::foreign_result(view, next, Some(ending))?
    {
        return Ok(Err(Rejection::InvalidChild {
            name: parent.name.clone(),
            reason: format!("has a next task that {reason}").into(),
        }));
    }
    submits.extend(complete.next_task.take());
    submits.retain(|next| !handover::escapes_cancellation(ending, next));
    let resubmission = match submits.iter().any(|next| handover::continues(ending, next)) {
        true => None,
        false => handover::resubmission(view, ending)?,
    };
    if submits.is_empty() && resubmission.is_none() {
        return Ok(Ok(PlannedSuccessors::default()));
    }
    let again = (submits.len() > 1).then(|| submits.clone());
    let may_exceed = complete
        .effects
        .iter()
        .any(|effects| effects.exceeds_max_waiting);
    let mut planned = SubmitPlanner::exceeding_limits(view, may_exceed);
    let (mut last, mut is_new, mut heir) = (None, false, None);
    for submit in submits {
        let next_seq = planned.header().next_seq;
        let continues = handover::continues(ending, &submit);
        match planned.add(now, submit, Some(ending))? {
            Ok(task) => {
                heir = heir.or(continues.then_some(task.uuid));
                last = Some(task);
            }
            Err(full @ Rejection::QueueFull { .. }) => {
                let never = check_fits_empty_queues(view, now, again.unwrap_or_default(), ending)?;
                return Ok(Err(never.unwrap_or(full)));
            }
            Err(refusal) => return Ok(Err(refusal)),
        }
        is_new = planned.header().next_seq > next_seq;
    }
    if let Some(submit) = resubmission {
        // The messages have been accepted already.
        planned.has_room = true;
        heir = planned
            .add(now, submit, Some(ending))?
            .ok()
            .map(|task| task.uuid);
    }
    let heir = heir.filter(|heir| *heir != ending.uuid);
    let heir = heir.map(|heir| planned.live(heir)).transpose()?.flatten();
    let changes = planned.into_changes();
    Ok(Ok(PlannedSuccessors {
        last,
        is_new,
        heir,
        changes,
    }))
}

/// Returns a rejection if a completion's tasks would not fit into a queue even if it had no other waiting tasks.
fn check_fits_empty_queues(
    view: &impl View,
    now: Now,
    submits: Vec<Submit>,
    ending: &Task,
) -> Result<Option<Rejection>, StoreError> {
    let mut planned = SubmitPlanner::with_empty_queues(view);
    for submit in submits {
        if planned.add(now, submit, Some(ending))?.is_err() {
            return Ok(None);
        }
    }
    Ok(planned.find_overfull_queue())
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
