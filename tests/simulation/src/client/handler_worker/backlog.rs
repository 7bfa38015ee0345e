//! Handlers of bursts of short tasks, with automatic prefetch. Lost leases are ignored, so that only the server rejects outdated attempts.

use std::collections::BTreeMap;

use corndogs_protocol::proto::v1alpha1::work_act::Act;
use corndogs_protocol::proto::v1alpha1::*;
use rand::RngExt;
use tonic::Code;

use super::finish_attempt::finish_attempt;
use super::session::Handlers;
use crate::client::history::backlog::{QUEUE, new_task, submitted_ms};
use crate::client::{Caller, LEASE_S, Lease, now_ms, report_violation, with_history};
use crate::world::with_world;

const SLOTS: usize = 3;
/// The server prefetches only from a backlog of at least 50 tasks.
const BURST: usize = 70;
/// After this time, a running handler is reported, and a prefetched task without a slot is released.
const RECEIPT_DELAY_MS: u64 = 500;

#[derive(Default)]
pub struct Backlog {
    waiting: Vec<Waiting>,
    running: Vec<Running>,
    /// Starts and outcomes without an acknowledgment, by id.
    pending: BTreeMap<i64, Pending>,
    /// Tasks whose `FinishAttempt` failed. They stay listed, so that they are not delivered again.
    abandoned: Vec<Task>,
    outgoing: Vec<WorkAct>,
    last_id: i64,
    stream: StreamState,
}

#[derive(Default)]
struct StreamState {
    credit: i64,
    received: i64,
    is_supported: bool,
    /// Until a handler has ended, tasks beyond the credit are redeliveries.
    may_prefetch: bool,
}

struct Waiting {
    task: Task,
    /// Set for a task beyond the credit.
    release_ms: Option<u64>,
}

struct Running {
    task: Task,
    since_ms: u64,
    until_ms: u64,
    is_reported: bool,
}

struct Pending {
    task: Task,
    operation: WorkAct,
    asked_ms: u64,
}

impl Handlers for Backlog {
    const QUEUE: &str = QUEUE;
    const LEASE_S: i64 = LEASE_S;
    const AUTOMATIC_PREFETCH_SLOTS: Option<usize> = Some(SLOTS);

    fn resume(&mut self) -> (Vec<&Task>, WorkRequest) {
        self.stream = StreamState::default();
        self.outgoing = self
            .pending
            .values()
            .map(|one| one.operation.clone())
            .collect();
        let first = self.next_message();
        let held = self
            .waiting
            .iter()
            .map(|one| &one.task)
            .chain(self.running.iter().map(|one| &one.task))
            .chain(self.pending.values().map(|one| &one.task))
            .chain(&self.abandoned);
        (held.collect(), first)
    }

    async fn step(&mut self, caller: &mut Caller, response: WorkResponse) -> Option<WorkRequest> {
        self.stream.is_supported |= response
            .capabilities
            .iter()
            .any(|name| name == "finish_attempt");
        for task in response.tasks {
            self.receive(caller, task);
        }
        for answer in response.answers {
            self.handle_answer(caller, answer)?;
        }
        let is_idle = self.waiting.is_empty() && self.pending.is_empty();
        if self.stream.is_supported && is_idle && with_history(|told| told.backlog.begin_burst()) {
            for _ in 0..BURST {
                self.send(Act::Submit(new_task(format!(
                    "{}-{}",
                    caller.name, self.last_id
                ))));
            }
        }
        self.start_waiting(caller);
        self.advance_running(caller).await;
        Some(self.next_message())
    }
}

impl Backlog {
    fn busy_slots(&self) -> usize {
        let is_start = |one: &&Pending| matches!(one.operation.act, Some(Act::Extend(_)));
        self.running.len() + self.pending.values().filter(is_start).count()
    }

    fn next_message(&mut self) -> WorkRequest {
        let free_slots = SLOTS as i64 - (self.busy_slots() + self.waiting.len()) as i64;
        self.stream.credit = self.stream.credit.max(self.stream.received + free_slots);
        WorkRequest {
            credit: self.stream.credit,
            acts: std::mem::take(&mut self.outgoing),
            ..Default::default()
        }
    }

    fn send(&mut self, act: Act) -> &WorkAct {
        self.last_id += 1;
        self.outgoing.push(WorkAct {
            id: self.last_id,
            act: Some(act),
            key: String::new(),
        });
        &self.outgoing[self.outgoing.len() - 1]
    }

    fn send_until_acknowledged(&mut self, task: Task, act: Act) {
        let (operation, asked_ms) = (self.send(act).clone(), now_ms());
        self.pending.insert(
            operation.id,
            Pending {
                task,
                operation,
                asked_ms,
            },
        );
    }

    fn receive(&mut self, caller: &Caller, task: Task) {
        self.stream.received += 1;
        let exceeds_credit = self.stream.received > self.stream.credit;
        if exceeds_credit && self.stream.may_prefetch {
            record_event("prefetched", &task);
        }
        if !task.is_reserved {
            record_lease(caller, &task, submitted_ms(&task));
        }
        let release_ms = exceeds_credit.then(|| now_ms() + RECEIPT_DELAY_MS);
        self.waiting.push(Waiting { task, release_ms });
    }

