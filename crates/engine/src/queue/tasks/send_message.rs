//! Send message: appends to a task's inbox, and submits the task first if requested.

use prost::Message as _;

use super::submit_planner::SubmitPlanner;
use crate::now::Now;
use crate::proto::durable::SendMessage;
use crate::queue::base::lookup::Lookup;
use crate::queue::base::step::{Step, parse_uuid};
use crate::queue::rules::unique_keys;
use crate::queue::steps::editor::{EditError, StepEditor};
use crate::queue::steps::inbox::{self, Message};
use crate::queue::steps::save::find_recipient;
use crate::queue::steps::timeouts;
use crate::queue::{Outcome, Rejection, TaskRow};
use crate::store::{StoreError, View};

pub(crate) fn step(view: &impl View, now: Now, send: SendMessage) -> Result<Step, StoreError> {
    plan(view, now, send).or_else(EditError::into_step)
}

fn plan(view: &impl View, now: Now, send: SendMessage) -> Result<Step, EditError> {
    if send.topic.is_empty() || send.topic.contains(char::is_control) {
        return Err(Rejection::Malformed {
            reason: "its topic is not a valid name",
        }
        .into());
    }
    let message = Message {
        id: parse_uuid(&send.id)?,
        topic: send.topic.into(),
        number: 0,
        value: send.value,
        caller: send.caller.into(),
        sent: now,
        submit: send
            .submit
            .as_ref()
            .map_or_else(Vec::new, |submit| submit.encode_to_vec())
            .into(),
    };

    let mut planner = SubmitPlanner::new(view);
    let mut found = find_recipient(view, send.target.as_ref(), &send.queue, &send.unique_key)?;
    if let Some(submit) = send.submit
        && !matches!(&found, Lookup::Live(task) if !task.is_dead() && !unique_keys::is_canceled(view, task))
    {
        found = match planner.add(now, submit, None)?? {
            TaskRow::Live(task) => Lookup::Live(task),
            TaskRow::Archived(task) => Lookup::Refused(Rejection::UuidTaken { uuid: task.uuid }),
        };
    }
    let Some(mut editor) = StepEditor::of_target(view, found)? else {
        return Ok((Outcome::Task(None), Vec::new()));
    };

    let outcome = Outcome::Sent {
        uuid: editor.task.uuid,
        queue: editor.task.queue.clone(),
        unique_key: editor.task.requested_unique_key().clone(),
        id: message.id,
        is_submitted: editor.task.seq == view.header().next_seq,
    };
    timeouts::catch_up(&mut editor)?;
    inbox::deliver(&mut editor, message)?;
    let mut changes = planner.into_changes();
    changes.extend(editor.finish().1);
    Ok((outcome, changes))
}
