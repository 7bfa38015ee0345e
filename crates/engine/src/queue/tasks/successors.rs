//! The next tasks that a completion submits.

use std::sync::Arc;

use super::submit_planner::SubmitPlanner;
use crate::now::Now;
use crate::proto::durable::{Complete, Submit};
use crate::queue::rules::unique_keys;
use crate::queue::steps::handover;
use crate::queue::{Rejection, TaskRow};
use crate::store::rows::Task;
use crate::store::{Change, StoreError, View};

/// The tasks that a completion submits.
#[derive(Default)]
pub(super) struct PlannedSuccessors {
    /// The last task.
    pub last: Option<TaskRow>,
    /// Whether the last task is newly created.
    pub is_new: bool,
    /// The task that continues under the unique key.
    pub heir: Option<Arc<Task>>,
    /// The changes that submit all of them.
    pub changes: Vec<Change>,
}

/// Plans the submits of a completion; either all succeed or none.
///
/// They are planned against the state before the completion. That matters only for the completed task's unique key,
/// which is treated as free: a completion frees no uuid, and changes neither the clock nor the next sequence number.
pub(super) fn plan_successors(
    view: &impl View,
    now: Now,
    complete: &mut Complete,
    ending: &Task,
) -> Result<Result<PlannedSuccessors, Rejection>, StoreError> {
    let mut submits = std::mem::take(&mut complete.further_tasks);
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
