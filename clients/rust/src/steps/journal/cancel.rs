//! What a run knows about its task's cancellation, and which operations may follow it.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use super::{Journal, State, current_step};
use crate::Error;
use crate::proto::{OnCancel, Step, Wait};
use crate::steps::ledger::{BRANCHES, UNPROTECTED};
use crate::steps::roster::Phase;
use crate::steps::store::MAX_VALUES;

/// How long a spawned branch may take from one compensation to its next, once the handler has ended.
const COMPENSATION_GAP: Duration = Duration::from_millis(20);
/// A late branch may retry its forward step a few times, and must stay stopped.
const MAX_STOPPED_TRIES: usize = 10;

/// Lets [`Journal::finish`] follow a handler that has unwrapped the error of a stopped compensation.
pub async fn catch_panic<F: Future>(mut handler: Pin<&mut F>) -> std::thread::Result<F::Output> {
    poll_fn(|context| {
        let polled = catch_unwind(AssertUnwindSafe(|| handler.as_mut().poll(context).map(Ok)));
        polled.unwrap_or_else(|panic| Poll::Ready(Err(panic)))
    })
    .await
}

#[derive(Default)]
pub struct CancelState {
    is_handled: bool,
    is_requested: bool,
    /// Whether canceled operations return without the marker.
    pub is_unmarked: bool,
    pub was_raised: bool,
    pub has_handler_ended: bool,
    /// Whether the handler has used `uncancelable` since it was told.
    is_protected: bool,
    /// The operations that did not begin, although they may have been compensations.
    stopped: Vec<String>,
    has_warned: bool,
}

impl CancelState {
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
    pub fn is_compensating(&self) -> bool {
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
    pub fn handle_cancel(&self) {
        match self.has_recovery() {
            true => self.state().cancel.is_handled = true,
            false => self.store.warn_once(
                "handle_cancel requires cluster version 6; a canceled task ends without running its handler",
            ),
        }
    }

    pub fn on_cancel(&self, is_deferred: bool) -> OnCancel {
        let state = self.state();
        match state.cancel.is_handled {
            false => OnCancel::Stop,
            true if is_deferred || current_step().is_some() => OnCancel::Defer,
            true if state.has_order && !state.cancel.was_raised => OnCancel::Always,
            true => OnCancel::Raise,
        }
    }

    pub fn update_canceling(&self, is_canceling: bool) {
        self.state().cancel.is_requested |= is_canceling;
    }

    pub fn cancel_requested(&self) -> bool {
        let cancel = &self.state().cancel;
        (cancel.is_requested || self.task.is_canceling) && !cancel.was_raised
    }

    fn has_canceled_branches(&self) -> bool {
        let state = self.state();
        state.cancel.was_raised && state.ledger.knows(BRANCHES)
    }

    /// A wait that the cancellation has stopped must stay stopped in replays, although its value may arrive later.
    pub fn ended_in_time(&self, name: &str) -> bool {
        let ledger = &self.state().ledger;
        let limit = ledger
            .value(BRANCHES)
            .map_or(i64::MAX, |marker| marker.number);
        ledger.value(name).is_some_and(|step| step.number < limit)
    }

    /// Records a call of `Job::uncancelable`, or an operation of such a job, which the handler may have made in advance.
    pub fn protect(&self, is_uncancelable: bool) {
        if is_uncancelable && current_step().is_none() {
            let state = &mut *self.state();
            state.cancel.is_protected |= state.cancel.was_raised;
            state.cancel.warn_if_stopped();
            for caught in state.ledger.unreported.values_mut() {
                caught.is_protected |= state.has_order && !state.roster.entries.is_empty();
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
        self.protect(is_uncancelable);
        let is_exempt = has_begun || self.on_cancel(is_uncancelable) != OnCancel::Raise;
        if is_exempt || !self.has_canceled_branches() || self.knows(UNPROTECTED) {
            return Ok(());
        }
        // A loop may retry its compensation indefinitely.
        if self.state().cancel.is_retrying(name) {
            return Err(self.restart_with(UNPROTECTED).await);
        }
        self.state().cancel.stopped.push(name.to_owned());
        self.state().cancel.warn_if_stopped();
        let step = Step {
            name: name.to_owned(),
            ..Default::default()
        };
        Err(self.raise(&step, Error::Canceled))
    }

    /// Whether an operation that did not begin counts as a compensation, so that the handler must run again.
    pub fn has_stopped_compensation(&self) -> bool {
        let cancel = &self.state().cancel;
        !cancel.is_protected && !cancel.stopped.is_empty()
    }

    /// Follows the handler's end, at which the branches that it has spawned may still be compensating.
    pub async fn finish(&self) {
        if !self.has_canceled_branches() {
            return;
        }
        self.state().cancel.has_handler_ended = true;
        let is_busy = || {
            let state = self.state();
            state.halt.is_none()
                && (state.is_compensating() || state.roster.quiet_time() < COMPENSATION_GAP)
        };
        while is_busy() {
            tokio::time::sleep(COMPENSATION_GAP).await;
        }
        if self.has_stopped_compensation() {
            Box::pin(self.restart_with(UNPROTECTED)).await;
        }
    }
}
