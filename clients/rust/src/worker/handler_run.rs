//! The start and the end of a task's handler, as they are reported to the server.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::handler::Fault;
use crate::proto::{self, HandlerReport, HandlerState};

#[derive(Default)]
pub struct HandlerRun {
    /// Whether the server takes reports for this task.
    pub is_reported: bool,
    /// Whether the handler may start only after a confirmation.
    pub is_reserved: bool,
    pub began: OnceLock<Instant>,
    pub has_ended: CancellationToken,
    /// A suspended handler only unwinds, so the next attempt doesn't wait for it.
    pub is_suspending: AtomicBool,
    /// Whether an outcome was reported while the handler was running.
    pub has_outlived: AtomicBool,
    /// Cancelled when the attempt has ended. A lease that has expired only on this process's clock doesn't end it.
    pub attempt_ended: CancellationToken,
    pub has_timed_out: AtomicBool,
    /// The queue's time limit, once the server has failed the attempt for exceeding it.
    pub exceeded_limit: Arc<OnceLock<Duration>>,
    pub is_abandoned: AtomicBool,
    /// Whether the handler was still running at the end of the longest hold.
    pub has_outlived_hold: AtomicBool,
    /// The worker's maximum attempts, if the server applies them instead of the task's.
    pub applied_max_attempts: Option<i64>,
    ended: OnceLock<Instant>,
    max_attempts: i64,
}

impl HandlerRun {
    pub fn new(task: &proto::Task, max_attempts: i64) -> Self {
        // Before cluster version 11, no task is marked.
        let is_unset = task.max_attempts == 0 && task.retry_backoff.is_none();
        let applies = max_attempts > 0 && (task.has_default_attempts || is_unset);
        let is_single = applies && max_attempts == 1 && task.max_attempts != 1;
        Self {
            is_reported: task.reports_handler,
            is_reserved: task.is_reserved || is_single,
            applied_max_attempts: applies.then_some(max_attempts),
            max_attempts,
            ..Self::default()
        }
    }

    pub fn state(&self) -> HandlerState {
        match (self.began.get(), self.ended.get()) {
            (None, _) => HandlerState::Waiting,
            (_, None) => HandlerState::Running,
            _ => HandlerState::Ended,
        }
    }

    /// The failure of a handler that has exceeded its queue's time limit.
    pub fn overrun(&self) -> Option<Fault> {
        let limit = self.began.get().and(self.exceeded_limit.get())?;
        Some(Fault::queue_time_limit(*limit))
    }

    /// Whether a later attempt of the task has to wait for this one.
    pub fn blocks_retry(&self) -> bool {
        let is_set = |flag: &AtomicBool| flag.load(Ordering::Relaxed);
        // A result after the time limit is discarded, so it is not worth waiting for.
        let is_hung = is_set(&self.has_timed_out) && is_set(&self.is_abandoned);
        self.began.get().is_some()
            && !is_hung
            && !is_set(&self.is_suspending)
            && !is_set(&self.has_outlived_hold)
    }

    pub fn report(&self, state: HandlerState) -> Option<HandlerReport> {
        let ended = self.ended.get().copied().unwrap_or_else(Instant::now);
        self.is_reported.then(|| HandlerReport {
            state: state.into(),
            run_time_us: self
                .began
                .get()
                .map_or(0, |began| (ended - *began).as_micros().max(1) as i64),
            fallback_max_attempts: self.max_attempts,
            ..HandlerReport::default()
        })
    }

    /// The report for the operation that ends the attempt.
    pub fn final_report(&self) -> Option<HandlerReport> {
        if self.state() != HandlerState::Running {
            return self.report(HandlerState::Ended);
        }
        self.has_outlived.store(true, Ordering::Relaxed);
        self.report(HandlerState::Running)
    }
}

/// Records the end of a handler, even if it panics or is aborted.
pub struct EndOnDrop(pub Arc<HandlerRun>);

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        self.0.ended.get_or_init(Instant::now);
        self.0.has_ended.cancel();
    }
}
