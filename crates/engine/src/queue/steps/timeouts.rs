//! The deadlines of waits. A timer runs only for those on which a task is suspended. The others take effect before the
//! task's next value, so the order of its values is the order of its events.

use std::sync::Arc;

use super::editor::StepEditor;
use super::{inbox, rows};
use crate::store::rows::{OpenWait, StepRow, Task};
use crate::store::{Change, StoreError, View};

/// Times out the awaited names that are due. If the task needs further values, its timer moves to the next deadline.
pub(crate) fn time_out_waits(view: &impl View, task: Arc<Task>) -> Result<Vec<Change>, StoreError> {
    let awaited = rows::awaited(view, &task)?;
    let mut editor = StepEditor::new(view, task);
    catch_up(&mut editor)?;
    let waits = awaited.iter().map(|wait| editor.get_open(&wait.name));
    let waits = waits
        .filter_map(Result::transpose)
        .collect::<Result<_, _>>()?;
    let open = editor.time_out_due(waits)?;
    if editor.totals.missing > 0 {
        editor.delay_until_first_deadline(&open);
    }
    Ok(editor.finish().1)
}

/// Times out all overdue waits, earliest first. A command calls this before it writes a value.
pub(crate) fn catch_up(editor: &mut StepEditor) -> Result<(), StoreError> {
    let has_waits = editor.totals.names > editor.totals.values;
    if !has_waits || !editor.has_order() || editor.waits.next_deadline_ns > editor.now.steady_ns {
        return Ok(());
    }
    let timed = editor.scan()?.filter_map(|row| match row {
        StepRow::Open(wait) if wait.deadline.is_some() && wait.details.pending.is_none() => {
            Some(wait.clone())
        }
        _ => None,
    });
    let mut waits = Vec::new();
    for wait in timed.collect::<Vec<_>>() {
        if !wait.is_due(editor.now) || !has_timely_message(editor, &wait)? {
            waits.push(wait);
        }
    }
    let open = editor.time_out_due(waits)?;
    let deadlines = open
        .iter()
        .filter_map(|wait| Some(wait.deadline?.steady_ns));
    editor.waits.next_deadline_ns = deadlines.min().unwrap_or(i64::MAX);
    Ok(())
}

pub(super) fn has_timely_message(editor: &StepEditor, wait: &OpenWait) -> Result<bool, StoreError> {
    Ok(inbox::peek(editor, &wait.details.topic)?
        .is_some_and(|message| message.precedes(wait.deadline)))
}
