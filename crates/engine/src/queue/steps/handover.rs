//! The end of a handler: unread messages and signals pass to the task that continues under its unique key.

use std::mem::take;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use uuid::Uuid;

use super::editor::StepEditor;
use super::{inbox, rows};
use crate::proto::durable::{ReadSignals, Submit, UniqueMode};
use crate::queue::base::lookup;
use crate::store::rows::{Inbox, StepRow, StepSource, StepValue, Task};
use crate::store::{Change, StoreError, View};
use crate::version;

/// The metadata key that identifies a task's handler.
const FUNCTION: &str = "function";

/// Whether a next task has the queue and unique key of the task that ends. A moved task's code still names its first queue.
pub(crate) fn continues(ending: &Task, next: &Submit) -> bool {
    (*ending.queue == *next.queue || ending.extras.first_queue.as_deref() == Some(&*next.queue))
        && ending
            .unique_key()
            .is_some_and(|key| **key == *next.unique_key)
}

/// A function that has stopped handling cancellation must not pass one on indefinitely, so inheriting takes one step.
pub(crate) fn inherits_cancellation(ending: &Task, function: Option<&String>) -> bool {
    let state = ending.extras.cancellation;
    state.is_handled
        && !state.is_inherited
        && function.is_some()
        && ending.extras.metadata.get(FUNCTION) == function
}

/// Whether a next task would continue a canceled task without learning of the cancellation.
pub(crate) fn escapes_cancellation(ending: &Task, next: &Submit) -> bool {
    ending.extras.cancellation.is_canceling()
        && continues(ending, next)
        && !inherits_cancellation(ending, next.metadata.get(FUNCTION))
}

/// Returns the submit of an unread message, which would have started a new task had it arrived a moment later.
///
/// The ending task must have received a message or be older than this one, or it could be resubmitted indefinitely.
pub(crate) fn resubmission(view: &impl View, ending: &Task) -> Result<Option<Submit>, StoreError> {
    let state = ending.extras.step_state.as_ref();
    let Some(state) =
        state.filter(|state| state.has_listened && !ending.extras.cancellation.is_requested)
    else {
        return Ok(None);
    };
    let mut messages = inbox::scan(view, state.inbox.id, state.inbox.count())?.into_iter();
    let Some(message) = messages.find(|message| {
        !message.submit.is_empty()
            && (state.has_received || message.sent.wall_ns > ending.submit_time_ns)
    }) else {
        return Ok(None);
    };

    let submit = Submit::decode(message.submit)
        .map_err(|error| StoreError::corrupt("messages", error.to_string()))?;
    // One message can cause several submits, so its id alone is not unique.
    let uuid = message.id.as_u128() ^ (u128::from(view.header().next_seq) << 16);
    Ok(Some(Submit {
        uuid: Bytes::copy_from_slice(&uuid.to_be_bytes()),
        client_uuid: true,
        // A newer task with the unique key keeps its payload.
        unique_mode: UniqueMode::Keep.into(),
        ..submit
    }))
}

/// Passes what an archived task left unread to `heir`, and records the rest in its row. Returns the changes to `heir`.
pub(crate) fn pass_on(
    view: &impl View,
    ended: &mut Task,
    read: Option<&ReadSignals>,
    heir: Option<Arc<Task>>,
) -> Result<Vec<Change>, StoreError> {
    let mut state = ended.extras.step_state.clone().unwrap_or_default();
    let mut signals = list_signals(view, ended)?;
    let had_signals = !signals.is_empty();
    signals.retain(|signal| is_unread(view, signal, ended.attempt, read));

    let mut changes = Vec::new();
    if let Some(heir) = heir {
        let mut editor = StepEditor::new(view, heir);
        signals = inherit_signals(&mut editor, signals)?;
        inherit_inbox(&mut editor, take(&mut state.inbox))?;
        inherit_cancellation(&mut editor, ended);
        changes = editor.finish().1;
    }

    state.unread_signals =
        had_signals.then(|| signals.into_iter().map(|signal| signal.name).collect());
    if had_signals || ended.extras.step_state.is_some() {
        ended.extras = ended.extras.with(|extras| extras.step_state = Some(state));
    }
    Ok(changes)
}

/// Marks the signals that a stage has read but keeps, because a later stage reports only those that it reads itself.
///
/// Without a report, only a wait shows that a signal was read: an early signal may be meant for a later stage.
pub(crate) fn mark_read(
    view: &impl View,
    task: Task,
    read: Option<&ReadSignals>,
) -> Result<(Task, Vec<Change>), StoreError> {
    if read.is_some_and(|read| read.names.is_empty()) || !view.has(version::READ_MARKS) {
        return Ok((task, Vec::new()));
    }
    let mut signals = list_signals(view, &task)?;
    signals.retain(|signal| match read {
        _ if signal.details.is_handled => false,
        Some(read) => read.names.iter().any(|name| **name == *signal.name),
        None => signal.details.was_awaited,
    });
    if signals.is_empty() {
        return Ok((task, Vec::new()));
    }
    let mut editor = StepEditor::new(view, Arc::new(task));
    for mut signal in signals {
        signal.details.is_handled = true;
        editor.put(StepRow::Written(signal))?;
    }
    Ok(editor.into_parts())
}

