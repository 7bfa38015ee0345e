//! The workload `streams`: workers whose streams repeatedly break and resume on another node. Every worker operation has a key,
//! and is repeated as a call: a stream reports only whether the operation took effect, and the call must agree.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::{WorkloadContext, move_to_second_state, operation_request, retry_until_known};
use crate::api::{CALL_TIMEOUT, WorkerStream, classify_failure, to_observed_task, work_hello};
use crate::history::{Claim, ObservedTask, OperationKind, Outcome, Request, Response};
use crate::proto::v1alpha1::{WorkAnswer, WorkResponse};
use crate::session::Session;

const LEASE_S: i64 = 2;
/// How many tasks a worker asks for beyond those that it holds.
const SLOTS: usize = 3;
const THINK_TIME_MS: u64 = 30;
/// A task that a worker gets this soon after it has asked can't have come with a second lease: undelivered tasks are released
/// after a second.
const MIN_LEASE: Duration = Duration::from_millis(900);
/// A node that was paused for so long may still claim for a stream that is gone.
const PENDING_CLAIM_TTL: Duration = Duration::from_secs(20);

/// Works until the round's clients must stop.
pub async fn work(mut session: Session, desk: WorkloadContext) {
    let claim = desk.claim_request(&mut session);
    let mut worker = StreamWorker::new(session, claim);
    while desk.has_time_left() {
        worker.maintain_stream().await;
        match worker.session.random.below(100) {
            0..25 => {
                let task = desk.task_with_uuid(&mut worker.session, LEASE_S);
                worker.perform(Request::Submit(task)).await;
            }
            25..30 => desk.read_random_task(&mut worker.session).await,
            _ => {
                worker.receive(Duration::from_millis(THINK_TIME_MS)).await;
            }
        }
        if let Some(task) = worker.next_task() {
            let deed = worker.choose_operation(&task, &desk);
            let keeps = deed == OperationKind::Extend;
            let outcome = worker.perform(operation_request(&task, deed)).await;
            // A task that the worker doesn't name any more would come again.
            if keeps || matches!(outcome, Outcome::Fail(_) | Outcome::Unknown(_)) {
                worker.held.push(task);
            }
        }
    }
}

pub(super) struct StreamWorker {
    /// The stream's session.
    name: String,
    pub session: Session,
    claim: Claim,
    link: Option<WorkerStream>,
    /// How many tasks the stream may bring in all.
    credit: i64,
    /// How many it has brought.
    came: i64,
    /// A claim for each task that the streams may still bring, the oldest first.
    asked: VecDeque<PendingClaim>,
    pub held: Vec<ObservedTask>,
}

/// A claim that has begun. A lease may end before the worker gets it, and a broken stream may leave a task to the next one: the spare
/// claim, which began at the same time, stands for the node's second claim.
struct PendingClaim {
    since: Instant,
    claim: usize,
    spare: Option<usize>,
}

impl StreamWorker {
    pub fn new(mut session: Session, claim: Claim) -> Self {
        Self {
            name: session.unique_name(),
            session,
            claim,
            link: None,
            credit: 0,
            came: 0,
            asked: VecDeque::new(),
            held: Vec::new(),
        }
    }

    /// Sometimes breaks its stream, and asks for tasks.
    pub async fn maintain_stream(&mut self) {
        if self.session.chance(4) {
            self.disconnect();
        }
        self.ensure_open().await;
        self.request_tasks().await;
    }

    fn disconnect(&mut self) {
        if self.link.take().is_some() {
            self.session.next_node();
            let spares = self.asked.iter_mut().filter_map(|asked| {
                let spare = None;
                let claim = asked.spare.take()?;
                Some(PendingClaim {
                    claim,
                    spare,
                    ..*asked
                })
            });
            let spares: Vec<PendingClaim> = spares.collect();
            self.asked.extend(spares);
            self.asked
                .make_contiguous()
                .sort_by_key(|asked| asked.since);
        }
    }

    /// Opens a stream if there is none.
    async fn ensure_open(&mut self) {
        if self.link.is_some() {
            return;
        }
        let hello = work_hello(&self.claim, &self.held, &self.name);
        match self.session.open_stream(hello, SLOTS as i64).await {
            Ok(link) => {
                // If the stream breaks, nobody learns what it has claimed last.
                let claim = Request::Claim(self.claim.clone());
                self.session.record_invoke(link.node, &claim, None);
                self.link = Some(link);
                (self.credit, self.came) = (0, 0);
                self.begin_claims(SLOTS as i64);
            }
            Err(_) => {
                self.session.next_node();
                self.session.sleep_up_to(THINK_TIME_MS).await;
            }
        }
    }

