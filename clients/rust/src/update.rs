//! Updates to a held task.

use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;

use crate::convert::to_s;
use crate::proto::UpdateTaskRequest;
use crate::{Error, Task};

/// A live task's next state, and other changes to make with it. Fields that are not specified keep their values, except
/// for the timeout: unless a new one is set, the task waits without a timeout. A task that stays in its state keeps its
/// lease.
#[derive(Debug, Clone)]
#[must_use = "pass it to `Client::update`, or return it as `Outcome::Move`"]
pub struct Update {
    state: String,
    auto_target_state: String,
    timeout: Option<Duration>,
    payload: Bytes,
    priority: Option<i64>,
    /// `None` if the caller has not decided.
    pub(crate) clears_steps: Option<bool>,
}

impl Update {
    /// Moves the task to this state, from which it can be claimed.
    pub fn to(state: impl Into<String>) -> Self {
        Self {
            state: state.into(),
            auto_target_state: String::new(),
            timeout: None,
            payload: Bytes::new(),
            priority: None,
            clears_steps: None,
        }
    }

    /// The state that the task moves to when it is next claimed. The default is the new state with `-working` appended.
    pub fn auto_target_state(mut self, state: impl Into<String>) -> Self {
        self.auto_target_state = state.into();
        self
    }

    /// The duration of future leases, rounded up to whole seconds. If the `auto_target_state` is `dead`, this is also
    /// how long the task may wait before it becomes dead.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// A new payload, as JSON.
    ///
    /// # Errors
    /// [`Error::Payload`] if the payload can't be serialized.
    pub fn json<T: Serialize + ?Sized>(self, payload: &T) -> Result<Self, Error> {
        Ok(self.bytes(serde_json::to_vec(payload)?))
    }

    /// A new binary payload. An empty one keeps the task's current payload.
    pub fn bytes(mut self, payload: impl Into<Bytes>) -> Self {
        self.payload = payload.into();
        self
    }

    /// A new priority.
    pub fn priority(mut self, priority: i64) -> Self {
        self.priority = Some(priority);
        self
    }

    /// Deletes the task's durable steps when it moves, so that the next handler doesn't replay them.
    /// Unread signals and messages stay.
    pub fn clear_steps(mut self) -> Self {
        self.clears_steps = Some(true);
        self
    }

    /// Keeps the task's durable steps: a step of the next stage returns the saved value of its name instead of running.
    /// This is the default, but a worker logs a warning unless it is chosen explicitly.
    pub fn keep_steps(mut self) -> Self {
        self.clears_steps = Some(false);
        self
    }

    /// Builds the request, with the task's current state and attempt as preconditions.
    pub(crate) fn into_request(self, task: &Task) -> UpdateTaskRequest {
        UpdateTaskRequest {
            new_state: self.state,
            auto_target_state: self.auto_target_state,
            timeout: self.timeout.map_or(0, to_s),
            payload: self.payload,
            // Without an attempt, the server resets an omitted priority.
            priority: self
                .priority
                .or((task.attempt == 0).then_some(task.priority)),
            clear_steps: self.clears_steps == Some(true),
            ..task.into()
        }
    }
}
