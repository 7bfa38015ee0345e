//! Where a task goes after a successful attempt: to the archive, with or without a next task, or to its next state.

use bytes::Bytes;
use corndogs_console::CommandError;
use corndogs_engine::traces::context::{TRACEPARENT, TRACESTATE};
use corndogs_server::api::convert::validate;

use crate::cli::flags::filter::DEAD;
use crate::cli::flags::task_ref::TaskRef;
use crate::proto::v1alpha1::work_act::Act;
use crate::proto::v1alpha1::{CompleteTaskRequest, SubmitTaskRequest, Task, UpdateTaskRequest};

/// As a next state, it completes the task.
const COMPLETED: &str = "completed";
const DEFAULT_STATE: &str = "submitted";

/// The part of a report that routes its task.
#[derive(Debug, Default, PartialEq)]
pub struct Route {
    pub next_state: Option<String>,
    pub payload: Option<Bytes>,
    pub next_task: Option<SubmitTaskRequest>,
}

/// The option `--next-state`. Without it, a success completes the task.
#[derive(Clone, Default)]
pub struct NextState(Option<String>);

impl NextState {
    /// `stage` is the state that the worker claims from, or empty for the default.
    pub fn new(state: Option<String>, stage: &str) -> Result<Self, CommandError> {
        let next = Self(state.filter(|state| state != COMPLETED));
        let stage = Some(stage).filter(|stage| !stage.is_empty());
        let stage = stage.unwrap_or(DEFAULT_STATE);
        next.check(stage, &format!("{stage}-working"))
            .map_err(|why| CommandError::Usage(format!("--next-state: {why}")))?;
        Ok(next)
    }

    pub const fn is_set(&self) -> bool {
        self.0.is_some()
    }

    /// Repeats the check before an attempt, because only a claim reveals a custom working state or default state.
    pub fn check_task(&self, task: &Task) -> Result<(), CommandError> {
        // A claim has swapped the two states.
        self.check(&task.auto_target_state, &task.current_state)
            .map_err(|why| CommandError::Failed(format!("task {}: --next-state: {why}", task.uuid)))
    }

    fn check(&self, stage: &str, working_state: &str) -> Result<(), String> {
        match &self.0 {
            Some(state) if state == stage => Err(format!(
                "this worker claims from {state:?}, so it would run each task indefinitely"
            )),
            Some(state) => check_target(state, working_state),
            None => Ok(()),
        }
    }

    /// The operation that ends a successful attempt without a route of its own.
    pub fn success(&self, task: &Task, completion: CompleteTaskRequest) -> Act {
        match &self.0 {
            Some(state) => Act::Update(move_request(task, state, completion)),
            None => Act::Complete(completion),
        }
    }

    /// The operation that ends a successful attempt whose report has a route.
    ///
    /// # Errors
    /// If the route is contradictory, or would not move the task.
    pub fn routed_success(
        &self,
        task: &Task,
        route: Route,
        mut completion: CompleteTaskRequest,
    ) -> Result<Act, String> {
        let state = route.next_state.as_ref().or(self.0.as_ref());
        match state.filter(|state| *state != COMPLETED) {
            Some(state) if route.next_task.is_some() => Err(format!(
                "next_task completes the task, so it cannot also move to {state:?}; to complete it, set next_state to \
                 {COMPLETED:?}"
            )),
            Some(state) => {
                check_target(state, &task.current_state)
                    .map_err(|why| format!("next_state: {why}"))?;
                Ok(Act::Update(UpdateTaskRequest {
                    payload: route.payload.unwrap_or_default(),
                    ..move_request(task, state, completion)
                }))
            }
            None if route.payload.is_some() => Err(
                "a new payload requires a move to a next_state; a next task's payload belongs inside next_task".into(),
            ),
            None => {
                completion.next_task = route.next_task.map(|next| inherit_trace(task, next));
                Ok(Act::Complete(completion))
            }
        }
    }
}

fn check_target(state: &str, working_state: &str) -> Result<(), String> {
    match state {
        _ if state.trim().is_empty() => Err("must not be empty".into()),
        _ if state == working_state => Err(format!(
            "{state:?} is the working state, so the task would keep its lease instead of moving"
        )),
        DEAD => Err(format!(
            "{DEAD:?} is the dead-letter queue, which is only for failed tasks"
        )),
        "canceled" | "expired" => Err(format!(
            "{state:?} is the status of a finished task, not a stage"
        )),
        _ => validate::name("the name", state).map_err(|invalid| invalid.to_string()),
    }
}

/// A move has no result, so only the usage of the completion remains.
fn move_request(task: &Task, state: &str, completion: CompleteTaskRequest) -> UpdateTaskRequest {
    UpdateTaskRequest {
        new_state: state.to_owned(),
        // A task that returns to its own stage keeps a custom working state.
        auto_target_state: match state == task.auto_target_state {
            true => task.current_state.clone(),
            false => String::new(),
        },
        used: completion.used,
        clear_steps: true,
        ..TaskRef::from(task).into()
    }
}

/// The server passes on the run, but not the trace.
fn inherit_trace(task: &Task, mut next: SubmitTaskRequest) -> SubmitTaskRequest {
    if !next.metadata.contains_key(TRACEPARENT) {
        let trace = [TRACEPARENT, TRACESTATE].into_iter();
        let trace = trace.filter_map(|key| Some((key.to_owned(), task.metadata.get(key)?.clone())));
        next.metadata.extend(trace);
    }
    next
}
