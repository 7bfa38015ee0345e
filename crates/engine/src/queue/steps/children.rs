//! Child tasks: the end of a child writes the value that its parent waits for, in the same step.

use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use super::editor::StepEditor;
use super::rows;
use crate::queue::TaskRow;
use crate::queue::base::step::amend;
use crate::queue::base::{interned_names, lookup};
use crate::queue::workflows::results;
use crate::store::rows::{
    ChildTask, Name, OpenWait, ParentLink, StepRow, StepSource, StepValue, Task,
};
use crate::store::{Change, StoreError, View};

/// A task that has ended or died, and a wait for it.
pub(crate) struct EndedChild {
    child: Arc<Task>,
    parent: ParentLink,
}

/// Returns the waits that a change may resolve.
pub(crate) fn ended_by(change: &Change) -> impl Iterator<Item = EndedChild> {
    let child = match change {
        Change::Complete { after, .. } | Change::Cancel { after, .. } => Some(after),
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

/// Returns the changes that pass a child's outcome to its parent, unless the name has a value or another child by now.
pub(crate) fn report_to_parent(
    view: &impl View,
    ended: EndedChild,
) -> Result<Vec<Change>, StoreError> {
    let EndedChild { mut child, parent } = ended;
    let Some(task) = view
        .live(parent.uuid)?
        .filter(|task| task.seq == parent.seq)
    else {
        return Ok(Vec::new());
    };
    let is_current = |row: &StepRow| row.child().is_some_and(|known| known.uuid == child.uuid);
    let Some(row) = rows::get(view, &task, &parent.name)?.filter(is_current) else {
        return Ok(Vec::new());
    };
    match next_task(view, &child, parent.uuid)? {
        Some(TaskRow::Live(next)) => return replace_child(row, next, parent),
        Some(TaskRow::Archived(next)) => child = next,
        None => {}
    }
    let StepRow::Open(wait) = row else {
        return Ok(Vec::new());
    };
    let now = view.header().now;
    let mut editor = StepEditor::new(now, task);
    if wait.is_due(now) {
        editor.time_out(wait)?;
        return Ok(editor.finish().1);
    }
    let (mut value, mut error) = result_or_error(view, &child)?;
    if let Err(rejection) = editor.check_capacity(0, value.len()) {
        (value, error) = (Bytes::new(), rejection.to_string().into());
    }
    let outcome = child.current_state.clone();
    editor.write(
        parent.name,
        Some(wait),
        StepSource::Child { outcome, error },
        value,
    )?;
    Ok(editor.finish().1)
}

/// The task that was submitted with a child's completion. A unique key can make that the parent, which must not wait for
/// itself.
fn next_task(view: &impl View, child: &Task, parent: Uuid) -> Result<Option<TaskRow>, StoreError> {
    match child.extras.next_task.filter(|next| *next != parent) {
        Some(next) => lookup::find_by_uuid(view, next),
        None => Ok(None),
    }
}

fn replace_child(
    mut row: StepRow,
    next: Arc<Task>,
    parent: ParentLink,
) -> Result<Vec<Change>, StoreError> {
    let removed = rows::remove(parent.seq, &row)?;
    let (StepRow::Open(OpenWait { child, .. }) | StepRow::Written(StepValue { child, .. })) =
        &mut row;
    *child = child.map(|previous| ChildTask {
        uuid: next.uuid,
        is_owned: previous.is_owned && next.extras.previous_task == Some(previous.uuid),
    });
    Ok(vec![
        removed,
        rows::insert(parent.seq, &row)?,
        link(next, parent),
    ])
}

fn result_or_error(view: &impl View, child: &Task) -> Result<(Bytes, Name), StoreError> {
    if child.current_state != interned_names::completed() {
        return Ok((Bytes::new(), child.extras.last_error.clone()));
    }
    let found = results::get_even_if_expired(view, child.uuid)?.unwrap_or_default();
    Ok((found.result, found.missing.into()))
}
