//! The workers of `streams` that behave like the current clients: they report their handlers, use automatic prefetch, and end some
//! attempts with `FinishAttempt`. They ignore lost leases, so that only the server keeps an outdated attempt from taking effect.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use super::stream_worker::{SLOTS, StreamWorker, THINK_TIME_MS};
use super::{WAITING_STATES, WorkloadContext, operation_with_report, retry_until_known};
use crate::RunError;
use crate::history::{
    Claim, Handler, ObservedTask, OperationKind, Outcome, Request, Response, WorkerOperation,
};
use crate::retry::call_until_ok;
use crate::session::Session;

const LEASE_S: i64 = 1;
/// The server prefetches only from a backlog of at least 50 tasks.
const BURST: usize = 80;
/// After this time, a running handler is reported, and a prefetched task without a slot is released.
const RECEIPT_DELAY: Duration = Duration::from_millis(500);
const MAX_RUN_TIME_MS: u64 = 3_000;

/// These workers have their own queue, so that their claims in doubt cannot explain the other workers' leases.
pub fn queue(name: &str) -> String {
    format!("{name}-handlers")
}

/// Works until the round's clients must stop.
pub async fn work(mut session: Session, desk: WorkloadContext) {
    let desk = WorkloadContext {
        queue: queue(&desk.queue),
        ..desk
    };
    let claim = Claim {
        state: WAITING_STATES[0].to_owned(),
        reports_handlers: true,
        ..desk.claim_request(&mut session)
    };
    let mut worker = HandlerWorker {
        stream: StreamWorker::new(session, claim),
        desk,
        stages: HashMap::new(),
    };
    while worker.desk.has_time_left() {
        worker.stream.maintain_stream().await;
        let think_time = Duration::from_millis(THINK_TIME_MS);
        worker.stream.receive(think_time).await;
        worker.run_handlers().await;
        worker.send_pending_outcomes().await;
        if worker.stream.session.chance(20) {
            worker.refill_queue().await;
        }
    }
}

/// Reads which effects were applied, if any were requested.
pub async fn read_effects(session: &mut Session, name: &str) -> Result<(), RunError> {
    if session.round_has(|one| matches!(one, Request::Act(act) if act.effect.is_some())) {
        call_until_ok(session, Request::Effects { queue: queue(name) }).await?;
    }
    Ok(())
}

#[derive(Clone)]
enum Stage {
    Waiting {
        since: Instant,
    },
    Running {
        since: Instant,
        run_time: Duration,
        is_reported: bool,
    },
    /// An attempt has one outcome, which is retried with its key.
    Ending {
        act: Box<WorkerOperation>,
        key: String,
    },
}

struct HandlerWorker {
    stream: StreamWorker,
    desk: WorkloadContext,
    /// The stages of the held tasks, by uuid and attempt.
    stages: HashMap<(String, i64), Stage>,
}

impl HandlerWorker {
    async fn refill_queue(&mut self) {
        let (session, queue) = (&mut self.stream.session, self.desk.queue.clone());
        if let Outcome::Ok(Response::States { states, .. }) =
            session.call(Request::States { queue }).await
            && states
                .get(WAITING_STATES[0])
                .is_none_or(|count| *count == 0)
        {
            let submits = (0..BURST).map(|_| {
                let task = self.desk.task_with_uuid(session, LEASE_S);
                (Request::Submit(task), Some(session.unique_name()))
            });
            let submits: Vec<_> = submits.collect();
            self.stream.perform_all(&submits).await;
        }
    }

    /// Advances the held tasks in order, and sends their operations in one message.
    async fn run_handlers(&mut self) {
        let (mut changes, mut busy_slots) = (Vec::new(), 0);
        for task in self.stream.held.clone() {
            let (lease, since) = ((task.uuid.clone(), task.attempt), Instant::now());
            let mut stage = self
                .stages
                .remove(&lease)
                .unwrap_or(Stage::Waiting { since });
            if let Some(act) = self.advance(&task, &mut stage, busy_slots < SLOTS) {
                let key = self.stream.session.unique_name();
                if act.deed != OperationKind::Extend {
                    stage = Stage::Ending {
                        act: Box::new(act.clone()),
                        key: key.clone(),
                    };
                }
                if act.effect.is_none() {
                    // A node acknowledges a receipt without a commit, so a call need not agree.
                    let is_receipt = matches!(act.handler, Some(Handler::Receipt { .. }));
                    changes.push((Request::Act(act), (!is_receipt).then_some(key)));
                }
            }
            busy_slots += usize::from(!matches!(stage, Stage::Ending { .. }));
            self.stages.insert(lease, stage);
        }
        let outcomes = self.stream.perform_all(&changes).await;
        for ((request, _), outcome) in changes.iter().zip(&outcomes) {
            if let Request::Act(act) = request {
                self.handle_outcome(act, outcome);
            }
        }
    }

