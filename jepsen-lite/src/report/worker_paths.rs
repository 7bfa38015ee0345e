//! How often a run took the paths that only the current workers use.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::history::{Handler, Operation, Outcome, Request, Response};

/// Counts of responses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerPaths {
    /// Deliveries beyond the credit.
    pub prefetched: u64,
    /// Handler reports that a stream acknowledged.
    pub reports: u64,
    /// Confirmed starts of reserved tasks.
    pub starts: u64,
    /// Calls of `FinishAttempt` that reported the attempt as finished.
    pub finished: u64,
    /// Those that were too late.
    pub superseded: u64,
}

impl WorkerPaths {
    pub(super) fn count(&mut self, operation: &Operation) {
        let task = operation.outcome.task();
        self.prefetched += u64::from(task.is_some_and(|task| task.is_prefetched));
        let Request::Act(act) = &operation.request else {
            return;
        };
        match (&operation.outcome, &act.effect, act.handler) {
            (Outcome::Ok(Response::Done), Some(_), _) => self.finished += 1,
            (Outcome::Ok(_) | Outcome::Fenced(_), Some(_), _) => self.superseded += 1,
            (Outcome::Ok(Response::Done), None, Some(_)) => self.reports += 1,
            (_, _, Some(Handler::Starting { .. })) => {
                self.starts += u64::from(task.is_some_and(|task| !task.is_reserved))
            }
            _ => {}
        }
    }
}

impl fmt::Display for WorkerPaths {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} deliveries beyond the credit, {} handler reports, {} confirmed starts; FinishAttempt: {} finished, {} too late",
            self.prefetched, self.reports, self.starts, self.finished, self.superseded
        )
    }
}
