//! Sends changed pages in the background, on a connection of its own, so that no outcome waits for them.

use std::collections::HashSet;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use corndogs_console::notice::print_note;
use corndogs_console::rpc_error::{format_status, is_node_failure};
use futures::future::pending;
use tokio::time::{sleep, timeout};
use tonic::{Code, Request, Status};

use super::attempt::{LogMode, TaskLogs};
use super::round::{CallError, Round};
use crate::cli::connection::client::{ClientFlags, ServiceClient, TaskService};
use crate::clock;
use crate::proto::v1alpha1::{TaskLogWrite, WriteTaskLogsRequest};

const INTERVAL: Duration = Duration::from_secs(1);
/// The shortest time between two rounds, in which further failures accumulate.
const MIN_INTERVAL: Duration = Duration::from_millis(50);
const DEADLINE: Duration = Duration::from_secs(5);
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);

pub struct Sender {
    logs: Rc<TaskLogs>,
    /// Shared with the session, which chooses the node.
    flags: Rc<ClientFlags>,
    service: Option<TaskService>,
    warned: HashSet<Code>,
}

impl Sender {
    pub fn new(logs: Rc<TaskLogs>, flags: Rc<ClientFlags>) -> Self {
        Self {
            logs,
            flags,
            service: None,
            warned: HashSet::new(),
        }
    }

    pub async fn run(&mut self) -> Infallible {
        if self.logs.mode == LogMode::Off {
            pending::<!>().await;
        }
        let mut due_at = clock::monotonic() + INTERVAL;
        loop {
            let wait = due_at.saturating_sub(clock::monotonic());
            _ = timeout(wait, self.logs.has_failure.notified()).await;
            let is_due = clock::monotonic() >= due_at;
            if is_due {
                due_at = clock::monotonic() + INTERVAL;
            }
            let delay = match self.send_round(is_due).await {
                true => MIN_INTERVAL,
                false => INTERVAL,
            };
            sleep(delay).await;
        }
    }

    /// Sends what remains at exit. Streams that are still open may add to it.
    pub async fn flush(&mut self) {
        let flushed = async {
            while self.send_round(true).await {
                self.logs.trim();
                if self.logs.held.borrow().is_empty() {
                    break;
                }
                sleep(MIN_INTERVAL).await;
            }
        };
        _ = timeout(EXIT_TIMEOUT, flushed).await;
    }

    /// Sends each changed log once, or only those of failed attempts. Returns whether the server stored everything.
    async fn send_round(&mut self, includes_all: bool) -> bool {
        self.logs.trim();
        let mut logs = self.logs.held.borrow().clone();
        logs.retain(|log| includes_all || log.lock().has_succeeded == Some(false));
        let mut round = Round::new(logs);
        while let Some(writes) = round.next_call() {
            let response = self.call(writes).await;
            round.record(&response.map_err(|status| self.handle_error(&status)));
        }
        round.is_stored
    }

    /// Returns the indexes of the dropped writes.
    async fn call(&mut self, writes: Vec<TaskLogWrite>) -> Result<Vec<i32>, Status> {
        if self.service.is_none() {
            let channel = self.flags.connect_lazily().ok();
            self.service = channel.map(TaskService::from_channel);
        }
        let unavailable = || Status::unavailable("no response");
        let service = self.service.as_mut().ok_or_else(unavailable)?;
        let mut request = Request::new(WriteTaskLogsRequest { writes });
        request.set_timeout(DEADLINE);
        let response = timeout(DEADLINE, service.write_task_logs(request)).await;
        Ok(response.map_err(|_| unavailable())??.into_inner().dropped)
    }

    fn handle_error(&mut self, status: &Status) -> CallError {
        self.service = None;
        // The session reports outages.
        if is_node_failure(status) {
            return CallError::Unavailable;
        }
        if self.warned.insert(status.code()) {
            let problem = format_status(status);
            print_note(&format!("warning: cannot send task logs: {problem}"));
        }
        CallError::Rejected
    }
}
