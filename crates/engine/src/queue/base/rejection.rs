//! The reasons for which the state machine rejects a command.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::store::rows::{Name, Task, group_key};

fn describe_key_mismatch(key: &str, by: &str) -> String {
    match by {
        // The clients of 0.7.0 match "is no key: " and the ending " without any".
        "" => format!("{key:?} is no key: this limit was created without any"),
        _ => format!(
            "{key:?} is not a valid key for a limit by {by:?}; specify one value for each metadata key, separated by `/`"
        ),
    }
}

/// The reason for a rejection that the API reports as an error. As in [`Outcome`](super::outcome::Outcome), the order of the variants is part of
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
    // The clients of 0.7.0 match "is not the one with unique_key".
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
    // The clients of 0.7.0 match "is full: max_waiting".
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
    // The clients of 0.7.0 match " crosses ".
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
    // The clients of 0.7.0 match "is full: max_waiting".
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
    // The outbox relays of 0.7.0 give up on a row unless they find "is full: max_waiting".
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
    /// The stages' `after_max_wait` would form a cycle.
    #[error(
        "after_max_wait: unclaimed tasks would return to the stage {stage:?} forever; end the chain at `dead` or at a stage without max_wait"
    )]
    WaitCycle {
        /// A stage in the cycle.
        stage: Name,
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
