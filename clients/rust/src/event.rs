//! Events for applications that have their own messages, metrics or health checks.

use tonic::Status;

use crate::{Error, Task};

/// What [`Options::on_event`](crate::Options::on_event) reports. A `node` is an index into
/// [`Client::addresses`](crate::Client::addresses).
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum Event<'a> {
    /// A node has served the client, for the first time or after a failure.
    Connected {
        /// The node that has responded.
        node: usize,
    },
    /// A node has failed to serve a call or a stream, or has rejected a worker's claim. The next try goes to the next
    /// node.
    NodeFailed {
        /// The node that was tried.
        node: usize,
        /// The node's response, or the error of its connection.
        status: &'a Status,
    },
    /// A warning of the server or of this library. Each text is reported once.
    Warning(&'a str),
    /// The server has temporarily rejected an operation, for example because a queue is full. The worker keeps the
    /// lease and retries. This is reported at most once per minute.
    OperationDelayed {
        /// The task that the worker holds.
        task: &'a Task,
        /// The rejection.
        error: &'a Error,
    },
    /// The worker makes a task dead, because the server would reject its outcome after every attempt.
    OutcomeRejected {
        /// The task that becomes dead.
        task: &'a Task,
        /// Its last error.
        message: &'a str,
    },
    /// A task's lease has ended before its outcome was confirmed, or no node has responded in time. An earlier try may
    /// have recorded the outcome.
    OutcomeUnconfirmed {
        /// The task as it was claimed.
        task: &'a Task,
        /// The error of the last try.
        error: &'a Error,
    },
}
