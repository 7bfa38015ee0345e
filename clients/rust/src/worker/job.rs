//! The input and the outcome of a handler.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::steps::{Journal, StepOptions};
use crate::task_logs::SharedLog;
use crate::{Completion, Error, Failure, Progress, Submit, Task, Update, Uuid};

/// The cost of the work on a task so far, by unit.
#[derive(Debug, Clone, Default)]
pub struct Usage(Arc<Mutex<BTreeMap<String, i64>>>);

impl Usage {
    fn add(&self, unit: String, amount: u32) {
        let mut used = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let sum = used.entry(unit).or_default();
        *sum = sum.saturating_add(amount.into()).min(MAX_UNITS);
    }

    fn set(&self, unit: String, total: u64) {
        let mut used = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        used.insert(unit, total.min(MAX_UNITS.unsigned_abs()).cast_signed());
    }

    pub fn totals(&self) -> BTreeMap<String, i64> {
        let used = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        used.clone()
    }
}

/// The maximum cost that the server accepts.
const MAX_UNITS: i64 = 1 << 40;

/// A claimed task, as it is passed to a handler.
#[derive(Debug, Clone)]
pub struct Job {
    pub(super) task: Arc<Task>,
    pub(super) progress: Arc<watch::Sender<Option<Progress>>>,
    pub(super) used: Usage,
    pub(super) options: StepOptions,
    /// The task's, unless the worker's replace them.
    pub(super) max_attempts: i64,
    pub(super) log: Option<SharedLog>,
    pub(super) exceeded_limit: Arc<OnceLock<Duration>>,
    pub(crate) journal: Arc<Journal>,
}

impl Job {
    pub(crate) fn new(journal: Journal) -> Self {
        Self {
            task: journal.task.clone(),
            progress: Arc::default(),
            used: Usage::default(),
            options: StepOptions::default(),
            max_attempts: journal.task.max_attempts,
            log: None,
            exceeded_limit: Arc::default(),
            journal: Arc::new(journal),
        }
    }

    /// Whether a failure now would make the task dead. Unlike [`Task::attempt`], this counts only failures.
    #[must_use]
    pub fn is_last_attempt(&self) -> bool {
        (1..=self.failures() + 1).contains(&self.max_attempts)
            || self.journal.replays_last_attempt()
    }

    /// The server's count of failures, which a saved step resets.
    fn failures(&self) -> i64 {
        match self.journal.has_progress() {
            true => 0,
            false => self.task.failed_attempts,
        }
    }

    /// The task as it was claimed.
    #[must_use]
    pub fn task(&self) -> &Task {
        &self.task
    }

    /// Reports progress, which is visible to clients that inspect the task. It may be called often: only the latest
    /// value is sent, at most once per second.
    pub fn report(&self, progress: Progress) {
        self.progress.send_replace(Some(progress));
    }

    /// Reports an actual cost in a unit that limits count, such as `tokens`. Calls are cumulative, so you can make one
    /// for each response of a model, for example.
    ///
    /// When the attempt ends, even by failing, limits count this amount instead of [`Submit::cost`]. The cost declared
    /// at submission applies to units that are not reported, and to the entire attempt if the worker crashes.
    pub fn used(&self, unit: impl Into<String>, amount: u32) {
        self.used.add(unit.into(), amount);
    }

    /// Like [`Self::used`], but replaces the attempt's total for this unit.
    pub fn set_used(&self, unit: impl Into<String>, total: u64) {
        self.used.set(unit.into(), total);
    }

