//! Child tasks: the end of a child writes the value that its parent waits for, in the same step.

use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use super::editor::StepEditor;
use super::{rows, timeouts};
use crate::proto::durable::Requeue;
use crate::queue::TaskRow;
use crate::queue::base::step::amend;
use crate::queue::base::{interned_names, lookup};
use crate::queue::rules::cancellation::{self, CancelOptions};
use crate::queue::rules::requeue::to_requeued;
use crate::queue::rules::unique_keys;
use crate::queue::workflows::results;
use crate::store::rows::{
    ChildTask, Name, OpenWait, ParentLink, StepOrder, StepRow, StepSource, StepValue, Task,
};
use crate::store::{Change, StoreError, View};
use crate::version;

/// A task that has ended or died, and a wait for it.
pub(crate) struct EndedChild {
    child: Arc<Task>,
    parent: ParentLink,
}

/// Returns the waits that a change may resolve.
pub(crate) fn ended_by(change: &Change) -> impl Iterator<Item = EndedChild> {
    let child = match change {
        Change::Complete { after, .. } | Change::Cancel { after, .. } => Some(after),
        _ if cancellation::stopped_by(change).is_some() => None,
        _ => change
            .live_rows()
            .1
            .filter(|after| !after.extras.parents.is_empty() && after.is_dead()),
    };
    child.into_iter().flat_map(|child| {
        child.extras.parents.iter().map(|parent| EndedChild {
            child: child.clone(),
            parent: parent.clone(),
        })
    })
}

/// The change that makes a live task report its end to a wait. Workers send only results that are kept.
pub(crate) fn link(child: Arc<Task>, parent: ParentLink) -> Change {
    amend(child, |extras| {
        extras.keeps_result = true;
        if !extras.parents.contains(&parent) {
            extras.parents.push(parent);
        }
    })
}

/// Whether a task is a child of the given parent, and no other live task waits for it.
pub(super) fn has_only_parent(
    view: &dyn View,
    child: &Task,
    parent_seq: u64,
) -> Result<bool, StoreError> {
    let parents = &child.extras.parents;
    for other in parents.iter().filter(|other| other.seq != parent_seq) {
        if view.live(other.uuid)?.is_some() {
            return Ok(false);
        }
    }
    Ok(parents.iter().any(|parent| parent.seq == parent_seq))
}

/// Looks up a parent's child, whose uuid an unrelated task may have taken since.
pub(crate) fn find(
    view: &dyn View,
    uuid: Uuid,
    parent_seq: u64,
) -> Result<Option<TaskRow>, StoreError> {
    let row = lookup::find_by_uuid(view, uuid)?;
    Ok(row.filter(|row| {
        row.extras
            .parents
            .iter()
            .any(|parent| parent.seq == parent_seq)
    }))
}

/// Edits a child's parent and returns the row of its wait, unless the name has another child by now.
pub(super) fn edit_parent<'a>(
    view: &'a dyn View,
    child: Uuid,
    parent: &ParentLink,
) -> Result<Option<(StepEditor<'a>, StepRow)>, StoreError> {
    let Some(task) = view
        .live(parent.uuid)?
        .filter(|task| task.seq == parent.seq)
    else {
        return Ok(None);
    };
    let mut editor = StepEditor::new(view, task);
    let row = editor.get(&parent.name)?;
    let row = row.filter(|row| row.child().is_some_and(|known| known.uuid == child));
    Ok(row.map(|row| (editor, row)))
}

/// Returns the changes that pass a child's outcome to its parent, unless the name has a value by now.
pub(crate) fn report_to_parent(
    view: &impl View,
    ended: EndedChild,
) -> Result<Vec<Change>, StoreError> {
    let EndedChild { mut child, parent } = ended;
    let Some((mut editor, row)) = edit_parent(view, child.uuid, &parent)? else {
        return Ok(Vec::new());
    };
    match next_task(view, &child, parent.uuid)? {
        Some(TaskRow::Live(next)) => {
            let mut changes = replace_child(row, next, parent)?;
            // The parent's next wait cancels the new child too.
            if child.extras.cancellation.is_requested {
                editor.resume();
                changes.extend(editor.finish().1);
            }
            return Ok(changes);
        }
        Some(TaskRow::Archived(next)) => child = next,
        None => {}
    }

    let StepRow::Open(mut wait) = row else {
        return Ok(Vec::new());
    };
    let is_canceled = child.current_state == interned_names::canceled();
    if wait.details.retries_child && child.is_dead() {
        return Ok(Vec::new());
    }
    timeouts::catch_up(&mut editor)?;
    if wait.is_due(editor.now) {
        let still_open = editor.get_open(&wait.name)?;
        editor.time_out_due(Vec::from_iter(still_open))?;
    } else if is_canceled && !wait.details.is_abandoned && may_deliver_cancel(&editor, &wait) {
        // Only the handler's next wait shows whether it can learn of its own cancellation under this name.
        wait.details.is_child_canceled = true;
        editor.end_wait(wait)?;
    } else {
        write_outcome(&mut editor, &wait, &child, "")?;
    }
    Ok(editor.finish().1)
}

