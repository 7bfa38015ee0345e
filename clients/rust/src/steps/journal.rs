//! One attempt's view of its task's values. It orders concurrent steps and waits.

use std::collections::{BTreeMap, HashSet};
use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tonic::Code;

use super::store::Store;
use crate::error::rejection;
use crate::proto::{Step, Wait};
use crate::{Error, json};

const MAX_VALUE_BYTES: usize = 256 << 10;

/// Why no more steps run. It determines the attempt's outcome, whatever the handler returns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Halt {
    Suspended,
    /// The worker no longer holds the task.
    Lost,
    /// The task must become dead with this message.
    Fatal(String),
}

impl From<Halt> for Error {
    fn from(halt: Halt) -> Self {
        match halt {
            Halt::Suspended => Self::Suspended,
            Halt::Lost => rejection(
                Code::FailedPrecondition,
                "the attempt has ended",
                "lease_lost",
            )
            .into(),
            Halt::Fatal(message) => Self::Invalid(message),
        }
    }
}

/// What one branch of a handler waits for.
struct Condition {
    waits: Vec<Wait>,
    for_all: bool,
}

#[derive(Default)]
struct State {
    is_loaded: bool,
    /// In the order in which they were written.
    steps: Vec<Step>,
    used_names: HashSet<String>,
    running: usize,
    waiting: BTreeMap<String, Condition>,
    halt: Option<Halt>,
    /// The errors that every replay would return again.
    permanent: HashSet<String>,
    has_saved: bool,
}

impl State {
    fn holds(&self, waits: &[Wait], for_all: bool) -> bool {
        match for_all {
            true => waits.iter().all(|wait| self.has(wait)),
            false => waits.iter().any(|wait| self.has(wait)),
        }
    }

    /// Whether a branch of the handler can make progress, which a suspension would interrupt.
    fn is_busy(&self) -> bool {
        self.running > 0
            || self
                .waiting
                .values()
                .any(|each| self.holds(&each.waits, each.for_all))
    }

    fn has(&self, wait: &Wait) -> bool {
        self.steps.iter().any(|step| step.name == wait.name)
    }
}

pub struct Journal {
    store: Box<dyn Store>,
    cancelled: CancellationToken,
    state: Mutex<State>,
    /// Held while values are loaded or a suspension is sent, so that no step starts in the meantime.
    gate: tokio::sync::Mutex<()>,
    changed: Notify,
}

impl fmt::Debug for Journal {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.debug_struct("Journal").finish_non_exhaustive()
    }
}

