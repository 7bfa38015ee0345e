//! Lease tracking and flow control for a worker stream: the tasks that the worker holds, and its remaining credit.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use prost::Message;
use uuid::Uuid;

use crate::api::convert::validate::{CheckResult, invalid};
use crate::proto::v1alpha1::{WorkAnswer, WorkLease, WorkResponse};
use crate::queue::base::response_size::response_bytes;
use crate::store::lease_events::LeaseEvent;
use crate::store::rows::Task;

/// The maximum number of tasks that a worker may request beyond those already delivered.
const MAX_OUTSTANDING_CREDIT: u64 = 1_000_000;
/// This many damaged tasks use no credit. Further ones do, so that a failing node doesn't claim the whole queue.
const MAX_SKIPPED_TASKS: usize = 16;

/// The maximum size of a response, in bytes. A larger task is sent alone.
pub const MAX_RESPONSE_BYTES: u64 = (4 << 20) - 4096;
/// The approximate share of a response for operation results and lost leases. The rest is sent in the next response.
const MAX_NON_TASK_BYTES: u64 = 1 << 20;

/// The leases of a stream's session. Each task has either been delivered to the worker, or is waiting for credit.
#[derive(Default)]
pub struct Leases {
    /// The total number of tasks that the worker has requested.
    credit: u64,
    /// The number of tasks delivered.
    given: u64,
    /// Whether the worker accepts tasks beyond its credit, and returns those that it cannot start soon.
    pub accepts_overdraft: bool,
    held: BTreeMap<Uuid, WorkerLease>,
    ready: VecDeque<Arc<Task>>,
    /// Claimed tasks whose payloads are being repaired.
    damaged: Vec<Arc<Task>>,
    /// The tasks to redeliver, without their payloads. They become ready once there is credit and memory for them.
    unloaded: VecDeque<Arc<Task>>,
    lost: Vec<WorkLease>,
}

/// A task that the worker holds.
struct WorkerLease {
    attempt: i64,
    /// The number of the worker's pending operations that may end the lease.
    ends: u32,
}

impl Leases {
    /// Records that the worker still holds a task from an earlier stream.
    pub fn resume(&mut self, uuid: Uuid, attempt: i64) {
        self.held.insert(uuid, WorkerLease { attempt, ends: 0 });
    }

    /// Queues a task that the session claimed but the worker never received.
    pub fn redeliver(&mut self, task: Arc<Task>) {
        self.unloaded.push_back(task);
    }

    /// Whether the worker has credit for a task that must be redelivered.
    pub fn has_redelivery(&self) -> bool {
        !self.unloaded.is_empty() && (self.accepts_overdraft || self.available_credit() > 0)
    }

    /// Takes such a task, which the caller must load.
    pub fn take_redelivery(&mut self) -> Option<Arc<Task>> {
        self.has_redelivery().then(|| self.unloaded.pop_front())?
    }

    /// Records a lost lease, to be reported to the worker.
    pub fn mark_lost(&mut self, uuid: Uuid, attempt: i64, exceeded_time_limit: i64) {
        self.lost.push(WorkLease {
            uuid: uuid.to_string(),
            attempt,
            exceeded_time_limit,
        });
    }

    /// Sets the total number of tasks that the worker has requested; 0 changes nothing.
    ///
    /// # Errors
    /// If the credit is negative, decreases, or exceeds the limit.
    pub fn grant_credit(&mut self, credit: i64) -> CheckResult {
        let Ok(credit) = u64::try_from(credit) else {
            return invalid("credit", format!("must not be negative, got {credit}"));
        };
        if credit == 0 {
            return Ok(());
        }
        if credit < self.credit {
            let limit = format!("must not decrease, got {credit} after {}", self.credit);
            return invalid("credit", limit);
        }
        if credit.saturating_sub(self.given) > MAX_OUTSTANDING_CREDIT {
            let most = self.given + MAX_OUTSTANDING_CREDIT;
            let limit = format!(
                "must be at most {MAX_OUTSTANDING_CREDIT} more than the number of tasks delivered (at most {most})"
            );
            return invalid("credit", format!("{limit}, got {credit}"));
        }
        self.credit = credit;
        Ok(())
    }