    /// Returns the operation that is due for a task.
    fn advance(
        &mut self,
        task: &ObservedTask,
        stage: &mut Stage,
        has_slot: bool,
    ) -> Option<WorkerOperation> {
        let extend = |handler| Some(reported(task, OperationKind::Extend, handler));
        if let Stage::Waiting { since } = *stage {
            if task.is_prefetched && !task.is_reserved && since.elapsed() > RECEIPT_DELAY {
                return Some(reported(task, OperationKind::Release, Handler::Unstarted));
            }
            if !has_slot {
                return None;
            }
            if task.is_reserved {
                let mut held = self.stream.held.iter();
                let earlier = held.find(|one| one.uuid == task.uuid && one.attempt < task.attempt);
                let running_attempt = earlier.map_or(0, |one| one.attempt);
                return extend(Handler::Starting { running_attempt });
            }
            *stage = self.start();
        }
        let Stage::Running {
            since,
            run_time,
            is_reported,
        } = stage
        else {
            return None;
        };
        if since.elapsed() >= *run_time {
            Some(self.choose_outcome(task, since.elapsed()))
        } else if since.elapsed() > RECEIPT_DELAY && !std::mem::replace(is_reported, true) {
            extend(Handler::Receipt { lease_s: LEASE_S })
        } else if self.stream.session.chance(2) {
            extend(Handler::Running)
        } else {
            None
        }
    }

    /// Most handlers return immediately, and some outlast their lease.
    fn start(&mut self) -> Stage {
        let session = &mut self.stream.session;
        let ms = u64::from(session.chance(5)) * session.random.below(MAX_RUN_TIME_MS);
        Stage::Running {
            since: Instant::now(),
            run_time: Duration::from_millis(ms),
            is_reported: false,
        }
    }

    fn choose_outcome(&mut self, task: &ObservedTask, run_time: Duration) -> WorkerOperation {
        let session = &mut self.stream.session;
        let has_effect = session.chance(if run_time > RECEIPT_DELAY { 60 } else { 15 });
        let deed = match session.random.below(100) {
            0..15 => OperationKind::Fail,
            15..30 if has_effect => OperationKind::Cancel,
            _ => OperationKind::Complete { next: None },
        };
        let run_time_us = i64::try_from(run_time.as_micros()).unwrap_or_default() + 1;
        WorkerOperation {
            effect: has_effect.then(|| Box::new(self.desk.task_without_uuid(session, LEASE_S))),
            ..reported(task, deed, Handler::Ended { run_time_us })
        }
    }

    /// Makes the calls of `FinishAttempt`, and retries unacknowledged outcomes.
    async fn send_pending_outcomes(&mut self) {
        for task in self.stream.held.clone() {
            let stage = self.stages.get(&(task.uuid.clone(), task.attempt));
            let Some(Stage::Ending { act, key }) = stage.cloned() else {
                continue;
            };
            let (session, request) = (&mut self.stream.session, Request::Act((*act).clone()));
            let outcome = retry_until_known(session, &request, &key).await;
            if outcome == Outcome::Ok(Response::Done) {
                session.next_node();
                session.call(Request::Get { uuid: task.uuid }).await;
                // Even without its key, a repetition must add nothing.
                if session.chance(30) {
                    session.call(request).await;
                }
            }
            self.handle_outcome(&act, &outcome);
        }
    }

    fn handle_outcome(&mut self, act: &WorkerOperation, outcome: &Outcome) {
        if matches!(outcome, Outcome::Fail(_) | Outcome::Unknown(_)) {
            return;
        }
        let lease = (act.uuid.clone(), act.attempt);
        match (act.handler, outcome.task()) {
            (Some(Handler::Receipt { .. } | Handler::Running), _) => {}
            (Some(Handler::Starting { .. }), Some(task)) if task.is_reserved => {}
            (Some(Handler::Starting { .. }), Some(_)) => {
                let running = self.start();
                self.stages.insert(lease, running);
            }
            _ => {
                self.stages.remove(&lease);
                let held = &mut self.stream.held;
                held.retain(|task| task.uuid != act.uuid || task.attempt != act.attempt);
            }
        }
    }
}

fn reported(task: &ObservedTask, deed: OperationKind, handler: Handler) -> WorkerOperation {
    WorkerOperation {
        handler: Some(handler),
        ..operation_with_report(task, deed, None)
    }
}
