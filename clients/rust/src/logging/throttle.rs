//! Rate limiting for log messages about an ongoing condition.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Limits how often one message is logged.
#[derive(Debug)]
pub struct LogThrottle {
    every: Duration,
    said: Mutex<Option<Instant>>,
}

impl LogThrottle {
    /// Creates a throttle that allows at most one message per interval.
    pub const fn every(every: Duration) -> Self {
        Self {
            every,
            said: Mutex::new(None),
        }
    }

    /// Whether to log the message now; if so, it counts as logged.
    pub fn should_log(&self) -> bool {
        let mut said = self.last_logged();
        let is_due = said.is_none_or(|said| said.elapsed() >= self.every);
        if is_due {
            *said = Some(Instant::now());
        }
        is_due
    }

    /// Whether the message was logged since the last `reset`.
    pub fn was_logged(&self) -> bool {
        self.last_logged().is_some()
    }

    /// Allows the message to be logged again immediately. Returns whether it had been logged.
    pub fn reset(&self) -> bool {
        self.last_logged().take().is_some()
    }

    fn last_logged(&self) -> MutexGuard<'_, Option<Instant>> {
        self.said.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_said_once_and_again_when_it_was_forgotten() {
        let notice = LogThrottle::every(Duration::from_secs(3600));
        assert!(!notice.reset());
        assert!(notice.should_log() && !notice.should_log());
        assert!(notice.was_logged() && notice.reset());
        assert!(notice.should_log());
        let always = LogThrottle::every(Duration::ZERO);
        assert!(always.should_log() && always.should_log());
    }
}
