//! The worker, which processes the tasks of a queue.

use std::fmt;
use std::pin::pin;
use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{Claim, Client, Error, TaskLogs};
use handler::Handler;

mod handler;
mod handler_run;
mod job;
mod leases;
mod session;
mod signal;
mod slots;
mod step_store;
mod steps;
mod summary;
mod thread;

pub use job::{Job, Outcome};
pub use signal::stop_signal;
pub use summary::Summary;

/// The minimum lease duration, because the server counts in seconds.
const MIN_LEASE: Duration = Duration::from_secs(1);
/// The minimum exceeds the ten seconds after which a healthy server sends a keepalive message.
const IDLE_TIMEOUT_RANGE: (Duration, Duration) =
    (Duration::from_secs(15), Duration::from_secs(3600));
/// The maximum number of tasks that a worker holds for its batches, and of those that it prefetches.
const MAX_HELD: u32 = 10_000;
const MAX_LINGER: Duration = Duration::from_secs(86_400);
/// A terminal signals the whole process group, and wrappers forward that signal, so one Ctrl-C can arrive twice.
const DUPLICATE_SIGNAL_WINDOW: Duration = Duration::from_secs(1);
/// The maximum number of tasks that one claim may request.
const MAX_CLAIMED: u32 = 1000;

#[derive(Debug, Clone, Default)]
struct Settings {
    claim: Claim,
    concurrency: u32,
    /// `None` selects automatic prefetch.
    prefetch: Option<u32>,
    max_abandoned: u32,
    batch_size: u32,
    linger: Duration,
    lease: Duration,
    grace: Duration,
    idle_timeout: Duration,
    retry_delay: Option<Duration>,
    max_attempts: u32,
    time_limit: Option<Duration>,
    /// `None` leaves the choice to the environment variable.
    task_logs: Option<TaskLogs>,
    client_name: &'static str,
    concurrency_limit: Option<watch::Receiver<u32>>,
    waits_for_handlers: bool,
    end_of_grace: CancellationToken,
}

impl Settings {
    /// The number of tasks that fill all slots.
    fn capacity(&self) -> u32 {
        MAX_HELD.min(self.concurrency * self.batch_size)
    }

    /// The concurrency, within its current limit.
    fn allowed_slots(&self) -> u32 {
        let limit = self.concurrency_limit.as_ref();
        limit.map_or(self.concurrency, |limit| {
            self.concurrency.min(*limit.borrow())
        })
    }

    /// Completes the claim.
    fn resolve(mut self) -> Self {
        self.claim = self.claim.lease(self.lease);
        let claim = &mut self.claim.request;
        for queue in claim.queue_weights.keys() {
            if *queue != claim.queue && !claim.queues.contains(queue) {
                claim.queues.push(queue.clone());
            }
        }
        self
    }
}

/// Claims tasks, runs a handler on each, and applies the handler's outcome.
///
/// A worker claims tasks for its free slots, and may [prefetch](Self::prefetch) more. It does not poll: a stream
/// from the server delivers each task as soon as it is available, and reports a lost lease immediately. If the server does
/// not support streams, the worker uses long polling. While a handler runs, the worker extends the lease whenever a
/// third of it has elapsed. If the lease is lost anyway, [`Job::cancelled`] signals this, and a handler that
/// continues beyond the grace period is aborted. If a handler fails or panics, its task is released with the error as
/// [`crate::Task::last_error`].
///
/// Handlers run in the runtime that runs the worker. The stream and the heartbeats have their own thread, so a handler
/// may block.
#[derive(Debug, Clone)]
#[must_use = "a worker does nothing until it runs"]
pub struct Worker {
    client: Client,
    settings: Settings,
}

impl Worker {
    /// Creates a worker for a queue's tasks in the state `submitted`. By default, it processes one task at a time, uses
    /// a lease of 30 seconds, and is named after the process.
    pub fn new(client: Client, queue: impl Into<String>) -> Self {
        let settings = Settings {
            claim: Claim::of(queue).worker(format!("rust-{}", std::process::id())),
            concurrency: 1,
            prefetch: Some(0),
            max_abandoned: 1000,
            batch_size: 1,
            lease: Duration::from_secs(30),
            grace: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(30),
            client_name: concat!("rust/", env!("CARGO_PKG_VERSION")),
            ..Settings::default()
        };
        Self { client, settings }
    }

    /// Claims tasks from this state.
    pub fn state(mut self, state: impl Into<String>) -> Self {
        self.settings.claim = self.settings.claim.state(state);
        self
    }

    /// Also claims from these queues. Without weights, the worker receives the task that comes first across all queues.
    pub fn queues<Q: Into<String>>(mut self, queues: impl IntoIterator<Item = Q>) -> Self {
        self.settings.claim = self.settings.claim.queues(queues);
        self
    }

