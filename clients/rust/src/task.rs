//! A task as the server returned it.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use serde::de::DeserializeOwned;
use uuid::Uuid;

use crate::convert::{from_ns, optional_from_ns, optional_from_s, truncate_utf8};
use crate::{Error, RetryBackoff, proto};

/// A snapshot of a task at the time of the server's response.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Task {
    /// The task's uuid, which never changes.
    pub uuid: Uuid,
    /// Its queue.
    pub queue: String,
    /// Its state.
    pub state: String,
    /// The state in which it waits for its workers, or from which it was last claimed if it is running, dead or
    /// finished.
    pub stage: String,
    /// The state that the next claim or timeout puts it in.
    pub auto_target_state: String,
    /// Its payload; empty once the task is archived, unless its queue keeps payloads.
    pub payload: Bytes,
    /// Whether `payload` is empty only because the response was too large. Look the task up to read it.
    pub payload_omitted: bool,
    /// Tasks with a higher priority are claimed first.
    pub priority: i64,
    /// When it was submitted.
    pub submit_time: SystemTime,
    /// When it was last changed.
    pub update_time: SystemTime,
    /// The duration of the current timeout. For a claimed task, this is the duration of its lease.
    pub timeout: Option<Duration>,
    /// When the timeout expires, according to the server's clock.
    pub expires_at: Option<SystemTime>,
    /// It can't be claimed before this time.
    pub not_before: Option<SystemTime>,
    /// The number of times the task has been claimed. It serves as the fencing token of the lease.
    pub attempt: i64,
    /// The worker that claimed it last.
    pub worker: String,
    /// The key-value pairs that the submitter added.
    pub metadata: BTreeMap<String, String>,
    /// A queue has at most one live task with this key; empty if there is no key.
    pub unique_key: String,
    /// The lease duration for claims that don't specify one.
    pub claim_timeout: Option<Duration>,
    /// How many attempts may fail or time out before the task is dead; 0 means unlimited.
    pub max_attempts: i64,
    /// The number of attempts that count towards `max_attempts`.
    pub failed_attempts: i64,
    /// The number of values that durable steps have stored.
    pub step_count: i64,
    /// Whether the task was canceled, and is still live so that its handler can compensate.
    pub is_canceling: bool,
    /// The delay after a failed or timed-out attempt; `None` means no delay.
    pub retry_backoff: Option<RetryBackoff>,
    /// The error message of the last attempt that a worker reported as failed; empty if there is none.
    pub last_error: String,
    /// Whether the task's result is stored, so that clients can retrieve it.
    pub keep_result: bool,
    /// The task finishes in the state `expired` unless a worker has started it by this time.
    pub start_by: Option<SystemTime>,
    /// The progress that the worker reported in the current or most recent attempt; `None` if none was reported.
    pub progress: Option<Progress>,
    /// The run that it belongs to; empty if it has none.
    pub run: String,
    /// In the response to a single submit: true if no task was created because this task already has the unique key.
    pub existing: bool,
    /// The maximum cost of one attempt, in the units that limits count.
    pub costs: BTreeMap<String, i64>,
    /// The actual cost of the most recent attempt, if its worker reported one.
    pub used: BTreeMap<String, i64>,
    pub(crate) origin: Origin,
}

/// The call that returned a snapshot. Comparisons of tasks ignore it.
#[derive(Debug, Clone, Eq)]
pub enum Origin {
    Submit,
    /// A submit that has returned the task of another function.
    Collision {
        why: String,
    },
    Lookup {
        status: String,
    },
    Other,
}

impl PartialEq for Origin {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// The maximum length of a progress text that the server accepts.
const MAX_TEXT_BYTES: usize = 255;

/// A worker's progress on a task.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Progress {
    /// The amount of work done.
    pub done: u64,
    /// The total amount of work; 0 if unknown.
    pub total: u64,
    /// A human-readable description.
    pub text: String,
}

/// The progress of a run (workflow), which is a group of related tasks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Run {
    /// Whether no task remains to be processed.
    pub is_over: bool,
    /// Whether the run is canceled. Tasks that are submitted to it later are canceled too.
    pub is_canceled: bool,
    /// How many tasks have been submitted since the run started.
    pub submitted: i64,
    /// How many of them were completed.
    pub completed: i64,
    /// How many were canceled.
    pub canceled: i64,
    /// How many expired because no worker started them in time.
    pub expired: i64,
    /// Its live tasks by queue and state.
    pub live: BTreeMap<(String, String), i64>,
}

impl From<proto::GetRunResponse> for Run {
    fn from(run: proto::GetRunResponse) -> Self {
        let live = run.lines.into_iter();
        Self {
            is_over: run.is_over,
            is_canceled: run.is_canceled,
            submitted: run.submitted,
            completed: run.completed,
            canceled: run.canceled,
            expired: run.expired,
            live: live
                .map(|line| ((line.queue, line.state), line.live))
                .collect(),
        }
    }
}

