//! Blocks operations on their waits. They share one suspension, or polls while other branches run steps.

use std::collections::{BTreeMap, HashSet};

use super::{Journal, Operation, State, current_step};
use crate::Error;
use crate::proto::{CaughtError, Step, SuspendTaskRequest, Wait};
use crate::steps::roster::{Entry, Phase};
use crate::steps::store::Source;

const POLLS_PER_TIMEOUT: i64 = 20;
const MAX_POLL_INTERVAL_S: i64 = 10;

fn shortest_timeout(entry: &Entry) -> Option<i64> {
    let timeouts = entry.waits.iter().map(|wait| wait.timeout);
    timeouts
        .filter(|timeout| *timeout != 0 && entry.phase == Phase::Blocked)
        .min()
}

impl State {
    /// One request for the waits of these blocked operations.
    pub fn request_for(&self, includes: impl Fn(&Entry) -> bool) -> SuspendTaskRequest {
        let (ledger, entries) = (&self.ledger, self.roster.entries.values());
        let blocked = entries.filter(|each| each.phase == Phase::Blocked && includes(each));
        // Concurrent races may share an alternative.
        let mut names = HashSet::new();
        let waits = blocked.clone().flat_map(|each| &each.waits);
        let waits = waits.filter(|wait| !ledger.has_ended(wait) && names.insert(&wait.name));
        let caught: BTreeMap<_, &CaughtError> = blocked
            .clone()
            .filter(|each| each.waits.iter().any(|wait| !ledger.knows(&wait.name)))
            .flat_map(|each| &each.caught)
            .filter_map(|name| ledger.unreported.get_key_value(name))
            .collect();
        SuspendTaskRequest {
            waits: waits.cloned().collect(),
            wait_for_all: blocked.map(|each| each.is_race).eq([false]),
            caught: caught.into_values().cloned().collect(),
            ..Default::default()
        }
    }

    /// The poll that lets deadlines run beside a step, and an operation that needs it.
    pub fn poll_if_due(&mut self) -> Option<(u64, SuspendTaskRequest)> {
        if self.running.is_empty() {
            return None;
        }
        let is_new = |each: &Entry| !each.has_opened_waits && shortest_timeout(each).is_some();
        let entries = || self.roster.entries.values();
        let shortest = entries()
            .filter_map(shortest_timeout)
            .min()
            .unwrap_or(i64::MAX);
        let interval_s = (shortest / POLLS_PER_TIMEOUT).clamp(1, MAX_POLL_INTERVAL_S);
        let polled_at = self.polled_at.get_or_insert_with(tokio::time::Instant::now);
        if polled_at.elapsed().as_secs() < interval_s.unsigned_abs() && !entries().any(is_new) {
            return None;
        }
        // The deadline of a parked operation starts too.
        let blocked = self
            .roster
            .entries
            .iter()
            .filter(|(_, each)| each.phase == Phase::Blocked);
        let (&id, entry) = blocked.min_by_key(|(_, each)| each.is_parked)?;
        if !entry.is_parked {
            self.roster.settled(id)?;
        }
        // The server must know which signals were awaited, because those that lose don't pass on to a next task.
        let is_signal = |wait: &Wait| {
            Source::of(wait) == Source::SIGNAL && !self.ledger.steps.contains_key(&wait.name)
        };
        let opens = |each: &Entry| {
            is_new(each)
                || each.phase == Phase::Blocked
                    && !each.has_opened_waits
                    && each.waits.iter().all(is_signal)
        };
        let request = self.request_for(opens);
        self.roster
            .entries
            .values_mut()
            .for_each(|each| each.has_opened_waits |= opens(each));
        Some((id, request))
    }
}

impl Operation<'_> {
    /// Returns once all of the waits have values, or any in a race; otherwise, suspends the task.
    pub async fn wait(&self, waits: &[Wait]) -> Result<(), Error> {
        self.journal.check_outside_step(self.name)?;
        let for_all = self.update(|entry| entry.is_race) != Some(true);
        if self.journal.state().ledger.holds(waits, for_all) {
            // Lets the other branches of a join begin, even if the value has no order.
            self.journal.yield_turn().await;
            return Ok(());
        }
        let caught = self
            .journal
            .state()
            .ledger
            .unreported
            .keys()
            .cloned()
            .collect();
        self.update(|entry| (entry.waits, entry.caught) = (waits.to_vec(), caught));
        self.pause(Phase::Blocked).await
    }

    /// Submits a child without waiting for it. Returns the cancellation, if that has replaced the child.
    pub async fn start(&self, wait: Wait) -> Result<Option<Step>, Error> {
        let (journal, name) = (self.journal, self.name);
        if !journal.knows(name) {
            let request = SuspendTaskRequest {
                waits: vec![wait],
                caught: journal
                    .state()
                    .ledger
                    .unreported
                    .values()
                    .cloned()
                    .collect(),
                ..Default::default()
            };
            journal.send_with_lease(name, request).await?;
            if !journal.knows(name) {
                journal.state().ledger.open_waits.insert(name.to_owned());
            }
        }
        // If the child was submitted, the cancellation was delivered at a later wait for it.
        let is_replaced =
            |step: &Step| step.source == Source::CANCELED && step.child_uuid.is_empty();
        let canceled = journal.find(name).filter(is_replaced);
        if canceled.is_some() {
            self.update(|entry| entry.names.push(name.to_owned()));
        }
        Ok(canceled)
    }
}

impl Journal {
    pub fn check_outside_step(&self, name: &str) -> Result<(), Error> {
        match current_step() {
            None => Ok(()),
            Some(_) => Err(self.fatal(name, "a task cannot wait inside a step")),
        }
    }

    pub(super) async fn send_with_lease(
        &self,
        name: &str,
        mut request: SuspendTaskRequest,
    ) -> Result<(), Error> {
        request.keeps_lease = true;
        let steps = self.send_waits(name, request).await?;
        let ledger = &mut self.state().ledger;
        steps.into_iter().for_each(|step| ledger.record(step));
        Ok(())
    }

    pub(super) async fn send_waits(
        &self,
        name: &str,
        mut request: SuspendTaskRequest,
    ) -> Result<Vec<Step>, Error> {
        request.set_order(self.step_order(false));
        let caught = request.caught.clone();
        let response = self.store.suspend(request).await;
        if let Ok(_) | Err(Error::Suspended) = response {
            self.reported(caught);
        }
        response.map_err(|error| self.rejected(name, error))
    }
}
