//! The logs that a worker holds: those of running handlers, and those with unsent pages.

use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;
use tokio::time::Instant;

use super::pages::Pages;
use crate::proto::TaskLogWrite;
use crate::{Error, Task};

const ENV_VAR: &str = "CORNDOGS_TASK_LOGS";
const MAX_UNSENT_BYTES: usize = 8 << 20;
/// Bounds the closed logs that consist only of a gap.
const MAX_LOGS: usize = 20_000;
/// The number of new logs after which the backlog is trimmed, because the sender may be waiting for a response.
const TRIM_INTERVAL: usize = 32;

/// The attempts whose logs a worker stores; see [`crate::Worker::task_logs`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum TaskLogs {
    /// No attempts.
    #[default]
    Off,
    /// Running attempts, and all that end without completing their task.
    Failed,
    /// All attempts.
    All,
}

impl TaskLogs {
    pub(crate) fn from_env() -> Result<Self, Error> {
        let value = std::env::var_os(ENV_VAR).unwrap_or_default();
        match value.to_ascii_lowercase().to_str() {
            Some("" | "off") => Ok(Self::Off),
            Some("failed") => Ok(Self::Failed),
            Some("all") => Ok(Self::All),
            _ => Err(Error::Options(format!(
                "{ENV_VAR} must be off, failed or all: {value:?}"
            ))),
        }
    }
}

#[derive(Debug, Default)]
pub struct Log {
    /// A write without text, which names the attempt.
    id: TaskLogWrite,
    pub pages: Pages,
    /// `None` while the attempt runs.
    pub has_completed: Option<bool>,
    /// When a call last included it. The server may have it even if that call failed.
    pub sent_at: Option<Instant>,
    pub stored_at: Option<Instant>,
    /// Set when a call that includes it is rejected, until the server stores one of its writes.
    pub is_rejected: bool,
    is_deleted: bool,
}

impl Log {
    fn has_writes(&self) -> bool {
        match self.id.discard {
            true => self.sent_at.is_some() && !self.is_deleted,
            false => self.pages.has_unsent(),
        }
    }

    pub fn writes(&self) -> Vec<TaskLogWrite> {
        match self.id.discard {
            true => Vec::from_iter(self.has_writes().then(|| self.id.clone())),
            false => self.pages.writes(&self.id),
        }
    }

    pub fn acknowledge(&mut self, write: &TaskLogWrite) {
        self.is_deleted |= write.discard;
        self.pages.acknowledge(write);
    }
}

/// The log stays open for as long as its lease or its handler has a reference.
#[derive(Clone, Default)]
pub struct SharedLog(Arc<Mutex<Log>>);

/// Omits the text, so that a handler that logs its job doesn't log its own log.
impl fmt::Debug for SharedLog {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_struct("SharedLog").finish_non_exhaustive()
    }
}

impl SharedLog {
    pub fn lock(&self) -> MutexGuard<'_, Log> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Default)]
pub struct Attempts {
    pub mode: TaskLogs,
    pub has_failure: Notify,
    opened: AtomicUsize,
    /// Oldest first.
    held: Mutex<Vec<SharedLog>>,
}

impl Attempts {
    pub fn new(mode: TaskLogs) -> Self {
        Self {
            mode,
            ..Self::default()
        }
    }

    pub fn held(&self) -> MutexGuard<'_, Vec<SharedLog>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn open(&self, task: &Task) -> Option<SharedLog> {
        if self.mode == TaskLogs::Off {
            return None;
        }
        let opened = self.opened.fetch_add(1, Ordering::Relaxed);
        if opened.is_multiple_of(TRIM_INTERVAL) {
            self.trim();
        }
        let log = SharedLog::default();
        log.lock().id = TaskLogWrite {
            uuid: task.uuid.to_string(),
            attempt: task.attempt,
            ..TaskLogWrite::default()
        };
        self.held().push(log.clone());
        Some(log)
    }

    /// Call it once the server has accepted the outcome, because a rejected completion keeps its log.
    pub fn end(&self, log: &SharedLog, has_completed: bool) {
        let mut log = log.lock();
        log.has_completed = Some(has_completed);
        if !has_completed {
            self.has_failure.notify_one();
        } else if self.mode == TaskLogs::Failed {
            (log.id.discard, log.pages) = (true, Pages::default());
        }
    }

    /// Forgets closed logs that have been sent, and drops unsent text above the limit.
    pub fn trim(&self) {
        let mut held = self.held();
        let is_open = |log: &SharedLog| Arc::strong_count(&log.0) > 1;
        held.retain(|log| is_open(log) || log.lock().has_writes());
        let mut surplus = 0..held.len().saturating_sub(MAX_LOGS);
        held.retain(|log| is_open(log) || surplus.next().is_none());

        let mut unsent: usize = held.iter().map(|log| log.lock().pages.unsent_bytes()).sum();
        let has_completed = |log: &&SharedLog| log.lock().has_completed == Some(true);
        for log in held.iter().filter(has_completed).chain(held.iter()) {
            if unsent <= MAX_UNSENT_BYTES {
                break;
            }
            let pages = &mut log.lock().pages;
            if let bytes @ 1.. = pages.unsent_bytes() {
                // A running handler may have logged more since the sum.
                unsent = unsent.saturating_sub(bytes);
                pages.drop_text();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log_with_pages(attempts: &Attempts, pages: usize) -> SharedLog {
        let log = SharedLog::default();
        (0..pages).for_each(|_| log.lock().pages.push(&"x".repeat(4096)));
        attempts.held().push(log.clone());
        log
    }

    #[test]
    fn attempt_that_completes_before_its_first_send_costs_no_call() {
        let attempts = Attempts::new(TaskLogs::Failed);
        attempts.end(&log_with_pages(&attempts, 1), true);
        attempts.trim();
        assert!(attempts.held().is_empty());
    }

    #[test]
    fn backlog_drops_completed_attempts_and_then_the_oldest() {
        let attempts = Attempts::new(TaskLogs::All);
        // 128 full logs fit.
        for number in 0..131 {
            attempts.end(&log_with_pages(&attempts, 16), number == 70);
        }
        attempts.trim();
        let held = attempts.held();
        let dropped = (0..131).filter(|number| held[*number].lock().pages.unsent_bytes() == 0);
        assert_eq!(Vec::from_iter(dropped), [0, 1, 70]);
        assert_eq!(held[70].lock().writes()[0].offset, 65_536);
    }
}