    fn begin_claims(&mut self, count: i64) {
        let Some(node) = self.link.as_ref().map(|link| link.node) else {
            return;
        };
        let request = Request::Claim(self.claim.clone());
        for _ in 0..count {
            let begin = || self.session.record_invoke(node, &request, None);
            let (claim, spare) = (begin(), Some(begin()));
            let since = Instant::now();
            self.asked.push_back(PendingClaim {
                since,
                claim,
                spare,
            });
            self.credit += 1;
        }
    }

    /// Asks for as many tasks as there are free slots.
    async fn request_tasks(&mut self) {
        let is_over = |asked: &PendingClaim| {
            asked.spare.is_none() && asked.since.elapsed() > PENDING_CLAIM_TTL
        };
        while self.asked.front().is_some_and(is_over) {
            self.asked.pop_front();
        }
        let missing = SLOTS as i64 - (self.credit - self.came);
        if missing > 0 && self.link.is_some() {
            self.begin_claims(missing);
            if let Some(link) = &mut self.link {
                link.grant_credit(self.credit).await;
            }
        }
    }

    /// Takes the next response, if there is one in time.
    pub async fn receive(&mut self, limit: Duration) -> Vec<WorkAnswer> {
        let Some(link) = &mut self.link else {
            return Vec::new();
        };
        match link.receive(limit).await {
            Ok(Some(response)) => self.handle_response(response),
            Ok(None) => Vec::new(),
            Err(_) => {
                self.disconnect();
                Vec::new()
            }
        }
    }

    fn handle_response(&mut self, response: WorkResponse) -> Vec<WorkAnswer> {
        for task in response.tasks {
            let task = to_observed_task(task);
            self.held.push(task.clone());
            let answer = Response::Task {
                task: Some(Box::new(task)),
                next: None,
            };
            self.came += 1;
            if let Some(asked) = self.asked.pop_front() {
                self.session
                    .record_outcome(asked.claim, &Outcome::Ok(answer));
                if let Some(spare) = asked.spare
                    && asked.since.elapsed() < MIN_LEASE
                {
                    let unused = Outcome::Fail("a different task was delivered".into());
                    self.session.record_outcome(spare, &unused);
                }
            }
        }
        // Some workers don't notice that they have lost a task.
        if self.session.chance(70) {
            let is_lost = |task: &ObservedTask| {
                let lease = (&task.uuid, task.attempt);
                let mut lost = response.lost.iter();
                lost.any(|lost| (&lost.uuid, lost.attempt) == lease)
            };
            self.held.retain(|task| !is_lost(task));
        }
        if response.is_leaving {
            self.disconnect();
        }
        response.answers
    }

    /// The next task to do something with, if it is time for one.
    pub fn next_task(&mut self) -> Option<ObservedTask> {
        if self.held.is_empty() || self.session.chance(40) {
            return None;
        }
        let at = self.session.random.below(self.held.len() as u64);
        Some(self.held.swap_remove(usize::try_from(at).ok()?))
    }

    fn choose_operation(&mut self, task: &ObservedTask, desk: &WorkloadContext) -> OperationKind {
        match self.session.random.below(100) {
            0..15 => OperationKind::Extend,
            15..30 => move_to_second_state(task),
            30..40 => self.session.fail_or_release(),
            40..50 => OperationKind::Cancel,
            50..70 => {
                let next = desk.task_with_uuid(&mut self.session, LEASE_S);
                OperationKind::Complete { next: Some(next) }
            }
            _ => OperationKind::Complete { next: None },
        }
    }

    /// Makes a change over the stream. Then a call with the same key says in full what was done.
    pub async fn perform(&mut self, request: Request) -> Outcome {
        let key = self.session.unique_name();
        let told = self.send_on_stream(&request, &key).await;
        match told {
            Outcome::Ok(Response::Done) | Outcome::Unknown(_) => {
                retry_until_known(&mut self.session, &request, &key).await
            }
            _ => told,
        }
    }

    async fn send_on_stream(&mut self, request: &Request, key: &str) -> Outcome {
        let Some(link) = &mut self.link else {
            return Outcome::Unknown("there is no stream".into());
        };
        let call = self.session.record_invoke(link.node, request, Some(key));
        let id = link.send_operation(request, key).await;
        let mut outcome = Outcome::Unknown("the stream broke".into());
        while self.link.is_some() {
            let answers = self.receive(CALL_TIMEOUT).await;
            if let Some(answer) = answers.into_iter().find(|answer| Some(answer.id) == id) {
                outcome = outcome_of(answer);
                break;
            }
        }
        self.session.record_outcome(call, &outcome);
        outcome
    }
}

fn outcome_of(answer: WorkAnswer) -> Outcome {
    match tonic::Code::from(answer.code) {
        tonic::Code::Ok => Outcome::Ok(Response::Done),
        tonic::Code::NotFound => Outcome::Ok(Response::Task {
            task: None,
            next: None,
        }),
        code => classify_failure(&tonic::Status::new(code, answer.message)),
    }
}
