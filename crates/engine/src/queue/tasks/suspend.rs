//! Suspend: a worker releases its task until named values exist, and submits the task's children in the same step.

use std::collections::BTreeSet;

use super::{extend, open_waits};
use crate::proto::durable::{OnCancel, Suspend, Wait};
use crate::queue::base::lookup::find_target;
use crate::queue::base::payloads;
use crate::queue::base::step::Step;
use crate::queue::handlers::reports;
use crate::queue::limits::{consumption, paid_costs};
use crate::queue::rules::release::{Retry, to_released};
use crate::queue::steps::children::{ChildOperation, ChildOperationKind};
use crate::queue::steps::editor::{EditError, StepEditor};
use crate::queue::steps::waits::{Condition, add_deadline, deadline_of};
use crate::queue::steps::{failures, races, timeouts};
use crate::queue::{Outcome, Rejection, TaskRow};
use crate::store::rows::{OpenWait, StepRow, StepSource, StepValue, Task, TransitionKind};
use crate::store::{Change, StoreError, View};

/// The size of the steps in an outcome, which must fit into a response of the worker stream.
const MAX_OUTCOME_BYTES: usize = 512 << 10;

pub(crate) fn step(
    view: &impl View,
    suspend: &Suspend,
    operations: &mut Vec<ChildOperation>,
) -> Result<Step, StoreError> {
    plan(view, suspend, operations).or_else(EditError::into_step)
}

fn plan(
    view: &impl View,
    suspend: &Suspend,
    operations: &mut Vec<ChildOperation>,
) -> Result<Step, EditError> {
    let found = find_target(view, suspend.target.as_ref())?;
    let Some(mut editor) = StepEditor::of_target(view, found)? else {
        return Ok((Outcome::Task(None), Vec::new()));
    };
    let names: BTreeSet<_> = suspend.waits.iter().map(|wait| &wait.name).collect();
    if names.is_empty() && suspend.poll_from.is_none() || names.len() < suspend.waits.len() {
        let reason = "it has no waits, or two with the same name";
        return Err(Rejection::Malformed { reason }.into());
    }
    if editor.task.last_attempt_suspended() {
        let values = values_of(&mut editor, &suspend.waits)?;
        return Ok((outcome(&editor.task, values), Vec::new()));
    }
    if !editor.task.is_in_flight() {
        return Err(Rejection::lease_ended(&editor.task).into());
    }

    editor.waits.order = suspend.order().into();
    timeouts::catch_up(&mut editor)?;
    let condition = Condition {
        waits: &suspend.waits,
        needs_all: suspend.wait_for_all || suspend.keeps_lease,
    };
    let mut submits = Vec::new();
    let values = if let Some(number) = suspend.poll_from {
        submits = open_beside_steps(view, &mut editor, suspend)?;
        values_from(&mut editor, number)?
    } else if !suspend.race.is_empty() {
        races::decide(&mut editor, &suspend.race, &condition)?
    } else if suspend.keeps_lease
        && let Some(at_ns) = condition.decided_at_ns(&mut editor)?
    {
        condition.receive_sent_by(&mut editor, at_ns)?;
        // The worker has the other values, which could displace the message from the response.
        let mut values = values_of(&mut editor, &suspend.waits)?;
        values.retain(|value| matches!(value.source, StepSource::Message { .. }));
        values
    } else {
        let canceled_children = resolve(&mut editor, suspend, &condition)?;
        if !canceled_children.is_empty() {
            let cancel = |wait| operation(&editor, wait, ChildOperationKind::Cancel);
            operations.extend(canceled_children.iter().filter_map(cancel));
            release(view, &mut editor, suspend, canceled_children, true)?;
        } else if !condition.holds(&mut editor)? {
            submits = wait(view, &mut editor, suspend, &condition, operations)?;
        }
        values_of(&mut editor, &suspend.waits)?
    };

    let (after, mut changes) = editor.finish();
    changes.extend(submits);
    Ok((outcome(&after, values), changes))
}

/// Opens the new waits of a poll, except those that a suspension will replace with the task's cancellation.
fn open_beside_steps(
    view: &impl View,
    editor: &mut StepEditor,
    poll: &Suspend,
) -> Result<Vec<Change>, EditError> {
    failures::record_caught(editor, &poll.caught)?;
    let mut new = Vec::new();
    for wait in &poll.waits {
        add_deadline(editor, wait)?;
        if wait.on_cancel() != OnCancel::Stop {
            editor.set_handles_cancel(true);
        }
        if editor.get(&wait.name)?.is_none() && !editor.must_deliver_cancel(wait.on_cancel()) {
            new.push(wait);
        }
    }
    let submits = open_waits::open(view, editor, &new)?;
    timeouts::catch_up(editor)?;
    Ok(submits)
}

/// The final values from a number on. The timeline usually has their names, which saves reading the earlier ones.
fn values_from(editor: &mut StepEditor, number: u32) -> Result<Vec<StepValue>, StoreError> {
    let recent = editor
        .totals
        .timeline
        .iter()
        .filter(|step| step.number >= number);
    let names: Vec<_> = recent.map(|step| step.name.clone()).collect();
    if names.len() < editor.totals.timeline.len() {
        let values = names.iter().map(|name| editor.get_value(name));
        return values.filter_map(Result::transpose).collect();
    }
    let values = editor.scan()?.filter_map(|row| match row {
        StepRow::Written(step) if step.number >= number => Some(step.clone()),
        _ => None,
    });
    Ok(values.collect())
}

