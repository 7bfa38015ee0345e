//! Client requests and their responses.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::handler::Handler;
use super::limit::{AttemptReport, Limit, LimitUsage, Units};
use super::steps::{StepRequest, StepResponse};

/// The task that a request submits.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskSpec {
    /// Its queue.
    pub queue: String,
    /// Chosen by the client; if empty, the server chooses it.
    pub uuid: String,
    /// The name of its payload, unique in the whole run.
    pub payload: String,
    /// Tasks with a higher one are claimed first.
    pub priority: i64,
    /// The length of each lease, in seconds.
    pub lease_s: i64,
    /// Of all submits with this key, the newest counts; empty for none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub newest_key: String,
    /// Whether a failure delays it by the server's default backoff; otherwise, it is retried immediately.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_default_backoff: bool,
    /// Whether its result is kept.
    #[serde(default)]
    pub keeps_result: bool,
    /// The task ends by itself if nobody has started it within so many seconds; 0 is for ever.
    #[serde(default)]
    pub expires_s: i64,
    /// The tasks that must be over before it can be claimed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<String>,
    /// The tasks that can't be claimed before it is over.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub before: Vec<String>,
    /// Its run; empty for none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub run: String,
    /// Whom it is for, as limits and orders go by it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub metadata: BTreeMap<String, String>,
    /// The most that an attempt may cost, by unit.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub costs: Units,
}

/// `GetNextTask`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The queue.
    pub queue: String,
    /// The state of the tasks to claim.
    pub state: String,
    /// The worker.
    pub worker: String,
    /// How long to wait for a task.
    pub wait_ms: i64,
    /// Unless it is 0, the queue's weight against a second queue, which is always empty.
    #[serde(default)]
    pub weight: i64,
    /// Whether its stream uses handler reports and automatic prefetch.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reports_handlers: bool,
}

/// A holder's act on a task. It names queue, state and attempt as the claim returned them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerOperation {
    /// The task's queue.
    pub queue: String,
    /// The task.
    pub uuid: String,
    /// The attempt that holds the lease.
    pub attempt: i64,
    /// The state that the request names.
    pub state: String,
    /// What came of the task, with a completion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<String>,
    /// What the attempt did cost, and which limits it pauses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub report: Option<AttemptReport>,
    /// The state of the task's handler, if the worker reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handler: Option<Handler>,
    /// Makes the call a `FinishAttempt`, which submits this task and appends its payload's name to the queue's record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub effect: Option<Box<TaskSpec>>,
    /// The kind of act.
    #[serde(flatten)]
    pub deed: OperationKind,
}

impl WorkerOperation {
    /// Whether it also counts after its lease has expired, until a later attempt may have started.
    pub fn is_reported_completion(&self) -> bool {
        self.handler.is_some() && matches!(self.deed, OperationKind::Complete { .. })
    }
}

/// The kinds of acts.
#[expect(clippy::large_enum_variant, reason = "most operations are completions")]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "deed", rename_all = "snake_case")]
pub enum OperationKind {
    /// `UpdateTask`: moves the task to another state.
    Update {
        /// The new state.
        new_state: String,
        /// The new priority.
        priority: i64,
    },
    /// `CompleteTask`.
    Complete {
        /// The task that it submits in the same step.
        next: Option<TaskSpec>,
    },
    /// `CancelTask`.
    Cancel,
    /// `FailTask`: gives the task back.
    Fail,
    /// `ReleaseTask`: the same without a failure.
    Release,
    /// `ExtendTask`: the lease starts again.
    Extend,
}

/// When totals were read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RoundPhase {
    /// Before a round: these are the totals of earlier rounds.
    Begin,
    /// While tasks come and go.
    Meanwhile,
    /// After all tasks were completed.
    End,
}

/// A client's request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
pub enum Request {
    /// `SubmitTask`.
    Submit(TaskSpec),
    /// `GetNextTask`.
    Claim(Claim),
    /// Acts on a leased task.
    Act(WorkerOperation),
    /// `GetTask`.
    Get {
        /// The task.
        uuid: String,
    },
    /// The same, once the task has ended, or a second later.
    Wait {
        /// The task.
        uuid: String,
    },
    /// `ListTasks`: all pages, live and archived tasks.
    List {
        /// The queue.
        queue: String,
    },
    /// `GetTaskStateCounts`.
    States {
        /// The queue.
        queue: String,
    },
    /// `ReadRecords`: all entries that a queue's effects have appended, after all its tasks have finished.
    Effects {
        /// The queue.
        queue: String,
    },
    /// `CancelRun`.
    CancelRun {
        /// The run.
        run: String,
    },
    /// `SetLimit`: adds a limit, or changes its amounts.
    SetLimit(Limit),
    /// `SetQueue`: sets the `max_in_flight` or `rate_limit` of a stage, which the server stores as this limit.
    SetStage(Limit),
    /// `SetLimit`: removes a limit.
    RemoveLimit {
        /// The limit.
        name: String,
    },
    /// `GetLimits`, with the fullest keys.
    Limits {
        /// The limit.
        name: String,
    },
    /// `SetQueue`.
    SetQueue {
        /// The queue.
        queue: String,
        /// Of the tasks with the same values of these metadata keys, one is worked on at a time.
        order_by: Vec<String>,
        /// The values of this metadata key take turns; empty for none.
        fair_by: String,
    },
    /// The totals of all queues, from the metrics.
    Totals {
        /// When they are read.
        when: RoundPhase,
    },
    /// The cluster's status.
    Status,
    /// A call on a task with durable steps.
    Steps(StepRequest),
}

