//! The steps of a task that is requeued: it repeats only what failed, or everything that may depend on a given step.
//!
//! A dead child is requeued only when its parent waits for it again, so that the loser of a race stays dead.

use std::collections::BTreeSet;
use std::sync::Arc;

use uuid::Uuid;

use super::children::{self, ChildOperation, ChildOperationKind};
use super::editor::StepEditor;
use super::{handover, rows};
use crate::queue::TaskRow;
use crate::queue::base::interned_names;
use crate::store::rows::{
    Name, OpenWait, ParentLink, StepFailure, StepOrder, StepRow, StepSource, StepValue, Task,
};
use crate::store::{Change, StoreError, View};
use crate::version;

/// A consequence of a task's leaving the dead-letter queue.
pub(crate) enum Revival {
    /// The task retries its failed steps.
    Own(Uuid),
    /// A parent waits for the task again.
    Parent(Uuid, ParentLink),
}

pub(crate) fn revivals(view: &impl View, change: &Change) -> Vec<Revival> {
    let Change::Amend { before, after } = change else {
        return Vec::new();
    };
    if !before.is_dead() || after.is_dead() || !view.has(version::STEP_RECOVERY) {
        return Vec::new();
    }
    let own = after
        .extras
        .steps
        .as_ref()
        .map(|_| Revival::Own(after.uuid));
    let parents = after.extras.parents.iter().cloned();
    parents
        .map(|parent| Revival::Parent(after.uuid, parent))
        .chain(own)
        .collect()
}

impl Revival {
    pub(crate) fn plan(self, view: &impl View) -> Result<Vec<Change>, StoreError> {
        match self {
            Self::Own(uuid) => view
                .live(uuid)?
                .map_or(Ok(Vec::new()), |task| retry_failures(view, task)),
            Self::Parent(child, parent) => reopen_for_child(view, child, &parent),
        }
    }
}

/// The number of the task's next value when the handler reached a name; `None` if it may not have reached it.
fn began(row: &StepRow) -> Option<u32> {
    match row {
        StepRow::Open(wait) => Some(wait.values_before),
        StepRow::Written(step) if matches!(step.source, StepSource::Signal { .. }) => {
            step.details.began
        }
        StepRow::Written(step) => step.details.began.or(Some(step.number)),
    }
}

/// Whether a step or wait began after a value was written, and so may depend on it.
fn follows(row: &StepRow, value: &StepValue) -> bool {
    // Cluster version 5 didn't record when a wait began, but waits that end in one attempt belong to one suspension.
    let is_wait =
        |step: &StepValue| matches!(step.source, StepSource::Child { .. } | StepSource::Timeout);
    if let StepRow::Written(step) = row
        && step.details.began.is_none()
        && step.attempt == value.attempt
        && is_wait(step)
        && is_wait(value)
    {
        return false;
    }
    let since = match &value.source {
        // The handler has also seen the earlier failures of a step without a policy.
        StepSource::Failure(failure) if !failure.has_policy => value.details.began,
        _ => None,
    };
    began(row) > since.or(Some(value.number))
}

fn retry_failures(view: &impl View, task: Arc<Task>) -> Result<Vec<Change>, StoreError> {
    let mut editor = StepEditor::new(view, task);
    let rows = rows::scan(view, editor.task.seq, editor.totals.names)?;
    let is_marker = |row: &StepRow| matches!(row, StepRow::Written(step) if step.details.is_marker && !step.details.is_published);
    let (markers, rows): (Vec<_>, Vec<_>) = rows.into_iter().partition(is_marker);
    let failed_step = editor.state.failed_step.take();
    let mut first_retried = u32::MAX;
    for row in &rows {
        match row.clone() {
            StepRow::Open(wait) => reset_pending(&mut editor, wait)?,
            StepRow::Written(step) => {
                let has_ended_attempt =
                    failed_step == Some((editor.task.attempt, step.name.clone()));
                let has_failed = step.source.is_failure()
                    || step.source == StepSource::Timeout && has_ended_attempt;
                if has_failed && !infer_handled(&mut editor, &step, &rows)? {
                    first_retried = first_retried.min(step.number);
                    retry(&mut editor, &step)?;
                }
            }
        }
    }

    // A marker may name a retried value as the winner of a race. It is decided again unless work depends on it.
    for marker in markers.iter().filter_map(StepRow::to_value) {
        if marker.number > first_retried && !rows.iter().any(|row| follows(row, &marker)) {
            editor.remove(&marker.name)?;
        }
    }
    Ok(editor.finish().1)
}

