//! A worker's reports about its handlers.

use serde::{Deserialize, Serialize};

/// The report in an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Handler {
    /// Requests the start of a reserved task.
    Starting {
        /// An earlier attempt that the worker still runs; 0 for none.
        running_attempt: i64,
    },
    /// Reports a start, without requesting a longer lease.
    Receipt {
        /// The duration of the lease.
        lease_s: i64,
    },
    /// Accompanies a heartbeat.
    Running,
    /// The handler has returned.
    Ended {
        /// How long it ran.
        run_time_us: i64,
    },
    /// The handler will never start.
    Unstarted,
}
