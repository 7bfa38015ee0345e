//! One attempt's view of its task's values. It orders concurrent steps and waits.

use std::collections::HashSet;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::Code;

use super::ledger::{Ledger, Uncaught};
use super::roster::Roster;
use super::store::Store;
use crate::error::rejection;
use crate::proto::{CaughtError, ReadSignals, Step, StepOrder};
use crate::{Error, Failure, Task};

mod cancel;
mod operation;
mod own_turns;
mod races;
mod scheduler;
mod steps;
mod turns;
mod waits;

pub use cancel::catch_panic;
pub use operation::Operation;
pub use steps::StepOptions;

const MAX_NAME_BYTES: usize = 255;

tokio::task_local! {
    /// The name of the step whose function is running.
    static CURRENT_STEP: String;
}

fn current_step() -> Option<String> {
    CURRENT_STEP.try_with(String::clone).ok()
}

/// Why no more steps run. It determines the attempt's outcome, whatever the handler returns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Halt {
    Suspended,
    /// The task must be released, so that another run continues it.
    Released,
    /// The attempt was interrupted, or the worker no longer holds the task.
    Lost,
    /// The step with this name has returned a failure that applies to the task.
    Failed(String, Failure),
    /// The task must become dead with this message.
    Fatal(String),
    /// Only a worker with other code can continue the task, for this reason.
    Declined(String),
}

impl From<Halt> for Error {
    fn from(halt: Halt) -> Self {
        match halt {
            Halt::Suspended | Halt::Released | Halt::Failed(..) => Self::Suspended,
            Halt::Lost => rejection(
                Code::FailedPrecondition,
                "the attempt has ended",
                "lease_lost",
            )
            .into(),
            Halt::Fatal(message) | Halt::Declined(message) => Self::Invalid(message),
        }
    }
}

#[derive(Default)]
struct State {
    max_pause: Duration,
    is_loaded: bool,
    ledger: Ledger,
    used_names: HashSet<String>,
    roster: Roster,
    scheduler: Option<JoinHandle<()>>,
    /// The steps that have begun and are not saved yet.
    running: HashSet<String>,
    halt: Option<Halt>,
    /// The steps that have accessed the interruption token; `None` stands for code outside of steps.
    watchers: HashSet<Option<String>>,
    saved_at: Option<Instant>,
    latest_turn: i64,
    polled_at: Option<Instant>,
    cancel: cancel::CancelState,
    own_turns: own_turns::OwnTurns,
}

pub struct Journal {
    store: Box<dyn Store>,
    pub task: Arc<Task>,
    pub cancelled: CancellationToken,
    pub stopping: CancellationToken,
    state: Mutex<State>,
    /// Wakes the scheduler.
    changed: Notify,
    /// Held from a scheduling decision until its call has ended.
    deciding: tokio::sync::Mutex<()>,
}

impl fmt::Debug for Journal {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_struct("Journal").finish_non_exhaustive()
    }
}