    /// How many tasks to claim now.
    pub fn available_credit(&self) -> u64 {
        self.credit_with(0)
    }

    /// The same, if the worker may have `window` tasks beyond its credit.
    pub fn credit_with(&self, window: u64) -> u64 {
        let open = (self.credit + window).saturating_sub(self.given);
        let blocking = self.damaged.len().saturating_sub(MAX_SKIPPED_TASKS);
        open.saturating_sub((self.ready.len() + blocking) as u64)
    }

    fn deliverable(&self) -> usize {
        match self.accepts_overdraft {
            true => usize::MAX,
            false => (self.credit - self.given) as usize,
        }
    }

    /// The tasks and attempts that have been delivered.
    pub fn held(&self) -> impl Iterator<Item = (Uuid, i64)> {
        self.held.iter().map(|(uuid, lease)| (*uuid, lease.attempt))
    }

    /// Whether the session has no leases.
    pub fn is_empty(&self) -> bool {
        self.held.is_empty()
            && self.ready.is_empty()
            && self.unloaded.is_empty()
            && self.damaged.is_empty()
    }

    /// Applies a change to the session's leases.
    pub fn apply_event(&mut self, news: LeaseEvent) {
        match news {
            LeaseEvent::Claimed(task) => self.ready.push_back(task),
            LeaseEvent::Ended {
                uuid,
                attempt,
                time_limit_s,
            } => {
                let is_it = |held: &WorkerLease| held.attempt == attempt;
                if self.held.get(&uuid).is_some_and(is_it) {
                    let held = self.held.remove(&uuid);
                    if held.is_some_and(|held| held.ends == 0) {
                        self.mark_lost(uuid, attempt, time_limit_s);
                    }
                } else {
                    // The worker never received the task.
                    self.ready.retain(|task| task.uuid != uuid);
                    self.damaged.retain(|task| task.uuid != uuid);
                    self.unloaded.retain(|task| task.uuid != uuid);
                }
            }
        }
    }

    /// Records that the worker has started an operation that ends a lease or passes the task on, so that the lease is
    /// not reported as lost.
    pub fn add_pending_end(&mut self, uuid: Uuid) {
        if let Some(held) = self.held.get_mut(&uuid) {
            held.ends += 1;
        }
    }

    /// Records that an operation that may end a lease has finished. If it had no effect, the worker still holds the
    /// task.
    pub fn remove_pending_end(&mut self, uuid: Uuid) {
        if let Some(held) = self.held.get_mut(&uuid) {
            held.ends = held.ends.saturating_sub(1);
        }
    }

    /// Whether there are tasks or lost leases to send.
    pub fn has_pending_output(&self) -> bool {
        !self.lost.is_empty() || self.has_next_task()
    }

    /// Whether a task can be delivered.
    pub fn has_next_task(&self) -> bool {
        self.deliverable() > 0 && !self.ready.is_empty()
    }

    /// Takes the next task, which the worker holds from now on. Returns `None` if it is larger than `room_bytes`,
    /// except that an empty response accepts a task of any size.
    pub fn next_task(&mut self, room_bytes: u64) -> Option<Arc<Task>> {
        let fits =
            |task: &Task| room_bytes == MAX_RESPONSE_BYTES || response_bytes(task) <= room_bytes;
        if self.deliverable() == 0 || !self.ready.front().is_some_and(|task| fits(task)) {
            return None;
        }
        let task = self.ready.pop_front()?;
        self.given += 1;
        self.resume(task.uuid, task.attempt);
        Some(task)
    }

    /// Takes back a task from [`Self::next_task`] whose payload is unreadable, until [`Self::retry_damaged`].
    pub fn postpone_damaged(&mut self, task: Arc<Task>) {
        self.given -= 1;
        self.held.remove(&task.uuid);
        self.damaged.push(task);
    }

    pub fn has_damaged(&self) -> bool {
        !self.damaged.is_empty()
    }

