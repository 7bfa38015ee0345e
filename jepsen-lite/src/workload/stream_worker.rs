//! A worker's stream, which repeatedly breaks and resumes on another node. An operation with a key is repeated as a call: a stream
//! reports only whether the operation took effect, and the call must agree.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use super::claim_pool::ClaimPool;
use super::retry_until_known;
use crate::api::{CALL_TIMEOUT, WorkerStream, classify_failure, to_observed_task, work_hello};
use crate::history::{Claim, Handler, ObservedTask, Outcome, Request, Response};
use crate::proto::v1alpha1::{WorkAnswer, WorkResponse};
use crate::session::Session;

/// How many tasks a worker asks for beyond those that it holds; if it reports its handlers, including them.
pub const SLOTS: usize = 3;
pub const THINK_TIME_MS: u64 = 30;
/// A task that a worker gets this soon after it has asked can't have come with a second lease: undelivered tasks are released
/// after a second.
const MIN_LEASE: Duration = Duration::from_millis(900);
/// A node that was paused for so long may still claim for a stream that is gone.
const PENDING_CLAIM_TTL: Duration = Duration::from_secs(20);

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
    /// Replaces `asked` under automatic prefetch.
    pool: ClaimPool,
    /// Whether this stream has reported a run time. Until then, tasks beyond the credit are redeliveries.
    may_prefetch: bool,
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
            pool: ClaimPool::default(),
            may_prefetch: false,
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
        let (credit, slots) = match self.claim.reports_handlers {
            true => (0, Some(SLOTS)),
            false => (SLOTS as i64, None),
        };
        match self.session.open_stream(hello, credit, slots).await {
            Ok(link) => {
                // If the stream breaks, nobody learns what it has claimed last.
                let claim = Request::Claim(self.claim.clone());
                self.session.record_invoke(link.node, &claim, None);
                self.link = Some(link);
                (self.credit, self.came, self.may_prefetch) = (credit, 0, false);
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
            if self.claim.reports_handlers {
                self.pool.add(begin());
                continue;
            }
            let (claim, spare) = (begin(), Some(begin()));
            let since = Instant::now();
            self.asked.push_back(PendingClaim {
                since,
                claim,
                spare,
            });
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
        let mut missing = SLOTS as i64 - (self.credit - self.came);
        if self.claim.reports_handlers {
            missing -= self.held.len() as i64;
        }
        if missing > 0 && self.link.is_some() {
            self.begin_claims(missing);
            self.credit += missing;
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
            let task = ObservedTask {
                is_prefetched: self.may_prefetch && self.came >= self.credit,
                ..to_observed_task(task)
            };
            let pooled = self.pool.take(task.update_time_ns);
            self.held.push(task.clone());
            let answer = Response::Task {
                task: Some(Box::new(task)),
                next: None,
            };
            self.came += 1;
            if let Some(claim) = pooled {
                self.session.record_outcome(claim, &Outcome::Ok(answer));
            } else if let Some(asked) = self.asked.pop_front() {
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
        if !self.claim.reports_handlers && self.session.chance(70) {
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

    /// Makes a change over the stream. Then a call with the same key says in full what was done.
    pub async fn perform(&mut self, request: Request) -> Outcome {
        let key = self.session.unique_name();
        self.perform_all(&[(request, Some(key))]).await.remove(0)
    }

    /// The same for several changes in one message. Their keys must be new.
    pub async fn perform_all(&mut self, changes: &[(Request, Option<String>)]) -> Vec<Outcome> {
        // Each run time lets the server prefetch at most one more task.
        let run_times = changes.iter().filter(|(one, _)| has_run_time(one)).count();
        self.begin_claims(run_times as i64);
        self.may_prefetch |= run_times > 0;
        let mut outcomes = self.send_on_stream(changes).await;
        for ((request, key), outcome) in changes.iter().zip(&mut outcomes) {
            if let (Outcome::Ok(Response::Done) | Outcome::Unknown(_), Some(key)) = (&outcome, key)
            {
                *outcome = retry_until_known(&mut self.session, request, key).await;
            }
            if let Some(task) = outcome.task() {
                self.pool.record_later_change(task.update_time_ns);
            }
        }
        outcomes
    }

    async fn send_on_stream(&mut self, changes: &[(Request, Option<String>)]) -> Vec<Outcome> {
        let broken = Outcome::Unknown("the stream broke".into());
        let mut outcomes = vec![broken.clone(); changes.len()];
        let Some(link) = self.link.as_mut().filter(|_| !changes.is_empty()) else {
            return outcomes;
        };
        let mut calls = Vec::new();
        for (request, key) in changes {
            calls.push(
                self.session
                    .record_invoke(link.node, request, key.as_deref()),
            );
        }
        let ids = link.send_operations(changes).await.into_iter();
        let mut pending: BTreeMap<_, _> = ids.zip(calls.into_iter().zip(&mut outcomes)).collect();
        while self.link.is_some() && !pending.is_empty() {
            for answer in self.receive(CALL_TIMEOUT).await {
                if let Some((call, outcome)) = pending.remove(&answer.id) {
                    *outcome = outcome_of(answer);
                    self.session.record_outcome(call, outcome);
                }
            }
        }
        for (call, _) in pending.into_values() {
            self.session.record_outcome(call, &broken);
        }
        outcomes
    }
}

fn has_run_time(request: &Request) -> bool {
    matches!(request, Request::Act(act) if matches!(act.handler, Some(Handler::Ended { .. })))
}

fn outcome_of(answer: WorkAnswer) -> Outcome {
    match tonic::Code::from(answer.code) {
        tonic::Code::Ok => Outcome::Ok(Response::Done),
        code if code == tonic::Code::NotFound || answer.reason == "task_mismatch" => {
            Outcome::Ok(Response::Task {
                task: None,
                next: None,
            })
        }
        code => classify_failure(&tonic::Status::new(code, answer.message)),
    }
}
