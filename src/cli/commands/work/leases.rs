//! The worker's leases and unacknowledged operations, which outlive a broken connection.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use corndogs_console::rpc_error::format_status;
use tokio::sync::oneshot;
use tonic::{Code, Status};

use super::handler::{Interrupt, log, overrun_message};
use super::logs::{SharedLog, TaskLogs};
use super::rejections::{amend, is_postponed, is_superseded};
use super::reports::{self, RECEIPT_DELAY, report};
use crate::clock;
use crate::proto::v1alpha1::work_act::Act;
use crate::proto::v1alpha1::{HandlerReport, HandlerState, Task, WorkAnswer, WorkLease};

/// The maximum interval between calls of `maintain`. The shortest lease is one second.
pub const TICK: Duration = Duration::from_millis(100);
/// The delay before an operation is sent again, if the server lacked the capacity for it.
const RESEND_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq)]
pub enum State {
    /// The task is reserved, or its lease may be old, so it starts only after a heartbeat.
    Unconfirmed,
    Ready,
    Running,
    /// The handler is being stopped. The lease stays listed, because a server that still honors it would otherwise
    /// deliver the same attempt again.
    Lost,
    /// The outcome is not acknowledged yet. Only that acknowledgment ends this state.
    Reporting,
}

struct Lease {
    task: Rc<Task>,
    state: State,
    /// Dropping it interrupts the handler.
    interrupt: Option<oneshot::Sender<Duration>>,
    /// Whether the server has failed the attempt at its queue's time limit.
    has_overrun: bool,
    expires_at: Duration,
    /// Whether the lease has run out on this process's clock since the handler began.
    has_expired: bool,
    /// `None` while a heartbeat is unacknowledged.
    heartbeat_at: Option<Duration>,
    /// When to report a start that was not confirmed.
    receipt_at: Option<Duration>,
    began_at: Option<Duration>,
    log: Option<SharedLog>,
}

pub struct Operation {
    pub task: Rc<Task>,
    pub act: Act,
    /// The idempotency key of a move. The attempt suffices for other operations.
    pub key: String,
    send_at: Duration,
    is_sent: bool,
    /// Whether an earlier try may have taken effect.
    is_resent: bool,
}

#[derive(Default)]
pub struct Leases {
    duration: Duration,
    held: BTreeMap<(String, i64), Lease>,
    operations: BTreeMap<i64, Box<Operation>>,
    last_id: i64,
    reports_stopping: bool,
    pub is_streaming: bool,
    pub logs: Rc<TaskLogs>,
    pub completed: u64,
    pub moved: u64,
    pub failed: u64,
    pub untried: u64,
}

fn key(task: &Task) -> (String, i64) {
    (task.uuid.clone(), task.attempt)
}

fn has_expired(held: &BTreeMap<(String, i64), Lease>, task: &Task) -> bool {
    held.get(&key(task)).is_some_and(|lease| lease.has_expired)
}

impl Leases {
    pub fn new(duration: Duration) -> Self {
        Self {
            duration,
            ..Self::default()
        }
    }

    pub fn hold(&mut self, task: Task, now: Duration, may_be_old: bool) {
        let (state, heartbeat_at) =
            match may_be_old || task.is_reserved || self.running_attempt(&task) > 0 {
                true => (State::Unconfirmed, Some(now)),
                false => (State::Ready, Some(now + self.duration / 3)),
            };
        self.held.entry(key(&task)).or_insert(Lease {
            receipt_at: (state == State::Ready && task.reports_handler)
                .then_some(now + RECEIPT_DELAY),
            began_at: None,
            log: None,
            task: Rc::new(task),
            state,
            interrupt: None,
            has_overrun: false,
            expires_at: now + self.duration,
            has_expired: false,
            heartbeat_at,
        });
    }

    /// Tells the server about a shutdown, in an immediate heartbeat for each task.
    pub fn report_stopping(&mut self) {
        if !std::mem::replace(&mut self.reports_stopping, true) {
            self.held
                .values_mut()
                .for_each(|lease| lease.heartbeat_at = Some(Duration::ZERO));
        }
    }

