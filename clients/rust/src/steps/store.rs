//! The storage of a task's values: a server, or memory in tests.

use std::pin::Pin;

use bytes::Bytes;

use crate::Error;
use crate::proto::{Step, Wait};

/// The response to a call of a [`Store`].
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send + 'a>>;

/// The values of one task, as one of its attempts accesses them.
pub trait Store: Send + Sync {
    /// Returns all values, in the order in which they were written.
    fn load(&self) -> Pending<'_, Vec<Step>>;
    /// Returns the stored step, which is the earlier one if the name has a value.
    fn save(&self, name: String, value: Bytes) -> Pending<'_, Step>;
    /// Returns false if the condition already holds.
    fn suspend(&self, waits: Vec<Wait>, wait_for_all: bool) -> Pending<'_, bool>;
}

/// The values of `Step.source`.
pub struct Source;

impl Source {
    pub const WORKER: &str = "worker";
    pub const SIGNAL: &str = "signal";
    pub const CHILD: &str = "child";
    pub const TIMEOUT: &str = "timeout";

    /// The source that ends a wait, unless it times out first.
    pub fn of(wait: &Wait) -> &'static str {
        match (&wait.child, wait.is_sleep) {
            (Some(_), _) => Self::CHILD,
            (None, true) => Self::TIMEOUT,
            (None, false) => Self::SIGNAL,
        }
    }
}
