//! Calls on tasks with durable steps. Their submits, claims and completions are recorded here too, because the checkers
//! of ordinary tasks have no model of a suspension.

use serde::{Deserialize, Serialize};

/// A call of the workload `steps`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StepCall {
    /// `SubmitTask` for a parent.
    Start,
    /// `GetNextTask`.
    Claim,
    /// `GetSteps`.
    Read,
    /// `GetTask`.
    Inspect,
    /// `SaveStep`, with a name and a value that is unique in the run.
    Save(String, String),
    /// `SignalTask`, with a name and a value that is unique in the run.
    Signal(String, String),
    /// `SuspendTask`.
    Suspend(Suspension),
    /// `CompleteTask`. The task's result is its uuid.
    Complete,
    /// `CompleteTask` with a next task that keeps this chat's unique key.
    Continue(String),
    /// `SendMessage`, with a chat's unique key and a value that is unique in the run. It submits the chat if necessary.
    Send(String, String),
    /// `ListTasks` for the live tasks.
    ListLive,
    /// `ListTasks` for all tasks, after every awaited signal was sent and all tasks had time to finish.
    ListFinal,
}

/// A call and its target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepRequest {
    /// The workload's queue.
    pub queue: String,
    /// Empty for claims, lists and messages.
    pub uuid: String,
    /// The attempt that makes the call; 0 for other callers.
    pub attempt: i64,
    /// The call.
    pub call: StepCall,
}

impl StepRequest {
    /// Its name in reports.
    pub fn name(&self) -> &'static str {
        match self.call {
            StepCall::Start => "start workflow",
            StepCall::Claim => "claim workflow",
            StepCall::Read => "get steps",
            StepCall::Inspect => "get workflow",
            StepCall::Save(..) => "save step",
            StepCall::Signal(..) => "signal",
            StepCall::Suspend(_) => "suspend",
            StepCall::Complete => "complete workflow",
            StepCall::Continue(_) => "continue chat",
            StepCall::Send(..) => "send message",
            StepCall::ListLive | StepCall::ListFinal => "list workflows",
        }
    }
}

/// The condition that a task waits for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suspension {
    /// The awaited names.
    pub names: Vec<String>,
    /// Whether all names need a value, instead of any one.
    pub needs_all: bool,
    /// The timeout of each name in seconds; 0 means none.
    pub timeout_s: i64,
    /// Whether each name is that of a child task.
    pub has_children: bool,
    /// Whether each name receives a message.
    #[serde(default)]
    pub receives: bool,
}

impl Suspension {
    /// Whether the task may continue.
    pub fn is_satisfied(&self, has_value: impl Fn(&str) -> bool) -> bool {
        let mut names = self.names.iter().map(String::as_str);
        match self.needs_all {
            true => names.all(has_value),
            false => names.any(has_value),
        }
    }
}

/// A named value in a response.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObservedStep {
    /// Its name.
    pub name: String,
    /// Empty for a timeout, and once the task is archived.
    pub value: String,
    /// worker, signal, message, child or timeout.
    pub source: String,
    /// The uuid of the child that wrote it.
    pub child: String,
}

/// A parent, a child or a chat in a response.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepTask {
    /// Its uuid.
    pub uuid: String,
    /// For a child, its parent's uuid and its name.
    pub parent: Option<(String, String)>,
    /// For a chat, its unique key.
    pub chat: Option<String>,
    /// How often it was claimed.
    pub attempt: i64,
    /// The number of its values.
    pub step_count: i64,
    /// Whether it is suspended.
    pub is_suspended: bool,
    /// Whether it has finished.
    pub is_archived: bool,
}

/// The response to a [`StepRequest`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepResponse {
    /// The tasks that were claimed or read.
    pub tasks: Vec<StepTask>,
    /// The values that were stored or read.
    pub steps: Vec<ObservedStep>,
    /// Whether a signal was accepted, or a task was suspended.
    pub is_accepted: bool,
}
