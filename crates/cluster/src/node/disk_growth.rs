//! Determines which commands need more disk space. A node with an almost full disk rejects them, but accepts all
//! others, since those finish tasks.
//!
//! The node that receives a call makes this decision, so the state machine has no rule for it.

use bytes::Bytes;
use uuid::Uuid;

use crate::proto::durable::{Submit, Target, Update, bulk, command::Kind};
use crate::store::View;

/// Whether a command needs more space than the data that it replaces.
pub fn needs_more_space(view: &dyn View, kind: &Kind) -> bool {
    match kind {
        Kind::Submit(_) | Kind::SubmitTasks(_) => true,
        Kind::PutSchedule(_) | Kind::RunSchedule(_) => true,
        Kind::SaveStep(_) | Kind::Signal(_) => true,
        Kind::Suspend(suspend) => suspend.waits.iter().any(|wait| wait.child.is_some()),
        Kind::Tick(tick) => !tick.is_skipped,
        Kind::Update(Update {
            target, payload, ..
        }) => is_payload_larger(view, target.as_ref(), payload),
        Kind::Complete(complete) => {
            let has_several = !complete.further_tasks.is_empty();
            has_several
                || has_larger_next_payload(view, complete.target.as_ref(), &complete.next_task)
        }
        Kind::CompleteTasks(batch) => {
            let mut tasks = batch.tasks.iter();
            tasks.any(|task| has_larger_next_payload(view, task.target.as_ref(), &task.next_task))
        }
        Kind::Bulk(step) => match &step.act {
            Some(bulk::Act::Change(change)) => {
                let payload = change.payload.as_ref();
                payload.is_some_and(|payload| !payload.is_empty())
            }
            _ => false,
        },
        _ => false,
    }
}

/// Whether the next task has a larger payload than the task being completed.
fn has_larger_next_payload(
    view: &dyn View,
    target: Option<&Target>,
    next: &Option<Submit>,
) -> bool {
    next.as_ref()
        .is_some_and(|next| is_payload_larger(view, target, &next.payload))
}

/// Whether a payload is larger than the target task's. An empty payload never is.
fn is_payload_larger(view: &dyn View, target: Option<&Target>, payload: &Bytes) -> bool {
    if payload.is_empty() {
        return false;
    }
    let uuid = target.and_then(|target| Uuid::from_slice(&target.uuid).ok());
    let task = uuid.and_then(|uuid| view.live(uuid).ok().flatten());
    // If the task doesn't exist, the command changes nothing.
    task.is_some_and(|task| payload.len() > task.payload.len())
}