/// The failure that replaces a value of which no intact copy exists.
pub(crate) fn lost_value() -> StepSource {
    StepSource::Failure(Box::new(StepFailure {
        error_type: "DataLoss".into(),
        message: "the value was lost to disk corruption".into(),
        count: 1,
        has_policy: true,
    }))
}

/// Whether the handler has continued after a failure. For workers that don't report that, later work implies it.
fn infer_handled(
    editor: &mut StepEditor,
    failure: &StepValue,
    rows: &[StepRow],
) -> Result<bool, StoreError> {
    let is_lost = editor.view.has(version::VALUE_REPAIR) && failure.source == lost_value();
    if failure.details.is_handled || editor.state.reports_caught || is_lost {
        return Ok(failure.details.is_handled);
    }
    let is_handled = rows.iter().any(|row| follows(row, failure));
    if is_handled {
        let mut failure = failure.clone();
        failure.details.is_handled = true;
        editor.put(StepRow::Written(failure))?;
    }
    Ok(is_handled)
}

fn reset_pending(editor: &mut StepEditor, mut wait: OpenWait) -> Result<(), StoreError> {
    match wait
        .details
        .pending
        .as_mut()
        .and_then(|step| step.failure.take())
    {
        Some(_) => editor.end_wait(wait),
        None => Ok(()),
    }
}

fn retry(editor: &mut StepEditor, failure: &StepValue) -> Result<(), StoreError> {
    let child = failure
        .child
        .map(|child| children::find(editor.view, child.uuid, editor.task.seq));
    match child.transpose()?.flatten() {
        Some(TaskRow::Live(child)) => reopen(editor, failure, child.is_dead()).map(drop),
        Some(TaskRow::Archived(child)) if child.current_state == interned_names::completed() => {
            let wait = reopen(editor, failure, false)?;
            children::write_outcome(editor, &wait, &child, "its result is no longer retained")
        }
        _ => editor.remove(&failure.name),
    }
}

fn reopen(
    editor: &mut StepEditor,
    failure: &StepValue,
    retries_child: bool,
) -> Result<OpenWait, StoreError> {
    let mut wait = editor.new_wait(&failure.name);
    wait.values_before = failure.details.began.unwrap_or(failure.number);
    wait.child = failure.child;
    wait.details.is_reopened = true;
    wait.details.retries_child = retries_child;
    editor.put(StepRow::Open(wait.clone()))?;
    Ok(wait)
}

/// Withdraws the failure of a requeued child, unless its parent's handler may have acted on it.
fn reopen_for_child(
    view: &impl View,
    child: Uuid,
    parent: &ParentLink,
) -> Result<Vec<Change>, StoreError> {
    let is_live = view.live(child)?.is_some();
    let Some((mut editor, row)) = children::edit_parent(view, child, parent)?.filter(|_| is_live)
    else {
        return Ok(Vec::new());
    };
    match row {
        StepRow::Open(mut wait) if wait.details.retries_child => {
            wait.details.retries_child = false;
            editor.put(StepRow::Open(wait))?;
        }
        StepRow::Written(step)
            if step.source.is_failure() && !may_have_acted_on(&editor, &step) =>
        {
            reopen(&mut editor, &step, false)?;
            editor.resume();
        }
        _ => return Ok(Vec::new()),
    }
    Ok(editor.finish().1)
}

fn may_have_acted_on(editor: &StepEditor, failure: &StepValue) -> bool {
    let task = &editor.task;
    let is_unseen = task.last_attempt_suspended() && failure.attempt == task.attempt;
    failure.details.is_handled || task.is_in_flight() || !(is_unseen || editor.state.reports_caught)
}

