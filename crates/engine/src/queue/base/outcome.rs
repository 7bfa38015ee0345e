//! Command outcomes. A rejection is also an outcome, and is identical on every node.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::rejection::Rejection;
use crate::proto::durable::{QueueSettings, Run};
use crate::store::rows::{Deadline, Name, StepValue, Task, answered};

/// A live or archived task in a response. Archived tasks never time out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskRow {
    /// A task that can still be claimed, updated and ended.
    Live(#[serde(with = "answered")] Arc<Task>),
    /// A task that has ended.
    Archived(#[serde(with = "answered")] Arc<Task>),
}

impl TaskRow {
    /// Whether the task is in the archive.
    pub fn is_archived(&self) -> bool {
        matches!(self, Self::Archived(_))
    }

    /// Whether the task is archived or dead.
    pub fn is_finished(&self) -> bool {
        match self {
            Self::Live(task) => task.is_dead(),
            Self::Archived(_) => true,
        }
    }
}

impl Deref for TaskRow {
    type Target = Task;

    fn deref(&self) -> &Task {
        match self {
            Self::Live(task) | Self::Archived(task) => task,
        }
    }
}

/// The result of a completion.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Completion {
    /// The archived task, or `None` if nothing was changed.
    pub task: Option<TaskRow>,
    /// The task that was submitted in the same step.
    pub next_task: Option<TaskRow>,
}

/// The progress of a bulk operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BulkProgress {
    /// The last task that was scanned.
    pub uuid: Uuid,
    /// Only tasks with a smaller sequence number are included.
    pub before_seq: u64,
}

