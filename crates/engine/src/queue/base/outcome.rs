//! Command outcomes. A rejection is also an outcome, and is identical on every node.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::proto::durable::{QueueSettings, Run};
use crate::store::rows::{Deadline, Name, StepValue, Task, answered, group_key};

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
    /// Submit: no task was created, because this task holds the unique key. Since cluster version 2.
    Held(TaskRow),
    /// The record of a canceled run, or `None` if the run doesn't exist. Since cluster version 3.
    Run(#[serde(with = "optional")] Option<Run>),
    /// The result of canceling a run, since cluster version 4.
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
}

impl Outcome {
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

fn describe_key_mismatch(key: &str, by: &str) -> String {
    match by {
        // Released clients match "is no key: " and the ending " without any".
        "" => format!("{key:?} is no key: this limit was created without any"),
        _ => format!(
            "{key:?} is not a valid key for a limit by {by:?}; specify one value for each metadata key, separated by `/`"
        ),
    }
}

/// The reason for a rejection that the API reports as an error. As in [`Outcome`], the order of the variants is part of
/// the storage format.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum Rejection {
    /// The given attempt is not the task's current one.
    #[error(
        "the lease is no longer valid: task {uuid} is at attempt {attempt}, held by worker {worker:?}"
    )]
    StaleAttempt {
        /// The task.
        uuid: Uuid,
        /// The task's current attempt.
        attempt: i64,
        /// The worker that claimed it last.
        worker: Name,
    },
    /// The uuid was already used by a different request.
    #[error("a task with uuid {uuid} already exists and was submitted by a different request")]
    UuidTaken {
        /// The uuid.
        uuid: Uuid,
    },
    /// The uuid and the unique key of a submit belong to different tasks.
    // Released clients match "is not the one with unique_key".
    #[error(
        "the task with uuid {uuid} is not the one with unique_key {unique_key:?}, which is held by task {holder}"
    )]
    KeyTaken {
        /// The uuid.
        uuid: Uuid,
        /// The key.
        unique_key: Name,
        /// The live task that holds the key.
        holder: Uuid,
    },
    /// The maximum number of schedules has been reached.
    #[error("the maximum of {limit} schedules has been reached")]
    TooManySchedules {
        /// The limit.
        limit: u64,
    },
    /// The queue has reached its `max_waiting` setting.
    // Released clients match "is full: max_waiting".
    #[error("queue {queue:?} is full: max_waiting is {max_waiting}")]
    QueueFull {
        /// The queue.
        queue: Name,
        /// Its limit.
        max_waiting: u64,
    },
    /// The maximum number of queues with settings has been reached.
    #[error("queue: the maximum of {limit} queues with settings has been reached")]
    TooManyQueues {
        /// The limit.
        limit: u64,
    },
    /// The idempotency key was already used for a different call or request.
    #[error("idempotency-key: already used for a different call or request")]
    KeyReused,
    /// A join depends on a task that doesn't exist.
    #[error("after: task {uuid} does not exist, or is no longer retained")]
    NoPart {
        /// The missing task.
        uuid: Uuid,
    },
    /// A task was submitted as a dependency of another task that is not, or no longer, blocked by dependencies.
    #[error(
        "before: task {uuid} is not blocked by dependencies; it may already be running or have finished"
    )]
    NotHeldBack {
        /// The other task.
        uuid: Uuid,
    },
    /// A task would block a join while itself depending on a task that doesn't block that join.
    #[error(
        "after: task {part} is not a dependency of task {join}, which `before` specifies, so the tasks could form a dependency cycle"
    )]
    WaitsElsewhere {
        /// The task that it depends on.
        part: Uuid,
        /// The join.
        join: Uuid,
    },
    /// A task has reached the maximum number of parts or joins.
    #[error("after, before: task {uuid} has reached the maximum of {limit} dependency links")]
    TooManyLinks {
        /// The task.
        uuid: Uuid,
        /// The limit.
        limit: u64,
    },
    /// A completion submits more tasks to one queue than its `max_waiting` setting ever allows.
    #[error(
        "further_tasks: {tasks} tasks can never fit in queue {queue:?}, whose max_waiting is {max_waiting}"
    )]
    NeverFits {
        /// The queue.
        queue: Name,
        /// How many of the tasks would wait in it.
        tasks: u64,
        /// Its limit.
        max_waiting: u64,
    },
    /// A task's cost exceeds the total amount of a limit.
    #[error(
        "costs: a cost of {cost} {unit} exceeds limit {limit:?}, whose amount{} is {amount}",
        format_key_suffix(key)
    )]
    NeverHas {
        /// The limit.
        limit: Name,
        /// The task's key in that limit, in the text form that clients use.
        key: Name,
        /// The limit's unit.
        unit: Name,
        /// The task's cost.
        cost: u64,
        /// The limit's amount for that key.
        amount: u64,
    },
    /// The maximum number of limits, overrides or weights has been reached.
    #[error("limit: the maximum of {limit} {what} has been reached")]
    TooManyLimits {
        /// The kind of item whose maximum was reached.
        what: Name,
        /// The maximum.
        limit: u64,
    },
    /// The limit already exists with a different value in an immutable field.
    #[error(
        "{field}: cannot be changed for the existing limit {name:?}; create a limit with a different name"
    )]
    OtherLimit {
        /// The limit.
        name: Name,
        /// The field that differs.
        field: Name,
    },
    /// The keys of a queue's limits, grouping and ordering are not prefixes of one another.
    // Released clients match " crosses ".
    #[error(
        "{field}: in queue {queue:?}, {one:?} crosses {other:?}; the shorter list of keys must be a prefix of the longer one"
    )]
    KeysCross {
        /// The field of the request.
        field: Name,
        /// The queue. An empty name stands for all queues that have no limits or settings.
        queue: Name,
        /// The shorter keys.
        one: Name,
        /// The longer keys.
        other: Name,
    },
    /// A key has more or fewer values than the limit requires.
    #[error("{field}: {}", describe_key_mismatch(key, by))]
    OtherKey {
        /// The field of the request.
        field: Name,
        /// The key, in the text form that clients use.
        key: Name,
        /// The limit's metadata keys.
        by: Name,
    },
    /// Fair scheduling was requested for a queue that has no groups.
    #[error(
        "fair: fair scheduling requires group_by, which queue {queue:?} does not have; set group_by"
    )]
    NoGroups {
        /// The queue.
        queue: Name,
    },
    /// The attempt is the task's latest, but no longer holds the lease.
    #[error(
        "the lease is no longer valid: attempt {attempt} of task {uuid} has ended or was suspended"
    )]
    LeaseEnded {
        /// The task.
        uuid: Uuid,
        /// The attempt.
        attempt: i64,
    },
    /// A task has reached the maximum number of named values and waits.
    #[error(
        "name: a task can have at most {limit} steps, signals and waits; continue in a next task"
    )]
    TooManySteps {
        /// The limit.
        limit: u32,
    },
    /// A task's values would exceed their total size limit.
    #[error("value: the steps of a task can have at most {} MiB in total", limit >> 20)]
    StepsTooLarge {
        /// The limit, in bytes.
        limit: u64,
    },
    /// A signal names a sleep or a child task.
    #[error("name: {name:?} is a sleep or a child task, and accepts no signal")]
    AcceptsNoSignal {
        /// The name.
        name: Name,
    },
    /// A child task conflicts with its parent.
    #[error("waits: the child task {name:?} {reason}")]
    InvalidChild {
        /// The name of its wait.
        name: Name,
        /// What is wrong with it.
        reason: Name,
    },
    /// The task's group has reached the queue's `max_waiting_per_group`.
    // Released clients match "is full: max_waiting".
    #[error("group {group:?} of queue {queue:?} is full: max_waiting_per_group is {max_waiting}")]
    GroupFull {
        /// The queue.
        queue: Name,
        /// The group.
        group: Name,
        /// The limit.
        max_waiting: u64,
    },
    /// A setting would have no effect without another one.
    #[error("{field}: has no effect without `{required}`")]
    Requires {
        /// The setting.
        field: Name,
        /// The missing setting.
        required: Name,
    },
    /// A task's inbox has no capacity for a message.
    #[error("the inbox of task {uuid} is full: it holds at most {messages} messages and {} MiB", bytes >> 20)]
    InboxFull {
        /// The task.
        uuid: Uuid,
        /// The maximum number of messages.
        messages: u32,
        /// Their maximum size.
        bytes: u64,
    },
    /// A name is not the kind of wait that a signal requires.
    #[error("name: {name:?} {reason}")]
    WrongWait {
        /// The name.
        name: Name,
        /// What it is instead.
        reason: Name,
    },
    /// The call would exceed the queue's `max_bytes`.
    // Released outbox relays give up on a row unless they find "is full: max_waiting".
    #[error(
        "queue {queue:?} is full: max_waiting is not exceeded, but max_bytes is {max_bytes}; the queue holds {used} bytes, and the call adds {needed}"
    )]
    QueueBytesFull {
        /// The queue.
        queue: Name,
        /// The bytes that the call adds.
        needed: u64,
        /// The bytes that count towards the limit.
        used: u64,
        /// The limit.
        max_bytes: u64,
    },
    /// The call would exceed `max_bytes` even in an empty queue.
    #[error(
        "the call adds {needed} bytes, which can never fit in queue {queue:?}, whose max_bytes is {max_bytes}"
    )]
    LargerThanQueue {
        /// The queue.
        queue: Name,
        /// The bytes that the call adds.
        needed: u64,
        /// The limit.
        max_bytes: u64,
    },
    /// An update or heartbeat that names neither an attempt nor a state would leave a task waiting in a working state.
    #[error(
        "task {uuid} is not held in the state {state:?}, and this call would make it wait there; a worker must drop the task, and should send attempt; to move it on purpose, send its current_state"
    )]
    LateCheckpoint {
        /// The task.
        uuid: Uuid,
        /// The working state.
        state: Name,
    },
    /// The live task is not in the queue or the state that the call requires.
    #[error(
        "task {uuid} is in the state {state:?} of queue {queue:?}, which the call's current_state or queue does not match"
    )]
    Mismatch {
        /// The task.
        uuid: Uuid,
        /// Its queue.
        queue: Name,
        /// Its state.
        state: Name,
    },
    /// A command that this version can't decode, because it is newer or corrupt. This variant is never encoded, so it
    /// must remain the last one: bincode numbers only the variants that are encoded.
    #[serde(skip)]
    #[error("malformed command: {reason}")]
    Malformed {
        /// What is wrong with it.
        #[serde(skip)]
        reason: &'static str,
    },
    /// A write would bring a record to its `unless_total`.
    #[error("record {key:?} would reach its unless_total; nothing was done")]
    RecordTotal {
        /// The record's key.
        key: Name,
    },
}

impl Rejection {
    pub(crate) fn lease_ended(task: &Task) -> Self {
        Self::LeaseEnded {
            uuid: task.uuid,
            attempt: task.attempt,
        }
    }
}

/// Formats the key that an amount applies to. A limit without keys has only one amount, and gets no suffix.
fn format_key_suffix(key: &str) -> String {
    match key {
        "" => String::new(),
        key => format!(" for {:?}", group_key::for_display(key)),
    }
}
