//! The marks that record where a task's retry policy comes from.

use serde::{Deserialize, Serialize};

use super::Backoff;

/// The parts of the producer's retry policy that are only defaults. One variant for both keeps a library's rows small.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetryDefaults {
    /// Both parts are explicit or unset.
    #[default]
    Neither,
    /// The maximum attempts.
    Attempts,
    /// The backoff.
    Backoff,
    /// The maximum attempts and the backoff.
    Both,
}

impl RetryDefaults {
    /// Combines the marks of both parts.
    pub fn new(attempts: bool, backoff: bool) -> Self {
        match (attempts, backoff) {
            (false, false) => Self::Neither,
            (true, false) => Self::Attempts,
            (false, true) => Self::Backoff,
            (true, true) => Self::Both,
        }
    }

    /// Whether the maximum attempts are only a default.
    pub fn has_attempts(self) -> bool {
        matches!(self, Self::Attempts | Self::Both)
    }

    /// Whether the backoff is only a default.
    pub fn has_backoff(self) -> bool {
        matches!(self, Self::Backoff | Self::Both)
    }
}

/// The retry policy of a task's submit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerPolicy {
    /// The maximum attempts; 0 means unset or unlimited.
    pub max_attempts: i64,
    /// The backoff.
    pub backoff: Option<Backoff>,
    /// Whether the maximum attempts of the task's stage or queue apply instead.
    pub is_attempts_replaced: bool,
    /// Whether the backoff of the task's stage or queue applies instead.
    pub is_backoff_replaced: bool,
}
