//! A live task's place in its lifecycle, which is derived from its row. `ARCHITECTURE.md` lists the transitions.
//!
//! Rules match on it without a wildcard, so that the compiler finds each one that a new case affects.

use super::extras::Declined;
use super::handler::HandlerStage;
use super::task::{DEAD, Task};

/// The scheduling status of a live task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskCondition {
    /// It waits for a worker: a claim can take it.
    Claimable,
    /// It waits for a timer or an event.
    Delayed(Delay),
    /// It is a join, blocked until its parts have finished.
    HeldBack,
    /// It waits until the task that holds its unique key has ended.
    Behind,
    /// A worker holds it.
    InFlight(HandlerStage),
    /// It gets no further attempt unless it is requeued.
    Dead {
        /// False if the payload was lost to corruption. The task then cannot be claimed or requeued.
        has_payload: bool,
    },
}

/// Why a task is delayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delay {
    /// It has a due time, and has not failed.
    Scheduled,
    /// An attempt has failed.
    Backoff,
    /// It waits for a signal, a child task or a timeout.
    Suspended,
    /// A worker could not run it. Other workers may claim it early.
    Declined,
    /// It may be crashing workers. One that runs few enough such tasks may claim it early.
    Suspected,
    /// An earlier handler of this task or its unique key is still running. It may be claimed as soon as that ends.
    EarlierHandler,
}

impl Task {
    /// The task's scheduling status while it is live.
    pub fn condition(&self) -> TaskCondition {
        match *self.current_state == *DEAD {
            _ if self.is_in_flight() => TaskCondition::InFlight(self.extras.handler.stage),
            _ if self.blocked_join().is_some() => TaskCondition::HeldBack,
            _ if self.extras.behind.is_some() => TaskCondition::Behind,
            _ if self.has_delay() => TaskCondition::Delayed(self.derive_delay()),
            true => TaskCondition::Dead {
                has_payload: !self.extras.has_lost_payload,
            },
            false => TaskCondition::Claimable,
        }
    }

    /// Why the task is delayed; `None` in any other condition.
    pub fn delay_reason(&self) -> Option<Delay> {
        match self.condition() {
            TaskCondition::Delayed(delay) => Some(delay),
            _ => None,
        }
    }

    fn derive_delay(&self) -> Delay {
        let has_crashed = self.extras.lost_leases.is_some_and(|lost| lost.crashes > 0);
        match self.current_decline().map(|it| (it.class, it.delay_ns)) {
            _ if self.last_attempt_suspended() => Delay::Suspended,
            Some((Declined::SKIPPED, Declined::SUSPECT_DELAY_NS)) => Delay::Suspected,
            Some((Declined::SKIPPED, _)) => Delay::EarlierHandler,
            Some(_) => Delay::Declined,
            None if self.extras.failures > 0 || has_crashed => Delay::Backoff,
            None => Delay::Scheduled,
        }
    }

    /// The decline that set the task's latest delay. The row also keeps one whose delay was replaced.
    pub(super) fn current_decline(&self) -> Option<&Declined> {
        self.extras.declined.as_deref().filter(|declined| {
            declined.attempt == self.attempt
                && self.timed_from.steady_ns == declined.at_ns.saturating_add(declined.delay_ns)
        })
    }
}