    /// Deserializes the payload from JSON.
    ///
    /// # Errors
    /// [`Error::Payload`] if it is not JSON of that type.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        self.task.json()
    }

    /// A token that is cancelled when the lease is lost, the time limit expires, or the grace period of a shutdown
    /// ends. If the handler has called this method, it may have stopped early, so its result is then discarded. So is
    /// the value of a running step, unless only other steps have called it.
    #[must_use]
    pub fn cancelled(&self) -> &CancellationToken {
        self.journal.watch();
        &self.journal.cancelled
    }

    /// The queue's time limit, if [`Self::cancelled`] was cancelled because the attempt has exceeded it.
    #[must_use]
    pub fn exceeded_time_limit(&self) -> Option<Duration> {
        self.exceeded_limit.get().copied()
    }

    /// A token that is cancelled when a graceful shutdown starts, at the beginning of the grace period.
    #[must_use]
    pub fn stopping(&self) -> &CancellationToken {
        &self.journal.stopping
    }
}

/// How a handler ends its task.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Outcome {
    /// Completes the task.
    Done,
    /// Completes the task with a result of at most 64 KiB (256 KiB for a child task), which other clients can wait for
    /// ([`crate::Client::result`]).
    Result(Bytes),
    /// Completes the task, and submits the next one in the same atomic step.
    ///
    /// While the next task's queue is full (`max_waiting`), the worker delays the completion and keeps the lease, so
    /// that the work is not repeated. If the worker has to shut down in the meantime, it releases the task. That does
    /// not count as a failed attempt, but the work is repeated.
    Next(Submit),
    /// Completes the task with any combination of a result, a next task and its usage.
    Complete(Completion),
    /// Completes the task, and submits many tasks in the same atomic step (fan-out), up to 1,000 tasks and 4 MiB in
    /// total. As with [`Outcome::Next`], the worker keeps the lease while one of their queues is full.
    Gather {
        /// The tasks to submit. Their results are stored if a join waits for them.
        parts: Vec<Submit>,
        /// A join, which becomes claimable once all parts have finished. Its worker can fetch their results with
        /// [`crate::Client::parts`].
        then: Option<Submit>,
    },
    /// Moves the task to another state, for the next stage of a pipeline. Like a completion, this ends the attempt as a
    /// success. Saved steps stay unless the update [clears](Update::clear_steps) them.
    ///
    /// A move to the task's own working state only saves the update: the task is delivered again when its lease expires.
    Move(Update),
    /// Returns the task to the state that it was claimed from. It can be claimed again after the given delay, or else
    /// after its own backoff, or else after [`super::Worker::retry_delay`]. If it has no attempts left, it moves to the
    /// state `dead`.
    Retry {
        /// The retry delay, rounded up to whole seconds, up to 365 days. Zero means immediately, or after one second if
        /// the task has its own backoff.
        after: Option<Duration>,
    },
    /// Releases the unfinished task without using an attempt, as a shutdown does. Any worker can claim it immediately.
    Release {
        /// Whether the work has begun. If not, the task's costs are not charged, and it can still expire.
        has_begun: bool,
    },
    /// This worker can't start the task, for example because it needs a function that only a newer version has. The
    /// task is released without using up an attempt, and the server offers it to other workers.
    NotTried {
        /// The reason, which becomes the task's `last_error`.
        why: String,
    },
    /// This worker can't decode the task's payload. Like [`Outcome::NotTried`], but the task becomes dead if no worker
    /// accepts it for about a day.
    InvalidArguments {
        /// The reason, which becomes the task's `last_error`.
        why: String,
    },
    /// Fails the attempt as the [`Failure`] specifies. To back off from a rate-limited service, see
    /// [`Failure::pause_limits`].
    Failed(Failure),
    /// The task has failed permanently. It moves to the state `dead` (the dead-letter queue) for an operator to
    /// inspect.
    Dead,
    #[doc(hidden)]
    For { task: Uuid, outcome: Box<Self> },
}

impl Outcome {
    /// Binds the outcome to its job, so that a batch handler can reorder its items and return outcomes in any order.
    #[must_use]
    pub fn for_job(self, job: &Job) -> Self {
        let (task, outcome) = (job.task.uuid, Box::new(self));
        Self::For { task, outcome }
    }
}