impl Request {
    /// Its name in reports.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Submit(_) => "submit",
            Self::Claim(_) => "claim",
            Self::Act(act) if act.effect.is_some() => "finish attempt",
            Self::Act(act) => match act.deed {
                OperationKind::Update { .. } => "update",
                OperationKind::Complete { .. } => "complete",
                OperationKind::Cancel => "cancel",
                OperationKind::Fail => "fail",
                OperationKind::Release => "release",
                OperationKind::Extend => "extend",
            },
            Self::Get { .. } => "get",
            Self::Wait { .. } => "wait",
            Self::List { .. } => "list",
            Self::States { .. } => "states",
            Self::Effects { .. } => "effects",
            Self::CancelRun { .. } => "cancel run",
            Self::SetLimit(_) => "set limit",
            Self::SetStage(_) => "set stage",
            Self::RemoveLimit { .. } => "remove limit",
            Self::Limits { .. } => "limits",
            Self::SetQueue { .. } => "set queue",
            Self::Totals { .. } => "totals",
            Self::Status => "status",
            Self::Steps(request) => request.name(),
        }
    }

    /// The task that it submits with the end of an attempt.
    pub fn next_task(&self) -> Option<&TaskSpec> {
        match self {
            Self::Act(act) if act.effect.is_some() => act.effect.as_deref(),
            Self::Act(WorkerOperation {
                deed: OperationKind::Complete { next },
                ..
            }) => next.as_ref(),
            _ => None,
        }
    }
}

/// A task in an answer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObservedTask {
    /// Its uuid.
    pub uuid: String,
    /// Its queue.
    pub queue: String,
    /// The name of its payload; archived tasks have none.
    pub payload: String,
    /// Its current state.
    pub state: String,
    /// Its auto target state.
    pub auto_target_state: String,
    /// How often it was claimed.
    pub attempt: i64,
    /// Its priority.
    pub priority: i64,
    /// When it was submitted, nanoseconds since 1970 by the server's clock.
    pub submit_time_ns: i64,
    /// When it last changed, by the same clock.
    pub update_time_ns: i64,
    /// Its timeout, seconds; 0 is none.
    pub timeout_s: i64,
    /// Whether it has ended.
    pub is_archived: bool,
    /// Whether its handler must wait for a confirmed start.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_reserved: bool,
    /// Whether a stream delivered it beyond the worker's credit.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_prefetched: bool,
    /// Its result, which only `GetTask` shows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<String>,
}

impl fmt::Display for ObservedTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} in {}, attempt {}, priority {}, changed at {}",
            self.uuid, self.state, self.attempt, self.priority, self.update_time_ns
        )
    }
}

/// The totals of all queues since the cluster began.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    /// Tasks that have not ended.
    pub live: i64,
    /// Tasks that were ever submitted.
    pub submitted: i64,
    /// Tasks that have ended.
    pub archived: i64,
}

/// A node's position in the log, and its state there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeView {
    /// Its id.
    pub id: u64,
    /// The last log entry that it has applied.
    pub applied: u64,
    /// The hash of its state after that entry; text, since JSON's numbers are too small for it.
    pub hash: String,
}

/// The cluster as one node sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterView {
    /// The leader's id; 0 while there is none.
    pub leader: u64,
    /// The term.
    pub term: u64,
    /// The cluster's id.
    pub cluster_id: String,
    /// The nodes that answered.
    pub nodes: Vec<NodeView>,
}

/// The answer to a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Response {
    /// The task that was changed or found; none if nothing matched.
    Task {
        /// The task.
        task: Option<Box<ObservedTask>>,
        /// The task that was submitted in the same step.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        next: Option<Box<ObservedTask>>,
    },
    /// All tasks of a queue.
    List {
        /// In the order of their uuids.
        tasks: Vec<ObservedTask>,
    },
    /// The live tasks of a queue by state.
    States {
        /// All of them.
        count: i64,
        /// Those in each state.
        states: BTreeMap<String, i64>,
    },
    /// The names in the entries of a record.
    Effects(Vec<String>),
    /// A run.
    Run {
        /// Whether there is such a run.
        is_known: bool,
    },
    /// A limit.
    Limits {
        /// Whether there is such a limit, and it counts tasks already.
        holds: bool,
        /// What its fullest keys have taken, if that was asked for.
        uses: Vec<LimitUsage>,
    },
    /// The queue was changed.
    Queue,
    /// The totals.
    Totals(Totals),
    /// The cluster.
    Status(ClusterView),
    /// Tasks with durable steps, or their values.
    Steps(StepResponse),
    /// The change was made; worker streams and `FinishAttempt` don't show the task.
    Done,
}