    /// Also claims from these queues, and serves all queues in proportion to their weights, from 1 (the default) to
    /// 1,000. Priorities then apply only within a queue.
    pub fn queue_weights<Q: Into<String>>(
        mut self,
        weights: impl IntoIterator<Item = (Q, u32)>,
    ) -> Self {
        let entry = |(queue, weight): (Q, u32)| (queue.into(), weight.into());
        self.settings.claim.request.queue_weights = weights.into_iter().map(entry).collect();
        self
    }

    /// The number of tasks to process concurrently, from 1 to 1,000.
    pub fn concurrency(mut self, slots: u32) -> Self {
        self.settings.concurrency = slots.clamp(1, MAX_CLAIMED);
        self
    }

    /// Lowers the concurrency while the worker runs, for example from a circuit breaker. With 0, the worker claims no
    /// tasks. Running handlers continue, and a task that arrives above the limit is released without using an attempt.
    /// A fixed [prefetch](Self::prefetch) applies only while the limit allows the whole concurrency.
    pub fn concurrency_limit(mut self, limit: watch::Receiver<u32>) -> Self {
        self.settings.concurrency_limit = Some(limit);
        self
    }

    /// Holds up to this many tasks (at most 10,000) beyond the free slots, even behind slow handlers. The default is 0.
    ///
    /// A shutdown releases prefetched tasks immediately, without using an attempt. A worker that uses long polling does
    /// not prefetch.
    pub fn prefetch(mut self, tasks: u32) -> Self {
        self.settings.prefetch = Some(tasks.min(MAX_HELD));
        self
    }

    /// Like [`Self::prefetch`], but the server chooses the number from the handlers' run times, and the worker releases
    /// a prefetched task that gets no slot within half a second. A worker with [`Self::batches`] does not prefetch
    /// automatically.
    pub fn auto_prefetch(mut self) -> Self {
        self.settings.prefetch = None;
        self
    }

    /// How many abandoned handlers may run without a slot. A handler is abandoned if it is still running 5 seconds after
    /// its attempt has ended. Further ones keep their slots, so with 0, the worker never exceeds its concurrency. The
    /// default is 1,000.
    pub fn max_abandoned(mut self, handlers: u32) -> Self {
        self.settings.max_abandoned = handlers;
        self
    }

