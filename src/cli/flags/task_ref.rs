//! Identifies the task that a command applies to.

use clap::Args;

use crate::proto::v1alpha1::{
    CancelTaskRequest, CompleteTaskRequest, ExtendTaskRequest, FailTaskRequest, UpdateTaskRequest,
};

/// A task's UUID, given as an argument or as a flag.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub struct TaskId {
    /// UUID of the task.
    #[arg(value_name = "UUID")]
    task: Option<String>,
    /// UUID of the task, as an alternative to the argument.
    #[arg(long, value_name = "UUID")]
    uuid: Option<String>,
}

impl TaskId {
    /// The task's uuid, as it was written.
    pub fn into_uuid(self) -> String {
        let uuid = self.task.or(self.uuid).unwrap_or_default();
        uuid.trim().to_owned()
    }
}

/// The task to change. It is changed only if it matches all given flags.
#[derive(Debug, Args)]
pub struct TaskTarget {
    #[command(flatten)]
    task: TaskId,
    /// Apply only if the task is in this queue [default: any].
    #[arg(short, long, default_value_t, hide_default_value = true)]
    queue: String,
    /// Apply only if the task is in this state [default: any].
    #[arg(long, value_name = "STATE", default_value_t, hide_default_value = true)]
    current_state: String,
    /// Apply only if the task is in this attempt, as returned by the claim; 0 matches any attempt.
    #[arg(long, value_name = "N", default_value_t, allow_negative_numbers = true)]
    attempt: i64,
}

/// Identifies a task in a call. Empty or zero fields match anything; the others must match, or the call changes
/// nothing.
#[derive(Debug, Clone)]
pub struct TaskRef {
    pub uuid: String,
    pub queue: String,
    pub current_state: String,
    pub attempt: i64,
}

impl TaskTarget {
    /// Builds the task reference from the flags.
    pub fn into_task_ref(self) -> TaskRef {
        TaskRef {
            uuid: self.task.into_uuid(),
            queue: self.queue,
            current_state: self.current_state,
            attempt: self.attempt,
        }
    }
}

macro_rules! requests_for_a_task {
    ($($request:ident),*) => {
        $(impl From<TaskRef> for $request {
            fn from(task: TaskRef) -> Self {
                #[allow(clippy::needless_update)] // Only some requests have more fields.
                Self {
                    uuid: task.uuid,
                    queue: task.queue,
                    current_state: task.current_state,
                    attempt: task.attempt,
                    ..Self::default()
                }
            }
        })*
    };
}

requests_for_a_task!(
    CancelTaskRequest,
    CompleteTaskRequest,
    ExtendTaskRequest,
    FailTaskRequest,
    UpdateTaskRequest
);
