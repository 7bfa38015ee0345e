//! Client workloads, one per file. Each has its own queues, so that all can run concurrently.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use clap::ValueEnum;
use parking_lot::Mutex;

use crate::RunError;
use crate::history::{
    AttemptReport, Claim, ObservedTask, OperationKind, Outcome, Request, TaskSpec, WorkerOperation,
};
use crate::session::Session;

mod answers;
mod claim_pool;
mod handlers;
mod joins;
mod leases;
mod limits;
mod members;
mod queue;
mod reads;
mod retries;
mod stages;
mod steps;
mod stream_worker;
mod streams;

/// The two states in which tasks wait: they are submitted in the first, and updates move them to the second.
pub const WAITING_STATES: [&str; 2] = ["submitted", "second"];
/// How many of a workload's last tasks are read repeatedly.
const MAX_RECENT_TASKS: usize = 100;
/// How often a call with a key and an unknown outcome is retried.
const MAX_RETRIES: usize = 5;
const RETRY_DELAY_MS: u64 = 200;

/// A workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Workload {
    /// Tasks with priorities, chains and two states; waiting claims; submits repeated with the same uuid.
    Queue,
    /// Short leases on a few tasks, and workers that make changes after their lease has expired.
    Leases,
    /// Every change has an idempotency key, and is retried on another node and on two nodes concurrently.
    Retries,
    /// Continuous reads of a few tasks on all nodes; counts and lists.
    Reads,
    /// Worker streams that break and resume on other nodes; handler reports, automatic prefetch and effects.
    Streams,
    /// Waiting for results, expiring tasks, and newer tasks with the same unique key.
    Answers,
    /// Tasks with dependencies, and canceled runs.
    Joins,
    /// Continuously changing limits for customers and users, shared by two queues.
    Limits,
    /// An ordered pipeline with a limited stage, and the default backoff; left out with `--old-binary`.
    Stages,
    /// Durable steps, signals that race with timeouts, child tasks, and chats that receive messages.
    Steps,
    /// The cluster's status, as each node reports it.
    Members,
}

/// All of them.
pub const ALL: [Workload; 11] = [
    Workload::Queue,
    Workload::Leases,
    Workload::Retries,
    Workload::Reads,
    Workload::Streams,
    Workload::Answers,
    Workload::Joins,
    Workload::Limits,
    Workload::Stages,
    Workload::Steps,
    Workload::Members,
];

impl Workload {
    /// Its name, as in `--workload`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Queue => "queue",
            Self::Leases => "leases",
            Self::Retries => "retries",
            Self::Reads => "reads",
            Self::Streams => "streams",
            Self::Answers => "answers",
            Self::Joins => "joins",
            Self::Limits => "limits",
            Self::Stages => "stages",
            Self::Steps => "steps",
            Self::Members => "members",
        }
    }

    /// Its number of clients, out of the requested number.
    pub fn client_count(self, asked: u64) -> u64 {
        match self {
            // It changes nothing, so more clients would only repeat the same questions.
            Self::Members => 1,
            // Two clients already saturate its limits.
            Self::Stages => asked.min(2),
            _ => asked,
        }
    }

    /// Its queues, of which the first has this name.
    pub fn queues(self, name: String) -> Vec<String> {
        match self {
            Self::Limits => limits::queues(&name).into(),
            Self::Streams => vec![handlers::queue(&name), name],
            // It drains and lists its own queue.
            Self::Steps => Vec::new(),
            _ => vec![name],
        }
    }

    /// Sets up what its clients need, before any of them works.
    ///
    /// # Errors
    /// If the cluster doesn't do it.
    pub async fn set_up(self, session: &mut Session, queue: &str) -> Result<(), RunError> {
        match self {
            Self::Limits => limits::set_up(session, queue).await,
            Self::Stages => stages::set_up(session, queue).await,
            _ => Ok(()),
        }
    }

    /// Does what must be done before all tasks can be completed.
    ///
    /// # Errors
    /// If the cluster doesn't do it.
    pub async fn prepare_drain(self, session: &mut Session, queue: &str) -> Result<(), RunError> {
        match self {
            Self::Limits => limits::prepare_drain(session, queue).await,
            Self::Steps => steps::drain(session, queue).await,
            _ => Ok(()),
        }
    }

    /// Tries what can only be tried once all tasks are over.
    ///
    /// # Errors
    /// If the cluster doesn't answer.
    pub async fn finish(self, session: &mut Session, queue: &str) -> Result<(), RunError> {
        match self {
            Self::Limits => limits::finish(session, queue).await,
            Self::Stages => stages::finish(session, queue).await,
            Self::Streams => handlers::read_effects(session, queue).await,
            _ => Ok(()),
        }
    }

    /// Works until the round's clients must stop.
    pub async fn work(self, session: Session, desk: WorkloadContext) {
        match self {
            Self::Queue => queue::work(session, desk).await,
            Self::Leases => leases::work(session, desk).await,
            Self::Retries => retries::work(session, desk).await,
            Self::Reads => reads::work(session, desk).await,
            Self::Streams => streams::work(session, desk).await,
            Self::Answers => answers::work(session, desk).await,
            Self::Joins => joins::work(session, desk).await,
            Self::Limits => limits::work(session, desk).await,
            Self::Stages => stages::work(session, desk).await,
            Self::Steps => steps::work(session, desk).await,
            Self::Members => members::work(session, desk).await,
        }
    }
}