/// What a requeue from a step drops.
pub struct DroppedSteps {
    /// The names, in the order in which they began.
    pub names: Vec<Name>,
    /// The live children that are canceled.
    pub children: BTreeSet<Uuid>,
}

/// Returns what a requeue from a step would drop, or `None` if the task has no such step.
///
/// # Errors
/// If the view can't be read.
pub fn dropped_from(
    view: &dyn View,
    task: &Task,
    name: &str,
) -> Result<Option<DroppedSteps>, StoreError> {
    let Some(first) = rows::get(view, task, name)?.and_then(|row| row.to_value()) else {
        return Ok(None);
    };
    let has_recovery = view.has(version::STEP_RECOVERY);
    let mut rows = rows::scan(
        view,
        task.seq,
        task.extras.steps.as_ref().map_or(0, |steps| steps.names),
    )?;
    rows.retain(|row| match row {
        _ if *row.name() == first.name => true,
        StepRow::Written(step) if !has_recovery => step.number > first.number,
        // Their senders would not repeat them.
        StepRow::Written(StepValue {
            source: StepSource::Signal { .. } | StepSource::Message { .. },
            ..
        }) => false,
        _ => follows(row, &first),
    });
    rows.sort_by_key(began);

    let mut canceled = BTreeSet::new();
    for child in rows
        .iter()
        .filter_map(StepRow::child)
        .filter(|child| child.is_owned && has_recovery)
    {
        if let Some(child) = view.live(child.uuid)?
            && !child.is_dead()
            && children::has_only_parent(view, &child, task.seq)?
        {
            canceled.insert(child.uuid);
        }
    }
    Ok(Some(DroppedSteps {
        names: rows.iter().map(|row| row.name().clone()).collect(),
        children: canceled,
    }))
}

/// A replay may now reach the remaining signals and messages only after steps with higher numbers.
fn loosen_order(editor: &mut StepEditor, rows: &[StepRow]) -> Result<(), StoreError> {
    for row in rows {
        if let Some(mut step) = editor.get_value(row.name())?
            && matches!(
                step.source,
                StepSource::Signal { .. } | StepSource::Message { .. }
            )
            && matches!(
                step.details.placement.order,
                StepOrder::Sequential | StepOrder::Concurrent
            )
        {
            step.details.placement.order = StepOrder::Optional;
            editor.put(StepRow::Written(step))?;
        }
    }
    Ok(())
}

impl DroppedSteps {
    /// Drops the steps from a task that is being requeued. Returns its row, and the changes to its steps.
    pub(crate) fn apply(
        self,
        view: &impl View,
        task: Task,
        operations: &mut Vec<ChildOperation>,
    ) -> Result<(Task, Vec<Change>), StoreError> {
        let (parent_seq, kind) = (task.seq, ChildOperationKind::Drop);
        operations.extend(self.children.into_iter().map(|child| ChildOperation {
            child,
            parent_seq,
            kind,
        }));

        let mut editor = StepEditor::new(view, Arc::new(task));
        let rows = rows::scan(view, parent_seq, editor.totals.names)?;
        for name in &self.names {
            editor.remove(name)?;
        }
        loosen_order(&mut editor, &rows)?;
        let (mut has_cancellation, mut has_handled) = (false, false);
        for row in &rows {
            if let Some(step) = editor
                .get_value(row.name())?
                .filter(|_| editor.has_recovery())
            {
                has_cancellation |= step.source == StepSource::Canceled;
                // Dropping a compensation must not make its cause look unhandled.
                has_handled |= step.details.is_handled && !handover::is_marked_read(view, &step)
                    || step.source.is_failure() && infer_handled(&mut editor, &step, &rows)?;
            }
        }
        editor.cancellation.is_delivered = has_cancellation;
        editor.state.is_compensating &= has_handled;
        if !editor.has_recovery() {
            editor.state.next_number = editor.totals.values;
        }
        editor.totals.missing = 0;
        editor.totals.discarded_attempt = editor.task.attempt;

        let (mut task, changes) = editor.into_parts();
        task.extras = task.extras.with(|extras| extras.restore_paid_costs());
        Ok((task, changes))
    }
}
