//! Cancel run: cancels a run's tasks in as many steps as necessary, and also tasks that are submitted to the run later.
//!
//! Run names are shared by all callers, so the command lists the queues in which its caller may cancel tasks, and
//! affects only those.

mod replay;

use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use super::runs;
use crate::proto::durable::{CancelMark, CancelRun, Canceling, Queues, Run};
use crate::queue::base::payloads::PayloadBudget;
use crate::queue::base::queue_scope::{contains, is_unrestricted};
use crate::queue::base::step::Step;
use crate::queue::base::{document, lookup};
use crate::queue::rules::cancellation::{self, CancelOptions};
use crate::queue::{Outcome, TaskRow};
use crate::store::reserved::{CANCELED_RUNS, SEPARATOR};
use crate::store::rows::{Direction, Name, Task, TaskList};
use crate::store::run_counts::RunCounts;
use crate::store::{Change, StoreError, View};
use crate::version;

/// How many tasks are scanned per task to cancel, if the cancellation doesn't cover all queues.
const SCAN_FACTOR: usize = 5;
/// The maximum number of a run's queues that are compared with the command's queues.
const MAX_QUEUES: usize = 1000;

/// Whether a run is canceled in a queue. This also applies to tasks that are submitted later.
pub fn is_canceled_in(run: &Run, queue: &str) -> bool {
    let mut newest_first = run.marks.iter().rev();
    let mark = newest_first.find(|mark| contains(&mark.queues, queue));
    mark.map_or(run.is_canceled, |mark| !mark.is_lifted)
}

fn record_cancellation(run: &mut Run, queues: Vec<Queues>, is_lifted: bool) {
    if is_unrestricted(&queues) {
        run.marks.clear();
        run.is_canceled = !is_lifted;
        return;
    }
    run.marks.retain(|mark| mark.queues != queues);
    run.marks.push(CancelMark { queues, is_lifted });
}

/// Records the cancellation. Later steps cancel the tasks.
pub(crate) fn step(view: &impl View, cancel: CancelRun) -> Result<Step, StoreError> {
    let before = runs::get(view, &cancel.run)?;
    if !view.has(version::RUN_SCOPES) {
        return replay::cancel_whole_run(view, cancel, before);
    }
    let counts = view.counts().runs().get(&cancel.run);
    let is_live_in = |is_wanted: &dyn Fn(&str) -> bool| {
        let mut lines = counts.into_iter().flat_map(RunCounts::lanes);
        lines.any(|(queue, ..)| is_wanted(queue))
    };
    let is_ours = |queue: &str| contains(&cancel.queues, queue);
    let is_known = is_live_in(&is_ours) || had_tasks_in_scope(view, &cancel)?;
    let Some(before) = before.filter(|_| is_known) else {
        let outcome = Outcome::CanceledRun {
            is_known: false,
            others_left: counts.is_some(),
        };
        return Ok((outcome, Vec::new()));
    };
    let mut run = before.clone();
    record_cancellation(&mut run, cancel.queues.clone(), cancel.undo);
    let others_left = is_live_in(&|queue| !is_ours(queue) && !is_canceled_in(&run, queue));
    let force = cancel.force;
    // Queues that were canceled earlier are already being processed.
    let is_more = is_live_in(&|queue| is_ours(queue) && (force || !is_canceled_in(&before, queue)));
    let mut changes = runs::save(view, &cancel.run, &run)?;
    if is_more && !cancel.undo {
        let name = unused_document_name(view, &cancel.run);
        let canceling = Canceling {
            operator: cancel.operator,
            upto: Bytes::new(),
            queues: cancel.queues,
            force,
        };
        changes.push(document::write(view, CANCELED_RUNS, name, &canceling));
    }
    let outcome = Outcome::CanceledRun {
        is_known,
        others_left,
    };
    Ok((outcome, changes))
}

/// Whether the run had tasks in the command's queues, even though all of them have ended.
fn had_tasks_in_scope(view: &impl View, cancel: &CancelRun) -> Result<bool, StoreError> {
    if is_unrestricted(&cancel.queues) {
        return Ok(true);
    }
    let known = runs::by_queue(view, &cancel.run, "", MAX_QUEUES)?;
    let mut queues = known.iter().map(|(queue, _)| queue);
    Ok(known.len() == MAX_QUEUES || queues.any(|queue| contains(&cancel.queues, queue)))
}

/// Returns an unused document name, because several callers may cancel a run concurrently.
fn unused_document_name(view: &impl View, run: &str) -> Name {
    let (mut name, mut number) = (Name::from(run), 0);
    while view.documents().get(CANCELED_RUNS, &name).is_some() {
        number += 1;
        name = format!("{run}{}{number}", SEPARATOR).into();
    }
    name
}

/// Whether tasks of canceled runs remain to be canceled.
pub(crate) fn has_pending(view: &(impl View + ?Sized)) -> bool {
    view.documents().of_kind(CANCELED_RUNS).next().is_some()
}

