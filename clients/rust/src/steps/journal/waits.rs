//! Suspends the task once all branches of its handler are waiting.

use std::collections::{BTreeMap, HashSet};

use super::{Journal, OnDrop, State, current_step};
use crate::Error;
use crate::proto::{CaughtError, Step, SuspendTaskRequest, Wait};
use crate::steps::store::Source;

/// What one branch of a handler waits for.
pub(super) struct Condition {
    waits: Vec<Wait>,
    for_all: bool,
    /// The errors that preceded the wait. Later ones belong to other branches, which may not catch them.
    caught: Vec<String>,
}

impl State {
    /// Whether a branch of the handler can make progress, which a suspension would interrupt.
    fn is_busy(&self) -> bool {
        let holds = |each: &Condition| self.ledger.holds(&each.waits, each.for_all);
        self.active > 0 || self.waiting.values().any(holds)
    }

    /// One request for all concurrent waits.
    fn suspension(&self) -> SuspendTaskRequest {
        let (ledger, conditions) = (&self.ledger, self.waiting.values());
        // Concurrent races may share an alternative.
        let mut names = HashSet::new();
        let waits = conditions.clone().flat_map(|each| &each.waits);
        let waits = waits.filter(|wait| !ledger.has_ended(wait) && names.insert(&wait.name));
        let caught: BTreeMap<_, &CaughtError> = conditions
            .clone()
            .filter(|each| each.waits.iter().any(|wait| !ledger.knows(&wait.name)))
            .flat_map(|each| &each.caught)
            .filter_map(|name| ledger.unreported.get_key_value(name))
            .collect();
        SuspendTaskRequest {
            waits: waits.cloned().collect(),
            wait_for_all: conditions.map(|each| each.for_all).eq([true]),
            caught: caught.into_values().cloned().collect(),
            ..Default::default()
        }
    }
}

impl Journal {
    pub fn check_outside_step(&self, name: &str) -> Result<(), Error> {
        match current_step() {
            None => Ok(()),
            Some(_) => Err(self.fatal(name, "a task cannot wait inside a step")),
        }
    }

    /// The value that arrived first. A race receives a message only if that was sent before the other values.
    pub fn earliest(&self, waits: &[Wait]) -> Option<Step> {
        let steps = waits.iter().filter_map(|wait| self.find(&wait.name));
        steps.min_by_key(|step| (step.source != Source::MESSAGE, step.number))
    }

    /// Receives a message that is older than a race's values. Only the server knows whether the inbox has one.
    pub async fn receive_older(&self, name: &str, waits: &[Wait]) -> Result<(), Error> {
        let is_open = |wait: &&Wait| !wait.topic.is_empty() && self.find(&wait.name).is_none();
        let topics: Vec<_> = waits.iter().filter(is_open).cloned().collect();
        let leader = self.earliest(waits).unwrap_or_default();
        if topics.is_empty() || leader.source == Source::MESSAGE {
            return Ok(());
        }
        let leader = Wait {
            name: leader.name,
            ..Default::default()
        };
        let request = SuspendTaskRequest {
            waits: [vec![leader], topics].concat(),
            keeps_lease: true,
            ..Default::default()
        };
        let _active = self.enter(name).await?;
        if let Some(message) = self.send_waits(name, request).await?.pop() {
            self.state().ledger.record(message);
        }
        Ok(())
    }

    /// Detects a value that would win every later race of a loop immediately.
    pub fn check_winner(&self, name: &str) -> Result<(), Error> {
        if self.state().ledger.read_signals.contains(name) {
            self.store.warn_once(&format!(
                "the signal {name:?} wins again with its only value; for repeated values, use Awaited::message"
            ));
        }
        match self.find(name).unwrap_or_default().source.as_str() {
            Source::SIGNAL | Source::CANCELED => Ok(()),
            _ => self.reserve(name),
        }
    }

    /// Returns once any or all of the waits have values; otherwise, suspends the task.
    pub async fn wait(&self, name: &str, waits: &[Wait], for_all: bool) -> Result<(), Error> {
        self.check_outside_step(name)?;
        let condition = Condition {
            waits: waits.to_vec(),
            for_all,
            caught: self.state().ledger.unreported.keys().cloned().collect(),
        };
        self.state().waiting.insert(name.to_owned(), condition);
        let _waiting = OnDrop(|| {
            self.state().waiting.remove(name);
            self.changed.notify_waiters();
        });

        let waited = self.wait_until_ended(name, waits, for_all).await;
        let steps = || waits.iter().filter_map(|wait| self.find(&wait.name));
        let unwinds = waited.is_err() || steps().any(|step| step.source == Source::CANCELED);
        if unwinds || steps().any(|step| !step.child_error.is_empty()) {
            self.settle(unwinds).await;
        }
        waited
    }

    async fn wait_until_ended(
        &self,
        name: &str,
        waits: &[Wait],
        for_all: bool,
    ) -> Result<(), Error> {
        loop {
            // Lets the other branches of a join begin their steps and waits.
            tokio::task::yield_now().await;
            let gate = self.gate.lock().await;
            self.prepare(name).await?;
            if self.state().ledger.holds(waits, for_all) {
                return Ok(());
            }
            let changed = self.changed.notified();
            if self.state().is_busy() {
                drop(gate);
                changed.await;
                continue;
            }
            let request = self.state().suspension();
            self.state().is_loaded = false;
            let steps = self.send_waits(name, request).await?;
            // A backlog of messages must not cost a reload for each one.
            if let Ok([step]) = <[Step; 1]>::try_from(steps)
                && step.source == Source::MESSAGE
            {
                let mut state = self.state();
                state.ledger.record(step);
                state.is_loaded = true;
                self.changed.notify_waiters();
            }
        }
    }

    /// Submits a child without waiting for it.
    pub async fn start(&self, wait: Wait) -> Result<(), Error> {
        let name = wait.name.clone();
        let _active = self.enter(&name).await?;
        if !self.state().ledger.knows(&name) {
            let request = SuspendTaskRequest {
                waits: vec![wait],
                keeps_lease: true,
                caught: self.state().ledger.unreported.values().cloned().collect(),
                ..Default::default()
            };
            let step = self.send_waits(&name, request).await?.pop();
            match step {
                Some(step) => self.state().ledger.record(step),
                None => _ = self.state().ledger.open_waits.insert(name.clone()),
            }
        }
        match self.find(&name) {
            // If the child was submitted, the cancellation was delivered at a later wait for it.
            Some(step) if step.source == Source::CANCELED && step.child_uuid.is_empty() => {
                self.settle(true).await;
                Err(self.raise(&step, Error::Canceled))
            }
            _ => Ok(()),
        }
    }

    async fn send_waits(
        &self,
        name: &str,
        request: SuspendTaskRequest,
    ) -> Result<Vec<Step>, Error> {
        let caught = request.caught.clone();
        let response = self.store.suspend(request).await;
        if let Ok(_) | Err(Error::Suspended) = response {
            self.reported(caught);
        }
        response.map_err(|error| self.rejected(name, error))
    }
}