    /// Makes the damaged tasks ready for which `reload` returns a readable row.
    pub fn retry_damaged(&mut self, reload: impl Fn(&Task) -> Option<Arc<Task>>) {
        for task in std::mem::take(&mut self.damaged) {
            match reload(&task) {
                Some(repaired) => self.ready.push_back(repaired),
                None => self.damaged.push(task),
            }
        }
    }

    /// Whether the next task may be too large to share a response with operation results.
    pub fn needs_own_response(&self) -> bool {
        let next = self.ready.front().filter(|_| self.has_next_task());
        next.is_some_and(|task| response_bytes(task) > MAX_RESPONSE_BYTES - MAX_NON_TASK_BYTES)
    }

    /// The claimed tasks that are damaged, or for which the worker has no credit after a takeover or repair.
    pub fn unwanted(&self) -> impl Iterator<Item = &Arc<Task>> {
        let undelivered = self.ready.iter().chain(&self.unloaded);
        undelivered.skip(self.deliverable()).chain(&self.damaged)
    }

    /// Takes the claimed tasks that will never be delivered, because the worker has no credit left.
    pub fn take_unwanted(&mut self) -> Vec<Arc<Task>> {
        match self.has_next_task() || self.has_redelivery() {
            true => Vec::new(),
            false => self
                .ready
                .drain(..)
                .chain(self.unloaded.drain(..))
                .chain(self.damaged.drain(..))
                .collect(),
        }
    }

    /// Starts a response with as many operation results and lost leases as fit. Also returns the bytes left for tasks.
    pub fn begin_response(&mut self, answers: &mut Vec<WorkAnswer>) -> (WorkResponse, u64) {
        let mut room_bytes = MAX_NON_TASK_BYTES;
        let response = WorkResponse {
            lost: take_fitting(&mut self.lost, &mut room_bytes),
            answers: take_fitting(answers, &mut room_bytes),
            ..WorkResponse::default()
        };
        (
            response,
            MAX_RESPONSE_BYTES - (MAX_NON_TASK_BYTES - room_bytes),
        )
    }
}

