//! Runs a handler in the application's runtime, and formats its errors and panics.

use std::any::Any;
use std::error::Error as StdError;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::{JoinError, JoinHandle};
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::job::{Job, Outcome};
use super::lease::Lease;
use crate::task_context;

/// How long a handler may take to start. If other handlers block all threads, another worker may be able to take the
/// task.
const START_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a handler may take to end after it is cancelled or aborted.
pub const CLEAN_UP_TIMEOUT: Duration = Duration::from_secs(5);

pub type HandlerResult = Result<Outcome, Fault>;
type TaskHandler =
    Arc<dyn Fn(Job) -> Pin<Box<dyn Future<Output = HandlerResult> + Send>> + Send + Sync>;

/// Where a worker passes its jobs.
#[derive(Clone)]
pub enum Handler {
    Single(TaskHandler),
    Batch(mpsc::UnboundedSender<BatchMember>),
}

impl Handler {
    pub fn single<H, F, E>(handler: H) -> Self
    where
        H: Fn(Job) -> F + Send + Sync + 'static,
        F: Future<Output = Result<Outcome, E>> + Send + 'static,
        E: fmt::Display + Send + 'static,
    {
        Self::Single(Arc::new(move |job| {
            let handling = handler(job);
            Box::pin(async { handling.await.map_err(|error| Fault::of(&error)) })
        }))
    }
}

/// A job that waits for the result of its batch.
pub struct BatchMember {
    pub job: Job,
    pub lease: Lease,
    /// The batch's handler is aborted once this is cancelled for all members.
    pub aborted: CancellationToken,
    pub reply: oneshot::Sender<HandlerResult>,
}

/// Why a handler failed.
#[derive(Debug, Clone)]
pub struct Fault {
    pub message: String,
    pub error_type: &'static str,
}

impl Fault {
    pub fn of<E: fmt::Display + Send + 'static>(error: &E) -> Self {
        Self {
            message: format_error_chain(error),
            error_type: std::any::type_name::<E>(),
        }
    }

    pub fn panic(error: JoinError) -> Self {
        Self {
            message: panic_message(error),
            error_type: "panic",
        }
    }

    pub fn time_limit(limit: Duration) -> Self {
        Self {
            message: format!("the attempt exceeded its time limit of {limit:?}"),
            error_type: "time limit",
        }
    }
}

/// Returns the duration once it has elapsed; never, if there is none.
pub async fn sleep_if_set(duration: Option<Duration>) -> Duration {
    let Some(duration) = duration else {
        return std::future::pending().await;
    };
    sleep(duration).await;
    duration
}

/// Decides the race between a handler's start and its start timeout: only one side acquires the gate.
#[derive(Default)]
struct StartGate {
    is_taken: AtomicBool,
    begun: Notify,
}

impl StartGate {
    fn try_acquire(&self) -> bool {
        !self.is_taken.swap(true, Ordering::SeqCst)
    }
}

pub struct AbortOnDrop<T>(pub JoinHandle<T>);

impl<T> Drop for AbortOnDrop<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl<T> AbortOnDrop<T> {
    /// Gives a handler that has exceeded its time limit a moment to end, and then aborts it.
    pub async fn abandon(mut self) {
        if !self.0.is_finished() && timeout(CLEAN_UP_TIMEOUT, &mut self.0).await.is_err() {
            tracing::warn!(
                "a handler is still running after its time limit; aborting it and reusing its slot"
            );
        }
    }
}

/// A running handler, which is aborted when this is dropped.
pub struct RunningHandler {
    /// Yields `None` if the handler never started.
    pub task: AbortOnDrop<Option<HandlerResult>>,
    /// Keeps the job's batch from being aborted.
    membership: Option<DropGuard>,
}

impl RunningHandler {
    /// Passes a job to its handler. Returns false if the handler could not start; it then never will.
    pub async fn start(
        handlers: &Handle,
        handler: Handler,
        job: Job,
        lease: &Lease,
    ) -> (Self, bool) {
        let batcher = match handler {
            Handler::Single(handler) => return Self::spawn(handlers, handler, job).await,
            Handler::Batch(batcher) => batcher,
        };
        let (aborted, (reply, result)) = (CancellationToken::new(), oneshot::channel());
        let membership = Some(aborted.clone().drop_guard());
        let is_accepted = batcher
            .send(BatchMember {
                job,
                lease: lease.clone(),
                aborted,
                reply,
            })
            .is_ok();
        let task = AbortOnDrop(tokio::spawn(async { result.await.ok() }));
        (Self { task, membership }, is_accepted)
    }

    async fn spawn(handlers: &Handle, handler: TaskHandler, job: Job) -> (Self, bool) {
        let task = job.task.clone();
        let start = Arc::new(StartGate::default());
        let ours = start.clone();
        // The call to the handler is inside the spawned task too, so that a panic ends only that task.
        let task = AbortOnDrop(handlers.spawn(async move {
            if !ours.try_acquire() {
                return None;
            }
            ours.begun.notify_one();
            Some(task_context::scope(&task, async { handler(job).await }).await)
        }));
        let is_in_time = timeout(START_TIMEOUT, start.begun.notified()).await.is_ok();
        (
            Self {
                task,
                membership: None,
            },
            is_in_time || !start.try_acquire(),
        )
    }

    /// Waits for the handler's result, which is `None` if it never started.
    pub async fn result(&mut self) -> Option<HandlerResult> {
        (&mut self.task.0)
            .await
            .unwrap_or_else(|error| Some(Err(Fault::panic(error))))
    }

    /// Aborts the handler, and waits for it until `other` completes. A handler that blocks may still finish its work.
    pub async fn abort(mut self, other: impl Future<Output = ()>) -> Option<HandlerResult> {
        if self.membership.take().is_none() {
            self.task.0.abort();
        }
        tokio::select! {
            biased;
            result = self.result() => result,
            () = other => None,
        }
    }
}

/// Formats an error with its chain of causes.
fn format_error_chain<E: fmt::Display + Send + 'static>(error: &E) -> String {
    let any: &(dyn Any + Send) = error;
    let Some(boxed) = any.downcast_ref::<Box<dyn StdError + Send + Sync>>() else {
        // Libraries such as anyhow include the causes in the alternate format.
        return format!("{error:#}");
    };
    let mut text = boxed.to_string();
    let mut cause = boxed.source();
    while let Some(known) = cause {
        let said = known.to_string();
        // Many errors already include their cause in their message.
        if !text.contains(&said) {
            text = format!("{text}: {said}");
        }
        cause = known.source();
    }
    text
}

/// The message of a handler's panic.
fn panic_message(error: JoinError) -> String {
    let Ok(panic) = error.try_into_panic() else {
        return "the handler was aborted".to_owned();
    };
    let panic: Box<dyn Any + Send> = panic;
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    let text = text.or_else(|| panic.downcast_ref::<String>().cloned());
    format!("the handler panicked: {}", text.unwrap_or_default())
}
