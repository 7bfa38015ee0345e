//! Deletes the steps of a task that moves to another stage, whose handler would otherwise replay them.

use std::mem::take;
use std::sync::Arc;

use super::editor::StepEditor;
use super::{handover, published};
use crate::proto::durable::ReadSignals;
use crate::queue::limits::paid_costs;
use crate::store::rows::{
    StepOrder, StepRow, StepSource, StepState, Task, ValueDetails, WaitTotals,
};
use crate::store::{Change, StoreError, View};

/// Returns the task's row, and the changes to its steps.
///
/// As after a completion with a next task, unread signals and messages pass to the next handler, published values remain
/// readable, and children keep running.
pub(crate) fn clear(
    view: &impl View,
    task: Task,
    read: Option<&ReadSignals>,
) -> Result<(Task, Vec<Change>), StoreError> {
    let publisher = published::publisher_of(&task);
    let mut editor = StepEditor::new(view, Arc::new(task));
    editor.resume();
    let mut values = Vec::new();
    let rows: Vec<StepRow> = editor.scan()?.cloned().collect();
    for row in rows {
        editor.remove(row.name())?;
        let StepRow::Written(mut step) = row else {
            continue;
        };
        if step.details.is_published {
            values.push(step);
        } else if matches!(step.source, StepSource::Signal { .. })
            && handover::is_unread(view, &step, editor.task.attempt, read)
        {
            // The next handler may reach it after any of its own steps.
            step.details = ValueDetails::default();
            step.details.placement.order = StepOrder::Optional;
            editor.put(StepRow::Written(step))?;
        }
    }
    if let Some(publisher) = publisher {
        let retained = published::retain(view, &publisher, editor.task.seq, values)?;
        editor.changes.extend(retained);
    }

    paid_costs::settle(&mut editor.task);
    editor.state = StepState {
        next_number: editor.state.next_number,
        inbox: take(&mut editor.state.inbox),
        retention: editor.state.retention,
        ..StepState::default()
    };
    editor.waits = WaitTotals::default();
    editor.cancellation.is_handled = false;
    editor.totals.discarded_attempt = editor.task.attempt;
    Ok(editor.into_parts())
}
