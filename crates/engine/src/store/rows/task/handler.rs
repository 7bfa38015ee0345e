//! A task's worker stream, and what that worker has reported about its handler.

use super::Task;
use crate::store::rows::handler::HandlerStage;
use crate::store::rows::name::Name;

impl Task {
    /// The session of the worker stream that holds the task; `None` if it is not in flight or its worker has no stream.
    pub fn session(&self) -> Option<&Name> {
        let session = &self.extras.session;
        (self.is_in_flight() && !session.is_empty()).then_some(session)
    }

    /// Whether a worker that reports its handlers holds the task.
    pub fn reports_handler(&self) -> bool {
        self.is_in_flight() && self.extras.handler.stage != HandlerStage::Unknown
    }

    /// Whether a worker holds the task, but may not start it without a confirmation.
    pub fn is_reserved(&self) -> bool {
        self.is_in_flight() && self.extras.handler.stage == HandlerStage::Unstarted
    }

    /// The maximum attempts that apply when such a worker's lease expires; 0 means unlimited.
    pub fn max_lost_attempts(&self) -> i64 {
        match self.extras.handler.max_attempts {
            0 => self.max_attempts,
            declared => declared,
        }
    }

    /// Whether one more expired lease would use up the task's attempts.
    pub fn is_on_last_attempt(&self) -> bool {
        (1..=self.extras.failures.saturating_add(1)).contains(&self.max_lost_attempts())
    }

    /// The run time of the attempt that has just ended, given the times of its lease. `None` if it never began.
    pub fn run_time_ns(&self, claimed_ns: i64, ended_ns: i64) -> Option<i64> {
        let handler = self.extras.handler;
        match handler.run_time_ns {
            _ if handler.stage == HandlerStage::Unstarted => None,
            0 => Some(
                ended_ns
                    .saturating_sub(claimed_ns.max(handler.started_ns))
                    .max(0),
            ),
            reported_ns => Some(reported_ns),
        }
    }
}
