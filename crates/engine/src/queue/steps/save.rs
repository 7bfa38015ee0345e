//! Begin step, save step and signal: a worker or another client writes a named value.

use super::editor::{EditError, StepEditor};
use super::{failures, published, timeouts};
use crate::proto::durable::{BeginStep, OnCancel, SaveStep, Signal, Target};
use crate::queue::base::lookup::{Lookup, find_target, load_indexed};
use crate::queue::base::step::Step;
use crate::queue::rules::time_limit;
use crate::queue::rules::unique_keys;
use crate::queue::{Outcome, Rejection};
use crate::store::rows::{
    OpenWait, StepOrder, StepRow, StepSource, StepValue, TransitionKind, ValueDetails,
};
use crate::store::{StoreError, View};
use crate::version;

/// Edits a name of a command's target, and responds with its value. `edit` returns whether it accepted the command.
fn edit_name(
    view: &impl View,
    found: Lookup,
    name: &str,
    edit: impl FnOnce(&mut StepEditor) -> Result<bool, EditError>,
) -> Result<Step, StoreError> {
    let plan = || {
        let Some(mut editor) = StepEditor::of_target(view, found)? else {
            return Ok((
                Outcome::Step {
                    step: None,
                    is_accepted: false,
                },
                Vec::new(),
            ));
        };
        let is_accepted = edit(&mut editor)?;
        let step = editor.get_value(name)?.map(Box::new);
        let changes = match is_accepted || !editor.changes.is_empty() {
            true => editor.finish().1,
            false => Vec::new(),
        };
        Ok((Outcome::Step { step, is_accepted }, changes))
    };
    plan().or_else(EditError::into_step)
}

/// Returns a name's row after applying its deadline, since no timer runs for a wait on which the task isn't suspended.
fn current_row(editor: &mut StepEditor, name: &str) -> Result<Option<StepRow>, StoreError> {
    timeouts::catch_up(editor)?;
    let wait = editor
        .get_open(name)?
        .filter(|wait| wait.details.topic.is_empty());
    editor.time_out_due(wait.into_iter().collect())?;
    editor.get(name)
}

pub(crate) fn begin(view: &impl View, begin: &BeginStep) -> Result<Step, StoreError> {
    let found = find_target(view, begin.target.as_ref())?;
    edit_name(view, found, &begin.name, |editor| {
        if !editor.task.is_in_flight() {
            return Err(Rejection::lease_ended(&editor.task).into());
        }
        failures::record_caught(editor, &begin.caught)?;
        if begin.on_cancel() != OnCancel::Stop {
            editor.set_handles_cancel(true);
        }

        let on_cancel = begin.on_cancel();
        let wait = match current_row(editor, &begin.name)? {
            Some(StepRow::Written(_)) => return Ok(true),
            Some(StepRow::Open(wait)) => wait,
            None => OpenWait::default(),
        };
        let is_backing_off = wait.details.pending.is_some() && wait.deadline.is_some();
        let is_running = wait
            .details
            .pending
            .as_ref()
            .is_some_and(|step| step.is_running);
        let is_strict = on_cancel == OnCancel::Strict;
        let is_canceled = editor.must_deliver_cancel(on_cancel);
        if is_canceled && !must_run_again(editor, &wait, on_cancel)? {
            editor.deliver_cancel(&begin.name, on_cancel)?;
        } else if is_canceled
            && is_strict
            && let Some((failure, state)) = failures::caught_error(editor, &wait)
        {
            // The replay follows the same path without running the step.
            failures::write_final(editor, &begin.name, failure, state, StepOrder::None)?;
        } else if is_canceled && is_strict && is_running {
            // The step keeps the number of the attempt that was cut off, so that this request can be repeated.
        } else if !is_backing_off {
            failures::put_pending(editor, &begin.name, None, None)?;
        }
        Ok(true)
    })
}

/// Whether a worker has failed this attempt or a later one. A step that runs again keeps the number of its first attempt.
fn has_failed_since(editor: &StepEditor, attempt: i64) -> bool {
    let history = editor.task.history.newest_first();
    let mut since = history.take_while(|one| one.attempt >= attempt);
    editor.view.has(version::CANCEL_AFTER_FAILURE)
        && since.any(|one| one.kind == TransitionKind::Failed)
}

/// Whether a step runs despite a cancellation. One that was cut off may have had its effect, which the handler can only
/// undo if it gets the value. One whose error was caught may precede other values, which the replay must reach to undo them.
fn must_run_again(
    editor: &mut StepEditor,
    wait: &OpenWait,
    on_cancel: OnCancel,
) -> Result<bool, StoreError> {
    let Some(step) = &wait.details.pending else {
        return Ok(false);
    };
    // It was not cut off: the handler has caught its error and calls it again, or its worker has reported a failure.
    let has_ended =
        || step.attempt == editor.task.attempt || has_failed_since(editor, step.attempt);
    if on_cancel == OnCancel::Strict && step.is_running && has_ended() {
        return Ok(false);
    }
    let was_caught = step
        .failure
        .as_ref()
        .is_some_and(|failure| !failure.has_policy);
    if step.is_running || !was_caught || on_cancel == OnCancel::Raise {
        return Ok(step.is_running);
    }
    let mut values = editor.scan()?.filter_map(StepRow::to_value);
    Ok(values
        .any(|value| value.number > wait.values_before && value.source != StepSource::Canceled))
}

