//! Collects held tasks into batches, and runs a handler on each batch.

use std::collections::VecDeque;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Code;

use super::handler::{AbortOnDrop, BatchMember, Fault, HandlerResult, sleep_if_set};
use super::job::{Job, Outcome};
use crate::proto::GetStepsRequest;
use crate::retry::NodeClient;
use crate::{Client, Error, Task};

/// How long the server may take to reveal its version.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// A type-erased batch handler, which returns one result for each job.
pub type BatchHandler =
    Arc<dyn Fn(Vec<Job>) -> Pin<Box<dyn Future<Output = Vec<HandlerResult>> + Send>> + Send + Sync>;

/// Wraps a handler so that a payload which can't be decoded fails only its own task.
pub fn erase<T, H, F, E>(handler: H) -> BatchHandler
where
    T: DeserializeOwned,
    H: Fn(Vec<(T, Job)>) -> F + Send + Sync + 'static,
    F: Future<Output = Result<Vec<Outcome>, E>> + Send + 'static,
    E: fmt::Display + Send + 'static,
{
    Arc::new(move |jobs| {
        let mut items = Vec::new();
        let decode = |job: Job| job.json().map(|value| items.push((value, job)));
        let decoded: Vec<Result<(), Error>> = jobs.into_iter().map(decode).collect();
        let count = items.len();
        let handling = (count > 0).then(|| handler(items));
        Box::pin(async move {
            let returned = match handling {
                Some(handling) => handling.await.map_err(|error| Fault::of(&error)),
                None => Ok(Vec::new()),
            };
            let mut results: VecDeque<_> = match returned {
                Ok(outcomes) if outcomes.len() == count => outcomes.into_iter().map(Ok).collect(),
                Ok(outcomes) => {
                    let why = format!(
                        "the handler returned {} outcomes for {count} tasks",
                        outcomes.len()
                    );
                    vec![Err(Fault::of(&Error::Invalid(why))); count].into()
                }
                Err(fault) => vec![Err(fault); count].into(),
            };
            let merged = decoded.into_iter().filter_map(|decoded| match decoded {
                Ok(()) => results.pop_front(),
                Err(error) => Some(Err(Fault::of(&error))),
            });
            merged.collect()
        })
    })
}

/// Runs in the worker's own thread. A batch therefore wakes all of its tasks before the stream runs again, and their
/// completions share a message.
pub struct Batcher {
    pub size: usize,
    pub linger: Duration,
    pub time_limit: Option<Duration>,
    pub slots: Semaphore,
    pub handler: BatchHandler,
    pub handlers: Handle,
}

impl Batcher {
    /// Starts a batch when it is full or its first task has lingered long enough. A shutdown releases waiting batches.
    pub async fn collect(
        self: Arc<Self>,
        client: Client,
        mut members: mpsc::UnboundedReceiver<BatchMember>,
    ) {
        let mut open = Vec::new();
        let (mut due, mut stopping) = (Instant::now(), CancellationToken::new());
        let mut is_old_server = None;
        loop {
            let member = tokio::select! {
                biased;
                Some(member) = members.recv() => Some(member),
                _ = stopping.run_until_cancelled(sleep_until(due)), if !open.is_empty() => None,
                else => return,
            };
            if let Some(member) = member {
                if has_failed(&client, &member.job.task, &mut is_old_server).await {
                    tokio::spawn(self.clone().run(vec![member]));
                    continue;
                }
                if open.is_empty() {
                    (due, stopping) = (Instant::now() + self.linger, member.job.stopping.clone());
                }
                open.push(member);
                if open.len() < self.size {
                    continue;
                }
            }
            tokio::spawn(self.clone().run(std::mem::take(&mut open)));
        }
    }

    async fn run(self: Arc<Self>, mut members: Vec<BatchMember>) {
        let stopping = members[0].job.stopping.clone();
        // Members that are dropped are released.
        let Some(_slot) = stopping.run_until_cancelled(self.slots.acquire()).await else {
            return;
        };
        members
            .retain(|member| !member.job.cancelled.is_cancelled() && member.lease.allows_start());
        let jobs = members.iter().map(|member| member.job.clone()).collect();
        let handler = self.handler.clone();
        let mut running = AbortOnDrop(self.handlers.spawn(async move { handler(jobs).await }));
        let abort = running.0.abort_handle();
        let abort_if_unwanted = async {
            for member in &members {
                member.aborted.cancelled().await;
            }
            abort.abort();
            std::future::pending().await
        };
        let ended = tokio::select! {
            biased;
            ended = &mut running.0 => ended.map_err(Fault::panic),
            limit = sleep_if_set(self.time_limit) => {
                members.iter().for_each(|member| member.job.cancelled.cancel());
                Err(Fault::time_limit(limit))
            }
            never = abort_if_unwanted => never,
        };
        let results = ended.unwrap_or_else(|fault| vec![Err(fault); members.len()]);
        for (member, result) in members.into_iter().zip(results) {
            // The worker may have stopped waiting for this task.
            let _ = member.reply.send(result);
        }
        running.abandon().await;
    }
}

/// Whether a task must run alone. A server that has no steps doesn't report failures either.
async fn has_failed(client: &Client, task: &Task, is_old_server: &mut Option<bool>) -> bool {
    if task.failed_attempts > 0 {
        *is_old_server = Some(false);
        return true;
    }
    if task.attempt > 1 && is_old_server.is_none() {
        let request = GetStepsRequest {
            uuid: task.uuid.to_string(),
            page_size: 1,
            ..Default::default()
        };
        let probed = timeout(PROBE_TIMEOUT, client.read(request, NodeClient::get_steps)).await;
        let is_unknown = |response| matches!(response, Err(Error::Refused(status)) if status.code() == Code::Unimplemented);
        *is_old_server = probed.ok().map(is_unknown);
    }
    task.attempt > 1 && is_old_server.unwrap_or(true)
}
