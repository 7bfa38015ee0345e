//! The rules of `Job::handle_cancel`, under which a handler may compensate outside `uncancelable`. The worker must then
//! guess which steps are compensations; see proto/step-order.md. The strict rule needs none of this.

use super::{Journal, State, current_step};
use crate::Error;
use crate::proto::{OnCancel, Step, Wait};
use crate::steps::ledger::{BRANCHES, UNPROTECTED};
use crate::steps::roster::{Entry, Phase};
use crate::steps::store::MAX_VALUES;

/// A late branch may retry its forward step a few times, and must stay stopped.
const MAX_STOPPED_TRIES: usize = 10;

#[derive(Default)]
pub struct Guesses {
    /// Whether the handler has used `uncancelable` since it was told.
    is_protected: bool,
    /// The operations that did not begin, although they may have been compensations.
    stopped: Vec<String>,
    has_warned: bool,
}

impl Guesses {
    fn is_retrying(&self, name: &str) -> bool {
        let tries = self.stopped.iter().filter(|each| *each == name).count();
        self.stopped.len() >= MAX_VALUES || !self.is_protected && tries >= MAX_STOPPED_TRIES
    }

    fn warn_if_stopped(&mut self) {
        if let Some(name) = self
            .stopped
            .last()
            .filter(|_| self.is_protected && !self.has_warned)
        {
            self.has_warned = true;
            tracing::warn!(
                name,
                "an operation did not run, because its task is canceled; if it is a compensation, use Job::uncancelable"
            );
        }
    }
}

impl State {
    pub(super) fn may_be_compensating(&self) -> bool {
        let compensates = |wait: &Wait| {
            wait.on_cancel() == OnCancel::Defer
                || wait.child.is_some()
                || self.ledger.steps.contains_key(&wait.name)
        };
        let mut active = self.roster.active();
        active
            .any(|(_, entry)| entry.phase != Phase::Blocked || entry.waits.iter().any(compensates))
    }
}

impl Journal {
    /// A wait that the cancellation has stopped must stay stopped in replays, although its value may arrive later.
    fn ended_in_time(&self, name: &str) -> bool {
        let ledger = &self.state().ledger;
        let limit = ledger
            .value(BRANCHES)
            .map_or(i64::MAX, |marker| marker.number);
        ledger.value(name).is_some_and(|step| step.number < limit)
    }

    /// Records a call of `Job::uncancelable`.
    pub fn enter_uncancelable(&self) {
        self.protect_beside(|_| true);
    }

    /// Records an operation of such a job, which the handler may have made in advance. Other uncancelable operations
    /// are no evidence of another branch, because they may belong to the same compensation.
    pub fn protect(&self, is_uncancelable: bool) {
        if is_uncancelable {
            self.protect_beside(|entry| !entry.is_uncancelable);
        }
    }

    fn protect_beside(&self, is_other_branch: impl Fn(&Entry) -> bool) {
        if current_step().is_none() && !self.is_strict() {
            let state = &mut *self.state();
            state.guesses.is_protected |= state.cancel.was_raised;
            state.guesses.warn_if_stopped();
            for caught in state.ledger.unreported.values_mut() {
                caught.is_protected |= state.roster.entries.values().any(&is_other_branch);
            }
        }
    }

    /// Cancels a branch that was elsewhere when the others were told, for example behind a semaphore.
    pub async fn admit(
        &self,
        name: &str,
        is_uncancelable: bool,
        has_begun: bool,
    ) -> Result<(), Error> {
        if self.is_strict() {
            return Ok(());
        }
        self.protect(is_uncancelable);
        let is_exempt = has_begun || self.on_cancel(is_uncancelable) != OnCancel::Raise;
        if is_exempt || !self.has_canceled_branches() || self.knows(UNPROTECTED) {
            return Ok(());
        }
        // A loop may retry its compensation indefinitely.
        if self.state().guesses.is_retrying(name) {
            return Err(self.restart_with(UNPROTECTED).await);
        }
        self.state().guesses.stopped.push(name.to_owned());
        self.state().guesses.warn_if_stopped();
        let step = Step {
            name: name.to_owned(),
            ..Default::default()
        };
        Err(self.raise(&step, Error::Canceled))
    }

    /// Whether an operation that did not begin counts as a compensation, so that the handler must run again.
    pub fn has_stopped_compensation(&self) -> bool {
        let guesses = &self.state().guesses;
        !guesses.is_protected && !guesses.stopped.is_empty()
    }

    pub async fn admit_waits(
        &self,
        name: &str,
        is_uncancelable: bool,
        waits: &[Wait],
    ) -> Result<(), Error> {
        let is_exempt =
            |wait: &Wait| self.ended_in_time(&wait.name) || !wait.cancel_child.is_empty();
        self.admit(name, is_uncancelable, waits.iter().all(is_exempt))
            .await
    }

    pub(super) async fn restart_if_unprotected(&self) {
        if self.has_stopped_compensation() {
            Box::pin(self.restart_with(UNPROTECTED)).await;
        }
    }
}
