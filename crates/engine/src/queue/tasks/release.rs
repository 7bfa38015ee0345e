//! Release: a worker ends its lease without using an attempt, because it is stopping or cannot run the task.

use std::sync::Arc;

use crate::now::Now;
use crate::proto::durable::{Release, ReleaseCause};
use crate::queue::base::lookup::{Lookup, find_already_released, find_unsuspended};
use crate::queue::base::step::{Step, reject};
use crate::queue::handlers::reports;
use crate::queue::limits::consumption;
use crate::queue::maintenance::start_deadline;
use crate::queue::rules::declined::{Decline, decline};
use crate::queue::rules::late_cancellation;
use crate::queue::rules::release::{Retry, to_released, with_error, worker_id};
use crate::queue::rules::unstarted_leases::to_unstarted;
use crate::queue::{Outcome, TaskRow};
use crate::store::rows::{Task, TransitionKind};
use crate::store::{Change, StoreError, View};

pub(crate) fn step(view: &impl View, now: Now, release: Release) -> Result<Step, StoreError> {
    let before = match find_unsuspended(view, release.target.as_ref())? {
        Lookup::Live(task) if task.is_in_flight() => task,
        Lookup::Live(_) | Lookup::Nothing => {
            let task = find_already_released(view, release.target.as_ref())?;
            return Ok((Outcome::Task(task), Vec::new()));
        }
        Lookup::Refused(rejection) => return Ok(reject(rejection)),
    };
    if release.only_if_reserved && !before.is_reserved() {
        return Ok((Outcome::Task(None), Vec::new()));
    }
    let after = to_waiting(view, now, &before, &release);
    let is_expired = after.is_expired(now);
    if release.cause() != ReleaseCause::Unfinished && !is_expired {
        return decline_task(view, now, before, after, &release);
    }

    let after = Arc::new(after);
    let end = match is_expired {
        true => Some(start_deadline::expire(view, now, after.clone())),
        false if release.has_begun => None,
        false => late_cancellation::cancel(view, &after),
    };
    let row = match &end {
        Some(Change::Cancel { after, .. }) => TaskRow::Archived(after.clone()),
        _ => TaskRow::Live(after.clone()),
    };
    let changes = [Change::Replace { before, after }].into_iter().chain(end);
    Ok((Outcome::Task(Some(row)), changes.collect()))
}

fn to_waiting(view: &impl View, now: Now, before: &Task, release: &Release) -> Task {
    if !release.has_begun {
        let mut after = to_unstarted(view, now, before);
        if release.is_undelivered {
            after.current_state = before.waited_in(view.header().version).clone();
        }
        return after;
    }
    let mut after = to_released(
        view,
        now,
        before,
        TransitionKind::Released,
        &Retry::Immediately,
    );
    after.extras = consumption::with_used_costs(&after.extras, release.used.clone());
    reports::end_attempt(&mut after, release.target.as_ref());
    after
}

/// Offers a task that its worker cannot run to other workers.
fn decline_task(
    view: &impl View,
    now: Now,
    before: Arc<Task>,
    after: Task,
    release: &Release,
) -> Result<Step, StoreError> {
    let mut after = with_error(after, &release.message);
    let report = Decline {
        worker_id: match release.worker_id {
            0 => worker_id([&before.extras.session, &before.worker]),
            id => id,
        },
        message: &release.message,
        has_invalid_arguments: release.cause() == ReleaseCause::InvalidArguments,
    };
    let mut changes = decline(view, now, &mut after, report)?;
    if after.is_dead() {
        // A dead task waits for an operator, and must not expire.
        after.extras = after.extras.with(|extras| extras.unstarted_attempts = 0);
    }

    let after = Arc::new(after);
    let outcome = Outcome::Task(Some(TaskRow::Live(after.clone())));
    // Like any uncounted retry, this counts as throttled, and lets a newer payload for the unique key supersede the task.
    changes.insert(0, Change::Fail { before, after });
    Ok((outcome, changes))
}
