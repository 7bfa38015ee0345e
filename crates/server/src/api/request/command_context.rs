//! The context of an authorized write: its idempotency key, its caller, and the tasks that it may affect.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use super::authorization::{CANCEL, CheckedTasks};
use crate::access::Caller;
use crate::api::convert::response_budget::ResponseBudget;
use crate::node::Envelope;
use crate::proto::durable::{
    AuditRecord, Bulk, Complete, RequestKey, Submit, Target, command::Kind,
};

/// A queue name that matches no task, because valid names contain no control characters.
const UNMATCHABLE_QUEUE: &str = "\0";

/// The context that is bound to a command before it is proposed.
#[derive(Default)]
pub struct CommandContext {
    /// The caller's idempotency key.
    pub key: Option<RequestKey>,
    /// The audit record that the call's commands write.
    pub audit: Option<Box<AuditRecord>>,
    /// The operator to record for the change; empty for workers and submitters.
    pub operator: String,
    /// Whether to record the operator only for tasks that no worker holds.
    pub unless_held: bool,
    /// The caller whose permissions apply; `None` has no permissions.
    pub caller: Option<Arc<Caller>>,
    /// The tasks that the request refers to.
    pub seen: CheckedTasks,
    /// The size limit of the response.
    pub budget: ResponseBudget,
}

impl CommandContext {
    /// Removes and returns the idempotency key and the audit record, which accompany the call's commands.
    pub fn take_envelope(&mut self) -> Envelope {
        Envelope {
            key: self.key.take(),
            audit: self.audit.take(),
        }
    }

    /// Binds a command, and returns its envelope.
    pub fn bind_with_envelope(mut self, kind: &mut Kind) -> Envelope {
        let audit = self.audit.take();
        let key = self.bind(kind);
        Envelope { key, audit }
    }

    /// Binds a command that writes no audit record, and returns its key.
    pub fn bind(self, kind: &mut Kind) -> Option<RequestKey> {
        let seen = &self.seen;
        match kind {
            Kind::Submit(submit) => bind_submits([submit], seen, false),
            Kind::SubmitTasks(batch) => bind_submits(&mut batch.tasks, seen, false),
            Kind::Complete(complete) => {
                self.attribute_completion(complete);
                let further = complete.further_tasks.iter_mut();
                bind_submits(further.chain(&mut complete.next_task), seen, false);
            }
            Kind::CompleteTasks(batch) => {
                for complete in &mut batch.tasks {
                    self.attribute_completion(complete);
                    bind_target(&mut complete.target, seen);
                }
                let next = batch.tasks.iter_mut();
                let next = next.filter_map(|complete| complete.next_task.as_mut());
                bind_submits(next, seen, true);
            }
            _ => {}
        }
        let target = match kind {
            Kind::Update(update) => &mut update.target,
            Kind::Complete(complete) => &mut complete.target,
            Kind::Extend(extend) => &mut extend.target,
            Kind::Release(release) => &mut release.target,
            Kind::BeginStep(begin) => &mut begin.target,
            Kind::SaveStep(save) => &mut save.target,
            Kind::Suspend(suspend) => &mut suspend.target,
            Kind::Signal(signal) => {
                signal.caller = self.operator;
                &mut signal.target
            }
            Kind::SendMessage(send) => {
                send.caller = self.operator;
                &mut send.target
            }
            Kind::CancelRun(run) => {
                run.operator = self.operator;
                run.queues = self
                    .caller
                    .map_or_else(Vec::new, |one| one.queues_with_role(CANCEL));
                return self.key;
            }
            Kind::Cancel(cancel) => {
                cancel.operator = self.operator;
                &mut cancel.target
            }
            Kind::Fail(fail) => {
                fail.operator = self.operator;
                &mut fail.target
            }
            _ => return self.key,
        };
        bind_target(target, &self.seen);
        self.key
    }

    fn attribute_completion(&self, complete: &mut Complete) {
        complete.operator.clone_from(&self.operator);
        complete.unless_held = self.unless_held;
    }

    /// Binds a bulk operation, and returns it with its envelope.
    pub fn bind_bulk(mut self, mut bulk: Bulk) -> (Bulk, Envelope) {
        let envelope = self.take_envelope();
        bulk.operator = self.operator;
        if let Some(filter) = &mut bulk.filter {
            for uuid in &filter.uuids {
                match checked_queue(&self.seen, uuid) {
                    Some(Some(queue)) => filter.checked_queue.clone_from(queue),
                    Some(None) => UNMATCHABLE_QUEUE.clone_into(&mut filter.queue),
                    None => {}
                }
            }
        }
        (bulk, envelope)
    }
}

