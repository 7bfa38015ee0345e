//! Opens the new waits of a suspension, and submits their children: all of them or none.

use std::sync::Arc;

use bytes::Bytes;

use super::submit_planner::SubmitPlanner;
use crate::proto::durable::{Submit, Wait};
use crate::queue::base::{interned_names, lookup};
use crate::queue::rules::kept_payloads::RERUN_OF_KEY;
use crate::queue::rules::unique_keys::{self, SHARED_KEY};
use crate::queue::steps::editor::{EditError, StepEditor};
use crate::queue::steps::{children, handover, waits};
use crate::queue::{Rejection, TaskRow};
use crate::store::rows::{
    ChildTask, Name, ParentLink, StepRow, StepSource, Task, ValueDetails, group_key,
};
use crate::store::{Change, View};
use crate::version;

/// The metadata keys that describe a single task, which its children therefore don't inherit.
const OWN_METADATA: [&str; 5] = [
    "function",
    "traceparent",
    "tracestate",
    "corndogs.schedule",
    "corndogs.tick",
];
/// The API's limits on metadata, which also hold after inheritance.
const MAX_METADATA: (usize, usize) = (64, 16 << 10);
/// The maximum number of waits that share one child through its unique key.
const MAX_PARENTS: usize = 1000;

/// Returns the changes to the children.
pub(super) fn open(
    view: &impl View,
    editor: &mut StepEditor,
    waits: &[&Wait],
) -> Result<Vec<Change>, EditError> {
    editor.check_capacity(waits.len(), 0)?;
    // Parents can fill a queue, which would then never drain.
    let mut planner = match editor.has_recovery() {
        true => SubmitPlanner::with_empty_queues(view),
        false => SubmitPlanner::new(view),
    };
    match plan(&mut planner, editor, waits) {
        Err(EditError::Rejected(full @ Rejection::QueueFull { .. })) => {
            let mut planner = SubmitPlanner::with_empty_queues(view);
            plan(&mut planner, editor, waits)?;
            Err(planner.find_overfull_queue().unwrap_or(full).into())
        }
        planned => planned.map(|()| planner.into_changes()),
    }
}

fn plan(
    planner: &mut SubmitPlanner<'_, impl View>,
    editor: &mut StepEditor,
    waits: &[&Wait],
) -> Result<(), EditError> {
    let ancestors = match editor.has_recovery() && waits.iter().any(|wait| wait.child.is_some()) {
        true => lookup::ancestors(editor.view, &editor.task)?,
        false => Vec::new(),
    };
    for wait in waits.iter().filter(|wait| wait.cancel_child.is_empty()) {
        let mut open = editor.new_wait(&wait.name);
        open.deadline = waits::deadline_of(editor, wait);
        open.is_sleep = wait.is_sleep;
        open.details.topic = wait.topic.as_str().into();
        if let Some(mut submit) = wait.child.clone() {
            if submit.priority == 0 && !wait.has_own_priority && editor.has_recovery() {
                submit.priority = editor.task.priority;
            }
            open.child = Some(submit_child(
                planner,
                &editor.task,
                &ancestors,
                &wait.name,
                submit,
            )?);
        }
        editor.put(StepRow::Open(open))?;
    }
    let mut cancels = waits.iter().filter(|wait| !wait.cancel_child.is_empty());
    cancels.try_for_each(|wait| open_cancel(planner, editor, wait))
}

fn invalid_child(name: &str, reason: &str) -> EditError {
    Rejection::InvalidChild {
        name: name.into(),
        reason: reason.into(),
    }
    .into()
}

/// Plans a child. If another task holds its unique key, the parent waits for that task.
fn submit_child(
    planner: &mut SubmitPlanner<'_, impl View>,
    parent: &Task,
    ancestors: &[Arc<Task>],
    name: &str,
    mut submit: Submit,
) -> Result<ChildTask, EditError> {
    inherit(&*planner, parent, &mut submit).map_err(|reason| invalid_child(name, reason))?;
    let mut ancestors = ancestors.iter().filter(|ancestor| !ancestor.is_dead());
    if ancestors
        .clone()
        .any(|ancestor| handover::continues(ancestor, &submit))
    {
        return Err(invalid_child(
            name,
            "has an ancestor's unique key, so the ancestor would wait for itself",
        ));
    }

    if let Some(reason) = unique_keys::foreign_result(&*planner, &submit, None)? {
        return Err(invalid_child(name, &reason));
    }

    let (now, next_seq) = (planner.header().now, planner.header().next_seq);
    planner
        .default_runs
        .insert(submit.uuid.clone(), parent.uuid.to_string().into());
    // As with next tasks, a rejection would make one group's parents occupy all worker slots.
    planner.may_overfill_groups = true;
    let child = match planner.add(now, submit, None)?? {
        TaskRow::Live(child) if child.uuid != parent.uuid => child,
        task => return Err(Rejection::UuidTaken { uuid: task.uuid }.into()),
    };
    if shares_ordering_key(planner, parent, &child) {
        return Err(invalid_child(
            name,
            "has its parent's queue and ordering key, so it could never start; use another queue",
        ));
    }
    if ancestors.any(|ancestor| shares_ordering_key(planner, ancestor, &child)) {
        return Err(invalid_child(
            name,
            "has an ancestor's queue and ordering key, so it could never start; use another queue",
        ));
    }

    let (uuid, is_owned) = (child.uuid, child.seq == next_seq);
    link(planner, child, parent, name)?;
    Ok(ChildTask { uuid, is_owned })
}

