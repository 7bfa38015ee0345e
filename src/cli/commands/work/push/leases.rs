//! The worker's leases and unacknowledged operations, which outlive a broken stream.

use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::time::Duration;

use corndogs_console::notice::print_note;
use corndogs_console::rpc_error::format_status;
use futures::future::{AbortHandle, AbortRegistration};
use tonic::{Code, Status};

use crate::cli::commands::work::operations::release_request;
use crate::cli::commands::work::stderr::failure_message;
use crate::cli::flags::task_ref::TaskRef;
use crate::proto::v1alpha1::work_act::Act;
use crate::proto::v1alpha1::{
    ExtendTaskRequest, FailTaskRequest, Task, WorkAct, WorkAnswer, WorkLease,
};

/// A task whose request is in progress. Dropping it aborts the request.
struct Running {
    task: Rc<Task>,
    request: AbortHandle,
    expires_at: Duration,
    /// `None` while a heartbeat is unacknowledged.
    heartbeat_at: Option<Duration>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.request.abort();
    }
}

struct Operation {
    task: Rc<Task>,
    act: Act,
    /// For a heartbeat, when it was created.
    heartbeat_at: Option<Duration>,
}

#[derive(Default)]
pub struct Leases {
    duration: Duration,
    running: HashMap<String, Running>,
    unacknowledged: BTreeMap<i64, Box<Operation>>,
    last_id: i64,
    /// The last operation that was written to the current stream.
    sent_id: i64,
    /// Operations up to this one may have taken effect on an earlier stream.
    resent_id: i64,
    pub completed: u64,
    pub failed: u64,
}

impl Leases {
    pub fn new(duration: Duration) -> Self {
        Self {
            duration,
            ..Self::default()
        }
    }

    /// Records the start of a request. If the lease `may_be_old`, it is extended at the first opportunity.
    pub fn start(&mut self, task: Rc<Task>, now: Duration, may_be_old: bool) -> AbortRegistration {
        let (request, registration) = AbortHandle::new_pair();
        let running = Running {
            task,
            request,
            expires_at: now + self.duration,
            heartbeat_at: Some(if may_be_old {
                now
            } else {
                now + self.duration / 3
            }),
        };
        self.running.insert(running.task.uuid.clone(), running);
        registration
    }

    /// Frees a task's slot, and queues the operation that ends its attempt.
    pub fn finish(&mut self, task: Rc<Task>, act: Act) {
        self.running.remove(&task.uuid);
        self.queue(task, act, None);
    }

    /// Aborts a task's request, if it has one, and releases the task to other workers.
    pub fn release(&mut self, task: Rc<Task>) {
        let act = Act::Update(release_request(&task));
        self.finish(task, act);
    }

    pub fn release_all(&mut self) {
        for running in std::mem::take(&mut self.running).values() {
            self.release(running.task.clone());
        }
    }

    /// Aborts the request of an attempt whose lease has ended.
    pub fn lose(&mut self, uuid: &str, attempt: i64) {
        if self.attempt(uuid, attempt).is_some() {
            self.running.remove(uuid);
            print_note(&format!(
                "{uuid}: the task was canceled or its lease was lost; aborting its request"
            ));
        }
    }

    fn attempt(&mut self, uuid: &str, attempt: i64) -> Option<&mut Running> {
        self.running
            .get_mut(uuid)
            .filter(|running| running.task.attempt == attempt)
    }

    fn queue(&mut self, task: Rc<Task>, act: Act, heartbeat_at: Option<Duration>) {
        self.last_id += 1;
        self.unacknowledged.insert(
            self.last_id,
            Box::new(Operation {
                task,
                act,
                heartbeat_at,
            }),
        );
    }

    /// Queues the heartbeats that are due, and gives up the leases that could not be extended in time.
    pub fn maintain(&mut self, now: Duration) {
        let (mut due, mut expired) = (Vec::new(), Vec::new());
        for running in self.running.values_mut() {
            if running.heartbeat_at.take_if(|at| *at <= now).is_some() {
                due.push(running.task.clone());
            } else if running.expires_at <= now {
                expired.push(running.task.clone());
            }
        }
        for task in expired {
            self.lose(&task.uuid, task.attempt);
        }
        for task in due {
            let extend = ExtendTaskRequest {
                timeout: self.duration.as_secs().cast_signed(),
                ..TaskRef::from(&*task).into()
            };
            self.queue(task, Act::Extend(extend), Some(now));
        }
    }

    /// Applies the server's response to an operation.
    ///
    /// # Errors
    /// If the operation must be sent again on a new stream.
    pub fn acknowledge(&mut self, answer: &WorkAnswer) -> Result<(), Status> {
        let code = Code::from(answer.code);
        let status = || Status::new(code, answer.message.as_str());
        if let Code::Unavailable
        | Code::Unknown
        | Code::DeadlineExceeded
        | Code::ResourceExhausted
        | Code::Unauthenticated = code
        {
            return Err(status());
        }
        let Some(operation) = self.unacknowledged.remove(&answer.id) else {
            return Ok(());
        };
        let Operation {
            task,
            act,
            heartbeat_at,
        } = *operation;
        match (code, act, heartbeat_at) {
            (Code::Ok, _, Some(at)) => {
                let duration = self.duration;
                if let Some(running) = self.attempt(&task.uuid, task.attempt) {
                    running.expires_at = at + duration;
                    running.heartbeat_at = Some(at + duration / 3);
                }
            }
            (_, _, Some(_)) => self.lose(&task.uuid, task.attempt),
            (Code::Ok, Act::Complete(_), _) => self.completed += 1,
            (Code::Ok, Act::Fail(fail), _) => self.failed += u64::from(!fail.not_tried),
            (Code::Ok, ..) => {}
            (Code::NotFound | Code::FailedPrecondition, ..) if answer.id <= self.resent_id => {}
            (_, act, _) => self.handle_rejection(task, act, &status()),
        }
        Ok(())
    }

