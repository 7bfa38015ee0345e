//! The worker, which processes the tasks of a queue.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

use crate::{Claim, Client, Error};
use batch::{BatchHandler, Batcher};
use handler::Handler;
use held_task::TaskSettings;
use pool::MAX_CLAIMED;
use thread::WorkerThread;

mod batch;
mod fan_out;
mod handler;
mod held_task;
mod job;
mod job_steps;
mod lease;
mod next_task;
mod outcomes;
mod pool;
mod release;
mod signal;
mod step_store;
mod stream;
mod summary;
mod thread;

pub use job::{Job, Outcome};
pub use signal::stop_signal;
pub use summary::Summary;

/// The minimum lease duration, because the server counts in seconds.
const MIN_LEASE: Duration = Duration::from_secs(1);
/// The maximum number of tasks that a worker holds for its batches, and of those that it prefetches.
const MAX_HELD: u32 = 10_000;
const MAX_LINGER: Duration = Duration::from_secs(86_400);
/// A terminal signals the whole process group, and wrappers forward that signal, so one Ctrl-C can arrive twice.
const DUPLICATE_SIGNAL_WINDOW: Duration = Duration::from_secs(1);
/// How long a claim waits at the server before it is sent again.
const CLAIM_WAIT: Duration = Duration::from_secs(20);

/// Claims tasks, runs a handler on each, and applies the handler's outcome.
///
/// Without [`Self::prefetch`], a worker never claims more tasks than it has free slots. It does not poll: a stream from
/// the server delivers each task as soon as it is available, and reports a lost lease immediately. If the server does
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
    claim: Claim,
    settings: TaskSettings,
}

impl Worker {
    /// Creates a worker for a queue's tasks in the state `submitted`. By default, it processes one task at a time, uses
    /// a lease of 30 seconds, and is named after the process.
    pub fn new(client: Client, queue: impl Into<String>) -> Self {
        let settings = TaskSettings {
            concurrency: 1,
            prefetch: 0,
            lease: Duration::from_secs(30),
            grace: Duration::from_secs(10),
            retry_delay: Duration::from_secs(1),
            time_limit: None,
        };
        let claim = Claim::of(queue)
            .wait(CLAIM_WAIT)
            .lease(settings.lease)
            .worker(format!("rust-{}", std::process::id()));
        Self {
            client,
            claim,
            settings,
        }
    }

    /// Claims tasks from this state.
    pub fn state(mut self, state: impl Into<String>) -> Self {
        self.claim = self.claim.state(state);
        self
    }

    /// Also claims from these queues. The worker always receives the task that comes first across all of the queues.
    pub fn queues<Q: Into<String>>(mut self, queues: impl IntoIterator<Item = Q>) -> Self {
        self.claim = self.claim.queues(queues);
        self
    }

    /// The number of tasks to process concurrently, from 1 to 1,000.
    pub fn concurrency(mut self, slots: u32) -> Self {
        self.settings.concurrency = slots.clamp(1, MAX_CLAIMED);
        self
    }

    /// Holds up to this many tasks (at most 10,000) beyond the free slots, which speeds up short tasks. The default is
    /// 0. Prefetched tasks count as running: they hold concurrency limits, wait behind slow handlers, and lose an
    /// attempt if the worker crashes. A shutdown releases them immediately, without using an attempt.
    pub fn prefetch(mut self, tasks: u32) -> Self {
        self.settings.prefetch = tasks.min(MAX_HELD);
        self
    }

