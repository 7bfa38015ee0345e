//! Cancel: archives a live task as canceled, or lets its handler compensate first.

use crate::proto::durable::{Cancel, Target};
use crate::queue::base::filter::matches_name;
use crate::queue::base::interned_names;
use crate::queue::base::lookup::{
    Lookup, find_already_ended, find_target, is_authorized, parse_target,
};
use crate::queue::base::step::{Step, reject};
use crate::queue::handlers::holds;
use crate::queue::rules::cancellation::{self, CancelOptions};
use crate::queue::{Outcome, Rejection, TaskRow};
use crate::store::{Change, StoreError, View};

pub(crate) fn step(view: &impl View, cancel: Cancel) -> Result<Step, StoreError> {
    let target = cancel.target.as_ref();
    let before = match find_target(view, target)? {
        Lookup::Live(task) => task,
        Lookup::Nothing => return cancel_finished(view, &cancel),
        Lookup::Refused(Rejection::Mismatch { .. }) if names_stage(view, target)? => {
            return Ok((Outcome::Task(None), Vec::new()));
        }
        Lookup::Refused(refusal) => return Ok(reject(refusal)),
    };
    let options = CancelOptions {
        force: cancel.force,
        operator: &cancel.operator,
        reason: "",
    };
    let change = cancellation::cancel(view, before.clone(), options);
    let ended_holds = match cancel.force {
        true => holds::end_all(view, before.uuid, [""; 2]),
        false => Vec::new(),
    };
    let task = match &change {
        Some(Change::Cancel { after, .. }) => TaskRow::Archived(after.clone()),
        Some(Change::Amend { after, .. }) => TaskRow::Live(after.clone()),
        _ => TaskRow::Live(before),
    };
    Ok((
        Outcome::Task(Some(task)),
        change.into_iter().chain(ended_holds).collect(),
    ))
}

/// Whether the command cancels a task only if it still waits. It is no error that a worker has claimed it meanwhile.
fn names_stage(view: &impl View, target: Option<&Target>) -> Result<bool, StoreError> {
    let Ok((target, uuid)) = parse_target(target) else {
        return Ok(false);
    };
    Ok(view.live(uuid)?.is_some_and(|task| {
        matches_name(&target.queue, &task.queue) && **task.stage() == *target.current_state
    }))
}

/// A finished task doesn't change, but its handler may still have a hold.
fn cancel_finished(view: &impl View, cancel: &Cancel) -> Result<Step, StoreError> {
    let mut task = find_already_ended(view, cancel.target.as_ref(), &interned_names::canceled())?;
    let mut changes = Vec::new();
    if cancel.force
        && let Ok((target, uuid)) = parse_target(cancel.target.as_ref())
        && view.live(uuid)?.is_none()
    {
        changes = holds::end_all(view, uuid, [&target.queue, &target.checked_queue]);
        if !changes.is_empty() {
            task = view
                .archived(uuid)?
                .filter(|task| is_authorized(view, target, task));
        }
    }
    Ok((Outcome::Task(task.map(TaskRow::Archived)), changes))
}
