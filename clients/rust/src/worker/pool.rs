//! A worker's pool of slots. It claims tasks for the free slots, and tracks the tasks in the others.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Code;

use super::handler::Handler;
use super::held_task::{HeldTask, StreamSlot, TaskSettings};
use super::job::{Job, Usage};
use super::lease::Lease;
use super::step_store::ServerStore;
use super::stream::{StreamEvent, StreamHandle};
use super::summary::{Summary, TaskEnd};
use crate::error::retry_after;
use crate::log_throttle::LogThrottle;
use crate::retry::{TriedResponse, jittered};
use crate::steps::Journal;
use crate::{Claim, Client, Error, Task};

/// How long a worker that is shutting down waits for the response to its last claim. Tasks in that response are
/// released; otherwise, they could not be claimed until their leases expire.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(250);
/// The maximum backoff after a claim that no node served.
const MAX_CLAIM_BACKOFF: Duration = Duration::from_secs(2);
/// The minimum interval between log messages about full queues.
const QUEUE_FULL_LOG_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum number of tasks that one claim may request.
pub const MAX_CLAIMED: u32 = 1000;

type ClaimResult = Result<TriedResponse<Vec<Task>>, Error>;

pub struct Pool {
    client: Client,
    claim: Claim,
    settings: TaskSettings,
    /// The runtime in which handlers run.
    handlers: Handle,
    handler: Handler,
    /// Cancelled when the shutdown starts. Handlers may continue for the grace period.
    stopping: CancellationToken,
    /// Cancelled once the shutdown has stopped all claims.
    drained: CancellationToken,
    /// Cancelled when the grace period ends.
    halt: CancellationToken,
    /// The stream that delivers tasks; `None` if the server does not support streams, or the worker is shutting down.
    stream: Option<(StreamHandle, mpsc::UnboundedReceiver<StreamEvent>)>,
    /// The pending claim, if there is no stream. It requests no more tasks than the worker may hold.
    claiming: Option<Pin<Box<dyn Future<Output = ClaimResult> + Send>>>,
    /// Whether any claim has succeeded. If so, a rejection may be temporary.
    has_claimed: bool,
    held: JoinSet<TaskEnd>,
    /// The slots for which prefetched tasks wait. A batcher has its own.
    slots: Option<Arc<Semaphore>>,
    full: Arc<LogThrottle>,
    summary: Summary,
}

impl Pool {
    pub fn new(
        client: Client,
        claim: Claim,
        settings: TaskSettings,
        handlers: Handle,
        handler: Handler,
    ) -> Self {
        let (places, addresses) = (claim.queue_names(), client.addresses().join(", "));
        tracing::info!("started: claiming tasks of {places} from {addresses}");
        client.nodes.describe_worker(settings.concurrency);
        let (nodes, request) = (client.nodes.clone(), claim.request.clone());
        let has_buffer = settings.prefetch > 0 && matches!(handler, Handler::Single(_));
        Self {
            stream: Some(StreamHandle::open(nodes, request, settings.capacity())),
            slots: has_buffer.then(|| Arc::new(Semaphore::new(settings.concurrency as usize))),
            client,
            claim,
            settings,
            handlers,
            handler,
            stopping: CancellationToken::new(),
            drained: CancellationToken::new(),
            halt: CancellationToken::new(),
            claiming: None,
            has_claimed: false,
            held: JoinSet::new(),
            full: Arc::new(LogThrottle::every(QUEUE_FULL_LOG_INTERVAL)),
            summary: Summary::default(),
        }
    }