    fn handle_rejection(&mut self, task: Rc<Task>, act: Act, status: &Status) {
        let reason = format_status(status);
        print_note(&format!(
            "{}: the outcome of the attempt was not recorded: {reason}",
            task.uuid
        ));
        let fallback = match (status.code(), act) {
            (Code::InvalidArgument, Act::Complete(_)) => FailTaskRequest {
                retry_after: -1,
                message: failure_message(
                    format!("the server rejected the completion: {reason}").as_bytes(),
                ),
                ..TaskRef::from(&*task).into()
            },
            (Code::InvalidArgument, Act::Fail(fail)) if !fail.pause_limits.is_empty() => {
                FailTaskRequest {
                    pause_limits: Vec::new(),
                    ..fail
                }
            }
            _ => return,
        };
        self.queue(task, Act::Fail(fallback), None);
    }

    /// Removes the largest unacknowledged result, because a message above the server's limit would end every stream.
    pub fn drop_largest_result(&mut self) {
        let completions =
            self.unacknowledged
                .values_mut()
                .filter_map(|operation| match &mut operation.act {
                    Act::Complete(complete) => Some((complete.result.as_ref()?.len(), complete)),
                    _ => None,
                });
        if let Some((bytes, complete)) = completions.max_by_key(|(bytes, _)| *bytes) {
            complete.result = None;
            complete.result_missing =
                format!("the server's --max-message is too small for a response of {bytes} bytes");
        }
    }

    /// Takes the operations that the current stream has not carried yet.
    pub fn take_unsent(&mut self) -> impl Iterator<Item = WorkAct> {
        let sent_id = std::mem::replace(&mut self.sent_id, self.last_id);
        self.unacknowledged
            .range(sent_id + 1..)
            .map(|(id, operation)| WorkAct {
                id: *id,
                act: Some(operation.act.clone()),
                key: String::new(),
            })
    }

    /// Prepares for a new stream, and returns the leases that the server must not deliver again.
    pub fn restart(&mut self) -> Vec<WorkLease> {
        (self.resent_id, self.sent_id) = (self.last_id, 0);
        let finished = self
            .unacknowledged
            .values()
            .filter(|operation| operation.heartbeat_at.is_none());
        let running = self.running.values().map(|running| &running.task);
        let tasks = running.chain(finished.map(|operation| &operation.task));
        tasks
            .map(|task| WorkLease {
                uuid: task.uuid.clone(),
                attempt: task.attempt,
            })
            .collect()
    }

    /// A slot is free before its task's outcome is acknowledged, so that the next claim shares a log entry with the
    /// outcome. A larger backlog of operations stops the claims.
    pub fn free_slots(&self, slots: usize) -> usize {
        let backlog = self.unacknowledged.len().saturating_sub(slots);
        slots.saturating_sub(self.running.len() + backlog)
    }

    pub fn running_uuids(&self) -> impl ExactSizeIterator<Item = &str> {
        self.running.keys().map(String::as_str)
    }

    pub fn is_empty(&self) -> bool {
        self.running.is_empty() && self.unacknowledged.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn started() -> (Leases, Rc<Task>, AbortHandle) {
        let mut leases = Leases::new(30 * SECOND);
        let task = Rc::new(Task {
            uuid: "u".into(),
            attempt: 2,
            ..Task::default()
        });
        let request = leases.start(task.clone(), Duration::ZERO, false).handle();
        (leases, task, request)
    }

    fn answer(id: i64, code: Code) -> WorkAnswer {
        WorkAnswer {
            id,
            code: code.into(),
            ..WorkAnswer::default()
        }
    }

    #[test]
    fn request_is_aborted_one_lease_after_the_last_acknowledged_heartbeat() {
        let (mut leases, _, request) = started();
        leases.lose("u", 1);
        leases.maintain(10 * SECOND);
        leases.acknowledge(&answer(1, Code::Ok)).unwrap();
        (11..40).for_each(|seconds| leases.maintain(seconds * SECOND));
        assert_eq!(
            (request.is_aborted(), leases.take_unsent().count()),
            (false, 1)
        );
        leases.maintain(40 * SECOND);
        assert!(request.is_aborted() && leases.restart().is_empty());
    }

    #[test]
    fn completion_is_resent_until_acknowledged_and_a_rejection_makes_the_task_dead() {
        let (mut leases, task, _) = started();
        assert_eq!(leases.free_slots(1), 0);
        leases.finish(task, Act::Complete(Default::default()));
        assert_eq!((leases.free_slots(1), leases.take_unsent().count()), (1, 1));
        assert!(leases.acknowledge(&answer(1, Code::Unknown)).is_err());
        assert_eq!(leases.take_unsent().count(), 0);
        assert_eq!(
            (leases.restart().len(), leases.take_unsent().count()),
            (1, 1)
        );
        leases
            .acknowledge(&answer(1, Code::InvalidArgument))
            .unwrap();
        let act = leases.take_unsent().next().unwrap().act;
        assert!(matches!(act, Some(Act::Fail(fail)) if fail.retry_after == -1));
    }
}
