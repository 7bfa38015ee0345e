//! A worker's connection to the cluster, which delivers tasks and carries operations: a stream, or else polling.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Code;
use uuid::Uuid;

use super::Settings;
use super::handler_run::HandlerRun;
use crate::logging::throttle::LogThrottle;
use crate::proto::work_act::Act;
use crate::proto::{UpdateTaskRequest, WorkAnswer};
use crate::retry::jittered;
use crate::task_logs::Attempts;
use crate::{Client, Error, Event, Task, proto};

mod abandoned;
mod polling;
mod stream;

/// The maximum request size. A larger request could terminate the stream.
pub const MAX_REQUEST_BYTES: usize = 4 << 20;
/// How long a worker that is shutting down waits for tasks in transit, in order to release them.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(250);
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(2);
const REJECTION_LOG_INTERVAL: Duration = Duration::from_secs(60);
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// How long an automatically prefetched task may wait for a slot.
const MAX_PREFETCH_WAIT: Duration = Duration::from_millis(500);

/// A claimed task. It uses the worker's capacity until [`Session::forget`].
pub struct Arrival {
    pub task: Task,
    pub run: Arc<HandlerRun>,
    /// Cancelled when the lease is lost.
    pub lost: CancellationToken,
    /// Whether the claim may have taken effect well before its response arrived.
    pub is_late: bool,
    /// When an automatically prefetched task is released, unless it has a slot.
    pub slot_deadline: Option<Instant>,
}

pub struct Session {
    pub client: Client,
    pub settings: Settings,
    pub logs: Arc<Attempts>,
    /// Cancelled when the shutdown starts.
    pub stopping: CancellationToken,
    /// Cancelled once the shutdown has stopped all claims.
    pub drained: CancellationToken,
    /// Cancelled when the grace period ends.
    pub halted: CancellationToken,
    /// Cancelled once the shutdown has reported all outcomes.
    pub exiting: CancellationToken,
    /// Cancelled when the worker returns to its caller.
    pub closed: CancellationToken,
    name: String,
    arrivals: mpsc::UnboundedSender<Arrival>,
    state: Mutex<State>,
    /// Notified when there may be something to send.
    changed: Notify,
    rejection_log: LogThrottle,
}

#[derive(Default, PartialEq)]
enum Transport {
    #[default]
    Connecting,
    Streaming,
    Polling,
}

#[derive(Default)]
struct State {
    transport: Transport,
    /// Whether a server has accepted the claim. If so, a rejection may be temporary.
    was_accepted: bool,
    has_ordered_queues: bool,
    /// Whether an automatically prefetched task has arrived.
    has_prefetched: bool,
    /// By uuid and attempt, because a task's next attempt can arrive before the previous one has ended.
    held: HashMap<(Uuid, i64), CancellationToken>,
    /// The handlers of those tasks, and the others that are still running.
    runs: BTreeMap<(Uuid, i64), Arc<HandlerRun>>,
    followers: JoinSet<()>,
    abandoned_handlers: u32,
    blocked_slots: u32,
    /// Attempts whose handlers outlived their slots, until the server reports their leases as lost.
    abandoned: HashSet<(Uuid, i64)>,
    /// The stream's operations, by id. One that is removed without a response continues as a unary call.
    pending: BTreeMap<i64, Operation>,
    last_id: i64,
}

struct Operation {
    act: Act,
    /// The idempotency key of a move. The attempt suffices for other operations.
    key: String,
    reply: oneshot::Sender<WorkAnswer>,
}

/// Whether an update ends its attempt, unlike a checkpoint.
fn is_move(update: &UpdateTaskRequest) -> bool {
    update.new_state != update.current_state
}

impl State {
    fn lose(&mut self, key: (Uuid, i64), exceeded_limit_s: i64) {
        self.abandoned.remove(&key);
        if let Some(run) = self.runs.get(&key) {
            if let Ok(seconds @ 1..) = exceeded_limit_s.try_into() {
                _ = run.exceeded_limit.set(Duration::from_secs(seconds));
            }
            run.attempt_ended.cancel();
        }
        if let Some(lost) = self.held.get(&key) {
            lost.cancel();
        }
    }
}