/// What the clients of one workload share.
#[derive(Clone)]
pub struct WorkloadContext {
    /// Their queue.
    pub queue: String,
    /// When they stop.
    pub until: Instant,
    known: Arc<Mutex<VecDeque<String>>>,
}

impl WorkloadContext {
    /// For a workload on this queue, until this moment.
    pub fn new(queue: String, until: Instant) -> Self {
        Self {
            queue,
            until,
            known: Arc::default(),
        }
    }

    /// Whether there is time left.
    fn has_time_left(&self) -> bool {
        Instant::now() < self.until
    }

    /// Adds a task that all clients read from now on.
    fn track_task(&self, uuid: &str) {
        let mut known = self.known.lock();
        if known.len() == MAX_RECENT_TASKS {
            known.pop_front();
        }
        known.push_back(uuid.to_owned());
    }

    /// A task that somebody has submitted, or tried to.
    fn random_uuid(&self, session: &mut Session) -> Option<String> {
        let known = self.known.lock();
        let at = session.random.below(known.len() as u64);
        known.get(usize::try_from(at).ok()?).cloned()
    }

    /// A new task whose uuid the server chooses.
    fn task_without_uuid(&self, session: &mut Session, lease_s: i64) -> TaskSpec {
        TaskSpec {
            queue: self.queue.clone(),
            uuid: String::new(),
            payload: session.unique_name(),
            priority: i64::try_from(session.random.below(3)).unwrap_or_default(),
            lease_s,
            ..TaskSpec::default()
        }
    }

    /// A new task whose uuid the client chooses.
    fn task_with_uuid(&self, session: &mut Session, lease_s: i64) -> TaskSpec {
        let uuid = session.random.uuid().to_string();
        self.track_task(&uuid);
        TaskSpec {
            uuid,
            ..self.task_without_uuid(session, lease_s)
        }
    }

    fn claim_request(&self, session: &mut Session) -> Claim {
        let state = session.random.choose(&WAITING_STATES).copied();
        Claim {
            queue: self.queue.clone(),
            state: state.unwrap_or_default().to_owned(),
            worker: session.name.to_string(),
            wait_ms: 0,
            weight: session.random.choose(&[0, 0, 1, 5]).copied().unwrap_or(0),
            reports_handlers: false,
        }
    }

    /// Reads one of the tasks.
    async fn read_random_task(&self, session: &mut Session) {
        if let Some(uuid) = self.random_uuid(session) {
            session.call(Request::Get { uuid }).await;
        }
    }

    /// Counts the queue.
    async fn read_counts(&self, session: &mut Session) {
        let queue = self.queue.clone();
        session.call(Request::States { queue }).await;
    }
}

/// Acts on a task with the lease that its claim returned.
pub fn operation_request(task: &ObservedTask, deed: OperationKind) -> Request {
    Request::Act(operation_with_report(task, deed, None))
}

/// The same with what its worker says of it.
pub fn operation_with_report(
    task: &ObservedTask,
    deed: OperationKind,
    report: Option<AttemptReport>,
) -> WorkerOperation {
    WorkerOperation {
        queue: task.queue.clone(),
        uuid: task.uuid.clone(),
        attempt: task.attempt,
        state: task.state.clone(),
        result: None,
        report,
        handler: None,
        effect: None,
        deed,
    }
}

/// Moves the task to the second state.
fn move_to_second_state(task: &ObservedTask) -> OperationKind {
    OperationKind::Update {
        new_state: WAITING_STATES[1].to_owned(),
        priority: task.priority,
    }
}

/// Repeats a call whose outcome is unknown, like a client that must be sure.
async fn call_retrying_once(session: &mut Session, request: Request) -> Outcome {
    let outcome = session.call(request.clone()).await;
    match outcome {
        Outcome::Unknown(_) => session.call(request).await,
        _ => outcome,
    }
}

/// Repeats a call with its key until the outcome is known, or too often.
async fn retry_until_known(session: &mut Session, request: &Request, key: &str) -> Outcome {
    let mut outcome = session.call_with_key(request, Some(key)).await;
    for _ in 0..MAX_RETRIES {
        if !matches!(outcome, Outcome::Unknown(_)) {
            break;
        }
        session.sleep_up_to(RETRY_DELAY_MS).await;
        outcome = session.call_with_key(request, Some(key)).await;
    }
    outcome
}
