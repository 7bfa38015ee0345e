//! What a pause applies to, and the requests that begin and end it.

use crate::proto::v1alpha1::{PauseFunction, PauseState, QueueSettings, SetQueueRequest};

/// A queue or a part of it. Their pauses are independent.
#[derive(Debug, PartialEq, Eq)]
pub enum PauseTarget {
    Queue,
    Function(String),
    State(String),
}

impl PauseTarget {
    /// The functions and states that are paused.
    pub fn paused_parts(settings: &QueueSettings) -> impl Iterator<Item = Self> {
        let functions = settings.paused_functions.iter();
        let functions = functions.map(|it| Self::Function(it.function.clone()));
        let states = settings.paused_states.iter();
        functions.chain(states.map(|it| Self::State(it.state.clone())))
    }

    pub fn noun(&self) -> &'static str {
        match self {
            Self::Queue => "queue",
            Self::Function(_) => "function",
            Self::State(_) => "state",
        }
    }

    pub fn is_paused(&self, settings: Option<&QueueSettings>) -> bool {
        settings.is_some_and(|settings| match self {
            Self::Queue => settings.paused,
            part => Self::paused_parts(settings).any(|paused| paused == *part),
        })
    }

    pub fn resume_request(self, queue: String) -> SetQueueRequest {
        self.request(queue, false, 0, None)
    }

    pub fn request(
        self,
        queue: String,
        paused: bool,
        pause_for: i64,
        reason: Option<String>,
    ) -> SetQueueRequest {
        let mut request = SetQueueRequest {
            queue,
            ..SetQueueRequest::default()
        };
        match self {
            Self::Queue => {
                request.paused = Some(paused);
                (request.pause_for, request.pause_reason) = (pause_for, reason);
            }
            Self::Function(function) => {
                request.pause_function = Some(PauseFunction {
                    function,
                    paused,
                    pause_for,
                    reason: reason.unwrap_or_default(),
                });
            }
            Self::State(state) => {
                request.pause_state = Some(PauseState {
                    state,
                    paused,
                    pause_for,
                    reason: reason.unwrap_or_default(),
                });
            }
        }
        request
    }
}