/// Takes as many leading messages as fit in `room_bytes`.
fn take_fitting<M: Message>(messages: &mut Vec<M>, room_bytes: &mut u64) -> Vec<M> {
    let fit = messages.iter().take_while(|message| {
        // The field's tag and length take up to five more bytes.
        let left = room_bytes.checked_sub(message.encoded_len() as u64 + 5);
        left.inspect(|left| *room_bytes = *left).is_some()
    });
    let fit = fit.count();
    let rest = messages.split_off(fit);
    std::mem::replace(messages, rest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::convert::responses;
    use crate::queue::TaskRow;
    use corndogs_engine::testing::task;

    fn claimed(number: u64, attempt: i64) -> Arc<Task> {
        let mut task = task(number);
        task.attempt = attempt;
        Arc::new(task)
    }

    fn ended(task: &Task) -> LeaseEvent {
        LeaseEvent::Ended {
            uuid: task.uuid,
            attempt: task.attempt,
            time_limit_s: 0,
        }
    }

    #[test]
    fn no_more_tasks_than_credit() {
        let mut leases = Leases::default();
        for number in 1..=3 {
            leases.apply_event(LeaseEvent::Claimed(claimed(number, 1)));
        }
        assert!(leases.next_task(MAX_RESPONSE_BYTES).is_none() && !leases.has_pending_output());
        leases.grant_credit(2).unwrap();
        assert_eq!(
            leases.next_task(MAX_RESPONSE_BYTES).unwrap().uuid,
            claimed(1, 1).uuid
        );
        assert!(
            leases.next_task(MAX_RESPONSE_BYTES).is_some()
                && leases.next_task(MAX_RESPONSE_BYTES).is_none()
        );
        leases.grant_credit(10).unwrap();
        assert_eq!(leases.available_credit(), 7);
        assert!(
            leases.next_task(MAX_RESPONSE_BYTES).is_some()
                && leases.next_task(MAX_RESPONSE_BYTES).is_none()
        );
        assert_eq!(leases.available_credit(), 7);
    }

    #[test]
    fn overdraft_is_repaid_before_further_claims() {
        let mut leases = Leases {
            accepts_overdraft: true,
            ..Leases::default()
        };
        for number in 1..=3 {
            leases.apply_event(LeaseEvent::Claimed(claimed(number, 1)));
            assert_eq!(leases.unwanted().count(), 0);
            leases.next_task(MAX_RESPONSE_BYTES).unwrap();
        }
        leases.grant_credit(1).unwrap();
        assert_eq!(
            [0, 2, 5].map(|window| leases.credit_with(window)),
            [0, 0, 3]
        );
    }

    #[test]
    fn credit_never_falls_and_is_never_absurd() {
        let mut leases = Leases::default();
        leases.grant_credit(5).unwrap();
        leases.grant_credit(0).unwrap();
        leases.grant_credit(5).unwrap();
        for bad in [-1, 4, i64::MAX, 1_000_001] {
            assert!(leases.grant_credit(bad).is_err(), "{bad}");
        }
        assert_eq!(leases.available_credit(), 5);
    }

    #[test]
    fn only_what_others_end_is_lost() {
        let mut leases = Leases::default();
        leases.grant_credit(3).unwrap();
        let tasks = [1, 2, 3].map(|number| claimed(number, 1));
        for task in &tasks {
            leases.apply_event(LeaseEvent::Claimed(task.clone()));
            leases.next_task(MAX_RESPONSE_BYTES).unwrap();
        }
        leases.add_pending_end(tasks[0].uuid);
        leases.apply_event(ended(&tasks[0]));
        leases.apply_event(ended(&tasks[1]));
        // An operation that had no effect leaves the lease unchanged.
        leases.add_pending_end(tasks[2].uuid);
        leases.remove_pending_end(tasks[2].uuid);
        leases.apply_event(ended(&tasks[2]));
        let (response, _) = leases.begin_response(&mut Vec::new());
        let lost: Vec<_> = response.lost.into_iter().map(|one| one.uuid).collect();
        assert_eq!(lost, [1, 2].map(|at| tasks[at].uuid.to_string()));
        assert!(!leases.has_pending_output());
    }

    #[test]
    fn a_lease_that_ends_before_it_is_handed_over_is_never_seen() {
        let mut leases = Leases::default();
        let first = claimed(1, 1);
        leases.apply_event(LeaseEvent::Claimed(first.clone()));
        leases.apply_event(ended(&first));
        leases.apply_event(LeaseEvent::Claimed(claimed(1, 2)));
        leases.grant_credit(5).unwrap();
        assert_eq!(leases.next_task(MAX_RESPONSE_BYTES).unwrap().attempt, 2);
        assert!(leases.next_task(MAX_RESPONSE_BYTES).is_none() && !leases.has_pending_output());
        // The end of the first lease does not affect the second.
        leases.apply_event(ended(&first));
        assert!(!leases.has_pending_output());
    }

    #[test]
    fn what_doesnt_fit_comes_with_the_next_response() {
        let mut leases = Leases::default();
        (0..30_000).for_each(|number| leases.mark_lost(Uuid::from_u128(number), 1, 0));
        let answer = WorkAnswer {
            message: "m".repeat(300),
            ..WorkAnswer::default()
        };
        let mut answers = vec![answer; 10_000];
        leases.grant_credit(3).unwrap();
        for number in 1..=3 {
            let mut task = Task::clone(&claimed(number, 1));
            task.payload = bytes::Bytes::from(vec![0; 3_500_000]).into();
            leases.apply_event(LeaseEvent::Claimed(Arc::new(task)));
        }
        let (mut lost, mut answered, mut tasks) = (0, 0, 0);
        while leases.has_pending_output() || !answers.is_empty() {
            let (mut response, mut room_bytes) = leases.begin_response(&mut answers);
            while let Some(task) = leases.next_task(room_bytes) {
                room_bytes = room_bytes.saturating_sub(response_bytes(&task));
                let task = responses::claimed_task_to_proto(&TaskRow::Live(task)).unwrap();
                response.tasks.push(task);
            }
            assert!(response.encoded_len() <= 4 << 20);
            lost += response.lost.len();
            answered += response.answers.len();
            tasks += response.tasks.len();
        }
        assert_eq!((lost, answered, tasks), (30_000, 10_000, 3));
    }
}
