//! Sends changed pages in the background, on connections of its own, so that no outcome waits for them.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request, Status};

use super::attempts::{Attempts, TaskLogs};
use super::round::{CallError, Round};
use crate::error::is_retryable;
use crate::proto::{TaskLogWrite, WriteTaskLogsRequest};
use crate::{Client, Error};

const INTERVAL: Duration = Duration::from_secs(1);
/// The shortest time between two rounds, in which further failures accumulate.
const MIN_INTERVAL: Duration = Duration::from_millis(50);
const DEADLINE: Duration = Duration::from_secs(5);
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);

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
    _ = timeout(EXIT_TIMEOUT, sender.send_round(true)).await;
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
                false => INTERVAL,
            };
            sleep(delay).await;
        }
    }

    /// Sends each changed log once, or only those of failed attempts. Returns whether the server stored everything.
    async fn send_round(&self, includes_all: bool) -> bool {
        self.attempts.trim();
        let mut logs = self.attempts.held().clone();
        logs.retain(|log| includes_all || log.lock().has_completed == Some(false));
        let mut round = Round::new(logs);
        while let Some(writes) = round.next_call() {
            let response = self.call(writes).await;
            round.record(&response.map_err(|status| self.handle_error(&status)));
        }
        round.is_stored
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

    fn handle_error(&self, status: &Status) -> CallError {
        match status.code() {
            Code::Unauthenticated if self.client.nodes.reload_token() => CallError::Unavailable,
            // The worker reports outages.
            _ if is_retryable(status) => CallError::Unavailable,
            code => {
                let warning = format!("cannot send task logs: {code:?}");
                self.client.nodes.warn_once(&[warning]);
                CallError::Rejected
            }
        }
    }
}
