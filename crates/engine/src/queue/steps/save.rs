//! Save step and signal: a worker or another client writes a named value.

use std::sync::Arc;

use bytes::Bytes;

use super::editor::StepEditor;
use super::rows;
use crate::now::Now;
use crate::proto::durable::{SaveStep, Signal};
use crate::queue::base::lookup::{Lookup, find_target, load_indexed};
use crate::queue::base::step::{Step, reject};
use crate::queue::{Outcome, Rejection};
use crate::store::rows::{Name, StepRow, StepSource, Task};
use crate::store::{StoreError, View};

/// The lease may have expired: work that was paid for is kept until another attempt has begun.
pub(crate) fn save(view: &impl View, now: Now, save: SaveStep) -> Result<Step, StoreError> {
    let task = match live_task(find_target(view, save.target.as_ref())?) {
        Ok(task) => task,
        Err(outcome) => return Ok((*outcome, Vec::new())),
    };
    let discarded = task
        .extras
        .steps
        .as_ref()
        .map(|steps| steps.discarded_attempt);
    if discarded == Some(task.attempt) {
        return Ok(reject(Rejection::lease_ended(&task)));
    }
    write_once(
        view,
        now,
        task,
        save.name.into(),
        StepSource::Worker,
        save.value,
    )
}

pub(crate) fn signal(view: &impl View, now: Now, signal: Signal) -> Result<Step, StoreError> {
    let found = match signal.unique_key.as_str() {
        "" => find_target(view, signal.target.as_ref())?,
        key => match view.unique_key_holder(&signal.queue, key)? {
            Some(uuid) => Lookup::Live(load_indexed(view, "unique keys", uuid)?),
            None => Lookup::Nothing,
        },
    };
    let source = StepSource::Signal {
        caller: signal.caller.into(),
    };
    match live_task(found) {
        Ok(task) => write_once(view, now, task, signal.name.into(), source, signal.value),
        Err(outcome) => Ok((*outcome, Vec::new())),
    }
}

fn live_task(found: Lookup) -> Result<Arc<Task>, Box<Outcome>> {
    Err(Box::new(match found {
        Lookup::Live(task) => return Ok(task),
        Lookup::Nothing => Outcome::Step {
            step: None,
            is_accepted: false,
        },
        Lookup::Refused(rejection) => Outcome::Refused(rejection),
    }))
}

fn write_once(
    view: &impl View,
    now: Now,
    task: Arc<Task>,
    name: Name,
    source: StepSource,
    value: Bytes,
) -> Result<Step, StoreError> {
    let outcome = |step, is_accepted| Outcome::Step {
        step: Some(Box::new(step)),
        is_accepted,
    };
    let row = rows::get(view, &task, &name)?;
    let mut editor = StepEditor::new(now, task);
    let is_worker = source == StepSource::Worker;
    let wait = match row {
        Some(StepRow::Written(step)) => return Ok((outcome(step, false), Vec::new())),
        // No timer runs for a wait on which the task isn't suspended.
        Some(StepRow::Open(wait)) if wait.is_due(now) => {
            return Ok((outcome(editor.time_out(wait)?, false), editor.finish().1));
        }
        Some(StepRow::Open(wait)) if !is_worker && (wait.is_sleep || wait.child.is_some()) => {
            return Ok(reject(Rejection::AcceptsNoSignal { name }));
        }
        Some(StepRow::Open(wait)) => Some(wait),
        None => None,
    };
    if let Err(rejection) = editor.check_capacity(wait.is_none().into(), value.len()) {
        return Ok(reject(rejection));
    }
    if is_worker {
        editor.reset_failures();
    }
    let step = editor.write(name, wait, source, value)?;
    Ok((outcome(step, true), editor.finish().1))
}