/// Binds submits to the tasks that existed at authorization time, because tasks created since then with the same uuids
/// could be in any queue. A submit may refer to earlier submits of its batch. If those can fail individually, the state
/// machine decides later whether they exist.
fn bind_submits<'a>(
    submits: impl IntoIterator<Item = &'a mut Submit>,
    seen: &CheckedTasks,
    some_may_fail: bool,
) {
    if seen.is_empty() {
        return;
    }
    let mut own: BTreeMap<Bytes, String> = BTreeMap::new();
    for submit in submits {
        let mut unseen = Vec::new();
        let mut queues_of = |named: &[Bytes]| {
            let mut queues = BTreeSet::new();
            for uuid in named {
                let known = Uuid::from_slice(uuid).ok().and_then(|uuid| seen.get(&uuid));
                let made = own.get(uuid);
                match known {
                    // The caller may refer to any task here.
                    None => return Vec::new(),
                    Some(Some(queue)) => queues.extend([queue.clone()]),
                    Some(None) => queues.extend(made.cloned()),
                }
                if known == Some(&None) && (made.is_none() || some_may_fail) {
                    unseen.push(uuid.clone());
                }
            }
            queues.into_iter().collect()
        };
        submit.after_queues = queues_of(&submit.after);
        submit.before_queues = queues_of(&submit.before);
        submit.unseen = unseen;
        own.insert(submit.uuid.clone(), submit.queue.clone());
    }
}

fn checked_queue<'a>(seen: &'a CheckedTasks, uuid: &Bytes) -> Option<&'a Option<String>> {
    match seen.is_empty() {
        true => None,
        false => seen.get(&Uuid::from_slice(uuid).ok()?),
    }
}

/// Restricts a target to the task that existed at authorization time.
pub fn bind_target(target: &mut Option<Target>, tasks: &CheckedTasks) {
    if let Some(target) = target {
        match checked_queue(tasks, &target.uuid) {
            Some(Some(queue)) => target.checked_queue.clone_from(queue),
            Some(None) => make_unmatchable(target),
            None => {}
        }
    }
}

/// Makes a target match no task.
pub fn make_unmatchable(target: &mut Target) {
    target.queue = UNMATCHABLE_QUEUE.to_owned();
    // Otherwise, the rejection of the mismatch would name the task's queue.
    target.checked_queue = UNMATCHABLE_QUEUE.to_owned();
    // A retry that specifies its attempt would get a response regardless of the queue.
    target.attempt = 0;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::durable::{Cancel, CompleteTasks, Submit};

    fn uuid_bytes(number: u128) -> Bytes {
        Bytes::copy_from_slice(Uuid::from_u128(number).as_bytes())
    }

    fn submit(number: u128, queue: &str, after: &[u128]) -> Submit {
        Submit {
            uuid: uuid_bytes(number),
            queue: queue.into(),
            after: after.iter().map(|number| uuid_bytes(*number)).collect(),
            ..Submit::default()
        }
    }

    /// Task 1 is in the queue "mail"; tasks 2 and 3 did not exist.
    fn test_context() -> CommandContext {
        let tasks = [(1, Some("mail".to_owned())), (2, None), (3, None)];
        let seen = tasks.map(|(number, queue)| (Uuid::from_u128(number), queue));
        CommandContext {
            seen: seen.into(),
            ..CommandContext::default()
        }
    }

    #[test]
    fn a_command_finds_only_the_task_that_was_seen() {
        let bound = |number| {
            let target = Some(Target {
                uuid: uuid_bytes(number),
                attempt: 1,
                ..Target::default()
            });
            let mut kind = Kind::Cancel(Cancel {
                target,
                ..Cancel::default()
            });
            test_context().bind(&mut kind);
            let Kind::Cancel(cancel) = kind else {
                unreachable!()
            };
            let target = cancel.target.unwrap();
            (target.queue, target.checked_queue, target.attempt)
        };
        assert_eq!(bound(1), (String::new(), "mail".into(), 1));
        assert_eq!(
            bound(2),
            (UNMATCHABLE_QUEUE.into(), UNMATCHABLE_QUEUE.into(), 0)
        );
        // An unchecked task means that the caller is authorized for all queues.
        assert_eq!(bound(9), (String::new(), String::new(), 1));
    }

    #[test]
    fn a_submit_names_earlier_ones_of_its_batch() {
        let batch = || vec![submit(2, "bills", &[]), submit(4, "ship", &[1, 2, 3])];
        let mut all = batch();
        bind_submits(&mut all, &test_context().seen, false);
        assert_eq!(all[1].after_queues, ["bills", "mail"]);
        assert_eq!(all[1].unseen, [uuid_bytes(3)]);
        // If the first submit can fail, the state machine decides whether its task exists.
        let next = batch().into_iter().map(|next| Complete {
            next_task: Some(next),
            ..Complete::default()
        });
        let tasks = next.collect();
        let mut kind = Kind::CompleteTasks(CompleteTasks { tasks });
        test_context().bind(&mut kind);
        let Kind::CompleteTasks(batch) = kind else {
            unreachable!()
        };
        let next = batch.tasks[1].next_task.as_ref().unwrap();
        assert_eq!(next.unseen, [uuid_bytes(2), uuid_bytes(3)]);
        assert_eq!(next.after_queues, ["bills", "mail"]);
    }
}
