//! The storage of a task's values: a server, or memory in tests.

use std::pin::Pin;
use std::time::Duration;

use crate::Error;
use crate::proto::{
    BeginStepRequest, GetStepsResponse, SaveStepRequest, Step, SuspendTaskRequest, Wait,
};

pub const MAX_VALUES: usize = 1000;
pub const MAX_VALUE_BYTES: usize = 256 << 10;

/// The response to a call of a [`Store`].
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send + 'a>>;

/// The values of one task, as one of its attempts accesses them. The store adds the lease to each request.
pub trait Store: Send + Sync {
    /// How long a cancellation waits for branches that are between two operations.
    fn linger(&self) -> Duration;
    /// The longest wait for branches that may not exist. It must not exhaust the time limit.
    fn max_pause(&self) -> Duration {
        Duration::MAX
    }
    /// Whether every call completes immediately.
    fn is_in_memory(&self) -> bool {
        false
    }
    fn warn_once(&self, warning: &str);
    /// Returns all values, in the order in which they were written, and the open waits.
    fn load(&self) -> Pending<'_, GetStepsResponse>;
    fn begin(&self, request: BeginStepRequest) -> Pending<'_, Step>;
    /// Returns the stored step, which is the earlier one if the name has a value.
    fn save(&self, request: SaveStepRequest) -> Pending<'_, Step>;
    /// Fails with [`Error::Suspended`], or returns values of the waits if the worker keeps its lease.
    fn suspend(&self, request: SuspendTaskRequest) -> Pending<'_, Vec<Step>>;
}

/// The values of `Step.source`.
pub struct Source;

impl Source {
    pub const WORKER: &str = "worker";
    pub const SIGNAL: &str = "signal";
    pub const MESSAGE: &str = "message";
    pub const CHILD: &str = "child";
    pub const TIMEOUT: &str = "timeout";
    pub const FAILURE: &str = "failure";
    pub const CANCELED: &str = "canceled";
    pub const PENDING: &str = "pending";

    /// The source that ends a wait, unless it times out or is canceled first.
    pub fn of(wait: &Wait) -> &'static str {
        match wait {
            _ if wait.child.is_some() || !wait.cancel_child.is_empty() => Self::CHILD,
            _ if wait.is_sleep => Self::TIMEOUT,
            _ if wait.topic.is_empty() => Self::SIGNAL,
            _ => Self::MESSAGE,
        }
    }
}