/// The lease may have expired: work that was paid for is kept until another attempt has begun.
pub(crate) fn save(view: &impl View, save: &SaveStep) -> Result<Step, StoreError> {
    let found = find_target(view, save.target.as_ref())?;
    edit_name(view, found, &save.name, |editor| {
        if editor.task.extras.steps.is_some()
            && editor.totals.discarded_attempt == editor.task.attempt
        {
            return Err(Rejection::lease_ended(&editor.task).into());
        }
        match (current_row(editor, &save.name)?, &save.failure) {
            (Some(StepRow::Written(step)), failure)
                if failure.is_some() || !may_overwrite(&step) =>
            {
                return Ok(false);
            }
            (_, Some(failure)) => failures::record_with_policy(editor, save, failure)?,
            (_, None) => {
                save_value(editor, save)?;
                published::save_reply(view, editor, save)?;
            }
        }
        Ok(true)
    })
}

/// A handler can retry a step without a policy in a loop of its own.
fn may_overwrite(step: &StepValue) -> bool {
    matches!(&step.source, StepSource::Failure(failure) if !failure.has_policy)
}

fn save_value(editor: &mut StepEditor, save: &SaveStep) -> Result<(), EditError> {
    editor.check_fits(&save.name, save.value.len())?;
    if !save.is_marker && !save.has_diverged {
        editor.record_progress();
    }
    let start_ns = time_limit::start_ns(editor.view, &editor.task);
    if start_ns != editor.task.extras.run_since_ns {
        editor
            .task
            .extras
            .edit(|extras| extras.run_since_ns = start_ns);
    }
    editor.state.reports_caught |= save.is_marker;
    if let Some(retention) = save.retention.filter(|_| save.is_published) {
        editor.state.retention = Some((retention.kept_ns, retention.most_bytes));
    }

    let mut details = ValueDetails {
        is_marker: save.is_marker,
        is_published: save.is_published,
        ..ValueDetails::default()
    };
    details.placement.order = save.order().into();
    Ok(editor.write_with(&save.name, StepSource::Worker, save.value.clone(), details)?)
}

/// Looks up the task that a unique key names or, without a key, the target.
pub(crate) fn find_recipient(
    view: &impl View,
    target: Option<&Target>,
    queue: &str,
    key: &str,
) -> Result<Lookup, StoreError> {
    match key {
        "" => find_target(view, target),
        key => {
            let Some(holder) = view.unique_key_holder(queue, key)? else {
                return Ok(Lookup::Nothing);
            };
            let uuid = unique_keys::named_task(view, holder)?;
            load_indexed(view, "unique keys", uuid).map(Lookup::Live)
        }
    }
}

pub(crate) fn signal(view: &impl View, signal: &Signal) -> Result<Step, StoreError> {
    let found = find_recipient(
        view,
        signal.target.as_ref(),
        &signal.queue,
        &signal.unique_key,
    )?;
    let name = signal.name.as_str();
    edit_name(view, found, name, |editor| {
        let row = current_row(editor, name)?;
        let is_ready = row.as_ref().is_some_and(StepRow::is_ready);
        match row {
            Some(StepRow::Written(mut step)) => {
                // The sender takes this response to mean that the key has the signal, so it must pass on.
                let is_for_key = !signal.unique_key.is_empty() && !signal.ends_wait;
                if step.details.placement.is_by_uuid && is_for_key && step.value == signal.value {
                    step.details.placement.is_by_uuid = false;
                    editor.put(StepRow::Written(step))?;
                }
                return Ok(false);
            }
            Some(StepRow::Open(wait)) if signal.ends_wait && !is_ready => {
                editor.time_out(wait)?;
                return Ok(true);
            }
            _ if signal.ends_wait => {
                return Err(wrong_wait(name, "is not an open wait of this task").into());
            }
            Some(StepRow::Open(wait)) => check_accepts_signal(wait)?,
            None => editor.resume_if_racing()?,
        }

        editor.check_fits(name, signal.value.len())?;
        let caller = signal.caller.as_str().into();
        let mut details = ValueDetails::default();
        details.placement.is_by_uuid =
            signal.unique_key.is_empty() && view.has(version::STEP_HANDOVERS);
        editor.write_with(
            name,
            StepSource::Signal { caller },
            signal.value.clone(),
            details,
        )?;
        Ok(true)
    })
}

fn check_accepts_signal(wait: OpenWait) -> Result<(), Rejection> {
    if wait.is_sleep || wait.child.is_some() {
        Err(Rejection::AcceptsNoSignal { name: wait.name })
    } else if wait.details.pending.is_some() {
        Err(wrong_wait(&wait.name, "is a step, and accepts no signal"))
    } else if !wait.details.topic.is_empty() {
        Err(wrong_wait(
            &wait.name,
            "waits for a message, and accepts no signal",
        ))
    } else {
        Ok(())
    }
}

fn wrong_wait(name: &str, reason: &str) -> Rejection {
    Rejection::WrongWait {
        name: name.into(),
        reason: reason.into(),
    }
}