    /// The worker's name in its claims.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.claim = self.claim.worker(name);
        self
    }

    /// The lease duration, at least one second. If this process crashes, other workers can claim its tasks after this
    /// time. A handler may run longer than the lease.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.settings.lease = lease.max(MIN_LEASE);
        self.claim = self.claim.lease(self.settings.lease);
        self
    }

    /// How long handlers may continue after a shutdown starts, or after their lease is lost. The default is 10 s.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.settings.grace = grace;
        self
    }

    /// The retry delay after a handler fails, panics, or requests a retry without specifying a delay. It applies only
    /// to tasks that have no backoff of their own. The default is 1 s; zero means that the task can be claimed again
    /// immediately.
    pub fn retry_delay(mut self, delay: Duration) -> Self {
        self.settings.retry_delay = delay;
        self
    }

    /// Fails an attempt, and cancels [`Job::cancelled`], once its handler has run for this long. The handler is aborted
    /// 5 seconds later. By default, there is no limit.
    pub fn time_limit(mut self, limit: Duration) -> Self {
        self.settings.time_limit = Some(limit);
        self
    }

    /// Passes up to `size` tasks (1 to 1,000) to each call of the handler. A batch starts when it is full, or `linger`
    /// (at most a day) after its first task arrived. The concurrency and the time limit then apply to batches.
    pub fn batches(self, size: u32, linger: Duration) -> BatchWorker {
        BatchWorker {
            worker: self,
            size: size.clamp(1, MAX_CLAIMED),
            linger: linger.min(MAX_LINGER),
        }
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
        self.serve(|_: &Client| Handler::single(handler)).await
    }

    async fn serve(
        self,
        handler: impl FnOnce(&Client) -> Handler + Send + 'static,
    ) -> Result<Summary, Error> {
        let hurry = async {
            tokio::time::sleep(DUPLICATE_SIGNAL_WINDOW).await;
            tracing::info!("press Ctrl-C to release running tasks immediately");
            stop_signal().await;
        };
        let mut thread = WorkerThread::start(self, stop_signal(), hurry, handler)?;
        thread.join().await
    }

    /// Runs until `stop` completes, and then shuts down gracefully: the worker stops claiming, lets handlers continue
    /// for the grace period, and releases the tasks that are still unfinished.
    ///
    /// If the cluster is unreachable, the worker waits for it. Dropping the future aborts the handlers immediately;
    /// their tasks are released when their leases expire.
    ///
    /// # Errors
    /// If the server rejects a claim, for example with [`Error::Invalid`] for a malformed name. The worker then shuts
    /// down in the same way.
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
        self.serve_until(stop, |_: &Client| Handler::single(handler))
            .await
    }

    async fn serve_until(
        self,
        stop: impl Future<Output = ()>,
        handler: impl FnOnce(&Client) -> Handler + Send + 'static,
    ) -> Result<Summary, Error> {
        let stopped = CancellationToken::new();
        let told = stopped.clone().cancelled_owned();
        let mut thread = WorkerThread::start(self, told, std::future::pending(), handler)?;
        tokio::select! {
            ended = thread.join() => return ended,
            () = stop => stopped.cancel(),
        }
        thread.join().await
    }
}

/// A worker whose handler receives a list of decoded payloads with their jobs, and returns an [`Outcome`] for each, in
/// the same order. An error or a panic fails all of them. A task that has failed before runs alone.
#[derive(Debug, Clone)]
#[must_use = "a worker does nothing until it runs"]
pub struct BatchWorker {
    worker: Worker,
    size: u32,
    linger: Duration,
}

impl BatchWorker {
    /// Like [`Worker::run`].
    ///
    /// # Errors
    /// As [`Worker::run_until`].
    pub async fn run<T, H, F, E>(mut self, handler: H) -> Result<Summary, Error>
    where
        T: DeserializeOwned,
        H: Fn(Vec<(T, Job)>) -> F + Send + Sync + 'static,
        F: Future<Output = Result<Vec<Outcome>, E>> + Send + 'static,
        E: fmt::Display + Send + 'static,
    {
        let handler = self.prepare(batch::erase(handler));
        self.worker.serve(handler).await
    }

    /// Like [`Worker::run_until`].
    ///
    /// # Errors
    /// As [`Worker::run_until`].
    pub async fn run_until<T, H, F, E>(
        mut self,
        stop: impl Future<Output = ()>,
        handler: H,
    ) -> Result<Summary, Error>
    where
        T: DeserializeOwned,
        H: Fn(Vec<(T, Job)>) -> F + Send + Sync + 'static,
        F: Future<Output = Result<Vec<Outcome>, E>> + Send + 'static,
        E: fmt::Display + Send + 'static,
    {
        let handler = self.prepare(batch::erase(handler));
        self.worker.serve_until(stop, handler).await
    }

    /// Moves the concurrency and the time limit to a batcher, and lets the worker hold enough tasks to fill it.
    fn prepare(&mut self, handler: BatchHandler) -> impl FnOnce(&Client) -> Handler + Send + use<> {
        let settings = &mut self.worker.settings;
        let batcher = Arc::new(Batcher {
            size: self.size as usize,
            linger: self.linger,
            time_limit: settings.time_limit.take(),
            slots: Semaphore::new(settings.concurrency as usize),
            handler,
            handlers: Handle::current(),
        });
        settings.concurrency = MAX_HELD.min(settings.concurrency * self.size);
        |client| {
            let (members, received) = mpsc::unbounded_channel();
            tokio::spawn(batcher.collect(client.clone(), received));
            Handler::Batch(members)
        }
    }
}
