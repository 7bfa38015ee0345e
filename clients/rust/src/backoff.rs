//! The delay between a task's attempts.

use std::time::Duration;

use crate::convert::{optional_from_s, to_s};
use crate::proto;

/// Exponential backoff for attempts that fail or time out. The delay starts at `initial` and grows with each attempt,
/// and the server enforces it. The default starts at one second and doubles each time, up to one hour.
///
/// A backoff without a cap gets a cap of one hour or `initial`, whichever is longer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use = "pass it to `Submit::retry_backoff`"]
pub struct RetryBackoff {
    /// The delay after the first attempt, from one second to 365 days. It is rounded up to whole seconds.
    pub initial: Duration,
    /// The maximum delay; `None` means one hour or `initial`, whichever is longer.
    pub cap: Option<Duration>,
    /// Each delay as a percentage of the previous one: 100 keeps it constant, 200 doubles it, and the maximum is
    /// 10,000.
    pub factor_percent: u32,
    /// Each delay is shortened by a random amount, up to this percentage, so that tasks that failed together are not
    /// retried together.
    pub jitter_percent: u32,
}

impl RetryBackoff {
    /// Creates a backoff that starts at `initial` and doubles, without a cap of its own.
    pub const fn starting_at(initial: Duration) -> Self {
        Self {
            initial,
            cap: None,
            factor_percent: 200,
            jitter_percent: 0,
        }
    }

    /// Sets the maximum delay, rounded up to whole seconds.
    pub const fn cap(mut self, cap: Duration) -> Self {
        self.cap = Some(cap);
        self
    }

    /// Sets each delay as a percentage of the previous one, from 100 (constant) to 10,000.
    pub const fn factor_percent(mut self, percent: u32) -> Self {
        self.factor_percent = percent;
        self
    }

    /// Shortens each delay by a random amount, up to this percentage. The maximum is 100.
    pub const fn jitter_percent(mut self, percent: u32) -> Self {
        self.jitter_percent = percent;
        self
    }
}

impl Default for RetryBackoff {
    fn default() -> Self {
        Self::starting_at(Duration::from_secs(1))
            .cap(Duration::from_secs(3600))
            .jitter_percent(20)
    }
}

impl From<RetryBackoff> for proto::RetryBackoff {
    fn from(backoff: RetryBackoff) -> Self {
        Self {
            initial: to_s(backoff.initial),
            cap: backoff.cap.map_or(0, to_s),
            factor_percent: backoff.factor_percent.into(),
            jitter_percent: backoff.jitter_percent.into(),
        }
    }
}

impl From<proto::RetryBackoff> for RetryBackoff {
    fn from(backoff: proto::RetryBackoff) -> Self {
        let percent = |percent| u32::try_from(percent).unwrap_or_default();
        Self {
            initial: optional_from_s(backoff.initial).unwrap_or_default(),
            cap: optional_from_s(backoff.cap),
            factor_percent: percent(backoff.factor_percent),
            jitter_percent: percent(backoff.jitter_percent),
        }
    }
}
