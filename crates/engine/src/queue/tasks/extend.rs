//! Extend (heartbeat): restarts a live task's timeout.

use std::sync::Arc;

use crate::now::Now;
use crate::proto::durable::{self, Extend};
use crate::queue::base::lookup::{Lookup, find_unsuspended};
use crate::queue::base::step::{Step, reject};
use crate::queue::handlers::reports;
use crate::queue::maintenance::timeout;
use crate::queue::{Outcome, Rejection, TaskRow};
use crate::store::rows::{Progress, Task};
use crate::store::{Change, StoreError, View};
use crate::version;

pub(crate) fn step(view: &impl View, now: Now, extend: Extend) -> Result<Step, StoreError> {
    let before = match find_unsuspended(view, extend.target.as_ref())? {
        Lookup::Live(task) => task,
        Lookup::Nothing => return Ok((Outcome::Task(None), Vec::new())),
        Lookup::Refused(refusal) => return Ok(reject(refusal)),
    };
    let report = reports::of(view, extend.target.as_ref());
    if report.is_some() && !before.is_in_flight() {
        return Ok((Outcome::Task(None), Vec::new()));
    }
    let is_unidentified = extend.target.iter().all(|target| target.attempt == 0);
    let names_attempt = extend.target.iter().any(|target| target.attempt > 0);
    if names_attempt && !before.is_in_flight() && view.has(version::LEASE_FENCING) {
        return Ok(reject(Rejection::lease_ended(&before)));
    }
    if is_unidentified
        && extend.timeout_s > 0
        && starts_expiry(view, &before)
        && is_late(view, &extend, &before)
    {
        let (uuid, state) = (before.uuid, before.auto_target_state.clone());
        return Ok(reject(Rejection::LateCheckpoint { uuid, state }));
    }
    let is_heartbeat = !extend.only_handler;
    let mut after = match is_heartbeat {
        true => to_extended(view, now, extend, &before),
        false => Task::clone(&before),
    };
    if let Some(report) = report {
        reports::record(view, now, &mut after, report);
    }
    let after = Arc::new(after);
    let outcome = Outcome::Task(Some(TaskRow::Live(after.clone())));
    Ok(match is_heartbeat {
        true => (outcome, vec![Change::Replace { before, after }]),
        false => (outcome, vec![Change::Amend { before, after }]),
    })
}

/// Whether a timeout would be new, and would move a waiting task.
fn starts_expiry(view: &impl View, task: &Task) -> bool {
    !task.is_in_flight()
        && task.timeout_s == 0
        && timeout::runs_while_waiting(view, &task.current_state, &task.auto_target_state)
}

/// Whether this may be the heartbeat of a lease that has ended. It must not start a timeout, which would move the waiting task to
/// its working state. Only a caller that names the task's state, and no attempt, means that.
fn is_late(view: &impl View, extend: &Extend, task: &Task) -> bool {
    let mut target = extend.target.iter();
    let is_workers = target.any(|target| target.attempt > 0 || target.current_state.is_empty());
    is_workers && task.attempt > 0 && view.has(version::RETURN_STATES)
}

fn to_extended(view: &impl View, now: Now, extend: Extend, before: &Task) -> Task {
    let runs = before.is_in_flight()
        || before.timeout_s > 0
        || starts_expiry(view, before) && !is_late(view, &extend, before);
    Task {
        timeout_s: match extend.timeout_s {
            0 => before.timeout_s,
            given if runs && !before.extras.has_lost_payload => given.max(0),
            _ => 0,
        },
        update_time_ns: now.wall_ns,
        timed_from: before.timeout_start(now),
        extras: match extend.progress {
            Some(said) => before.extras.with(|extras| {
                let previous = extras.progress.replace(to_progress(said));
                if previous != extras.progress && view.has(version::ACTIVITY_DETAILS) {
                    extras.advanced_ns = now.wall_ns;
                }
            }),
            None => before.extras.clone(),
        },
        ..before.clone()
    }
}

pub(super) fn to_progress(said: durable::Progress) -> Progress {
    Progress {
        done: said.done,
        total: said.total,
        text: said.text.into(),
    }
}
