//! What workers have reported about a task's handler, and the leases that they have lost.

use serde::{Deserialize, Serialize};

/// The progress of a handler. The order is part of the format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum HandlerStage {
    /// The worker doesn't report its handlers.
    #[default]
    Unknown,
    /// It may have started without a report.
    Unreported,
    /// It has certainly not started. While the lease lasts, the task is *reserved*.
    Unstarted,
    /// It has started.
    Running,
    /// It has returned.
    Ended,
}

/// The handler of the current or last attempt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handler {
    /// Its progress.
    pub stage: HandlerStage,
    /// While it runs: when it started, nanoseconds since 1970.
    pub started_ns: i64,
    /// The run time that was reported with the attempt's outcome.
    pub run_time_ns: i64,
    /// The worker's maximum attempts, if they replace the task's when a lease expires.
    pub max_attempts: i64,
}

/// The expired leases of workers that report their handlers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostLeases {
    /// The last attempt that may have been running when its lease expired; 0 once a later one may have started.
    pub attempt: i64,
    /// The number of such attempts since a worker last reported an outcome.
    pub crashes: u32,
    /// The number of consecutive reservations that have expired.
    pub reservations: u32,
}