fn link(
    planner: &mut SubmitPlanner<'_, impl View>,
    child: Arc<Task>,
    parent: &Task,
    name: &str,
) -> Result<(), Rejection> {
    if child.extras.parents.len() >= MAX_PARENTS {
        return Err(Rejection::TooManyLinks {
            uuid: child.uuid,
            limit: MAX_PARENTS as u64,
        });
    }
    let parent = ParentLink {
        uuid: parent.uuid,
        seq: parent.seq,
        name: name.into(),
    };
    planner.add_change(children::link(child, parent));
    Ok(())
}

/// Opens a wait for the end of a child that the handler cancels.
fn open_cancel(
    planner: &mut SubmitPlanner<'_, impl View>,
    editor: &mut StepEditor,
    wait: &Wait,
) -> Result<(), EditError> {
    let (child, mut outcome) = abandon(editor, &wait.cancel_child)?;
    editor.check_fits(&wait.name, 0)?;
    let mut open = editor.new_wait(&wait.name);
    open.deadline = waits::deadline_of(editor, wait);
    open.child = child;
    open.details.cancels_child = true;
    open.details.is_abandoned = true;
    editor.put(StepRow::Open(open))?;

    if let (Some(child), None) = (child, &outcome) {
        match children::find(planner, child.uuid, editor.task.seq)? {
            Some(TaskRow::Live(child)) => {
                return Ok(link(planner, child, &editor.task, &wait.name)?);
            }
            ended => outcome = ended.map(|child| child.current_state.clone()),
        }
    }
    Ok(editor.write(&wait.name, ended_as(outcome), Bytes::new())?)
}

fn ended_as(outcome: Option<Name>) -> StepSource {
    StepSource::Child {
        outcome: outcome.unwrap_or_else(interned_names::canceled),
        error: Name::default(),
    }
}

/// Ensures that neither a replay nor a requeue starts a name's child. Returns the child, and its outcome if it has one.
fn abandon(
    editor: &mut StepEditor,
    name: &str,
) -> Result<(Option<ChildTask>, Option<Name>), EditError> {
    let Some(mut row) = editor.get(name)? else {
        editor.check_fits(name, 0)?;
        let details = ValueDetails {
            is_handled: true,
            ..ValueDetails::default()
        };
        editor.write_with(name, ended_as(None), Bytes::new(), details)?;
        return Ok((None, None));
    };
    let (child, mut outcome) = (row.child(), None);
    match &mut row {
        StepRow::Open(wait) if child.is_some() => {
            (wait.details.is_abandoned, wait.details.retries_child) = (true, false)
        }
        StepRow::Written(step)
            if child.is_some()
                || matches!(step.source, StepSource::Canceled | StepSource::Child { .. }) =>
        {
            step.details.is_handled = true;
            if let StepSource::Child { outcome: known, .. } = &step.source {
                outcome = Some(known.clone());
            }
        }
        _ => {
            return Err(invalid_child(
                name,
                "cannot be canceled, because another kind of step has that name",
            ));
        }
    }
    editor.put(row)?;
    Ok((child, outcome))
}

fn shares_ordering_key(view: &impl View, parent: &Task, child: &Task) -> bool {
    let control = view.controls().get(&parent.queue);
    let depth = control.map_or(0, |control| control.settings.order_by.len());
    let [of_parent, of_child] =
        [parent, child].map(|task| group_key::prefix(&task.extras.group, depth));
    parent.extras.is_in_order && parent.queue == child.queue && of_parent == of_child
}

/// Gives a child its parent's run and labels, so that the same limits apply to it.
fn inherit(view: &impl View, parent: &Task, child: &mut Submit) -> Result<(), &'static str> {
    if !child.after.is_empty() || !child.before.is_empty() {
        return Err("cannot have after or before");
    }
    if handover::continues(parent, child) {
        return Err("has its parent's unique key, so the parent would wait for itself");
    }
    if child.run.is_empty() {
        child.run = parent.extras.run.to_string();
    }
    for (key, value) in &parent.extras.metadata {
        let marks_rerun = key == RERUN_OF_KEY && view.has(version::KEPT_PAYLOADS);
        let marks_key = key == SHARED_KEY && view.has(version::FUNCTION_KEYS);
        if !OWN_METADATA.contains(&key.as_str()) && !marks_rerun && !marks_key {
            child
                .metadata
                .entry(key.clone())
                .or_insert_with(|| value.clone());
        }
    }
    let bytes = child
        .metadata
        .iter()
        .map(|(key, value)| key.len() + value.len());
    match child.metadata.len() > MAX_METADATA.0 || bytes.sum::<usize>() > MAX_METADATA.1 {
        true => Err("has more than 64 entries or 16 KiB of metadata, including its parent's"),
        false => Ok(()),
    }
}