    /// An earlier attempt that has begun, and whose outcome is not acknowledged; otherwise 0.
    fn running_attempt(&self, task: &Task) -> i64 {
        let mut earlier = self.held.range((task.uuid.clone(), i64::MIN)..key(task));
        let running = earlier.rfind(|(_, lease)| lease.began_at.is_some() && task.reports_handler);
        running.map_or(0, |((_, attempt), _)| *attempt)
    }

    /// The tasks that wait for the confirmation of their start.
    pub fn unconfirmed(&self) -> Vec<Rc<Task>> {
        let leases = self
            .held
            .values()
            .filter(|lease| lease.state == State::Unconfirmed);
        leases.map(|lease| lease.task.clone()).collect()
    }

    pub fn start_ready(&mut self) -> Vec<(Rc<Task>, Interrupt)> {
        let start = |lease: &mut Lease| {
            let (sender, interrupt) = oneshot::channel();
            (lease.state, lease.interrupt) = (State::Running, Some(sender));
            lease.began_at = Some(clock::monotonic());
            lease.log = self.logs.open(&lease.task);
            (lease.task.clone(), interrupt)
        };
        let leases = self.held.values_mut();
        leases
            .filter(|lease| lease.state == State::Ready)
            .map(start)
            .collect()
    }

    /// Queues the operation that ends an attempt, unless its lease is lost. The server decides about finished work.
    pub fn finish(&mut self, task: &Rc<Task>, mut act: Act) {
        let has_succeeded = matches!(act, Act::Complete(_) | Act::Update(_));
        if let Some(log) = self.log_of(task) {
            self.logs.end(log, has_succeeded);
        }
        let is_done = task.reports_handler && has_succeeded;
        match self.held.get_mut(&key(task)) {
            Some(lease) if lease.state != State::Lost || is_done || lease.has_overrun => {
                lease.state = State::Reporting;
                reports::attach(&mut act, report(task, HandlerState::Ended, lease.began_at));
                self.queue(task.clone(), act, Duration::ZERO);
            }
            _ => self.forget(&key(task)),
        }
    }

    fn log_of(&self, task: &Task) -> Option<&SharedLog> {
        self.held.get(&key(task))?.log.as_ref()
    }

    /// Drops a task without an outcome. The server may be holding its keys and limits for its handler.
    fn forget(&mut self, key: &(String, i64)) {
        if let Some(Lease { task, .. }) = self
            .held
            .remove(key)
            .filter(|lease| lease.task.reports_handler)
        {
            let act = reports::heartbeat(
                &task,
                self.duration,
                report(&task, HandlerState::Ended, None),
                true,
            );
            self.queue(task, act, Duration::ZERO);
        }
    }

    /// Heartbeats continue until the handlers have ended.
    pub fn interrupt_all(&mut self) {
        for lease in self.held.values_mut() {
            lease.interrupt = None;
        }
    }

    /// Counts an attempt that the server has failed at its queue's time limit, and interrupts its handler.
    pub fn time_out(&mut self, key: &(String, i64), limit: Duration) {
        let lease = self.held.get_mut(key);
        let Some(lease) = lease.filter(|lease| lease.began_at.is_some() && !lease.has_overrun)
        else {
            return;
        };
        lease.has_overrun = true;
        self.failed += 1;
        log(&lease.task, &overrun_message(limit));
        if let Some(interrupt) = lease.interrupt.take() {
            _ = interrupt.send(limit);
        }
        if lease.state == State::Running {
            lease.state = State::Lost;
        }
    }

    pub fn lose(&mut self, key: &(String, i64)) {
        let Some(lease) = self.held.get_mut(key) else {
            return;
        };
        match lease.state {
            State::Unconfirmed | State::Ready => self.forget(key),
            State::Running => {
                let text = "the task was canceled or its lease was lost; aborting the attempt";
                log(&lease.task, text);
                (lease.state, lease.interrupt) = (State::Lost, None);
            }
            State::Lost | State::Reporting => {}
        }
    }