/// Cleans up after a step, whose future may be dropped at any point.
struct OnDrop<F: FnMut()>(F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

impl Journal {
    pub fn new(store: impl Store + 'static, task: Arc<Task>, stopping: CancellationToken) -> Self {
        Self {
            state: Mutex::new(State {
                // An earlier attempt may have left open waits, which are not counted.
                is_loaded: task.step_count == 0 && task.attempt <= 1,
                max_pause: store.max_pause(),
                ..State::default()
            }),
            store: Box::new(store),
            task,
            cancelled: CancellationToken::new(),
            stopping,
            changed: Notify::new(),
            deciding: tokio::sync::Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn halt(&self) -> Option<Halt> {
        self.state().halt.clone()
    }

    pub fn has_progress(&self) -> bool {
        self.state().ledger.has_progress
    }

    pub fn has_values(&self) -> bool {
        self.task.step_count > 0 || !self.state().ledger.steps.is_empty()
    }

    pub fn replays_last_attempt(&self) -> bool {
        self.state().ledger.replays_last_attempt
    }

    pub fn saved_at(&self) -> Option<Instant> {
        self.state().saved_at
    }

    pub fn is_replaying(&self) -> bool {
        self.state().ledger.is_replaying()
    }

    /// Records that the caller can notice an interruption, and may then return before its work is done.
    pub fn watch(&self) {
        self.state().watchers.insert(current_step());
    }

    pub fn is_watched(&self) -> bool {
        !self.state().watchers.is_empty()
    }

    pub fn step_order(&self, is_optional: bool) -> StepOrder {
        if is_optional || current_step().is_some() {
            StepOrder::Optional
        } else if self.state().ledger.order.has_branches {
            StepOrder::Concurrent
        } else {
            StepOrder::Sequential
        }
    }

    fn warn(&self, what: &str) {
        let warning = format!("a handler of queue {:?} {what}", self.task.queue);
        self.store.warn_once(&warning);
    }

    /// The signals for a completion to report.
    pub fn read_signals(&self, has_next_task: bool) -> Option<ReadSignals> {
        (self.has_values() || has_next_task).then(|| ReadSignals {
            names: self.state().ledger.read_signals.iter().cloned().collect(),
        })
    }

    pub fn mark_read(&self, signal: &str) {
        self.state().ledger.read_signals.insert(signal.to_owned());
    }

    /// Records an error that the handler receives in place of a saved value, as it will in every replay.
    pub fn raise(&self, step: &Step, error: Error) -> Error {
        let name = step.name.clone();
        let (mut state, mut uncaught) = (self.state(), Uncaught::Dead);
        if let Error::Canceled = error {
            (state.cancel.was_raised, uncaught) = (true, Uncaught::Canceled);
        } else if !step.is_handled && !matches!(error, Error::ResultMissing(_)) {
            let caught = CaughtError {
                name: name.clone(),
                ..Default::default()
            };
            state.ledger.unreported.insert(name.clone(), caught);
        }
        let raised = (name, error.to_string(), uncaught);
        state.ledger.raised.push(raised);
        error
    }

    /// Finds the operation whose error the handler has returned. Its type is arbitrary, so only its text is available.
    pub fn uncaught(&self, message: &str) -> Option<(String, Uncaught)> {
        let state = self.state();
        let mut raised = state.ledger.raised.iter();
        let (name, _, uncaught) = raised.rfind(|(_, text, _)| message.contains(text))?;
        Some((name.clone(), uncaught.clone()))
    }

    fn stop(&self, halt: Halt) -> Error {
        self.state().halt.get_or_insert(halt).clone().into()
    }

    /// Makes the task dead.
    pub fn fatal(&self, name: &str, why: impl fmt::Display) -> Error {
        self.stop(Halt::Fatal(format!("step {name:?}: {why}")))
    }

    /// Makes the task dead because of a stored value.
    pub fn unusable(&self, name: &str, why: impl fmt::Display) -> Error {
        let why = why.to_string();
        self.fatal(
            name,
            format!("{why:.300}; to discard the value, requeue the task with --from-step {name}"),
        )
    }

    fn rejected(&self, name: &str, error: Error) -> Error {
        match error {
            Error::Suspended => self.stop(Halt::Suspended),
            error if error.is_permanent() => self.fatal(name, error),
            error if error.is_lost() => self.stop(Halt::Lost),
            error => error,
        }
    }

    fn check_open(&self) -> Result<(), Error> {
        match self.cancelled.is_cancelled() || self.halt().is_some() {
            true => Err(self.stop(Halt::Lost)),
            false => Ok(()),
        }
    }

    /// Validates a name, and records that the handler has reached it.
    pub fn ask(&self, name: &str) -> Result<(), Error> {
        if !(1..=MAX_NAME_BYTES).contains(&name.len()) || name.contains(char::is_control) {
            let why =
                format!("a name must have 1 to {MAX_NAME_BYTES} bytes, and no control characters");
            return Err(self.fatal(name, why));
        }
        let mut state = self.state();
        // A cancellation makes a caught failure final, which moves it behind the values that followed it.
        let may_have_moved = state.cancel.is_handled && self.task.is_canceling;
        state.ledger.reach(name, may_have_moved);
        if state.ledger.order.has_branches && state.ledger.order.skipped.contains(name) {
            drop(state);
            self.warn("reached a step too late for its saved order, so branches that share state may behave differently; move slow work into steps");
        }
        Ok(())
    }

    /// Reserves a name for the rest of this attempt.
    pub fn reserve(&self, name: &str) -> Result<(), Error> {
        if self.state().used_names.insert(name.to_owned()) {
            return self.ask(name);
        }
        Err(self.fatal(
            name,
            r#"the name is used twice; in a loop, use a name such as format!("page-{n}")"#,
        ))
    }

    pub fn knows(&self, name: &str) -> bool {
        self.state().ledger.knows(name)
    }

    pub fn has_value(&self, name: &str) -> bool {
        self.state().ledger.value(name).is_some()
    }

    pub fn find(&self, name: &str) -> Option<Step> {
        self.state().ledger.steps.get(name).cloned()
    }

    /// An early signal can take any name, so without this check a submitter could forge a step's value.
    pub fn check_source(&self, step: &Step, expected: &str) -> Result<(), Error> {
        if step.source == expected {
            return Ok(());
        }
        Err(self.unusable(
            &step.name,
            format!(
                "the value was written by a {}, not a {expected}",
                step.source
            ),
        ))
    }

    pub fn decode<T: DeserializeOwned>(&self, step: &Step) -> Result<T, Error> {
        crate::json::decode(&step.value).map_err(|error| self.unusable(&step.name, error))
    }
}
