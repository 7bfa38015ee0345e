//! What a run knows about its task's cancellation, and which operations may follow it.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use super::{Journal, State, current_step};
use crate::proto::{OnCancel, Step, Wait};
use crate::steps::ledger::BRANCHES;

/// How long a spawned branch may take from one compensation to its next, once the handler has ended.
const COMPENSATION_GAP: Duration = Duration::from_millis(20);

/// Lets [`Journal::finish`] follow a handler that has panicked, for example by unwrapping a cancellation.
pub async fn catch_panic<F: Future>(mut handler: Pin<&mut F>) -> std::thread::Result<F::Output> {
    poll_fn(|context| {
        let polled = catch_unwind(AssertUnwindSafe(|| handler.as_mut().poll(context).map(Ok)));
        polled.unwrap_or_else(|panic| Poll::Ready(Err(panic)))
    })
    .await
}

#[derive(Default)]
pub struct CancelState {
    pub is_handled: bool,
    is_requested: bool,
    /// Whether canceled operations return without the marker.
    pub is_unmarked: bool,
    pub was_raised: bool,
    pub has_handler_ended: bool,
}

impl State {
    /// Includes all waits: they soon receive the cancellation, and their branches may then compensate.
    pub fn is_compensating(&self) -> bool {
        self.roster.active().next().is_some()
    }
}

impl Journal {
    pub fn handle_cancel(&self) {
        self.state().cancel.is_handled = true;
    }

    pub fn on_cancel(&self, is_deferred: bool) -> OnCancel {
        if !self.state().cancel.is_handled {
            OnCancel::Stop
        } else if is_deferred || current_step().is_some() {
            OnCancel::Defer
        } else {
            OnCancel::Strict
        }
    }

    /// The server saves a canceled child's own outcome if that child began after the task's cancellation.
    pub fn passes_cancel(&self, wait: &Wait, step: &Step) -> bool {
        let follows = |marker: Step| step.number > marker.number;
        step.child_outcome == "canceled"
            && wait.on_cancel() == OnCancel::Strict
            && self.find(BRANCHES).is_some_and(follows)
    }

    pub fn update_canceling(&self, is_canceling: bool) {
        self.state().cancel.is_requested |= is_canceling;
    }

    /// Whether a completion would archive the task as canceled, as far as the worker knows.
    pub fn is_canceling(&self) -> bool {
        let cancel = &self.state().cancel;
        cancel.is_requested || cancel.was_raised || self.task.is_canceling
    }

    pub fn cancel_requested(&self) -> bool {
        let cancel = &self.state().cancel;
        (cancel.is_requested || self.task.is_canceling) && !cancel.was_raised
    }

    fn has_canceled_branches(&self) -> bool {
        let state = self.state();
        state.cancel.was_raised && state.ledger.knows(BRANCHES)
    }

    /// Follows the handler's end, at which the branches that it has spawned may still be compensating.
    pub async fn finish(&self) {
        // The test of a sequential handler may have no timers.
        let is_sequential_test =
            self.store.is_in_memory() && !self.state().ledger.order.has_branches;
        if !self.has_canceled_branches()
            || is_sequential_test && self.state().roster.entries.is_empty()
        {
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
    }
}