/// The outcome of one command. Idempotency records encode the variant by its position, so new variants must be added at
/// the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// Submit, claim, update, extend, fail and cancel: the task's current row, or `None` if no task matched. Take over:
    /// always `None`.
    Task(Option<TaskRow>),
    /// Complete: the completed task, if one matched, and the task that was submitted with it.
    Completed {
        /// The archived task.
        task: Option<TaskRow>,
        /// The task that was submitted in the same step.
        next_task: Option<TaskRow>,
    },
    /// Submit tasks: the tasks' current rows, in request order. Claim tasks: the claimed tasks.
    Tasks(Vec<TaskRow>),
    /// Complete tasks: the result or rejection of each completion, in request order.
    Completions(Vec<Result<Completion, Rejection>>),
    /// Put schedule: its new document. Delete schedule: the deleted document, if there was one.
    Schedule(Option<Bytes>),
    /// One step of timing out tasks.
    TimedOut {
        /// The number of tasks timed out by this step and the previous ones.
        tasks: u64,
        /// Where the next step starts, or `None` if no due task remains.
        resume: Option<Deadline>,
    },
    /// One step of deleting archived or dead tasks, or of failing overdue attempts.
    Purged {
        /// How many tasks it deleted or failed.
        tasks: u64,
        /// How many tasks it kept, because they are parts of live joins or are not due.
        kept: u64,
        /// Whether more tasks must be deleted.
        more: bool,
    },
    /// One step of making delayed tasks claimable.
    Ripened {
        /// How many tasks it made claimable.
        tasks: u64,
        /// Whether more are due.
        more: bool,
    },
    /// One step of deleting expired idempotency records and other expiring rows.
    Forgotten {
        /// How many rows it deleted.
        answers: u64,
        /// Whether more have expired.
        more: bool,
    },
    /// One step of a bulk operation.
    Bulk {
        /// The number of tasks matched by this step and the previous ones.
        matched: u64,
        /// How many of them were changed.
        changed: u64,
        /// Where the next step starts, or `None` if all tasks were scanned.
        after: Option<BulkProgress>,
        /// Whether this was the last step: all tasks were scanned, or the requested number of tasks was changed.
        is_done: bool,
    },
    /// One step of moving a queue's tasks to other groups.
    Regrouped {
        /// How many tasks it moved.
        tasks: u64,
        /// Whether tasks remain to be scanned.
        more: bool,
    },
    /// The queue's new settings.
    Queue(#[serde(with = "message")] Box<QueueSettings>),
    /// The command was rejected and changed nothing.
    Refused(Rejection),
    /// The cluster version after the command.
    Version(u32),
    /// Submit: no task was created, because this task holds the unique key.
    Held(TaskRow),
    /// The record of a canceled run, or `None` if the run doesn't exist. Only cluster version 3 returns it.
    Run(#[serde(with = "optional")] Option<Run>),
    /// The result of canceling a run.
    CanceledRun {
        /// Whether the run has, or had, tasks in the command's queues.
        is_known: bool,
        /// Whether the run has live tasks in other queues.
        others_left: bool,
    },
    /// Set limit, pause limit.
    Limit {
        /// Whether a limit with that name exists, or existed until this command removed it.
        is_known: bool,
    },
    /// One step of trimming the archive to its size limit.
    Trimmed {
        /// How many tasks it deleted.
        deleted: u64,
        /// How many tasks it kept because they are still needed.
        kept: u64,
        /// Whether more tasks were archived before the given time.
        more: bool,
    },
    /// Begin step, save step and signal.
    Step {
        /// The name's value, or `None` if no live task matched.
        step: Option<Box<StepValue>>,
        /// Whether it is the command's value.
        is_accepted: bool,
    },
    /// Suspend, if a task matched.
    Suspension {
        /// The task, without its payload. It is still in flight if it has the values that it needs.
        task: TaskRow,
        /// The values that exist among the names.
        steps: Vec<StepValue>,
    },
    /// Write records: for each write, the record's total, or `None` if it changed nothing.
    Records(Vec<Option<i64>>),
    /// Send message, if a task matched.
    Sent {
        /// The task whose inbox has the message.
        uuid: Uuid,
        /// Its queue.
        queue: Name,
        /// Its unique key.
        unique_key: Name,
        /// The message's id.
        id: Uuid,
        /// Whether the command submitted the task.
        is_submitted: bool,
    },
    /// Like [`Outcome::Bulk`], whose encoding is fixed, if some tasks could not be moved or rescheduled.
    BulkWithSkips {
        /// The number of tasks matched by this step and the previous ones.
        matched: u64,
        /// How many of them were changed.
        changed: u64,
        /// Where the next step starts.
        after: Option<BulkProgress>,
        /// Whether this was the last step.
        is_done: bool,
        /// How many of them were skipped, by `SkipReason`.
        skipped: BTreeMap<i32, u64>,
    },
    /// One step of erasing errors.
    Erased {
        /// How many tasks had errors.
        tasks: u64,
    },
}

impl Outcome {
    /// Replaces the live tasks in the outcome of a submit, claim, update, failure or completion.
    pub(crate) fn map_live_tasks<E>(
        self,
        replace: impl Fn(Arc<Task>) -> Result<TaskRow, E>,
    ) -> Result<Self, E> {
        let map = |row: TaskRow| match row {
            TaskRow::Live(task) => replace(task),
            archived @ TaskRow::Archived(_) => Ok(archived),
        };
        Ok(match self {
            Self::Task(Some(row)) => Self::Task(Some(map(row)?)),
            Self::Tasks(rows) => Self::Tasks(rows.into_iter().map(map).collect::<Result<_, E>>()?),
            Self::Completed { task, next_task } => Self::Completed {
                task,
                next_task: next_task.map(map).transpose()?,
            },
            outcome => outcome,
        })
    }

    /// The tasks in the outcome of a claim.
    pub fn claimed_tasks(&self) -> &[TaskRow] {
        match self {
            Self::Task(task) => task.as_slice(),
            Self::Tasks(tasks) => tasks,
            _ => &[],
        }
    }

    /// Adds the skipped tasks to the outcome of a bulk operation.
    #[must_use]
    pub fn with_skipped(self, skipped: BTreeMap<i32, u64>) -> Self {
        match self {
            Self::Bulk {
                matched,
                changed,
                after,
                is_done,
            } if !skipped.is_empty() => Self::BulkWithSkips {
                matched,
                changed,
                after,
                is_done,
                skipped,
            },
            other => other,
        }
    }

    /// The inverse of [`Outcome::with_skipped`].
    pub fn split_skipped(self) -> (Self, BTreeMap<i32, u64>) {
        match self {
            Self::BulkWithSkips {
                matched,
                changed,
                after,
                is_done,
                skipped,
            } => (
                Self::Bulk {
                    matched,
                    changed,
                    after,
                    is_done,
                },
                skipped,
            ),
            other => (other, BTreeMap::new()),
        }
    }

    /// Whether a claim found no task, in which case a waiting claim continues to wait.
    pub fn is_empty(&self) -> bool {
        match self {
            Self::Task(task) => task.is_none(),
            Self::Tasks(tasks) => tasks.is_empty(),
            _ => false,
        }
    }

    /// Whether the outcome is stored for retries with the same idempotency key.
    ///
    /// Not stored are intermediate steps, rejections of the request itself, and rejections because a limit was reached,
    /// since capacity may be available later. A response with one result per item is stored even if an item hit a
    /// limit, because other items were applied.
    pub fn needs_idempotency_record(&self) -> bool {
        match self {
            Self::TimedOut { resume, .. } => resume.is_none(),
            Self::Bulk { is_done, .. } | Self::BulkWithSkips { is_done, .. } => *is_done,
            Self::Purged { .. }
            | Self::Erased { .. }
            | Self::Trimmed { .. }
            | Self::Ripened { .. }
            | Self::Forgotten { .. }
            | Self::Regrouped { .. }
            | Self::Version(_)
            | Self::Refused(
                Rejection::QueueFull { .. }
                | Rejection::GroupFull { .. }
                | Rejection::QueueBytesFull { .. }
                | Rejection::LargerThanQueue { .. }
                | Rejection::RecordTotal { .. }
                | Rejection::InboxFull { .. }
                | Rejection::NeverFits { .. }
                | Rejection::TooManyQueues { .. }
                | Rejection::TooManySchedules { .. }
                | Rejection::TooManyLimits { .. }
                | Rejection::NeverHas { .. }
                | Rejection::KeyReused
                | Rejection::Malformed { .. },
            ) => false,
            _ => true,
        }
    }
}

/// Encodes a protobuf message in an outcome.
mod message {
    use bytes::Bytes;
    use prost::Message;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub fn serialize<M: Message, S: Serializer>(message: &M, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(&message.encode_to_vec())
    }

    pub fn deserialize<'de, M: Message + Default, D: Deserializer<'de>>(
        from: D,
    ) -> Result<M, D::Error> {
        M::decode(Bytes::deserialize(from)?).map_err(D::Error::custom)
    }
}

/// Encodes an optional protobuf message in an outcome.
mod optional {
    use bytes::Bytes;
    use prost::Message;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub fn serialize<M: Message, S: Serializer>(
        message: &Option<M>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        let message = message.as_ref();
        let message = message.map(|message| Bytes::from(message.encode_to_vec()));
        message.serialize(to)
    }

    pub fn deserialize<'de, M: Message + Default, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Option<M>, D::Error> {
        let message = Option::<Bytes>::deserialize(from)?;
        message.map(M::decode).transpose().map_err(D::Error::custom)
    }
}