/// Whether a value is a signal that an earlier stage has read.
pub(super) fn is_marked_read(view: &impl View, step: &StepValue) -> bool {
    step.details.is_handled
        && matches!(step.source, StepSource::Signal { .. })
        && view.has(version::READ_MARKS)
}

/// Whether a signal is still unread after the handler that ended with this attempt.
pub(super) fn is_unread(
    view: &impl View,
    signal: &StepValue,
    attempt: i64,
    read: Option<&ReadSignals>,
) -> bool {
    match read {
        _ if is_marked_read(view, signal) => false,
        Some(read) => read.names.iter().all(|name| **name != *signal.name),
        None => signal.attempt == attempt && !signal.details.was_awaited,
    }
}

/// Returns a dead task with unread messages whose unique key a change takes away.
pub(crate) fn displaced_by(view: &impl View, change: &Change) -> Option<Uuid> {
    let Change::Amend { before, after } = change else {
        return None;
    };
    let unread = &after.extras.step_state.as_ref()?.inbox;
    // If every task dies before it receives, the inbox would grow with each send.
    let has_messages = !unread.topics.is_empty() && !inbox::is_overfull(unread);
    let loses_key =
        after.is_dead() && before.unique_key().is_some() && after.unique_key().is_none();
    (has_messages && loses_key && view.has(version::STEP_HANDOVERS)).then_some(after.uuid)
}

/// Passes such a task's messages to the key's new holder, if that has the same function.
pub(crate) fn pass_on_from_dead(view: &impl View, dead: Uuid) -> Result<Vec<Change>, StoreError> {
    let Some(dead) = view.live(dead)? else {
        return Ok(Vec::new());
    };
    let heir = lookup::find_by_key(view, &dead.queue, &dead.extras.lost_key)?;
    let Some(heir) = heir.filter(|heir| heir.extras.function() == dead.extras.function()) else {
        return Ok(Vec::new());
    };
    let [mut dead, mut heir] = [dead, heir].map(|task| StepEditor::new(view, task));
    // The rows move, because the dead task uses its inbox's id again for any later message.
    let mut messages = drain_inbox(&mut dead)?;
    messages.extend(drain_inbox(&mut heir)?);
    messages
        .into_iter()
        .try_for_each(|message| inbox::append(&mut heir, message))?;
    Ok(dead.finish().1.into_iter().chain(heir.finish().1).collect())
}

fn drain_inbox(editor: &mut StepEditor) -> Result<Vec<inbox::Message>, StoreError> {
    let inbox = take(&mut editor.state.inbox);
    let messages = inbox::scan(editor.view, inbox.id, inbox.count())?;
    for message in &messages {
        editor
            .changes
            .push(rows::remove(&message.key(inbox.id), message)?);
    }
    Ok(messages)
}

fn list_signals(view: &impl View, task: &Task) -> Result<Vec<StepValue>, StoreError> {
    let is_signal = |step: &StepValue| matches!(step.source, StepSource::Signal { .. });
    let steps = task.extras.steps.as_ref();
    if steps.is_none_or(|steps| {
        steps.timeline.len() == steps.values as usize && !steps.timeline.iter().any(is_signal)
    }) {
        return Ok(Vec::new());
    }
    Ok(rows::list(view, task)?
        .0
        .into_iter()
        .filter(is_signal)
        .collect())
}

/// Returns the signals that the task cannot take.
fn inherit_signals(
    editor: &mut StepEditor,
    signals: Vec<StepValue>,
) -> Result<Vec<StepValue>, StoreError> {
    let mut rejected = Vec::new();
    for signal in signals {
        // Its sender has answered this task's wait, and the next task may ask a different question under that name.
        let has_lost_race = signal.details.placement.is_by_uuid && signal.details.was_awaited;
        if has_lost_race
            || editor.get(&signal.name)?.is_some()
            || editor.check_capacity(1, signal.value.len()).is_err()
        {
            rejected.push(signal);
            continue;
        }
        editor.write(&signal.name, signal.source, signal.value)?;
        // Races compare this time with those of the inherited messages.
        if editor.has_order()
            && let Some(value) = editor.get_value(&signal.name)?
        {
            editor.put(StepRow::Written(StepValue {
                at_ns: signal.at_ns,
                ..value
            }))?;
        }
    }
    Ok(rejected)
}

/// A task that has waited for the unique key may have messages of its own, which follow the inherited ones.
fn inherit_inbox(editor: &mut StepEditor, inherited: Inbox) -> Result<(), StoreError> {
    if inherited.topics.is_empty() {
        return Ok(());
    }
    let own = drain_inbox(editor)?;
    editor.state.inbox = inherited;
    own.into_iter()
        .try_for_each(|message| inbox::append(editor, message))?;
    editor.resume();
    Ok(())
}

fn inherit_cancellation(editor: &mut StepEditor, ended: &Task) {
    let extras = &editor.task.extras;
    if extras.previous_task != Some(ended.uuid)
        || !inherits_cancellation(ended, extras.metadata.get(FUNCTION))
    {
        return;
    }
    editor.cancellation = ended.extras.cancellation;
    editor.cancellation.is_inherited = true;
    if editor.cancellation.is_requested && editor.task.delay_reason().is_some() {
        editor.task.delay(editor.now, editor.now.wall_ns);
    }
}
