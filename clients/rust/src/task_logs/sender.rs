//! Sends changed pages in the background, on connections of its own, so that no outcome waits for them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request, Status};

use super::attempts::{Attempts, SharedLog, TaskLogs};
use crate::error::is_retryable;
use crate::proto::{TaskLogWrite, WriteTaskLogsRequest};
use crate::{Client, Error};

const INTERVAL: Duration = Duration::from_secs(1);
/// The shortest time between two rounds, in which further failures accumulate.
const MIN_INTERVAL: Duration = Duration::from_millis(50);
const DEADLINE: Duration = Duration::from_secs(5);
/// How long capture pauses if the server doesn't support logs.
const PAUSE: Duration = Duration::from_secs(60);
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_CALL_BYTES: usize = 256 << 10;
/// Added to the size of each write, which also keeps a call below the server's 1,000 writes.
const WRITE_OVERHEAD: usize = 300;

/// Runs until shortly after `exiting` is cancelled. Calls go to the node that the worker's client prefers.
pub async fn send_logs(attempts: Arc<Attempts>, worker: Client, exiting: CancellationToken) {
    if attempts.mode == TaskLogs::Off {
        return;
    }
    let warn = |error: &Error| tracing::warn!(%error, "cannot send task logs");
    let Ok(client) = worker.nodes.options().clone().build().inspect_err(warn) else {
        return;
    };
    let sender = Sender {
        attempts,
        worker,
        client,
    };
    exiting.run_until_cancelled(sender.run()).await;
    if !sender.attempts.is_paused.load(Ordering::Relaxed) {
        _ = timeout(EXIT_TIMEOUT, sender.send_round(true)).await;
    }
}

struct Sender {
    attempts: Arc<Attempts>,
    worker: Client,
    client: Client,
}

impl Sender {
    async fn run(&self) {
        let mut due = Instant::now() + INTERVAL;
        loop {
            _ = timeout_at(due, self.attempts.has_failure.notified()).await;
            let is_due = Instant::now() >= due;
            if is_due {
                due = Instant::now() + INTERVAL;
            }
            let delay = match self.send_round(is_due).await {
                true => MIN_INTERVAL,
                false if self.attempts.is_paused.load(Ordering::Relaxed) => PAUSE,
                false => INTERVAL,
            };
            sleep(delay).await;
            self.attempts.is_paused.store(false, Ordering::Relaxed);
        }
    }

    /// Sends each changed log once, or only those of failed attempts. The log that has waited longest goes first, so a
    /// flood starves no other. Returns false if the server didn't store everything.
    async fn send_round(&self, includes_all: bool) -> bool {
        self.attempts.trim();
        let mut logs = self.attempts.held().clone();
        logs.retain(|log| includes_all || log.lock().has_completed == Some(false));
        logs.sort_by_cached_key(|log| log.lock().sent_at);
        let mut logs = logs.as_slice();
        loop {
            let batch = take_batch(&mut logs);
            if batch.is_empty() {
                return true;
            }
            let writes = batch.iter().map(|(_, write)| write.clone()).collect();
            let response = self.call(writes).await;
            let Ok(dropped) = response.map_err(|status| self.handle_error(&status)) else {
                return false;
            };
            for (index, (log, write)) in (0..).zip(&batch) {
                if !dropped.contains(&index) {
                    log.lock().acknowledge(write);
                }
            }
            if !dropped.is_empty() {
                return false;
            }
        }
    }

    /// Returns the indexes of the dropped writes.
    async fn call(&self, writes: Vec<TaskLogWrite>) -> Result<Vec<i32>, Status> {
        let (nodes, node) = (&self.client.nodes, self.worker.nodes.preferred());
        let mut request = Request::new(WriteTaskLogsRequest { writes });
        request.set_timeout(DEADLINE);
        let mut service = nodes.client(node);
        let response = service.write_task_logs(request);
        let response = nodes.try_once(node, DEADLINE, response).await?;
        nodes.record_success(node);
        Ok(response.into_inner().dropped)
    }

    fn handle_error(&self, status: &Status) {
        let warning = match status.code() {
            Code::Unimplemented | Code::FailedPrecondition => {
                self.attempts.is_paused.store(true, Ordering::Relaxed);
                "task logs are not stored until the server is upgraded".to_owned()
            }
            Code::Unauthenticated if self.client.nodes.reload_token() => return,
            // The worker reports outages.
            _ if is_retryable(status) => return,
            code => format!("cannot send task logs: {code:?}"),
        };
        self.client.nodes.warn_once(&[warning]);
    }
}

/// Takes the writes of as many logs as fit in one call.
fn take_batch<'a>(logs: &mut &'a [SharedLog]) -> Vec<(&'a SharedLog, TaskLogWrite)> {
    let (mut batch, mut bytes) = (Vec::new(), 0);
    while let Some((shared, rest)) = logs.split_first() {
        let mut log = shared.lock();
        let writes = log.writes();
        let sizes = writes.iter().map(|write| write.text.len() + WRITE_OVERHEAD);
        bytes += sizes.sum::<usize>();
        if bytes > MAX_CALL_BYTES {
            break;
        }
        if !writes.is_empty() {
            log.sent_at = Some(Instant::now());
        }
        batch.extend(writes.into_iter().map(|write| (shared, write)));
        *logs = rest;
    }
    batch
}
