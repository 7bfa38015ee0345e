//! Where a task's retry policy comes from.
//!
//! `max_attempts` and `backoff` hold the values that apply. A row without marks has its producer's explicit
//! values, as do all rows from before cluster version 11.

use super::Task;
use crate::store::rows::extras::ProducerPolicy;

impl Task {
    /// The retry policy of its submit.
    pub fn producer_policy(&self) -> ProducerPolicy {
        match self.extras.producer_policy.as_deref() {
            Some(stored) => *stored,
            None => ProducerPolicy {
                max_attempts: self.own_max_attempts(),
                backoff: self.extras.backoff,
                ..ProducerPolicy::default()
            },
        }
    }

    /// Whether it has maximum attempts that those of the worker's function replace. That includes an unset maximum
    /// beside a backoff, which a worker could not otherwise tell from explicitly unlimited attempts.
    pub fn has_default_attempts(&self) -> bool {
        let extras = &self.extras;
        if self.max_attempts == 0 {
            return extras.backoff.is_some() && !extras.has_unlimited_attempts;
        }
        extras.retry_defaults.has_attempts() && !self.producer_policy().is_attempts_replaced
    }

    /// Whether it has a backoff that the one of the worker's function replaces.
    pub fn has_default_backoff(&self) -> bool {
        self.extras.retry_defaults.has_backoff()
            && self.extras.backoff.is_some()
            && !self.producer_policy().is_backoff_replaced
    }
}