    /// The worker's name in its claims.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.settings.claim = self.settings.claim.worker(name);
        self
    }

    /// The software that `corndogs worker list` shows for this worker, in printable ASCII. The default is `rust/VERSION`.
    pub fn client_name(mut self, name: &'static str) -> Self {
        self.settings.client_name = name;
        self
    }

    /// The lease duration, at least one second. If this process crashes, other workers can claim its tasks after this
    /// time. A handler may run longer than the lease.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.settings.lease = lease.max(MIN_LEASE);
        self
    }

    /// How long the stream may be silent before the worker tries another node, from 15 s to an hour. The default is 30 s.
    pub fn idle_timeout(mut self, timeout: Duration) -> Self {
        self.settings.idle_timeout = timeout.clamp(IDLE_TIMEOUT_RANGE.0, IDLE_TIMEOUT_RANGE.1);
        self
    }

    /// How long handlers may continue after a shutdown starts, or after their lease is lost. The default is 10 s.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.settings.grace = grace;
        self
    }

    /// Ends the grace period of a shutdown early once this token is cancelled, as a second signal does in [`Self::run`].
    pub fn end_grace_on(mut self, token: CancellationToken) -> Self {
        self.settings.end_of_grace = token;
        self
    }

    /// Waits for a handler after [`Job::cancelled`], instead of aborting or abandoning it, and reports its outcome. This
    /// suits handlers that have to stop a subprocess. One that has stopped early must return [`Outcome::Release`].
    ///
    /// The handler keeps its slot, and delays a shutdown, until it returns. Its outcome is resent throughout an outage,
    /// until 5 seconds after the grace period has ended. [`Self::time_limit`] still aborts a handler.
    pub fn wait_for_handlers(mut self) -> Self {
        self.settings.waits_for_handlers = true;
        self
    }

    /// The retry delay after a handler fails, panics, or requests a retry without specifying a delay. It applies like
    /// [`Self::max_attempts`]. Zero retries immediately only if the submit's backoff is `None`. By default, the server
    /// applies an exponential backoff.
    pub fn retry_delay(mut self, delay: Duration) -> Self {
        self.settings.retry_delay = Some(delay);
        self
    }

    /// How many attempts may fail before a task is dead, unless its stage or its queue specifies a maximum, or its
    /// submit does and it has not moved since. [`u32::MAX`] is practically unlimited.
    pub fn max_attempts(mut self, attempts: u32) -> Self {
        self.settings.max_attempts = attempts;
        self
    }

    /// Fails an attempt, and cancels [`Job::cancelled`], once its handler has run for this long. The handler is aborted
    /// 5 seconds later. Each saved step restarts the limit. By default, there is no limit.
    pub fn time_limit(mut self, limit: Duration) -> Self {
        self.settings.time_limit = Some(limit);
        self
    }

    /// Stores what handlers write to [`crate::task_log_writer`] as the logs of their attempts. The default is the value
    /// of `CORNDOGS_TASK_LOGS` (`off`, `failed` or `all`), or else [`TaskLogs::Off`]. Batch handlers are not captured.
    pub fn task_logs(mut self, attempts: TaskLogs) -> Self {
        self.settings.task_logs = Some(attempts);
        self
    }

    /// Passes up to `size` tasks (1 to 1,000) to each call of the handler. A batch starts when it is full, or `linger`
    /// (at most a day, or 50 ms with an ordered queue) after its first task arrived. The concurrency and the time limit
    /// then apply to batches.
    pub fn batches(mut self, size: u32, linger: Duration) -> BatchWorker {
        self.settings.batch_size = size.clamp(1, MAX_CLAIMED);
        self.settings.linger = linger.min(MAX_LINGER);
        self.settings.prefetch.get_or_insert(0);
        BatchWorker(self)
    }

    /// Runs until the process receives SIGTERM or Ctrl-C; see [`Self::run_until`]. A second signal ends the grace
    /// period, unless it follows within a second.
    ///
    /// # Errors
    /// As [`Self::run_until`].
    pub async fn run<H, F, E>(self, handler: H) -> Result<Summary, Error>
    where
        H: Fn(Job) -> F + Send + Sync + 'static,
        F: Future<Output = Result<Outcome, E>> + Send + 'static,
        E: fmt::Display + Send + 'static,
    {
        self.serve(handler::single(handler)).await
    }

    async fn serve(self, handler: Handler) -> Result<Summary, Error> {
        let hurry = async {
            tokio::time::sleep(DUPLICATE_SIGNAL_WINDOW).await;
            tracing::info!("press Ctrl-C to release running tasks immediately");
            stop_signal().await;
        };
        thread::run(self, handler, stop_signal(), hurry).await
    }

    /// Runs until `stop` completes, and then shuts down gracefully: the worker stops claiming, lets handlers continue
    /// for the grace period, and releases the tasks that are still unfinished.
    ///
    /// If the cluster is unreachable, the worker waits for it. Dropping the future aborts the handlers immediately;
    /// their tasks are released when their leases expire.
    ///
    /// # Errors
    /// If the server rejects a claim, for example with [`Error::Invalid`] for a malformed name.
    /// [`Error::Options`] if `CORNDOGS_TASK_LOGS` is invalid.
    pub async fn run_until<H, F, E>(
        self,
        stop: impl Future<Output = ()>,
        handler: H,
    ) -> Result<Summary, Error>
    where
        H: Fn(Job) -> F + Send + Sync + 'static,
        F: Future<Output = Result<Outcome, E>> + Send + 'static,
        E: fmt::Display + Send + 'static,
    {
        self.serve_until(stop, handler::single(handler)).await
    }

    async fn serve_until(
        self,
        stop: impl Future<Output = ()>,
        handler: Handler,
    ) -> Result<Summary, Error> {
        let stopped = CancellationToken::new();
        let told = stopped.clone().cancelled_owned();
        let mut thread = pin!(thread::run(self, handler, told, std::future::pending()));
        tokio::select! {
            ended = &mut thread => return ended,
            () = stop => stopped.cancel(),
        }
        thread.await
    }
}

/// A worker whose handler receives a list of decoded payloads with their jobs, and returns an [`Outcome`] for each, in
/// the order in which it received them. A handler that reorders the list must use [`Outcome::for_job`].
///
/// An error or a panic fails all tasks of the batch. A task that has failed before runs alone.
#[derive(Debug, Clone)]
#[must_use = "a worker does nothing until it runs"]
pub struct BatchWorker(Worker);

impl BatchWorker {
    /// Like [`Worker::run`].
    ///
    /// # Errors
    /// As [`Worker::run_until`].
    pub async fn run<T, H, F, E>(self, handler: H) -> Result<Summary, Error>
    where
        T: DeserializeOwned,
        H: Fn(Vec<(T, Job)>) -> F + Send + Sync + 'static,
        F: Future<Output = Result<Vec<Outcome>, E>> + Send + 'static,
        E: fmt::Display + Send + 'static,
    {
        self.0.serve(handler::batch(handler)).await
    }

    /// Like [`Worker::run_until`].
    ///
    /// # Errors
    /// As [`Worker::run_until`].
    pub async fn run_until<T, H, F, E>(
        self,
        stop: impl Future<Output = ()>,
        handler: H,
    ) -> Result<Summary, Error>
    where
        T: DeserializeOwned,
        H: Fn(Vec<(T, Job)>) -> F + Send + Sync + 'static,
        F: Future<Output = Result<Vec<Outcome>, E>> + Send + 'static,
        E: fmt::Display + Send + 'static,
    {
        self.0.serve_until(stop, handler::batch(handler)).await
    }
}