/// Cleans up after a step or a wait, whose future may be dropped at any point.
pub struct OnDrop<F: FnMut()>(F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

impl Journal {
    pub fn new(store: impl Store + 'static, has_steps: bool, cancelled: CancellationToken) -> Self {
        Self {
            store: Box::new(store),
            cancelled,
            state: Mutex::new(State {
                is_loaded: !has_steps,
                ..State::default()
            }),
            gate: tokio::sync::Mutex::default(),
            changed: Notify::new(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn halt(&self) -> Option<Halt> {
        self.state().halt.clone()
    }

    pub fn has_saved(&self) -> bool {
        self.state().has_saved
    }

    /// Records an error that makes the task dead unless the handler handles it.
    pub fn permanent(&self, error: Error) -> Error {
        self.state().permanent.insert(error.to_string());
        error
    }

    /// Whether a handler's error includes a permanent one. Its type is arbitrary, so only its text is available.
    pub fn is_permanent(&self, message: &str) -> bool {
        self.state()
            .permanent
            .iter()
            .any(|known| message.contains(known))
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

    /// Fails if the attempt has halted, and loads the values if necessary. The caller must hold the gate.
    async fn prepare(&self, name: &str) -> Result<(), Error> {
        if self.cancelled.is_cancelled() || self.halt().is_some() {
            return Err(self.stop(Halt::Lost));
        }
        if !self.state().is_loaded {
            let steps = self
                .store
                .load()
                .await
                .map_err(|error| self.rejected(name, error))?;
            let mut state = self.state();
            (state.steps, state.is_loaded) = (steps, true);
            self.changed.notify_waiters();
        }
        Ok(())
    }

    /// Reserves a name for the rest of this attempt.
    pub fn reserve(&self, name: &str) -> Result<(), Error> {
        if self.state().used_names.insert(name.to_owned()) {
            return Ok(());
        }
        Err(self.fatal(
            name,
            r#"the name is used twice; in a loop, use a name such as format!("page-{n}")"#,
        ))
    }

    /// Frees the name of a step that has failed, so that the handler can retry it.
    pub fn release(&self, name: &str) {
        self.state().used_names.remove(name);
    }

    /// Delays suspensions until the returned guard is dropped.
    pub async fn begin_step(&self, name: &str) -> Result<OnDrop<impl FnMut() + Send>, Error> {
        self.state().running += 1;
        let running = OnDrop(move || {
            self.state().running -= 1;
            self.changed.notify_waiters();
        });
        let _gate = self.gate.lock().await;
        self.prepare(name).await?;
        Ok(running)
    }

    pub fn find(&self, name: &str) -> Option<Step> {
        self.state()
            .steps
            .iter()
            .find(|step| step.name == name)
            .cloned()
    }

    /// The name of the wait that ended first.
    pub fn earliest(&self, waits: &[Wait]) -> Option<String> {
        let state = self.state();
        let mut names = state.steps.iter().map(|step| &step.name);
        names
            .find(|name| waits.iter().any(|wait| wait.name == **name))
            .cloned()
    }

    pub async fn save<T: Serialize>(&self, name: &str, value: T) -> Result<Step, Error> {
        let value = json::encode(&value).map_err(|error| self.fatal(name, error))?;
        if value.len() > MAX_VALUE_BYTES {
            let why = format!(
                "the value is too large: {} bytes, maximum {MAX_VALUE_BYTES}",
                value.len()
            );
            return Err(self.fatal(name, why));
        }
        let saved = self.store.save(name.to_owned(), value.into()).await;
        let step = saved.map_err(|error| self.rejected(name, error))?;
        self.state().has_saved = true;
        Ok(step)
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
        let value: &[u8] = if step.value.is_empty() {
            b"null"
        } else {
            &step.value
        };
        serde_json::from_slice(value).map_err(|error| self.unusable(&step.name, error))
    }

    /// Returns once any or all of the waits have values; otherwise, suspends the task.
    pub async fn wait(&self, name: &str, waits: &[Wait], for_all: bool) -> Result<(), Error> {
        let condition = Condition {
            waits: waits.to_vec(),
            for_all,
        };
        self.state().waiting.insert(name.to_owned(), condition);
        let _waiting = OnDrop(|| {
            self.state().waiting.remove(name);
            self.changed.notify_waiters();
        });
        loop {
            // Lets the other branches of a join begin their steps and waits.
            tokio::task::yield_now().await;
            let gate = self.gate.lock().await;
            self.prepare(name).await?;
            if self.state().holds(waits, for_all) {
                return Ok(());
            }
            let changed = self.changed.notified();
            if self.state().is_busy() {
                drop(gate);
                changed.await;
            } else {
                self.suspend(name, for_all).await?;
            }
        }
    }

    /// Sends one suspension for all concurrent waits. The caller must hold the gate.
    async fn suspend(&self, name: &str, for_all: bool) -> Result<(), Error> {
        let (open, is_alone) = {
            let mut state = self.state();
            state.is_loaded = false;
            // Concurrent races may share a signal.
            let mut names = HashSet::new();
            let open = state
                .waiting
                .values()
                .flat_map(|each| &each.waits)
                .filter(|wait| !state.has(wait) && names.insert(wait.name.clone()));
            (open.cloned().collect(), state.waiting.len() == 1)
        };
        match self.store.suspend(open, for_all && is_alone).await {
            Ok(false) => Ok(()),
            Ok(true) => Err(self.stop(Halt::Suspended)),
            Err(error) => Err(self.rejected(name, error)),
        }
    }
}