/// Whether a wait may yet receive its task's cancellation. One that began after the first delivery is a compensation.
fn may_deliver_cancel(editor: &StepEditor, wait: &OpenWait) -> bool {
    if editor.waits.order == StepOrder::None {
        return editor.cancellation.is_undelivered();
    }
    let was_delivered_before = editor
        .totals
        .timeline
        .iter()
        .any(|value| value.source == StepSource::Canceled && value.number < wait.values_before);
    editor.cancellation.is_canceling() && !was_delivered_before
}

/// Writes the outcome of a wait's child. `missing` is the error if it has completed without a stored result.
pub(super) fn write_outcome(
    editor: &mut StepEditor,
    wait: &OpenWait,
    child: &Task,
    missing: &str,
) -> Result<(), StoreError> {
    let (mut value, mut error) = match child.current_state == interned_names::completed() {
        _ if wait.details.cancels_child => (Bytes::new(), Name::default()),
        false => (Bytes::new(), child.extras.last_error.clone()),
        true => match results::get_even_if_expired(editor.view, child.uuid)? {
            Some(found) => (found.result, found.missing.into()),
            None => (Bytes::new(), missing.into()),
        },
    };
    if let Err(rejection) = editor.check_capacity(0, value.len()) {
        (value, error) = (Bytes::new(), rejection.to_string().into());
    }
    let outcome = child.current_state.clone();
    editor.write(&wait.name, StepSource::Child { outcome, error }, value)
}

/// The task that was submitted with a child's completion, and takes its place. A unique key can make that the parent,
/// which must not wait for itself.
fn next_task(view: &impl View, child: &Task, parent: Uuid) -> Result<Option<TaskRow>, StoreError> {
    match child.extras.next_task.filter(|next| *next != parent) {
        Some(next) if !has_own_result(view, child)? => lookup::find_by_uuid(view, next),
        _ => Ok(None),
    }
}

/// Clients send `null` for a function that returns nothing.
fn has_own_result(view: &impl View, child: &Task) -> Result<bool, StoreError> {
    let found = results::get_even_if_expired(view, child.uuid)?.unwrap_or_default();
    let is_empty = found.missing.is_empty() && matches!(&found.result[..], b"" | b"null");
    Ok(!is_empty && view.has(version::STEP_RECOVERY))
}

fn replace_child(
    mut row: StepRow,
    next: Arc<Task>,
    parent: ParentLink,
) -> Result<Vec<Change>, StoreError> {
    let key = rows::row_key(parent.seq, &parent.name);
    let removed = rows::remove(&key, &row)?;
    let (StepRow::Open(OpenWait { child, .. }) | StepRow::Written(StepValue { child, .. })) =
        &mut row;
    *child = child.map(|previous| ChildTask {
        uuid: next.uuid,
        is_owned: previous.is_owned && next.extras.previous_task == Some(previous.uuid),
    });
    Ok(vec![removed, rows::insert(key, &row)?, link(next, parent)])
}

/// A change to a child that is planned only after its parent's changes have been recorded, since those may affect it.
#[derive(Clone, Copy)]
pub(crate) struct ChildOperation {
    pub child: Uuid,
    pub parent_seq: u64,
    pub kind: ChildOperationKind,
}

#[derive(Clone, Copy)]
pub(crate) enum ChildOperationKind {
    /// The parent no longer waits for the child.
    Drop,
    /// The parent waits for the end of the canceled child.
    Cancel,
    Requeue,
}

impl ChildOperation {
    pub fn plan(self, view: &impl View) -> Result<Option<Change>, StoreError> {
        let Some(TaskRow::Live(child)) = find(view, self.child, self.parent_seq)? else {
            return Ok(None);
        };
        Ok(match self.kind {
            ChildOperationKind::Requeue if child.is_dead() => Some(requeue(view, child)?),
            ChildOperationKind::Requeue => None,
            _ if !has_only_parent(view, &child, self.parent_seq)? => None,
            ChildOperationKind::Cancel => cancellation::cancel_softly(view, child),
            ChildOperationKind::Drop => {
                let reason = "its parent task was requeued from an earlier step";
                cancellation::cancel(
                    view,
                    child,
                    CancelOptions {
                        reason,
                        ..CancelOptions::default()
                    },
                )
            }
        })
    }
}

/// If the child must stay dead, the change reports that to its parent again.
fn requeue(view: &impl View, before: Arc<Task>) -> Result<Change, StoreError> {
    let after = match to_requeued(view, view.header().now, &Requeue::default(), &before) {
        Some(after) => unique_keys::reclaim_key(view, after, &mut Vec::new())?.ok(),
        None => None,
    };
    let after = after.map_or_else(|| before.clone(), Arc::new);
    Ok(Change::Amend { before, after })
}