/// The changes that cancel up to `limit` tasks of a canceled run.
pub(crate) fn cancel_next_batch(view: &impl View, limit: usize) -> Result<Vec<Change>, StoreError> {
    let Some((name, value)) = view.documents().of_kind(CANCELED_RUNS).next() else {
        return Ok(Vec::new());
    };
    let run = name.split(SEPARATOR).next().unwrap_or_default();
    let mut canceling: Canceling = document::decode(CANCELED_RUNS, value)?;
    let known = runs::get(view, run)?.unwrap_or_default();
    let is_all = canceling.queues.is_empty() || is_unrestricted(&canceling.queues);
    // The cancellation may have been undone in the meantime.
    let is_wanted = |queue: &str| {
        (is_all || contains(&canceling.queues, queue)) && is_canceled_in(&known, queue)
    };
    let counts = view.counts().runs().get(run);
    let mut lines = counts.into_iter().flat_map(RunCounts::lanes);
    if !lines.any(|(queue, ..)| is_wanted(queue)) {
        return Ok(vec![document::replace(
            view,
            CANCELED_RUNS,
            name.clone(),
            None,
        )]);
    }
    // Resume at the cursor, or every step would scan the skipped tasks again.
    let upto = Uuid::from_slice(&canceling.upto).ok();
    let looks = if is_all { limit } else { SCAN_FACTOR * limit };
    let uuids = list_run_tasks(view, run, upto, looks)?;
    let (mut changes, mut last) = (Vec::new(), None);
    let mut budget = PayloadBudget::for_step(view);
    for uuid in &uuids {
        if changes.len() == limit || budget.is_spent() {
            break;
        }
        let task = lookup::load_indexed(view, "runs", *uuid)?;
        budget.charge(&task);
        last = Some(*uuid);
        if is_wanted(&task.queue) {
            if task.is_dead() {
                budget.charge_steps(&task);
            }
            changes.extend(cancel_task(view, task, &canceling)?);
        }
    }
    let is_end = uuids.len() < looks && last == uuids.last().copied();
    changes.push(match last.filter(|_| !is_end) {
        Some(last) => {
            canceling.upto = Bytes::copy_from_slice(last.as_bytes());
            document::write(view, CANCELED_RUNS, name.clone(), &canceling)
        }
        // Tasks that are submitted from now on are canceled individually.
        None => document::replace(view, CANCELED_RUNS, name.clone(), None),
    });
    Ok(changes)
}

/// Returns a run's next tasks in uuid order: exactly `limit`, if that many exist. Page sizes differ between nodes, so
/// they must not affect the result.
fn list_run_tasks(
    view: &impl View,
    run: &str,
    mut after: Option<Uuid>,
    limit: usize,
) -> Result<Vec<Uuid>, StoreError> {
    let mut uuids = Vec::new();
    while uuids.len() < limit {
        let left = limit - uuids.len();
        let page = view.list_page(TaskList::Run { run }, after, Direction::Forward, left)?;
        uuids.extend(page.uuids);
        after = page.resume;
        if after.is_none() {
            break;
        }
    }
    Ok(uuids)
}

/// Returns the uuid of the task that a change submits, if its run is already canceled.
pub(crate) fn submitted_to_canceled_run(
    view: &impl View,
    change: &Change,
) -> Result<Option<Uuid>, StoreError> {
    let Change::Submit(task) = change else {
        return Ok(None);
    };
    if task.extras.run.is_empty() {
        return Ok(None);
    }
    let run = runs::get(view, &task.extras.run)?;
    let is_canceled = run.is_some_and(|run| is_canceled_in(&run, &task.queue));
    Ok(is_canceled.then_some(task.uuid))
}

/// Updates the tasks in the outcome of a submit or failure. A task has already been archived if its run was canceled
/// earlier, or if a newer task superseded it.
pub(crate) fn refresh_outcome(view: &impl View, outcome: Outcome) -> Result<Outcome, StoreError> {
    if !view.has(version::REFRESHED_OUTCOMES) {
        return Ok(outcome);
    }
    outcome.map_live_tasks(|task| {
        let may_have_ended = !task.extras.run.is_empty() || task.extras.follower.is_some();
        let ended = match may_have_ended && view.live(task.uuid)?.is_none() {
            true => lookup::find_by_uuid(view, task.uuid)?,
            false => None,
        };
        Ok(ended.unwrap_or(TaskRow::Live(task)))
    })
}

/// Cancels a task of a canceled run.
pub(crate) fn cancel_task(
    view: &impl View,
    task: Arc<Task>,
    canceling: &Canceling,
) -> Result<Option<Change>, StoreError> {
    if !canceling.force && is_left_to_ancestor(view, &task)? {
        return Ok(None);
    }
    let reason = match view.has(version::RUN_SCOPES) {
        true => "its run was canceled; `cancel-run --undo` lets later tasks of the run go on",
        false => "its run was canceled",
    };
    let options = CancelOptions {
        force: canceling.force,
        operator: &canceling.operator,
        reason,
    };
    Ok(cancellation::cancel(view, task, options))
}

/// An ancestor that handles the run's cancellation cancels its own children, and may need new ones to compensate.
fn is_left_to_ancestor(view: &impl View, task: &Task) -> Result<bool, StoreError> {
    if task.extras.parents.is_empty() || task.is_dead() {
        return Ok(false);
    }
    let run = runs::get(view, &task.extras.run)?.unwrap_or_default();
    Ok(lookup::ancestors(view, task)?.iter().any(|ancestor| {
        ancestor.extras.cancellation.is_handled
            && ancestor.seq < task.seq
            && ancestor.extras.run == task.extras.run
            && is_canceled_in(&run, &ancestor.queue)
    }))
}
