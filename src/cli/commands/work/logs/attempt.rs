//! The logs that the worker holds: those of running attempts, and those with unsent pages.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use clap::ValueEnum;
use corndogs_console::CommandError;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::lines::timestamp;
use super::pages::Pages;
use crate::clock;
use crate::proto::v1alpha1::{Task, TaskLogWrite};

const ENV_VAR: &str = "CORNDOGS_TASK_LOGS";
const MAX_UNSENT_BYTES: usize = 8 << 20;
/// Bounds the closed logs that consist only of a gap.
const MAX_LOGS: usize = 20_000;

#[derive(Debug, Default, Clone, Copy, PartialEq, ValueEnum)]
pub enum LogMode {
    /// Store no logs.
    #[default]
    Off,
    /// Delete the log of an attempt that completes its task.
    Failed,
    /// Keep the log of every attempt.
    All,
}

impl LogMode {
    pub fn from_env() -> Result<Self, CommandError> {
        let value = std::env::var_os(ENV_VAR).filter(|value| !value.is_empty());
        let value = value.unwrap_or_else(|| "off".into());
        Self::from_str(&value.to_string_lossy(), true).map_err(|_| {
            CommandError::Usage(format!("{ENV_VAR} must be off, failed or all: {value:?}"))
        })
    }
}

#[derive(Default)]
pub struct Log {
    /// A write without text, which names the attempt.
    id: TaskLogWrite,
    pub pages: Pages,
    /// `None` while the attempt runs.
    pub has_succeeded: Option<bool>,
    /// When a call last included it. The server may have it even if that call failed.
    pub sent_at: Option<Duration>,
    pub stored_at: Option<Duration>,
    /// Set when a call that includes it is rejected, until the server stores one of its writes.
    pub is_rejected: bool,
    is_deleted: bool,
}

/// The log stays open for as long as its lease or one of its program's streams has a reference.
pub type SharedLog = Arc<Mutex<Log>>;

impl Log {
    /// Appends one of the worker's own short messages.
    pub fn note(&mut self, text: &str) {
        let stamp = timestamp(clock::wall_ns());
        self.pages.push(&format!("{stamp}corndogs: {text}\n"));
    }

    pub fn has_writes(&self) -> bool {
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

#[derive(Default)]
pub struct TaskLogs {
    pub mode: LogMode,
    pub has_failure: Notify,
    /// Oldest first.
    pub held: RefCell<Vec<SharedLog>>,
}

impl TaskLogs {
    pub fn new(mode: LogMode) -> Self {
        Self {
            mode,
            ..Self::default()
        }
    }

    pub fn open(&self, task: &Task) -> Option<SharedLog> {
        if self.mode == LogMode::Off {
            return None;
        }
        // The sender trims too, but it may be waiting for a response.
        if self.held.borrow().len().is_multiple_of(32) {
            self.trim();
        }
        let mut log = Log::default();
        (log.id.uuid, log.id.attempt) = (task.uuid.clone(), task.attempt);
        let log = Arc::new(Mutex::new(log));
        self.held.borrow_mut().push(log.clone());
        Some(log)
    }

    pub fn find(&self, task: &Task) -> Option<SharedLog> {
        let is_same = |id: &TaskLogWrite| id.uuid == task.uuid && id.attempt == task.attempt;
        let held = self.held.borrow();
        held.iter().rfind(|log| is_same(&log.lock().id)).cloned()
    }

    pub fn end(&self, log: &SharedLog, has_succeeded: bool) {
        log.lock().has_succeeded = Some(has_succeeded);
        if !has_succeeded {
            self.has_failure.notify_one();
        }
    }

    /// Call it once the server has accepted the completion, because a rejected one keeps its log.
    pub fn complete(&self, log: &SharedLog) {
        if self.mode == LogMode::Failed {
            let mut log = log.lock();
            (log.id.discard, log.pages) = (true, Pages::default());
        }
    }

    /// Forgets closed logs that have been sent, and drops unsent text above the limit.
    pub fn trim(&self) {
        let mut held = self.held.borrow_mut();
        let is_open = |log: &SharedLog| Arc::strong_count(log) > 1;
        held.retain(|log| is_open(log) || log.lock().has_writes());
        let mut surplus = 0..held.len().saturating_sub(MAX_LOGS);
        held.retain(|log| is_open(log) || surplus.next().is_none());

        let mut unsent: usize = held.iter().map(|log| log.lock().pages.unsent_bytes()).sum();
        let successful = held
            .iter()
            .filter(|log| log.lock().has_succeeded == Some(true));
        for log in successful.chain(held.iter()) {
            if unsent <= MAX_UNSENT_BYTES {
                break;
            }
            let pages = &mut log.lock().pages;
            if let bytes @ 1.. = pages.unsent_bytes() {
                unsent -= bytes;
                pages.drop_text();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn completed_attempt_is_discarded_only_if_it_was_sent() {
        let logs = TaskLogs::new(LogMode::Failed);
        for (sent_at, discards) in [(None, vec![]), (Some(clock::monotonic()), vec![true])] {
            let log = logs.open(&Task::default()).unwrap();
            log.lock().note("before");
            log.lock().sent_at = sent_at;
            logs.complete(&log);
            log.lock().note("after");
            let writes = log.lock().writes();
            assert_eq!(Vec::from_iter(writes.iter().map(|w| w.discard)), discards);
        }
    }

    #[test]
    fn full_buffer_keeps_a_running_attempt() {
        let logs = TaskLogs::new(LogMode::All);
        let running = logs.open(&Task::default()).unwrap();
        for _ in 0..MAX_LOGS {
            let closed = SharedLog::default();
            closed.lock().pages.drop_text();
            logs.held.borrow_mut().push(closed);
        }
        logs.trim();
        let held = logs.held.borrow();
        assert!(held.len() == MAX_LOGS && Arc::ptr_eq(&held[0], &running));
    }

    #[test]
    fn backlog_drops_successful_attempts_and_then_the_oldest() {
        let logs = TaskLogs::new(LogMode::All);
        // 128 full logs fit.
        for number in 0..131 {
            let log = logs.open(&Task::default()).unwrap();
            (0..16).for_each(|_| log.lock().pages.push(&"x".repeat(4096)));
            logs.end(&log, number == 70);
        }
        logs.trim();
        let held = logs.held.borrow();
        let dropped = (0..131).filter(|number| held[*number].lock().pages.unsent_bytes() == 0);
        assert_eq!(Vec::from_iter(dropped), [0, 1, 70]);
        assert_eq!(held[70].lock().writes()[0].offset, 65_536);
    }
}
