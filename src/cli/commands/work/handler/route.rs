//! Where a task goes after a successful attempt: to the archive, with or without a next task, or to its next state.

use bytes::Bytes;
use corndogs_client::proto::SubmitTaskRequest;
use corndogs_client::{Completion, Outcome, Task, Update};
use corndogs_console::CommandError;
use corndogs_server::api::convert::validate;

use crate::cli::flags::filter::DEAD;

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
        self.check(&task.auto_target_state, &task.state)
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

    /// The outcome of a successful attempt without a route of its own.
    pub fn success(&self, task: &Task, completion: Completion) -> Outcome {
        match &self.0 {
            Some(state) => Outcome::Move(move_to(task, state)),
            None => Outcome::Complete(completion),
        }
    }

    /// The outcome of a successful attempt whose report has a route.
    ///
    /// # Errors
    /// If the route is contradictory, or would not move the task.
    pub fn routed_success(
        &self,
        task: &Task,
        route: Route,
        completion: Completion,
    ) -> Result<Outcome, String> {
        let state = route.next_state.as_ref().or(self.0.as_ref());
        match state.filter(|state| *state != COMPLETED) {
            Some(state) if route.next_task.is_some() => Err(format!(
                "next_task completes the task, so it cannot also move to {state:?}; to complete it, set next_state to \
                 {COMPLETED:?}"
            )),
            Some(state) => {
                check_target(state, &task.state)
                    .map_err(|why| format!("next_state: {why}"))?;
                Ok(Outcome::Move(move_to(task, state).bytes(route.payload.unwrap_or_default())))
            }
            None if route.payload.is_some() => Err(
                "a new payload requires a move to a next_state; a next task's payload belongs inside next_task".into(),
            ),
            None => Ok(Outcome::Complete(match route.next_task {
                Some(next) => completion.next(next.into()).dead_if_rejected(),
                None => completion,
            })),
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

fn move_to(task: &Task, state: &str) -> Update {
    let update = Update::to(state).clear_steps();
    // A task that returns to its own stage keeps a custom working state.
    match state == task.auto_target_state {
        true => update.auto_target_state(&task.state),
        false => update,
    }
}