    /// Returns `None` if the operation must be resent on a new stream.
    fn handle_answer(&mut self, caller: &mut Caller, answer: WorkAnswer) -> Option<()> {
        match Code::from(answer.code) {
            Code::Ok | Code::NotFound | Code::FailedPrecondition => {}
            Code::InvalidArgument => {
                report_violation(format!("{} received {answer:?}", caller.name))
            }
            _ => return None,
        }
        if !answer.uuid.is_empty() {
            with_history(|told| told.submits.insert(answer.uuid, true));
        }
        let Some(Pending {
            task,
            operation,
            asked_ms,
        }) = self.pending.remove(&answer.id).filter(|_| answer.code == 0)
        else {
            return Some(());
        };
        record_event("handler report", &task);
        match operation.act {
            Some(Act::Extend(_)) if answer.is_reserved => {
                report_violation(format!("{} stayed reserved after its start", task.uuid))
            }
            Some(Act::Extend(_)) => {
                record_event("confirmed start", &task);
                record_lease(caller, &task, asked_ms);
                self.start(caller, task);
            }
            Some(Act::Complete(_)) => with_history(|told| told.record_completion(&task, asked_ms)),
            _ => record_event("prefetch released", &task),
        }
        Some(())
    }

    fn start_waiting(&mut self, caller: &mut Caller) {
        for Waiting { task, release_ms } in std::mem::take(&mut self.waiting) {
            let is_running = self.running.iter().any(|one| one.task.uuid == task.uuid);
            if release_ms.is_some_and(|ms| ms < now_ms()) {
                with_history(|told| told.record_possible_release(&task, false));
                let release = ReleaseTaskRequest {
                    uuid: task.uuid.clone(),
                    attempt: task.attempt,
                    handler: Some(report(HandlerState::Ended, 0)),
                    ..Default::default()
                };
                self.send_until_acknowledged(task, Act::Release(release));
            } else if self.busy_slots() >= SLOTS || is_running {
                self.waiting.push(Waiting { task, release_ms });
            } else if task.is_reserved {
                let start = extension(&task, report(HandlerState::Starting, 0));
                self.send_until_acknowledged(task, Act::Extend(start));
            } else {
                self.start(caller, task);
            }
        }
    }

    /// Most handlers return immediately, and some outlast their lease.
    fn start(&mut self, caller: &mut Caller, task: Task) {
        let run_ms = u64::from(caller.chance.random_bool(0.04)) * caller.random_below(2500);
        self.running.push(Running {
            task,
            since_ms: now_ms(),
            until_ms: now_ms() + run_ms,
            is_reported: false,
        });
    }

    async fn advance_running(&mut self, caller: &mut Caller) {
        for mut running in std::mem::take(&mut self.running) {
            let run_ms = now_ms().min(running.until_ms) - running.since_ms;
            if now_ms() >= running.until_ms {
                self.end(caller, running.task, run_ms).await;
                continue;
            }
            if run_ms > RECEIPT_DELAY_MS && !std::mem::replace(&mut running.is_reported, true) {
                self.send(Act::Extend(ExtendTaskRequest {
                    only_handler: true,
                    ..extension(&running.task, report(HandlerState::Running, run_ms))
                }));
            }
            self.running.push(running);
        }
    }

    async fn end(&mut self, caller: &mut Caller, task: Task, run_ms: u64) {
        let complete = CompleteTaskRequest {
            uuid: task.uuid.clone(),
            attempt: task.attempt,
            handler: Some(report(HandlerState::Ended, run_ms)),
            ..Default::default()
        };
        let has_effects = caller
            .chance
            .random_bool(if run_ms > 0 { 0.7 } else { 0.15 });
        if !has_effects || with_world(|world| world.is_over) {
            self.stream.may_prefetch = true;
            self.send_until_acknowledged(task, Act::Complete(complete));
        } else if finish_attempt(caller, &task, complete).await.is_none() {
            self.abandoned.push(task);
        }
    }
}

/// A reserved task's lease counts from its confirmed start: until then, it can be revoked, or completed by an earlier attempt.
fn record_lease(caller: &Caller, task: &Task, asked_ms: u64) {
    let lease = Lease {
        holder: caller.name.clone(),
        asked_ms,
        told_ms: now_ms(),
    };
    with_history(|told| told.record_lease(task, lease));
}

fn record_event(kind: &'static str, task: &Task) {
    with_world(|world| world.record_event(kind, &format!("{} {}", task.uuid, task.attempt)));
}

fn report(state: HandlerState, run_ms: u64) -> HandlerReport {
    HandlerReport {
        state: state.into(),
        run_time_us: run_ms as i64 * 1000,
        ..Default::default()
    }
}

fn extension(task: &Task, report: HandlerReport) -> ExtendTaskRequest {
    ExtendTaskRequest {
        uuid: task.uuid.clone(),
        attempt: task.attempt,
        current_state: task.current_state.clone(),
        timeout: LEASE_S,
        handler: Some(report),
        ..Default::default()
    }
}