/// Writes the values that are available now. Returns the waits whose children a cancellation must stop first.
fn resolve(
    editor: &mut StepEditor,
    suspend: &Suspend,
    condition: &Condition,
) -> Result<Vec<OpenWait>, EditError> {
    if editor.has_recovery() {
        failures::record_caught(editor, &suspend.caught)?;
        condition.register(editor)?;
        editor.state.reports_caught |= suspend.keeps_lease;
        if editor.state.is_compensating && !suspend.keeps_lease {
            editor.state.is_compensating = !condition.ends_compensation(editor)?;
        }
        if let Some(progress) = suspend.progress.clone().map(extend::to_progress) {
            editor.task.extras = editor
                .task
                .extras
                .with(|extras| extras.progress = Some(progress));
        }
    }

    if editor.cancellation.is_requested {
        condition.report_canceled_children(editor)?;
    }
    let mut kinds = suspend
        .waits
        .iter()
        .map(Wait::on_cancel)
        .chain([OnCancel::Raise]);
    if kinds.any(|on_cancel| editor.must_deliver_cancel(on_cancel)) {
        condition.time_out(editor)?;
        let children = condition.deliver_cancel(editor, suspend.keeps_lease)?;
        if !children.is_empty() {
            return Ok(children);
        }
    }
    if !suspend.keeps_lease {
        condition.receive(editor)?;
    }
    condition.time_out(editor)?;
    Ok(Vec::new())
}

/// Opens the new waits, and suspends the task if it still needs values. Returns the changes that submit its children.
fn wait(
    view: &impl View,
    editor: &mut StepEditor,
    suspend: &Suspend,
    condition: &Condition,
    operations: &mut Vec<ChildOperation>,
) -> Result<Vec<Change>, EditError> {
    suspend
        .waits
        .iter()
        .try_for_each(|wait| add_deadline(editor, wait))?;
    let unresolved = condition.unresolved(editor)?.into_iter();
    let new: Vec<_> = unresolved
        .filter_map(|(wait, open)| open.is_none().then_some(wait))
        .collect();
    let submits = open_waits::open(view, editor, &new)?;
    condition.time_out(editor)?;

    let suspends = !suspend.keeps_lease && !condition.holds(editor)?;
    let mut awaited = Vec::new();
    for (wait, open) in condition.unresolved(editor)? {
        let Some(mut open) = open else { continue };
        if open.details.cancels_child && open.child.is_some_and(|child| child.is_owned) {
            operations.extend(operation(editor, &open, ChildOperationKind::Cancel));
        }
        if open.details.retries_child && suspends {
            operations.extend(operation(editor, &open, ChildOperationKind::Requeue));
        }
        if open.details.is_reopened {
            open.deadline = deadline_of(editor, wait);
        }
        awaited.push(open);
    }
    if suspends {
        release(view, editor, suspend, awaited, suspend.wait_for_all)?;
    }
    Ok(submits)
}

fn operation(
    editor: &StepEditor,
    wait: &OpenWait,
    kind: ChildOperationKind,
) -> Option<ChildOperation> {
    Some(ChildOperation {
        child: wait.child?.uuid,
        parent_seq: editor.task.seq,
        kind,
    })
}

/// Ends the lease, and suspends the task on these waits.
fn release(
    view: &impl View,
    editor: &mut StepEditor,
    suspend: &Suspend,
    waits: Vec<OpenWait>,
    needs_all: bool,
) -> Result<(), StoreError> {
    editor.task.extras = consumption::with_used_costs(&editor.task.extras, suspend.used.clone());
    editor.task = to_released(
        view,
        editor.now,
        &editor.task,
        TransitionKind::Suspended,
        &Retry::Untried(0),
    );
    reports::end_attempt(&mut editor.task, suspend.target.as_ref());
    editor.totals.suspended_attempt = editor.task.attempt;
    editor.totals.missing = if needs_all { waits.len() as u32 } else { 1 };
    editor.delay_until_first_deadline(&waits);
    if waits
        .iter()
        .any(|wait| wait.attempt == 0 && wait.details.pending.is_none())
    {
        editor.record_progress();
    }

    editor.state.receivers.clear();
    for mut wait in waits {
        if !wait.details.topic.is_empty() {
            editor
                .state
                .receivers
                .entry(wait.details.topic.clone())
                .or_insert_with(|| wait.name.clone());
        }
        wait.attempt = editor.task.attempt;
        (wait.details.is_reopened, wait.details.retries_child) = (false, false);
        editor.put(StepRow::Open(wait))?;
    }
    paid_costs::set_aside(view, &mut editor.task, &mut editor.totals);
    Ok(())
}

fn values_of(editor: &mut StepEditor, waits: &[Wait]) -> Result<Vec<StepValue>, StoreError> {
    let values = waits.iter().map(|wait| editor.get_value(&wait.name));
    values.filter_map(Result::transpose).collect()
}

fn outcome(task: &Task, mut steps: Vec<StepValue>) -> Outcome {
    const FIXED_BYTES: usize = 100;
    steps.sort_unstable_by_key(|step| step.number);
    let mut bytes = 0;
    steps.retain(|step| {
        bytes += FIXED_BYTES + step.name.len() + step.value.len() + step.source.text_bytes();
        bytes <= MAX_OUTCOME_BYTES
    });
    Outcome::Suspension {
        task: TaskRow::Live(payloads::strip(task)),
        steps,
    }
}
