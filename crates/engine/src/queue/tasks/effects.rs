//! Effects: the tasks and records that are committed together with a completion, a failure or a cancellation.

use std::sync::Arc;

use super::submit_planner::SubmitPlanner;
use crate::now::Now;
use crate::proto::durable::{Effects, Submit, Target, command::Kind};
use crate::queue::base::step::{Step, parse_uuid};
use crate::queue::handlers::reports;
use crate::queue::workflows::cancel_run;
use crate::queue::{Outcome, Rejection, cascade, records};
use crate::store::rows::Task;
use crate::store::{Change, StoreError, View, ViewMut};

/// The effects of a command.
pub fn effects_of(kind: &Kind) -> Option<&Effects> {
    Some(with_target(kind)?.0)
}

fn with_target(kind: &Kind) -> Option<(&Effects, &Target)> {
    let (effects, target) = match kind {
        Kind::Complete(complete) => (&complete.effects, &complete.target),
        Kind::Fail(fail) => (&fail.effects, &fail.target),
        Kind::Cancel(cancel) => (&cancel.effects, &cancel.target),
        _ => return None,
    };
    effects.as_deref().zip(target.as_ref())
}

/// A command's effects, and the live task that it names.
pub(crate) struct Pending {
    effects: Effects,
    task: Arc<Task>,
    has_lease: bool,
}

pub(crate) fn pending(
    view: &impl View,
    kind: Option<&Kind>,
) -> Result<Option<Pending>, StoreError> {
    let Some((effects, target)) = kind.and_then(with_target) else {
        return Ok(None);
    };
    let task = parse_uuid(&target.uuid).map_or(Ok(None), |uuid| view.live(uuid))?;
    Ok(task.map(|task| Pending {
        effects: effects.clone(),
        has_lease: effects.is_notice
            || task.is_in_flight()
            || reports::may_complete(&task, target.attempt),
        task,
    }))
}

/// Records a step and its effects, or neither. A step without changes is a rejection or a repetition.
pub(crate) fn apply(
    store: &mut impl ViewMut,
    now: Now,
    (outcome, changes): Step,
    Pending {
        mut effects,
        task,
        has_lease,
    }: Pending,
) -> Result<Outcome, StoreError> {
    if changes.is_empty() {
        return Ok(outcome);
    }
    if !has_lease {
        return Ok(Outcome::Refused(Rejection::lease_ended(&task)));
    }
    if task.extras.cancellation.is_delivered && matches!(outcome, Outcome::Completed { .. }) {
        // This completion cancels the task, and has no successors.
        cascade::record_all(store, changes)?;
        return Ok(Outcome::Task(None));
    }
    for submit in effects
        .tasks
        .iter_mut()
        .filter(|submit| submit.run.is_empty())
    {
        submit.run = task.extras.run.to_string();
    }
    if let Some(rejection) = check(store, now, &effects)? {
        return Ok(Outcome::Refused(rejection));
    }

    cascade::record_all(store, changes)?;
    let submits = plan(store, now, effects.tasks, true)?;
    cascade::record_all(store, submits.unwrap_or_default())?;
    for writes in effects.records {
        records::write_all(store, now, writes)?;
    }
    cancel_run::refresh_outcome(store, outcome)
}

fn check(view: &impl View, now: Now, effects: &Effects) -> Result<Option<Rejection>, StoreError> {
    for writes in &effects.records {
        if let Some(rejection) = records::check_totals(view, writes)? {
            return Ok(Some(rejection));
        }
    }
    // The step may free a unique key, so each task is checked as a new one. Its real plan then cannot be rejected.
    let as_new = effects.tasks.iter().map(|submit| Submit {
        unique_key: String::new(),
        ..submit.clone()
    });
    Ok(plan(view, now, as_new, effects.exceeds_max_waiting)?.err())
}

fn plan(
    view: &impl View,
    now: Now,
    tasks: impl IntoIterator<Item = Submit>,
    may_exceed: bool,
) -> Result<Result<Vec<Change>, Rejection>, StoreError> {
    let mut planned = SubmitPlanner::exceeding_limits(view, may_exceed);
    for submit in tasks {
        if let Err(rejection) = planned.add(now, submit, None)? {
            return Ok(Err(rejection));
        }
    }
    Ok(Ok(planned.into_changes()))
}
