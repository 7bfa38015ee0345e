//! Pending steps and their failures.

use std::sync::Arc;

use bytes::Bytes;

use super::editor::{EditError, StepEditor};
use crate::now::Now;
use crate::proto::durable::{self, CaughtError, SaveStep};
use crate::queue::rules::{backoff, retry_policy};
use crate::store::rows::{
    OpenWait, PendingStep, StepFailure, StepOrder, StepRow, StepSource, Task, ValueDetails,
};
use crate::store::{Change, StoreError, View};
use crate::version;

/// The API's limit on a task's last error.
const MAX_ERROR_BYTES: usize = 1024;

/// Stores a pending step, which backs off until the deadline. Without a new failure, its function is running.
pub(super) fn put_pending(
    editor: &mut StepEditor,
    name: &str,
    failure: Option<Box<StepFailure>>,
    deadline: Option<Now>,
) -> Result<(), EditError> {
    editor.check_fits(name, 0)?;
    let known = editor.get_open(name)?;
    if known.as_ref().is_some_and(|wait| editor.task.awaits(wait)) {
        editor.resume();
    }
    let known = known.filter(|wait| wait.details.pending.is_some());
    let mut wait = known.unwrap_or_else(|| editor.new_wait(name));
    let earlier = wait.details.pending.take().and_then(|step| step.failure);
    wait.deadline = deadline;
    wait.details.pending = Some(PendingStep {
        attempt: editor.task.attempt,
        is_running: failure.is_none(),
        failure: failure.or(earlier),
    });
    Ok(editor.put(StepRow::Open(wait))?)
}

/// Returns the stored form of a failure, or `None` if it has been counted already.
fn count_failure(
    editor: &mut StepEditor,
    name: &str,
    failure: &durable::StepFailure,
    has_policy: bool,
) -> Result<Option<Box<StepFailure>>, StoreError> {
    let pending = editor.get_open(name)?.and_then(|wait| wait.details.pending);
    let counted = pending
        .and_then(|step| step.failure)
        .map_or(0, |earlier| earlier.count);
    Ok((failure.count == 0 || failure.count > counted).then(|| {
        Box::new(StepFailure {
            error_type: failure.error_type.as_str().into(),
            message: failure.message.as_str().into(),
            count: failure.count.max(counted.saturating_add(1)),
            has_policy,
        })
    }))
}

pub(super) fn write_final(
    editor: &mut StepEditor,
    name: &str,
    failure: Box<StepFailure>,
    mut value: Bytes,
    order: StepOrder,
) -> Result<(), EditError> {
    editor.check_fits(name, 0)?;
    // The value only describes the error, so it must not prevent a compensation.
    if editor.check_capacity(0, value.len()).is_err() {
        value.clear();
    }
    let mut details = ValueDetails {
        is_handled: !failure.has_policy,
        ..ValueDetails::default()
    };
    details.placement.order = order;
    Ok(editor.write_with(name, StepSource::Failure(failure), value, details)?)
}

/// Records a failure of a step that has its own retry policy.
pub(super) fn record_with_policy(
    editor: &mut StepEditor,
    save: &SaveStep,
    failure: &durable::StepFailure,
) -> Result<(), EditError> {
    let Some(failure) = count_failure(editor, &save.name, failure, true)? else {
        return Ok(());
    };
    editor.state.reports_caught = true;
    if !editor.task.is_dead() {
        editor.task.extras = editor.task.extras.with(|extras| {
            extras.last_error = describe(&failure).into();
            extras.error_details = None;
        });
    }

    if (1..=failure.count).contains(&save.max_attempts) {
        return write_final(
            editor,
            &save.name,
            failure,
            save.value.clone(),
            save.order().into(),
        );
    }
    let mut policy = save.backoff.unwrap_or_default().into();
    if editor.view.has(version::STAGE_RETRIES) {
        policy = backoff::with_default_cap(policy);
    }
    let deadline =
        editor.deadline_after(backoff::delay_ns(&policy, editor.task.uuid, failure.count));
    put_pending(editor, &save.name, Some(failure), Some(deadline))
}