    /// Runs until a claim is rejected. The future may be dropped at any time: the pending claim and the held tasks stay
    /// in the pool.
    pub async fn work(&mut self) -> Error {
        loop {
            if self.stream.is_none() {
                self.claim_if_free(Duration::ZERO);
            }
            let news = async {
                match &mut self.stream {
                    Some((_, news)) => news.recv().await,
                    None => std::future::pending().await,
                }
            };
            let claim = async {
                match &mut self.claiming {
                    Some(claim) => claim.await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                Some(end) = self.held.join_next() => self.summary.add(end),
                news = news => match news {
                    Some(StreamEvent::Task(task, lost)) => {
                        let held = self.new_held_task(*task, Some(lost));
                        self.held.spawn(held.work(self.handler.clone(), false));
                    }
                    Some(StreamEvent::Refused(error)) => return error,
                    Some(StreamEvent::Drained) => {}
                    Some(StreamEvent::Unknown) | None => self.stream = None,
                },
                claimed = claim => {
                    self.claiming = None;
                    match claimed {
                        Ok(answer) => {
                            self.has_claimed = true;
                            self.start_tasks(answer);
                        }
                        // The client itself logs that no node responds.
                        Err(Error::Unavailable { last, .. }) => {
                            let requested = retry_after(last.metadata()).unwrap_or_default();
                            self.claim_if_free(requested + jittered(MAX_CLAIM_BACKOFF));
                        }
                        Err(error) if self.has_claimed || is_temporary(&error) => {
                            tracing::warn!(%error, "claim failed");
                            self.claim_if_free(jittered(MAX_CLAIM_BACKOFF));
                        }
                        Err(error) => return error,
                    }
                }
            }
        }
    }

    /// Lets handlers finish until the grace period ends or `hurry` completes, and then releases the remaining tasks.
    pub async fn stop(mut self, hurry: impl Future<Output = ()> + Send + 'static) -> Summary {
        // Spawned so that it listens from now on, even during the steps below.
        let hurry = tokio::spawn(hurry);
        self.stopping.cancel();
        let grace = self.settings.grace;
        match self.held.len() {
            0 => tracing::info!("stopping: no tasks are running"),
            tasks => tracing::info!("stopping: waiting up to {grace:?} for running tasks: {tasks}"),
        }
        let grace = sleep(grace);
        self.drain().await;
        if let Some(claim) = self.claiming.take()
            && let Ok(Ok(answer)) = timeout(DRAIN_TIMEOUT, claim).await
        {
            for task in answer.message {
                let held = self.new_held_task(task, None);
                self.held
                    .spawn(async move { held.release_unfinished(false).await });
            }
        }
        self.drained.cancel();
        // Counts the tasks that finish in time. The others are halted below.
        let in_time = async {
            while let Some(end) = self.held.join_next().await {
                self.summary.add(end);
            }
        };
        tokio::select! {
            biased;
            () = in_time => {}
            () = grace => {}
            _ = hurry => {}
        }
        self.halt.cancel();
        while let Some(end) = self.held.join_next().await {
            self.summary.add(end);
        }
        self.summary
    }

    /// Stops the delivery of tasks, and releases those that were in transit.
    async fn drain(&mut self) {
        let Some((link, mut news)) = self.stream.take() else {
            return;
        };
        link.drain();
        let until = Instant::now() + DRAIN_TIMEOUT;
        while let Ok(Some(one)) = tokio::time::timeout_at(until, news.recv()).await {
            match one {
                StreamEvent::Task(task, lost) => {
                    let mut held = self.new_held_task(*task, None);
                    held.stream = Some(stream_slot(&link, &held.task, lost));
                    self.held
                        .spawn(async move { held.release_unfinished(false).await });
                }
                StreamEvent::Drained | StreamEvent::Refused(_) | StreamEvent::Unknown => return,
            }
        }
    }

    fn claim_if_free(&mut self, pause: Duration) {
        let taken = u32::try_from(self.held.len()).unwrap_or(u32::MAX);
        let free = self
            .settings
            .capacity()
            .saturating_sub(taken)
            .min(MAX_CLAIMED);
        if self.claiming.is_some() || free == 0 {
            return;
        }
        let (client, claim) = (self.client.clone(), self.claim.clone());
        self.claiming = Some(Box::pin(async move {
            tokio::time::sleep(pause).await;
            client.claim_with_try_count(claim, free).await
        }));
    }

    fn start_tasks(&mut self, answer: TriedResponse<Vec<Task>>) {
        // If the claim was retried, its response may date from the first try.
        let is_late = answer.tries > 1;
        for task in answer.message {
            let held = self.new_held_task(task, None);
            self.held.spawn(held.work(self.handler.clone(), is_late));
        }
    }

    /// Wraps a claimed task. A task that the stream delivered has a token that signals the loss of its lease.
    fn new_held_task(&self, task: Task, lost: Option<CancellationToken>) -> HeldTask {
        let stream = self.stream.as_ref().zip(lost);
        let (task, cancelled) = (Arc::new(task), CancellationToken::new());
        let used = Usage::default();
        let store = ServerStore {
            client: self.client.clone(),
            link: self.stream.as_ref().map(|(link, _)| link.clone()),
            task: task.clone(),
            used: used.clone(),
        };
        let journal = Journal::new(store, task.step_count > 0, cancelled.clone());
        HeldTask {
            job: Job {
                used,
                ..Job::new(task.clone(), journal, cancelled, self.stopping.clone())
            },
            client: self.client.clone(),
            stream: stream.map(|((link, _), lost)| stream_slot(link, &task, lost)),
            task,
            settings: self.settings.clone(),
            handlers: self.handlers.clone(),
            halt: self.halt.clone(),
            drained: self.drained.clone(),
            slots: self.slots.clone(),
            lease: Lease::new(self.settings.lease),
            full: self.full.clone(),
        }
    }
}

fn stream_slot(link: &StreamHandle, task: &Task, lost: CancellationToken) -> StreamSlot {
    StreamSlot {
        link: link.clone(),
        uuid: task.uuid,
        attempt: task.attempt,
        lost,
    }
}

/// Whether a rejected claim may succeed later, without a change to the worker.
fn is_temporary(error: &Error) -> bool {
    match error {
        Error::Refused(status) => status.code() == Code::Unauthenticated,
        error => matches!(error, Error::Exhausted(_)),
    }
}
