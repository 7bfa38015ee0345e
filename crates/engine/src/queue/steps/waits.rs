//! Resolves the waits of a suspension with what is available already: messages, deadlines and a cancellation.

use bytes::Bytes;

use super::children::has_only_parent;
use super::editor::{EditError, StepEditor};
use super::{inbox, timeouts};
use crate::now::Now;
use crate::proto::durable::{OnCancel, Wait};
use crate::queue::base::interned_names;
use crate::store::StoreError;
use crate::store::keyed_limits::NS_PER_S;
use crate::store::rows::{OpenWait, StepRow, StepSource};

/// The names that a handler waits for.
pub(crate) struct Condition<'a> {
    pub waits: &'a [Wait],
    pub needs_all: bool,
}

/// A wait that has not ended, with its row unless it is new.
type Unresolved<'a> = (&'a Wait, Option<OpenWait>);

/// The deadline of a wait that begins now.
pub(crate) fn deadline_of(editor: &StepEditor, wait: &Wait) -> Option<Now> {
    (wait.timeout_s != 0)
        .then(|| editor.deadline_after(wait.timeout_s.max(0).saturating_mul(NS_PER_S)))
}

/// Applies a timeout to a wait for a signal or message that has none, such as the loser of a race.
pub(crate) fn add_deadline(editor: &mut StepEditor, wait: &Wait) -> Result<(), StoreError> {
    if wait.timeout_s != 0
        && editor.has_order()
        && let Some(open) = editor.get_open(&wait.name)?
        && open.deadline.is_none()
        && open.child.is_none()
        && open.details.pending.is_none()
    {
        let deadline = deadline_of(editor, wait);
        editor.put(StepRow::Open(OpenWait { deadline, ..open }))?;
    }
    Ok(())
}

/// The next message of a wait's topic, if it arrived by the wait's deadline.
fn next_message(
    editor: &StepEditor,
    (wait, open): &Unresolved,
) -> Result<Option<inbox::Message>, StoreError> {
    let (topic, deadline) = match open {
        Some(open) => (&*open.details.topic, open.deadline),
        None => (&*wait.topic, None),
    };
    Ok(inbox::peek(editor, topic)?.filter(|message| message.precedes(deadline)))
}

/// The oldest message that one of the waits accepts, if it arrived by all their deadlines.
fn oldest_message<'a>(
    editor: &StepEditor,
    unresolved: &[Unresolved<'a>],
) -> Result<Option<(&'a Wait, inbox::Message)>, StoreError> {
    let mut messages = Vec::new();
    for one in unresolved {
        messages.extend(next_message(editor, one)?.map(|message| (one.0, message)));
    }
    let oldest = messages
        .into_iter()
        .min_by_key(|(_, message)| message.number);
    let mut opened = unresolved.iter().filter_map(|(_, open)| open.as_ref());
    Ok(oldest.filter(|(_, message)| opened.all(|open| message.precedes(open.deadline))))
}

