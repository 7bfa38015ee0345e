//! Passes turns between the branches of a handler's own Tokio task without returning to the runtime. Each return would
//! wait for all other tasks, and a replay needs several for every value.

use std::future::poll_fn;
use std::mem::take;
use std::pin::pin;
use std::task::{Poll, Waker};

use tokio::task::coop::has_budget_remaining;
use tokio::task::yield_now;

use super::Journal;
use crate::steps::roster::Poller;

/// Keeps a handler from starving the runtime.
const MAX_POLLS: usize = 1000;

#[derive(Default)]
pub struct OwnTurns {
    handler: Option<Poller>,
    needs_poll: bool,
    /// Whether Tokio has paused a branch in its turn, which only the runtime continues.
    was_preempted: bool,
    /// The branch that got the previous value.
    previous: Option<Waker>,
}

impl Journal {
    /// Polls the handler again for as long as its operations only wait for their turns.
    pub async fn drive<F: Future>(&self, handler: F) -> F::Output {
        let mut handler = pin!(handler);
        self.state().own_turns.handler = Some(Poller::current());
        let driven = poll_fn(|context| {
            for _ in 0..MAX_POLLS {
                let poll = handler.as_mut().poll(context);
                if poll.is_ready() || !self.needs_poll() {
                    return poll;
                }
            }
            Poll::Pending
        });
        driven.await
    }

    fn needs_poll(&self) -> bool {
        let state = &mut *self.state();
        let has_yielded = take(&mut state.own_turns.needs_poll);
        if !has_budget_remaining() {
            state.own_turns.was_preempted = true;
            return false;
        }
        let is_open = state.is_loaded && state.halt.is_none() && !self.cancelled.is_cancelled();
        has_yielded
            || is_open
                && self
                    .deciding
                    .try_lock()
                    .is_ok_and(|_deciding| state.advance_own())
    }

    pub(super) async fn begin_turn(&self) {
        let branch = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
        let mut state = self.state();
        state.roster.begin_turn();
        state.own_turns.previous = Some(branch);
    }

    /// Lets the handler's other branches run once.
    pub(super) async fn yield_turn(&self) {
        let (is_own, previous) = {
            let turns = &mut self.state().own_turns;
            let is_own =
                turns.handler == Some(Poller::current()) && !take(&mut turns.was_preempted);
            turns.needs_poll |= is_own;
            (is_own, turns.previous.clone())
        };
        if !is_own {
            return yield_now().await;
        }
        // That branch may be in Tokio's `yield_now`, which any poll ends.
        previous.into_iter().for_each(Waker::wake);
        let mut has_yielded = false;
        let once = poll_fn(|context| {
            if std::mem::replace(&mut has_yielded, true) {
                return Poll::Ready(());
            }
            context.waker().wake_by_ref();
            Poll::Pending
        });
        once.await;
    }
}
