//! The report of a failed attempt.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::Task;
use crate::convert::{to_s, truncate_utf8};
use crate::proto::{ErrorDetails, FailTaskRequest, RetryBackoff, StepRetry};

/// The longest message that the server accepts.
pub const MAX_MESSAGE_BYTES: usize = 1024;
const MAX_TYPE_BYTES: usize = 255;
const MAX_STACK_BYTES: usize = 8 << 10;
/// The maximum retry delay that the server accepts: 365 days.
pub const MAX_RETRY_S: i64 = 365 * 24 * 3600;
/// The value of `retry_after` that means no more attempts.
pub const NO_RETRY: i64 = -1;

/// Why an attempt failed, and when to retry the task. By default, the task is retried after its own backoff. If it
/// has none, a worker applies its [retry delay](crate::Worker::retry_delay), or else the server chooses the delay.
///
/// The function of a durable step can also return it as its error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
#[must_use = "pass it to `Client::fail`, or return it as `Outcome::Failed`"]
pub struct Failure {
    message: String,
    /// As in the request, where 0 means the task's own backoff.
    retry_after_s: i64,
    not_tried: bool,
    used: BTreeMap<String, i64>,
    pause_limits: Vec<String>,
    details: Option<Box<ErrorDetails>>,
}

impl Failure {
    /// Creates a failure with this message, which becomes the task's `last_error`. It is truncated to 1,024 bytes.
    pub fn because(message: impl Into<String>) -> Self {
        Self {
            message: truncate_utf8(message.into(), MAX_MESSAGE_BYTES),
            retry_after_s: 0,
            not_tried: false,
            used: BTreeMap::new(),
            pause_limits: Vec::new(),
            details: None,
        }
    }

    /// Adds the error's type and a stack trace, which may be empty, for the task's page in the dashboard. They are
    /// truncated to 255 bytes and 8 KiB.
    pub fn details(
        mut self,
        error_type: impl Into<String>,
        stack_trace: impl Into<String>,
    ) -> Self {
        self.details = Some(Box::new(ErrorDetails {
            error_type: truncate_utf8(error_type.into(), MAX_TYPE_BYTES),
            stack_trace: truncate_utf8(stack_trace.into(), MAX_STACK_BYTES),
            ..Default::default()
        }));
        self
    }

    /// Makes the task claimable again after this delay, overriding its backoff. The delay is rounded up to whole
    /// seconds, and clamped to the range from 1 second to 365 days.
    pub fn retry_after(mut self, delay: Duration) -> Self {
        self.retry_after_s = to_s(delay).min(MAX_RETRY_S);
        self
    }

    /// Indicates that the work could not start, so the attempt does not count towards the task's maximum.
    pub fn not_tried(mut self) -> Self {
        self.not_tried = true;
        self
    }

    /// Reports the attempt's actual cost in a unit that limits count, such as `tokens`. Units that are not reported
    /// cost the amount declared at submission, or nothing if the work [could not begin](Self::not_tried).
    pub fn used(mut self, unit: impl Into<String>, amount: i64) -> Self {
        self.used.insert(unit.into(), amount);
        self
    }

    /// Pauses these limits, for example after a service responds with HTTP 429. Until the delay has passed, no worker
    /// receives a task that has the same key under these limits, such as the same customer. This task is delayed
    /// equally. The delay is in whole seconds, as for [`Self::retry_after`].
    pub fn pause_limits<L: Into<String>>(
        mut self,
        limits: impl IntoIterator<Item = L>,
        delay: Duration,
    ) -> Self {
        self.pause_limits = limits.into_iter().map(Into::into).collect();
        self.retry_after(delay)
    }

    /// Marks the failure as permanent: the task moves to the state `dead` immediately, without further attempts.
    pub fn dead(mut self) -> Self {
        self.retry_after_s = NO_RETRY;
        self
    }

    /// Overrides a step's policy. Returns `None` if the failure applies to the task instead.
    pub(crate) fn apply_to_step(&self, mut retry: StepRetry) -> Option<StepRetry> {
        match self.retry_after_s {
            _ if self.not_tried || !self.pause_limits.is_empty() => return None,
            0 => {}
            NO_RETRY => retry.max_attempts = 1,
            initial => {
                retry.backoff = Some(RetryBackoff {
                    initial,
                    factor_percent: 100,
                    ..Default::default()
                })
            }
        }
        Some(retry)
    }

    /// Builds the request, with the task's current state and attempt as preconditions.
    pub(crate) fn into_request(self, task: &Task) -> FailTaskRequest {
        FailTaskRequest {
            retry_after: self.retry_after_s,
            message: self.message,
            not_tried: self.not_tried,
            used: self.used,
            pause_limits: self.pause_limits,
            error_details: self.details.map(|details| *details),
            ..task.into()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_cut_off_at_a_character() {
        let of = |text: String| Failure::because(text).message;
        assert_eq!(of("x".repeat(1024)), "x".repeat(1024));
        assert_eq!(of("x".repeat(1025)), "x".repeat(1024));
        let odd = format!("x{}", "\u{fc}".repeat(600));
        assert_eq!(of(odd), format!("x{}", "\u{fc}".repeat(511)));
    }

    #[test]
    fn a_wait_is_one_that_the_server_takes() {
        let after = |delay| Failure::because("").retry_after(delay).retry_after_s;
        assert_eq!(after(Duration::ZERO), 1);
        assert_eq!(after(Duration::from_millis(1500)), 2);
        assert_eq!(after(Duration::MAX), 31_536_000);
        assert_eq!(Failure::because("").retry_after_s, 0);
        assert_eq!(Failure::because("").dead().retry_after_s, -1);
    }
}