impl Session {
    pub fn new(
        client: Client,
        settings: Settings,
        logs: Arc<Attempts>,
        arrivals: mpsc::UnboundedSender<Arrival>,
    ) -> Self {
        client
            .nodes
            .describe_worker(settings.client_name, settings.capacity());
        Self {
            client,
            settings,
            logs,
            stopping: CancellationToken::new(),
            drained: CancellationToken::new(),
            halted: CancellationToken::new(),
            exiting: CancellationToken::new(),
            closed: CancellationToken::new(),
            name: Uuid::new_v4().to_string(),
            arrivals,
            state: Mutex::default(),
            changed: Notify::new(),
            rejection_log: LogThrottle::every(REJECTION_LOG_INTERVAL),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Claims tasks, and reconnects. Returns only if the server rejects the worker from the start.
    pub async fn run(self: Arc<Self>) -> Error {
        let (nodes, mut tries) = (&self.client.nodes, 0);
        loop {
            let node = nodes.preferred();
            let Err(status) = self.stream(node, &mut tries).await else {
                sleep(jittered(INITIAL_BACKOFF)).await;
                continue;
            };
            match status.code() {
                Code::Unimplemented => match self.poll().await {
                    Ok(()) => continue,
                    Err(error) => return error,
                },
                Code::InvalidArgument | Code::PermissionDenied if !self.state().was_accepted => {
                    nodes.report_failure(node, &status);
                    return status.into();
                }
                // Either the token or the server's access file may change, so the worker keeps trying.
                Code::Unauthenticated => _ = nodes.reload_token(),
                _ => {}
            }
            tries += 1;
            sleep(nodes.record_failure(node, &status, tries)).await;
        }
    }

    /// Adjusts the claims whenever the application changes the concurrency limit.
    pub async fn follow_concurrency_limit(self: Arc<Self>) {
        if let Some(mut limit) = self.settings.concurrency_limit.clone() {
            while limit.changed().await.is_ok() {
                self.changed.notify_one();
            }
        }
    }

    /// Starts the shutdown, and returns once no more tasks are expected.
    pub async fn drain(&self) {
        self.stopping.cancel();
        self.changed.notify_one();
        let _ = timeout(DRAIN_TIMEOUT, self.drained.cancelled()).await;
        self.drained.cancel();
    }

    /// The tasks beyond `unused_credit` are prefetched.
    fn receive(&self, tasks: Vec<proto::Task>, unused_credit: usize, is_late: bool) {
        for (index, task) in tasks.into_iter().enumerate() {
            let is_prefetched = self.settings.prefetch.is_none() && index >= unused_credit;
            self.state().has_prefetched |= is_prefetched;
            let run = Arc::new(HandlerRun::new(&task, self.settings.max_attempts.into()));
            let Ok(task) = Task::try_from(task) else {
                tracing::warn!("the server sent a task without a valid uuid");
                continue;
            };
            let (key, lost) = ((task.uuid, task.attempt), CancellationToken::new());
            self.withdraw_earlier(&task);
            self.state().held.insert(key, lost.clone());
            self.state().runs.insert(key, run.clone());
            let _ = self.arrivals.send(Arrival {
                run,
                task,
                lost,
                is_late,
                slot_deadline: is_prefetched.then(|| Instant::now() + MAX_PREFETCH_WAIT),
            });
        }
    }

    /// A polling worker can receive the next attempt before it learns that it has lost a lease.
    fn withdraw_earlier(&self, task: &Task) {
        let state = self.state();
        let earlier = state
            .runs
            .range((task.uuid, i64::MIN)..(task.uuid, task.attempt));
        let unstarted = earlier.filter(|(_, run)| run.began.get().is_none());
        unstarted
            .filter_map(|(key, _)| state.held.get(key))
            .for_each(CancellationToken::cancel);
    }

    /// Frees the capacity that a task has used.
    pub fn forget(&self, task: &Task) {
        let (mut state, key) = (self.state(), (task.uuid, task.attempt));
        state.held.remove(&key);
        state.runs.remove(&key);
        self.changed.notify_one();
    }

    /// Runs the reports about a handler that has outlived its attempt.
    pub fn follow(&self, reports: impl Future<Output = ()> + Send + 'static) {
        let followers = &mut self.state().followers;
        while followers.try_join_next().is_some() {}
        followers.spawn(reports);
    }

    /// Waits briefly until the holds of finished handlers have ended, and those of running ones are shortened. Returns the
    /// remaining reports, which continue as unary calls.
    pub async fn close(&self, connection: AbortHandle) -> JoinSet<()> {
        self.exiting.cancel();
        let mut followers = std::mem::take(&mut self.state().followers);
        let flush = async { while followers.join_next().await.is_some() {} };
        _ = timeout(FLUSH_TIMEOUT, flush).await;
        connection.abort();
        self.use_calls();
        self.closed.cancel();
        followers
    }

    fn use_calls(&self) {
        let mut state = self.state();
        state.transport = Transport::Polling;
        state.pending.clear();
    }

    /// Handles the server's report that a lease is lost.
    pub fn lose(&self, task: &Task) {
        self.state().lose((task.uuid, task.attempt), 0);
    }

    /// An earlier attempt whose handler is running, or whose outcome is not acknowledged; otherwise 0.
    pub fn running_attempt(&self, task: &Task) -> i64 {
        let state = self.state();
        let mut earlier = state
            .runs
            .range((task.uuid, i64::MIN)..(task.uuid, task.attempt));
        let running = earlier.rfind(|(_, run)| run.blocks_retry());
        running.map_or(0, |((_, attempt), _)| *attempt)
    }

    /// Whether heartbeats must announce a shutdown. On a stream, the drain does.
    pub fn reports_stop(&self) -> bool {
        self.stopping.is_cancelled() && self.is_polling()
    }

    pub fn is_streaming(&self) -> bool {
        self.state().transport == Transport::Streaming
    }

    pub fn is_polling(&self) -> bool {
        self.state().transport == Transport::Polling
    }

    /// Keeps the server from delivering this attempt again after a reconnect.
    pub fn abandon(&self, task: &Task) {
        let mut state = self.state();
        if state.transport != Transport::Polling {
            state.abandoned.insert((task.uuid, task.attempt));
        }
    }

    /// Makes a pending completion or move independent of the task's state. Otherwise it would be rejected after a reconnect,
    /// and the same message would claim the task again.
    pub fn expire(&self, task: &Task) {
        let uuid = task.uuid.to_string();
        let is_own = |other: &str, attempt| other == uuid && attempt == task.attempt;
        for operation in self.state().pending.values_mut() {
            match &mut operation.act {
                Act::Complete(done) if is_own(&done.uuid, done.attempt) => {
                    done.current_state.clear()
                }
                // The key stays, so the server rejects this request if an earlier try has reached it.
                Act::Update(update) if is_move(update) && is_own(&update.uuid, update.attempt) => {
                    update.current_state.clear();
                }
                _ => {}
            }
        }
    }

    /// Every try of the same request has the same idempotency key, on any stream and in any call.
    fn key_of(&self, update: &UpdateTaskRequest) -> String {
        let is_late = update.current_state.is_empty();
        format!("{}-{}-{is_late}-{}", update.uuid, update.attempt, self.name)
    }

    fn set_capabilities(&self, capabilities: &[String]) {
        self.state().has_ordered_queues = capabilities.iter().any(|name| name == "ordered_queues");
    }

    pub fn has_ordered_queues(&self) -> bool {
        self.state().has_ordered_queues
    }

    /// Sends an operation, and retries it for at most `within` or the client's own limit.
    pub async fn send(
        &self,
        task: &Task,
        act: &Act,
        within: Duration,
    ) -> Result<WorkAnswer, Error> {
        match self.send_on_stream(act, within).await {
            Some(response) => response,
            None => Box::pin(self.send_as_call(task, act.clone(), within)).await,
        }
    }

    /// Like [`Self::send`], but also resends after a temporary rejection, such as a full queue, until `end` completes.
    pub async fn send_until(
        &self,
        task: &Task,
        act: Act,
        end: impl Future,
    ) -> Result<WorkAnswer, Error> {
        let (mut end, mut pause) = (pin!(end), INITIAL_BACKOFF);
        loop {
            let error = match self.send(task, &act, Duration::MAX).await {
                Err(error) if error.is_temporary() => error,
                response => return response,
            };
            if self.rejection_log.should_log() {
                tracing::warn!(uuid = %task.uuid, %error, "holding a task until the server accepts its operation");
                let (options, error) = (self.client.nodes.options(), &error);
                options.emit(Event::OperationDelayed { task, error });
            }
            let delay = pause / 2 + jittered(pause / 2);
            if timeout(delay, &mut end).await.is_ok() {
                return Err(error);
            }
            pause = MAX_BACKOFF.min(pause * 2);
        }
    }
}