    fn queue(&mut self, task: Rc<Task>, act: Act, send_at: Duration) {
        let operation = Operation {
            key: match act {
                // The server stores ascending keys more cheaply than random ones.
                Act::Update(_) => format!("{}-{:x}", clock::wall_ns(), clock::random_u64()),
                _ => String::new(),
            },
            task,
            act,
            send_at,
            is_sent: false,
            is_resent: false,
        };
        self.last_id += 1;
        self.operations.insert(self.last_id, Box::new(operation));
    }

    /// Gives up the leases that would expire before the next tick, and queues the heartbeats that are due.
    pub fn maintain(&mut self, now: Duration) {
        let (mut due, mut expired) = (Vec::new(), Vec::new());
        for (key, lease) in &mut self.held {
            lease.has_expired |= lease.began_at.is_some() && lease.expires_at <= now + TICK;
            let can_expire = match lease.state {
                // The start may have been committed, which only its response can tell.
                State::Unconfirmed => !lease.task.reports_handler,
                State::Ready | State::Running => true,
                State::Lost | State::Reporting => false,
            };
            let is_due = |time: &mut Option<Duration>| time.take_if(|at| *at <= now).is_some();
            if lease.expires_at <= now + TICK && can_expire {
                expired.push(key.clone());
            } else if (lease.state != State::Lost || lease.task.reports_handler)
                && is_due(&mut lease.heartbeat_at)
            {
                due.push((key.clone(), false));
            } else if lease.state == State::Running
                && is_due(&mut lease.receipt_at)
                && self.is_streaming
            {
                due.push((key.clone(), true));
            }
        }
        expired.iter().for_each(|key| self.lose(key));
        for (key, is_receipt) in due {
            if let Some(lease) = self.held.get(&key) {
                let act = reports::heartbeat(
                    &lease.task,
                    self.duration,
                    self.report_of(lease),
                    is_receipt,
                );
                self.queue(lease.task.clone(), act, now);
            }
        }
    }

    fn report_of(&self, lease: &Lease) -> Option<HandlerReport> {
        let state = match lease.state {
            State::Unconfirmed => HandlerState::Starting,
            State::Ready => HandlerState::Waiting,
            State::Running | State::Lost => HandlerState::Running,
            State::Reporting => HandlerState::Ended,
        };
        Some(HandlerReport {
            running_attempt: self.running_attempt(&lease.task),
            is_stopping: self.reports_stopping,
            ..report(&lease.task, state, lease.began_at)?
        })
    }

    /// Applies the server's response to an operation.
    pub fn acknowledge(&mut self, answer: &WorkAnswer, now: Duration) {
        let Some(operation) = self.operations.remove(&answer.id) else {
            return;
        };
        let (task, code) = (operation.task, Code::from(answer.code));
        let error = || format_status(&Status::new(code, answer.message.as_str()));
        let has_overrun = self
            .held
            .get(&key(&task))
            .is_some_and(|lease| lease.has_overrun);
        match (code, operation.act) {
            (_, act) if is_postponed(answer) => return self.queue(task, act, now + RESEND_DELAY),
            (_, Act::Extend(extend)) if extend.only_handler => return,
            (_, Act::Extend(_)) => {
                if code != Code::Ok {
                    self.lose(&key(&task));
                }
                return self.renew(&task, (operation.send_at, now), answer.is_reserved);
            }
            _ if has_overrun && (code == Code::Ok || is_superseded(answer)) => {}
            (Code::Ok, act @ (Act::Complete(_) | Act::Update(_))) => {
                match act {
                    Act::Update(_) => self.moved += 1,
                    _ => self.completed += 1,
                }
                if let Some(log) = self.log_of(&task) {
                    self.logs.complete(log);
                }
            }
            (Code::Ok, Act::Fail(fail)) if fail.not_tried => self.untried += 1,
            (Code::Ok, Act::Fail(_)) => self.failed += 1,
            (Code::Ok, _) => {}
            // The lease has expired while the move was in transit.
            (Code::NotFound, Act::Update(update))
                if !update.current_state.is_empty() && has_expired(&self.held, &task) =>
            {
                return self.queue(task, Act::Update(update), now);
            }
            _ if operation.is_resent && is_superseded(answer) => {
                log(
                    &task,
                    "the lease has ended; the outcome was not recorded, unless an earlier try succeeded",
                );
            }
            (_, act) => match amend(act, &task, answer, &error()) {
                Some(act) => return self.queue(task, act, now),
                None => log(&task, &format!("the outcome was not recorded: {}", error())),
            },
        }
        self.held.remove(&key(&task));
    }

