//! Effects: the tasks and records that are committed together with a completion, a failure or a cancellation.

use super::submit_planner::SubmitPlanner;
use crate::now::Now;
use crate::proto::durable::{Effects, Submit, command::Kind};
use crate::queue::base::step::Step;
use crate::queue::workflows::cancel_run;
use crate::queue::{Outcome, Rejection, cascade, records};
use crate::store::{Change, StoreError, View, ViewMut};

/// The effects of a command.
pub fn effects_of(kind: &Kind) -> Option<&Effects> {
    match kind {
        Kind::Complete(complete) => complete.effects.as_deref(),
        Kind::Fail(fail) => fail.effects.as_deref(),
        Kind::Cancel(cancel) => cancel.effects.as_deref(),
        _ => None,
    }
}

/// Records a step and its effects, or neither. A step without changes is a rejection or a repetition.
pub(crate) fn apply(
    store: &mut impl ViewMut,
    now: Now,
    (outcome, changes): Step,
    effects: Effects,
) -> Result<Outcome, StoreError> {
    if changes.is_empty() {
        return Ok(outcome);
    }
    for writes in &effects.records {
        if let Some(rejection) = records::check_totals(store, writes)? {
            return Ok(Outcome::Refused(rejection));
        }
    }
    // The step may free a unique key, so each task is checked as a new one. The second plan then cannot be rejected.
    let as_new = effects.tasks.iter().map(|submit| Submit {
        unique_key: String::new(),
        unique_mode: 0,
        ..submit.clone()
    });
    if let Err(rejection) = plan(store, now, as_new, effects.exceeds_max_waiting)? {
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
