//! A task's inbox: the messages that no wait has taken yet.
//!
//! Each message has a row, keyed by the inbox's id, its topic and its number. A next task takes over the id, so a handover
//! moves no rows.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::editor::{EditError, StepEditor};
use super::rows;
use crate::now::Now;
use crate::queue::Rejection;
use crate::queue::base::interned_names;
use crate::store::reserved::SEPARATOR;
use crate::store::rows::encoding::decode;
use crate::store::rows::{ExpiringKey, Inbox, Name, StepSource, Task};
use crate::store::{StoreError, View};

const MAX_MESSAGES: u32 = 1000;
const MAX_INBOX_BYTES: u64 = 4 << 20;
const WHAT: &str = "a message";

/// The row of an unread message. The field order is part of the format.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Message {
    pub id: Uuid,
    pub topic: Name,
    /// Increases in the order of arrival.
    pub number: u64,
    pub value: Bytes,
    pub caller: Name,
    pub sent: Now,
    /// The encoded submit that it was sent with; empty if there was none.
    pub submit: Bytes,
}

impl Message {
    pub(super) fn key(&self, inbox: u64) -> Name {
        ExpiringKey::Message(
            inbox,
            &format!("{}{SEPARATOR}{:016x}", self.topic, self.number),
        )
        .name()
    }

    pub(super) fn bytes(&self) -> usize {
        self.value.len() + self.submit.len()
    }

    /// Whether it arrived by a wait's deadline.
    pub(super) fn precedes(&self, deadline: Option<Now>) -> bool {
        deadline.is_none_or(|deadline| self.sent.steady_ns <= deadline.steady_ns)
    }
}

/// Returns the messages of an inbox, oldest first.
pub(crate) fn scan(view: &dyn View, inbox: u64, count: u32) -> Result<Vec<Message>, StoreError> {
    let stored = rows::with_prefix(view, &ExpiringKey::Message(inbox, "").name(), count)?;
    let messages = stored.iter().map(|row| decode(WHAT, &row.value));
    let mut messages: Vec<Message> = messages.collect::<Result<_, _>>()?;
    messages.sort_unstable_by_key(|message| message.number);
    Ok(messages)
}

/// Passes a new message to the wait on which the task is suspended, or else appends it to the inbox.
pub(crate) fn deliver(editor: &mut StepEditor, message: Message) -> Result<(), EditError> {
    if let Some(name) = editor.state.receivers.get(&message.topic).cloned()
        && editor.task.is_suspended()
    {
        let is_awaited = editor
            .get_open(&name)?
            .is_some_and(|wait| editor.task.awaits(&wait));
        if is_awaited
            && editor.task.timed_from.steady_ns > editor.now.steady_ns
            && !editor.state.inbox.topics.contains_key(&message.topic)
            && editor.check_capacity(0, message.value.len()).is_ok()
        {
            return bind(editor, &name, message);
        }
        // The handler's next wait decides.
        editor.resume();
    } else if !editor.state.inbox.topics.contains_key(&message.topic) {
        editor.resume_if_racing()?;
    }

    let inbox = &editor.state.inbox;
    // A submit's payload alone may exceed the size limit.
    let is_too_large = inbox.count() > 0 && inbox.bytes + message.bytes() as u64 > MAX_INBOX_BYTES;
    if is_too_large || inbox.count() >= MAX_MESSAGES {
        return Err(Rejection::InboxFull {
            uuid: editor.task.uuid,
            messages: MAX_MESSAGES,
            bytes: MAX_INBOX_BYTES,
        }
        .into());
    }
    Ok(append(editor, message)?)
}

/// Only inherited messages can exceed the limits. A single message may exceed the size.
pub(super) fn is_overfull(inbox: &Inbox) -> bool {
    inbox.count() > MAX_MESSAGES || inbox.count() > 1 && inbox.bytes > MAX_INBOX_BYTES
}

pub(super) fn append(editor: &mut StepEditor, mut message: Message) -> Result<(), StoreError> {
    let inbox = &mut editor.state.inbox;
    if inbox.topics.is_empty() {
        inbox.id = editor.task.seq;
    }
    message.number = inbox.next_number;
    inbox.next_number += 1;
    inbox.bytes += message.bytes() as u64;
    *inbox.topics.entry(message.topic.clone()).or_default() += 1;
    editor
        .changes
        .push(rows::insert(message.key(inbox.id), &message)?);
    Ok(())
}

/// Returns the oldest message of a topic.
pub(super) fn peek(editor: &StepEditor, topic: &str) -> Result<Option<Message>, StoreError> {
    let inbox = &editor.state.inbox;
    if topic.is_empty() || !inbox.topics.contains_key(topic) {
        return Ok(None);
    }
    let prefix = ExpiringKey::Message(inbox.id, &format!("{topic}{SEPARATOR}")).name();
    let after = editor.taken_messages.get(topic).unwrap_or(&prefix);
    match editor.view.next_expiring_row(after)? {
        Some((key, row)) if key.starts_with(&*prefix) => decode(WHAT, &row.value).map(Some),
        _ => Err(StoreError::corrupt(
            "messages",
            format!("task {} lacks a message", editor.task.uuid),
        )),
    }
}

/// Moves a message that [`peek`] returned from the inbox to a name.
pub(super) fn take(editor: &mut StepEditor, name: &str, message: Message) -> Result<(), EditError> {
    let inbox = &mut editor.state.inbox;
    inbox.bytes -= message.bytes() as u64;
    if let Some(count @ 2..) = inbox.topics.remove(&message.topic) {
        inbox.topics.insert(message.topic.clone(), count - 1);
    }
    let key = message.key(inbox.id);
    editor.changes.push(rows::remove(&key, &message)?);
    editor.taken_messages.insert(message.topic.clone(), key);
    bind(editor, name, message)
}

fn bind(editor: &mut StepEditor, name: &str, message: Message) -> Result<(), EditError> {
    editor.check_fits(name, message.value.len())?;
    editor.state.has_received = true;
    let source = StepSource::Message {
        caller: message.caller,
        topic: message.topic,
        id: message.id,
    };
    Ok(editor.write(name, source, message.value)?)
}

/// The topics in a task's inbox and, once it is archived, the signals that it left unread: source, name and count.
pub fn unread(task: &Task, is_archived: bool) -> Vec<(&'static str, Name, u32)> {
    let state = task.extras.step_state.as_deref();
    let signals = match state.and_then(|state| state.unread_signals.clone()) {
        Some(signals) => signals,
        // No worker has reported which signals were read.
        None if is_archived && task.current_state != interned_names::completed() => {
            let steps = task.extras.steps.iter().flat_map(|steps| &steps.timeline);
            let signals = steps.filter(|step| {
                matches!(step.source, StepSource::Signal { .. }) && !step.details.was_awaited
            });
            signals.map(|step| step.name.clone()).collect()
        }
        None => Vec::new(),
    };
    let topics = state.into_iter().flat_map(|state| &state.inbox.topics);
    let messages = topics.map(|(topic, count)| ("message", topic.clone(), *count));
    messages
        .chain(signals.into_iter().map(|name| ("signal", name, 1)))
        .collect()
}