fn describe(failure: &StepFailure) -> String {
    let mut text = match failure.message.starts_with(&*failure.error_type) {
        true => failure.message.to_string(),
        false => format!("{}: {}", failure.error_type, failure.message),
    };
    text.truncate(text.floor_char_boundary(MAX_ERROR_BYTES));
    text
}

/// Records the errors after which the handler has continued.
pub(crate) fn record_caught(
    editor: &mut StepEditor,
    caught: &[CaughtError],
) -> Result<(), EditError> {
    for error in caught {
        editor.state.reports_caught = true;
        match (editor.get(&error.name)?, &error.failure) {
            (Some(StepRow::Written(mut step)), _) => {
                let is_error = step.source.is_failure() || step.source == StepSource::Timeout;
                if is_error && !step.details.is_handled {
                    step.details.is_handled = true;
                    editor.state.is_compensating |= !error.is_protected;
                    editor.put(StepRow::Written(step))?;
                }
            }
            (_, Some(failure)) => record_without_policy(editor, error, failure)?,
            (_, None) => {}
        }
        if error.failure.is_some() {
            editor.state.caught_attempt = editor.task.attempt;
        }
    }
    Ok(())
}

fn record_without_policy(
    editor: &mut StepEditor,
    error: &CaughtError,
    failure: &durable::StepFailure,
) -> Result<(), EditError> {
    let Some(failure) = count_failure(editor, &error.name, failure, false)? else {
        return Ok(());
    };
    editor.state.is_compensating |= !error.is_protected;

    let declared = error.fallback_max_attempts;
    let max_attempts = retry_policy::attempts_with_fallback(editor.view, &editor.task, declared);
    let failures = failure
        .count
        .max(editor.task.extras.failures.saturating_add(1));
    match (1..=failures).contains(&max_attempts) {
        true => write_final(
            editor,
            &error.name,
            failure,
            error.value.clone(),
            StepOrder::None,
        ),
        false => {
            put_pending(editor, &error.name, Some(failure), None)?;
            keep_error_state(editor, error)
        }
    }
}

fn keep_error_state(editor: &mut StepEditor, error: &CaughtError) -> Result<(), EditError> {
    if editor.cancellation.is_handled
        && editor.view.has(version::STRICT_CANCEL)
        && let Some(mut wait) = editor.get_open(&error.name)?
    {
        wait.details.error_state = Some(Bytes::copy_from_slice(&error.value));
        editor.put(StepRow::Open(wait))?;
    }
    Ok(())
}

/// The failure and the client's state of the error, if the handler has continued after a pending step's last try.
pub(super) fn caught_error(
    editor: &StepEditor,
    wait: &OpenWait,
) -> Option<(Box<StepFailure>, Bytes)> {
    let step = wait.details.pending.as_ref()?;
    let has_ended_attempt = editor.state.failed_step == Some((step.attempt, wait.name.clone()));
    if step.is_running || has_ended_attempt {
        return None;
    }
    step.failure.clone().zip(wait.details.error_state.clone())
}

/// Records the step or wait whose error ended an attempt. Returns the task's row, and the changes to its steps.
pub(crate) fn record_uncaught(
    view: &impl View,
    task: Task,
    name: &str,
) -> Result<(Task, Vec<Change>), StoreError> {
    if name.is_empty() || task.extras.steps.is_none() {
        return Ok((task, Vec::new()));
    }
    let mut editor = StepEditor::new(view, Arc::new(task));
    editor.state.reports_caught = true;
    editor.state.failed_step = Some((editor.task.attempt, name.into()));
    if let Some(mut wait) = editor.get_open(name)?
        && let Some(pending) = &mut wait.details.pending
    {
        pending.is_running = false;
        editor.put(StepRow::Open(wait))?;
    }
    Ok(editor.into_parts())
}