    fn renew(&mut self, task: &Task, (since, now): (Duration, Duration), is_reserved: bool) {
        if let Some(lease) = self.held.get_mut(&key(task)) {
            lease.expires_at = since + self.duration;
            lease.heartbeat_at = Some(since + self.duration / 3);
            if is_reserved {
                lease.heartbeat_at = Some(since + RESEND_DELAY / 3);
            } else if lease.state == State::Unconfirmed
                && now + self.duration / 3 < lease.expires_at
            {
                lease.state = State::Ready;
            }
        }
    }

    /// Passes each operation that is due to `send`.
    pub fn send_due(&mut self, now: Duration, mut send: impl FnMut(i64, &Operation)) {
        for (id, operation) in &mut self.operations {
            if !operation.is_sent && operation.send_at <= now {
                if let Act::Update(update) = &mut operation.act
                    && has_expired(&self.held, &operation.task)
                {
                    // A timeout changes the task's state, but only a claim changes its attempt. The key stays, so the
                    // server rejects this request if an earlier try has reached it.
                    update.current_state.clear();
                }
                send(*id, operation);
                operation.is_sent = true;
            }
        }
    }

    /// Prepares for a new connection, and returns the leases that the server must not deliver again. Their heartbeats
    /// become due, which also makes the server respond.
    pub fn restart(&mut self) -> Vec<WorkLease> {
        self.operations.retain(|_, operation| {
            operation.is_resent |= std::mem::take(&mut operation.is_sent);
            !matches!(&operation.act, Act::Extend(extend) if !extend.only_handler)
        });
        let list = |lease: &mut Lease| {
            lease.heartbeat_at = Some(Duration::ZERO);
            let (uuid, attempt) = key(&lease.task);
            WorkLease {
                uuid,
                attempt,
                ..WorkLease::default()
            }
        };
        self.held.values_mut().map(list).collect()
    }

    /// The uuids of the tasks in a state.
    pub fn uuids(&self, state: State) -> impl Iterator<Item = &str> {
        let leases = self.held.values().filter(move |lease| lease.state == state);
        leases.map(|lease| lease.task.uuid.as_str())
    }

    /// Whether any held task has started.
    pub fn has_begun(&self) -> bool {
        self.held.values().any(|lease| lease.began_at.is_some())
    }

    /// Whether the server has acknowledged all outcomes, and the ends of all handlers.
    pub fn is_settled(&self) -> bool {
        let mut acts = self.operations.values().map(|operation| &operation.act);
        self.is_empty()
            && !acts.any(|act| matches!(act, Act::Extend(extend) if extend.only_handler))
    }

