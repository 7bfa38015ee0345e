//! The timer of a suspended task.

use std::sync::Arc;

use super::editor::StepEditor;
use super::rows;
use crate::store::rows::Task;
use crate::store::{Change, StoreError, View};

/// Times out the awaited names that are due. If the task needs further values, its timer moves to the next deadline.
pub(crate) fn time_out_waits(view: &impl View, task: Arc<Task>) -> Result<Vec<Change>, StoreError> {
    let waits = rows::awaited(view, &task)?;
    let mut editor = StepEditor::new(view, task);
    let open = editor.time_out_due(waits)?;
    if editor.totals.missing > 0 {
        editor.delay_until_first_deadline(&open);
    }
    Ok(editor.finish().1)
}
