//! A task's lease, as measured on this process's clock.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// Clones share the time of the last extension.
#[derive(Clone)]
pub struct Lease {
    start: Arc<Mutex<Instant>>,
    duration: Duration,
}

impl Lease {
    /// The lease of a task that has just arrived.
    pub fn new(duration: Duration) -> Self {
        Self {
            start: Arc::new(Mutex::new(Instant::now())),
            duration,
        }
    }

    /// The time at which the lease started, at the latest.
    pub fn start(&self) -> Instant {
        *self.start.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn restart(&self, start: Instant) {
        *self.start.lock().unwrap_or_else(PoisonError::into_inner) = start;
    }

    /// Whether a task that has waited may start. This reads the clock, because timers are late after the process
    /// stalls. The margin allows for the time that the task spent in transit.
    pub fn allows_start(&self) -> bool {
        self.start().elapsed() < self.duration - self.duration / 12
    }
}