/// A task that another one waits for, or has waited for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Part {
    /// Its uuid.
    pub uuid: String,
    /// Its state; empty if the task no longer exists.
    pub state: String,
    /// Whether it has finished or is dead.
    pub is_over: bool,
    /// Why it failed, or why its result is missing.
    pub error: String,
    result: Option<Bytes>,
}

impl Part {
    /// Returns its result, or `None` if its handler returned none.
    ///
    /// # Errors
    /// [`Error::TaskFailed`] if the part has not completed; [`Error::ResultMissing`] if its result was too large, was
    /// not kept or has expired.
    pub fn result(&self) -> Result<Option<Bytes>, Error> {
        let message = match self.error.as_str() {
            "" => format!("part {}", self.uuid),
            error => format!("part {}: {error}", self.uuid),
        };
        let state = match self.state.as_str() {
            "completed" if self.error.is_empty() => return Ok(self.result.clone()),
            "completed" => return Err(Error::ResultMissing(message)),
            "" => "gone".to_owned(),
            state => state.to_owned(),
        };
        Err(Error::TaskFailed { state, message })
    }
}

impl From<proto::Part> for Part {
    fn from(part: proto::Part) -> Self {
        Self {
            // If the task eventually succeeded, the error of an earlier attempt is not part of its outcome.
            error: match part.state.as_str() {
                "completed" => part.result_missing,
                _ => part.last_error,
            },
            uuid: part.uuid,
            state: part.state,
            is_over: part.is_over,
            result: part.result,
        }
    }
}

impl From<proto::Progress> for Progress {
    fn from(said: proto::Progress) -> Self {
        Self {
            done: said.done.max(0).unsigned_abs(),
            total: said.total.max(0).unsigned_abs(),
            text: said.text,
        }
    }
}

impl From<Progress> for proto::Progress {
    fn from(said: Progress) -> Self {
        let number = |number| i64::try_from(number).unwrap_or(i64::MAX);
        let text = said.text.replace(char::is_control, " ");
        Self {
            done: number(said.done),
            total: number(said.total),
            text: truncate_utf8(text, MAX_TEXT_BYTES),
        }
    }
}

impl Task {
    /// One of `scheduled`, `blocked`, `waiting`, `running`, `retrying`, `suspended`, `dead`, `completed`, `canceled` and
    /// `expired`. `None` unless the task was looked up or listed.
    #[must_use]
    pub fn status(&self) -> Option<&str> {
        match &self.origin {
            Origin::Lookup { status } if !status.is_empty() => Some(status),
            _ => None,
        }
    }

    pub(crate) fn with_status(task: proto::Task, status: String) -> Result<Self, Error> {
        let origin = Origin::Lookup { status };
        Self::try_from(task).map(|task| Self { origin, ..task })
    }

    /// Deserializes the payload from JSON.
    ///
    /// # Errors
    /// [`Error::Payload`] if it is not JSON of that type.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        Ok(serde_json::from_slice(&self.payload)?)
    }
}

impl TryFrom<proto::Task> for Task {
    type Error = Error;

    fn try_from(task: proto::Task) -> Result<Self, Error> {
        let uuid = Uuid::try_parse(&task.uuid);
        let not_one = |_| Error::Protocol(format!("{:?} is not a valid uuid", task.uuid));
        Ok(Self {
            uuid: uuid.map_err(not_one)?,
            queue: task.queue,
            state: task.current_state,
            stage: task.stage,
            auto_target_state: task.auto_target_state,
            payload: task.payload,
            priority: task.priority,
            submit_time: from_ns(task.submit_time),
            update_time: from_ns(task.update_time),
            timeout: optional_from_s(task.timeout),
            expires_at: optional_from_ns(task.expires_at),
            not_before: optional_from_ns(task.not_before),
            attempt: task.attempt,
            worker: task.worker,
            metadata: task.metadata,
            unique_key: task.unique_key,
            claim_timeout: optional_from_s(task.claim_timeout),
            max_attempts: task.max_attempts,
            failed_attempts: task.failed_attempts,
            step_count: task.step_count,
            payload_omitted: task.payload_omitted,
            is_canceling: task.is_canceling,
            retry_backoff: task.retry_backoff.map(RetryBackoff::from),
            last_error: task.last_error,
            keep_result: task.keep_result,
            start_by: optional_from_ns(task.start_by),
            progress: task.progress.map(Progress::from),
            run: task.run,
            existing: false,
            costs: task.costs,
            used: task.used,
            origin: Origin::Other,
        })
    }
}
