//! Deletes steps: all of them when their task is archived, and the later ones when it is requeued from a step.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::rows;
use crate::proto::durable::EndedSteps;
use crate::queue::base::payloads::PayloadBudget;
use crate::queue::base::{document, interned_names};
use crate::queue::rules::archive::to_archived;
use crate::queue::rules::release::with_error;
use crate::store::reserved::ENDED_STEPS;
use crate::store::rows::{StepRow, Task, TransitionKind};
use crate::store::{Change, StoreError, View};

/// Returns the steps to delete if a change archives a task that has some.
pub(crate) fn ended_by(change: &Change) -> Option<EndedSteps> {
    let (Change::Complete { before, .. } | Change::Cancel { before, .. }) = change else {
        return None;
    };
    Some(EndedSteps {
        seq: before.seq,
        names: before.extras.steps.as_ref()?.names,
        is_canceled: matches!(change, Change::Cancel { .. }),
    })
}

/// Returns the changes that delete an archived task's steps and, if it was canceled, cancel its children.
/// The steps that exceed the budget are deferred.
pub(crate) fn delete_all(
    view: &impl View,
    mut ended: EndedSteps,
    budget: &mut PayloadBudget,
) -> Result<Vec<Change>, StoreError> {
    let (mut changes, mut children) = (Vec::new(), BTreeMap::new());
    for row in rows::scan(view, ended.seq, ended.names)? {
        if budget.is_spent() {
            changes.push(defer(view, ended));
            break;
        }
        ended.names -= 1;
        changes.push(rows::remove(ended.seq, &row)?);
        if let StepRow::Written(step) = &row {
            budget.charge_bytes(step.value.len());
        }
        let child = row
            .child()
            .filter(|child| child.is_owned && ended.is_canceled);
        if let Some(child) = child
            && let Some(task) = view.live(child.uuid)?
        {
            budget.charge(&task);
            children.insert(task.uuid, task);
        }
    }
    for before in children.into_values() {
        if is_orphan(view, &before, ended.seq)? {
            let state = interned_names::canceled();
            let after = to_archived(view.header().now, &before, TransitionKind::Canceled, state);
            let after = Arc::new(with_error(after, "its parent task was canceled"));
            changes.push(Change::Cancel { before, after });
        }
    }
    Ok(changes)
}

/// Whether a task is an unfinished child of the given parent, and no live task waits for it.
fn is_orphan(view: &impl View, child: &Task, parent_seq: u64) -> Result<bool, StoreError> {
    let parents = &child.extras.parents;
    for other in parents.iter().filter(|other| other.seq != parent_seq) {
        if view.live(other.uuid)?.is_some() {
            return Ok(false);
        }
    }
    Ok(!child.is_dead() && parents.iter().any(|parent| parent.seq == parent_seq))
}

/// The change that leaves the deletion to a later log entry.
pub(crate) fn defer(view: &impl View, ended: EndedSteps) -> Change {
    document::write(view, ENDED_STEPS, format!("{:016x}", ended.seq), &ended)
}

/// Returns deferred deletions of about `limit` rows in total, each with the change that removes its document.
pub(crate) fn take_deferred(
    view: &impl View,
    limit: usize,
) -> Result<Vec<(EndedSteps, Change)>, StoreError> {
    let (mut taken, mut names) = (Vec::new(), 0);
    for (name, value) in view.documents().of_kind(ENDED_STEPS) {
        let ended: EndedSteps = document::decode(ENDED_STEPS, value)?;
        taken.push((
            ended,
            document::replace(view, ENDED_STEPS, name.clone(), None),
        ));
        names += ended.names.max(1) as usize;
        if names >= limit {
            break;
        }
    }
    Ok(taken)
}

/// Drops a step from a task that is being requeued, with all later values and waits. Returns the changes to the steps'
/// rows, or `None` if the name has no value.
pub(crate) fn delete_from(
    view: &impl View,
    task: &mut Task,
    name: &str,
) -> Result<Option<Vec<Change>>, StoreError> {
    let Some(StepRow::Written(first)) = rows::get(view, task, name)? else {
        return Ok(None);
    };
    let mut totals = task.extras.steps.as_deref().cloned().unwrap_or_default();
    let mut changes = Vec::new();
    for row in rows::scan(view, task.seq, totals.names)? {
        match &row {
            StepRow::Written(step) if step.number >= first.number => {
                totals.bytes -= step.value.len() as u64
            }
            StepRow::Open(wait) if wait.values_before > first.number => {}
            _ => continue,
        }
        totals.names -= 1;
        changes.push(rows::remove(task.seq, &row)?);
    }
    (totals.values, totals.missing) = (first.number, 0);
    totals.discarded_attempt = task.attempt;
    totals.timeline.retain(|step| step.number < first.number);
    task.extras = task.extras.with(|extras| {
        extras.steps = Some(Box::new(totals));
        extras.restore_paid_costs();
    });
    Ok(Some(changes))
}
