//! The worker: its claims, and the signals that stop it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use corndogs_console::CommandError;
use futures::future::join_all;
use futures::join;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::handler::{HandlerOutcome, HandlerProgram};
use super::retrying_client::RetryingClient;
use super::shutdown::{ShutdownLevel, StopSignals, log_tasks_in_flight};
use crate::cli::connection::client::TaskService;
use crate::clock;
use crate::proto::v1alpha1::{GetNextTaskRequest, Task};

/// How long a claim waits at the server before it is sent again.
pub const CLAIM_WAIT: Duration = Duration::from_secs(20);
/// The delay after an empty claim, in case the server responded without waiting.
const EMPTY_CLAIM_DELAY: Duration = Duration::from_millis(100);
/// How long a stopping worker waits for the response to its last claim. A task in that response is released; otherwise
/// it could not be claimed until its lease expired.
const FINAL_CLAIM_TIMEOUT: Duration = Duration::from_millis(250);

/// Processes tasks concurrently until a signal stops it.
pub struct Worker {
    pub(super) server: RetryingClient,
    pub(super) claim: GetNextTaskRequest,
    pub(super) program: HandlerProgram,
    pub(super) lease: Duration,
    pub(super) grace: Duration,
    pub(super) time_limit: Option<Duration>,
    told: watch::Sender<ShutdownLevel>,
    /// The uuids of the tasks in progress.
    held: RefCell<BTreeSet<String>>,
    pub(super) completed: Cell<u64>,
    pub(super) failed: Cell<u64>,
}

impl Worker {
    pub fn new(
        server: RetryingClient,
        program: HandlerProgram,
        claim: GetNextTaskRequest,
        lease: Duration,
        grace: Duration,
        time_limit: Option<Duration>,
    ) -> Self {
        Self {
            server,
            claim,
            program,
            lease,
            grace,
            time_limit,
            told: watch::Sender::new(ShutdownLevel::Nothing),
            held: RefCell::default(),
            completed: Cell::default(),
            failed: Cell::default(),
        }
    }

    /// Returns the numbers of completed tasks and failed attempts.
    pub async fn run(&self, slots: u16, signals: StopSignals) -> Result<(u64, u64), CommandError> {
        let ended = tokio::select! {
            ended = join_all((0..slots).map(|_| self.run_slot())) => ended,
            never = self.handle_signals(signals) => match never {},
            never = self.program.started.reap_orphans() => match never {},
        };
        ended.into_iter().collect::<Result<(), CommandError>>()?;
        Ok((self.completed.get(), self.failed.get()))
    }

    /// Processes tasks one at a time.
    async fn run_slot(&self) -> Result<(), CommandError> {
        let worked = async {
            let mut next = self.next_task().await?;
            while let Some(task) = next {
                self.held.borrow_mut().insert(task.uuid.clone());
                let end = self
                    .run_attempt(&task)
                    .await
                    .inspect_err(|_| self.untrack(&task))?;
                next = self.report_and_claim_next(&task, end).await?;
            }
            Ok(())
        };
        let worked = worked.await;
        if worked.is_err() {
            // The other slots would fail in the same way.
            self.request_shutdown(ShutdownLevel::Stop);
        }
        worked
    }

    /// Reports a task's outcome, and returns the next task. After a success, the claim is sent concurrently with the
    /// completion, so that the server needs only one log entry for both.
    async fn report_and_claim_next(
        &self,
        task: &Task,
        end: HandlerOutcome,
    ) -> Result<Option<Task>, CommandError> {
        let is_done = matches!(end, HandlerOutcome::Done { .. });
        let told = async {
            self.report_outcome_or_give_up(task, end).await;
            self.untrack(task);
        };
        if !is_done {
            told.await;
            return self.next_task().await;
        }
        let next = async { (self.next_task().await, clock::monotonic()) };
        let ((), (next, since)) = join!(told, next);
        match next? {
            // The next task's lease keeps running while the response to the completion is pending.
            Some(next)
                if clock::monotonic().saturating_sub(since) > self.lease / 3
                    && !self.extend_lease(&next).await =>
            {
                self.next_task().await
            }
            next => Ok(next),
        }
    }

    fn untrack(&self, task: &Task) {
        self.held.borrow_mut().remove(&task.uuid);
    }

    /// Claims the next task. Returns `None` once shutdown has been requested.
    async fn next_task(&self) -> Result<Option<Task>, CommandError> {
        if *self.told.borrow() >= ShutdownLevel::Stop {
            return Ok(None);
        }
        let claim = self.claim();
        tokio::pin!(claim);
        tokio::select! {
            biased;
            task = &mut claim => return task.map(Some),
            () = self.wait_for_shutdown(ShutdownLevel::Stop) => {}
        }
        if let Ok(task) = timeout(FINAL_CLAIM_TIMEOUT, claim).await {
            self.release(&task?).await;
        }
        Ok(None)
    }

    async fn claim(&self) -> Result<Task, CommandError> {
        loop {
            let claimed = self
                .server
                .mutate(&self.claim, CLAIM_WAIT, TaskService::get_next_task)
                .await;
            let (answer, tries) = claimed.map_err(|status| self.server.fatal_error(&status))?;
            match answer.task {
                // A retried claim may return the response to its first attempt, whose lease may have expired since.
                Some(task) if tries == 1 || self.extend_lease(&task).await => return Ok(task),
                Some(_) => {}
                None => sleep(EMPTY_CLAIM_DELAY).await,
            }
        }
    }

    fn request_shutdown(&self, told: ShutdownLevel) {
        self.told.send_modify(|before| *before = told.max(*before));
    }

    pub async fn wait_for_shutdown(&self, told: ShutdownLevel) {
        // This can't fail, because the worker itself owns the sender.
        _ = self.told.subscribe().wait_for(|now| *now >= told).await;
    }

    /// Handles signals for as long as the worker runs.
    async fn handle_signals(&self, mut signals: StopSignals) -> std::convert::Infallible {
        loop {
            let level = signals.next().await;
            self.request_shutdown(level);
            if level == ShutdownLevel::Stop {
                log_tasks_in_flight(self.held.borrow().iter().map(String::as_str));
            }
        }
    }
}