    pub fn is_empty(&self) -> bool {
        self.held.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::proto::v1alpha1::UpdateTaskRequest;

    const SECOND: Duration = Duration::from_secs(1);

    fn started() -> (Leases, Rc<Task>, Interrupt) {
        let mut leases = Leases::new(30 * SECOND);
        leases.hold(Task::default(), Duration::ZERO, false);
        let (task, interrupt) = leases.start_ready().remove(0);
        (leases, task, interrupt)
    }

    fn answer(id: i64, code: Code, reason: &str) -> WorkAnswer {
        WorkAnswer {
            id,
            code: code.into(),
            reason: reason.into(),
            ..WorkAnswer::default()
        }
    }

    fn sent(leases: &mut Leases, seconds: u32) -> Vec<Act> {
        let mut acts = Vec::new();
        leases.maintain(seconds * SECOND);
        leases.send_due(seconds * SECOND, |_, operation| {
            acts.push(operation.act.clone());
        });
        acts
    }

    #[test]
    fn handler_is_interrupted_one_lease_after_the_last_acknowledged_heartbeat() {
        let (mut leases, task, mut interrupt) = started();
        leases.lose(&(task.uuid.clone(), task.attempt + 1));
        leases.maintain(10 * SECOND);
        leases.acknowledge(&answer(1, Code::Ok, ""), 11 * SECOND);
        assert_eq!((11..40).flat_map(|at| sent(&mut leases, at)).count(), 1);
        assert!((&mut interrupt).now_or_never().is_none());
        leases.maintain(40 * SECOND);
        assert!(interrupt.now_or_never().is_some());
    }

    #[test]
    fn lost_attempt_is_not_started_again_while_its_handler_runs() {
        let (mut leases, task, _) = started();
        leases.maintain(30 * SECOND);
        assert_eq!(leases.restart().len(), 1);
        leases.hold(Task::clone(&task), 31 * SECOND, false);
        assert!(leases.start_ready().is_empty());
        leases.finish(&task, Act::Release(Default::default()));
        assert!(sent(&mut leases, 32).is_empty() && leases.is_empty());
    }

    fn moving() -> Leases {
        let (mut leases, task, _) = started();
        let update = UpdateTaskRequest {
            current_state: "new-working".into(),
            ..Default::default()
        };
        leases.finish(&task, Act::Update(update));
        leases
    }

    /// The id, key and required state of the move that is sent at this time.
    fn sent_move(leases: &mut Leases, seconds: u32) -> (i64, String, String) {
        let mut moves = Vec::new();
        leases.maintain(seconds * SECOND);
        leases.send_due(seconds * SECOND, |id, operation| {
            if let Act::Update(update) = &operation.act {
                moves.push((id, operation.key.clone(), update.current_state.clone()));
            }
        });
        assert_eq!(moves.len(), 1);
        moves.remove(0)
    }

    #[test]
    fn resent_move_keeps_its_key_and_requires_its_state_until_the_lease_expires() {
        let mut leases = moving();
        let (id, key, state) = sent_move(&mut leases, 1);
        assert!(!key.is_empty() && state == "new-working");
        leases.restart();
        assert_eq!(sent_move(&mut leases, 2), (id, key.clone(), state));
        leases.restart();
        assert_eq!(sent_move(&mut leases, 30), (id, key, String::new()));
        let reused = answer(id, Code::InvalidArgument, "idempotency_key_reused");
        leases.acknowledge(&reused, 31 * SECOND);
        assert!(sent(&mut leases, 31).is_empty() && leases.is_empty());
    }

    #[test]
    fn move_that_finds_another_state_is_repeated_only_after_an_expired_lease() {
        let mut leases = moving();
        let (id, ..) = sent_move(&mut leases, 1);
        leases.acknowledge(&answer(id, Code::NotFound, ""), 2 * SECOND);
        assert!(leases.is_empty());

        let mut leases = moving();
        let (id, first_key, _) = sent_move(&mut leases, 1);
        leases.maintain(30 * SECOND);
        leases.acknowledge(&answer(id, Code::NotFound, ""), 31 * SECOND);
        let (id, key, state) = sent_move(&mut leases, 31);
        assert!(key != first_key && state.is_empty());
        leases.acknowledge(&answer(id, Code::Ok, ""), 32 * SECOND);
        assert!(leases.moved == 1 && leases.is_empty());
    }

    #[test]
    fn completion_waits_for_disk_space_with_heartbeats_and_a_rejection_makes_the_task_dead() {
        let (mut leases, task, _) = started();
        leases.finish(&task, Act::Complete(Default::default()));
        leases.acknowledge(&answer(1, Code::Unavailable, "disk_full"), 10 * SECOND);
        assert!(matches!(sent(&mut leases, 10)[..], [Act::Extend(_)]));
        assert!(matches!(sent(&mut leases, 11)[..], [Act::Complete(_)]));
        leases.acknowledge(&answer(2, Code::InvalidArgument, ""), 11 * SECOND);
        assert!(matches!(&sent(&mut leases, 11)[..], [Act::Fail(fail)] if fail.retry_after == -1));
    }
}