impl<'a> Condition<'a> {
    pub fn unresolved(&self, editor: &mut StepEditor) -> Result<Vec<Unresolved<'a>>, StoreError> {
        let mut unresolved = Vec::new();
        for wait in self.waits {
            match editor.get(&wait.name)? {
                Some(row) if row.is_ready() => {}
                Some(StepRow::Open(open)) => unresolved.push((wait, Some(open))),
                _ => unresolved.push((wait, None)),
            }
        }
        Ok(unresolved)
    }

    pub fn holds(&self, editor: &mut StepEditor) -> Result<bool, StoreError> {
        let unresolved = self.unresolved(editor)?.len();
        Ok(unresolved == 0 || !self.needs_all && unresolved < self.waits.len())
    }

    /// Records that the handler has reached these waits.
    pub fn register(&self, editor: &mut StepEditor) -> Result<(), StoreError> {
        editor.set_handles_cancel(
            self.waits
                .iter()
                .any(|wait| wait.on_cancel() != OnCancel::Stop),
        );
        for wait in self.waits {
            editor.state.has_listened |= !wait.topic.is_empty();
            match editor.get(&wait.name)? {
                Some(StepRow::Written(mut step))
                    if matches!(step.source, StepSource::Signal { .. })
                        && !step.details.was_awaited =>
                {
                    step.details.was_awaited = true;
                    editor.put(StepRow::Written(step))?;
                }
                // A deploy has turned a step into a child task or a receive.
                Some(StepRow::Open(open))
                    if open.details.pending.is_some()
                        && (wait.child.is_some() || !wait.topic.is_empty()) =>
                {
                    editor.remove(&wait.name)?
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Whether the handler waits for a signal, a message or a sleep. An earlier wait of a concurrent branch doesn't count.
    pub fn ends_compensation(&self, editor: &mut StepEditor) -> Result<bool, StoreError> {
        let is_idle = |(wait, open): &Unresolved| match open {
            Some(open) => open.child.is_none() && open.details.pending.is_none(),
            None => wait.child.is_none() && wait.cancel_child.is_empty(),
        };
        let unresolved = self.unresolved(editor)?;
        let is_all_idle = unresolved.len() == self.waits.len() && unresolved.iter().all(is_idle);
        Ok(is_all_idle || unresolved.iter().any(|one| one.1.is_none() && is_idle(one)))
    }

    /// Takes the messages that the condition needs, oldest first.
    pub fn receive(&self, editor: &mut StepEditor) -> Result<(), EditError> {
        if editor.state.inbox.topics.is_empty() || self.holds(editor)? {
            return Ok(());
        }
        let unresolved = self.unresolved(editor)?;
        if self.needs_all {
            for one in &unresolved {
                if let Some(message) = next_message(editor, one)? {
                    inbox::take(editor, &one.0.name, message)?;
                }
            }
            return Ok(());
        }
        match oldest_message(editor, &unresolved)? {
            Some((wait, message)) => inbox::take(editor, &wait.name, message),
            None => Ok(()),
        }
    }

    /// When the first of a race's values arrived, if the race has a topic. Once a message has won, no other one can.
    pub fn decided_at_ns(&self, editor: &mut StepEditor) -> Result<Option<i64>, StoreError> {
        if self.waits.iter().all(|wait| wait.topic.is_empty()) {
            return Ok(None);
        }
        let mut times = Vec::new();
        for wait in self.waits {
            if let Some(StepRow::Written(step)) = editor.get(&wait.name)? {
                times.push(match step.source {
                    StepSource::Message { .. } => i64::MIN,
                    _ => step.details.overdue_since_ns.unwrap_or(step.at_ns),
                });
            }
        }
        Ok(times.into_iter().min())
    }

    /// Takes the oldest message if it was sent by this time. Otherwise, a signal or timer would overtake a backlog.
    pub fn receive_sent_by(&self, editor: &mut StepEditor, at_ns: i64) -> Result<(), EditError> {
        let unresolved = self.unresolved(editor)?;
        match oldest_message(editor, &unresolved)? {
            Some((wait, message)) if message.sent.wall_ns <= at_ns => {
                inbox::take(editor, &wait.name, message)
            }
            _ => Ok(()),
        }
    }

    /// Times out the waits that are due, except those whose message arrived in time.
    pub fn time_out(&self, editor: &mut StepEditor) -> Result<(), StoreError> {
        let mut due = Vec::new();
        for open in self
            .unresolved(editor)?
            .into_iter()
            .filter_map(|(_, open)| open)
        {
            if open.is_due(editor.now) && !timeouts::has_timely_message(editor, &open)? {
                due.push(open);
            }
        }
        editor.time_out_due(due).map(drop)
    }

    /// Writes the values of canceled children under which the handler does not learn of its own cancellation.
    pub fn report_canceled_children(&self, editor: &mut StepEditor) -> Result<(), StoreError> {
        for (wait, open) in self.unresolved(editor)? {
            let raises = editor.must_deliver_cancel(wait.on_cancel());
            if !raises && open.is_some_and(|open| open.details.is_child_canceled) {
                let source = StepSource::Child {
                    outcome: interned_names::canceled(),
                    error: "its parent task was canceled".into(),
                };
                editor.write(&wait.name, source, Bytes::new())?;
            }
        }
        Ok(())
    }

    /// Reports a cancellation to the handler, or returns the waits whose children must end first.
    pub fn deliver_cancel(
        &self,
        editor: &mut StepEditor,
        keeps_lease: bool,
    ) -> Result<Vec<OpenWait>, EditError> {
        if self.holds(editor)? {
            return Ok(Vec::new());
        }
        let mut raising = self.unresolved(editor)?;
        raising.retain(|(wait, open)| {
            editor.must_deliver_cancel(wait.on_cancel()) && !(keeps_lease && open.is_some())
        });
        let has_live_child = |open: &OpenWait| {
            open.child.is_some_and(|child| child.is_owned) && !open.details.is_child_canceled
        };
        let mut children = Vec::new();
        let opened = raising.iter().filter_map(|(_, open)| open.clone());
        for open in opened.filter(has_live_child) {
            // A dead child that another parent shares is neither canceled nor requeued, so it would never end.
            if let Some(child) = open.child
                && let Some(child) = editor.view.live(child.uuid)?
                && child.is_dead()
                && !has_only_parent(editor.view, &child, editor.task.seq)?
            {
                continue;
            }
            children.push(open);
        }
        if children.is_empty() {
            raising
                .iter()
                .try_for_each(|(wait, _)| editor.deliver_cancel(&wait.name, wait.on_cancel()))?;
        }
        Ok(children)
    }
}
