//! The flags of the backoff between attempts.

use clap::Args;
use corndogs_console::CommandError;

use crate::config::value::parse_seconds;
use crate::proto::v1alpha1::{RetryBackoff, SubmitTaskRequest};

/// The backoff after a failed or timed-out attempt.
#[derive(Debug, Clone, Copy, Default, PartialEq, Args)]
pub struct RetryBackoffFlags {
    /// Type of backoff: exponential or fixed, which starts at 1s unless an initial delay is set. A duration is short for
    /// --retry-initial.
    #[arg(long, value_name = "TYPE|DURATION", value_parser = parse_shorthand)]
    backoff: Option<Shorthand>,
    /// Initial delay of the exponential backoff, after the first failed or timed-out attempt: seconds, or a duration; 0
    /// retries immediately.
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    retry_initial: Option<i64>,
    /// Maximum delay between attempts: seconds, or a duration; 0 means 1h, or the initial delay if that is
    /// longer, as in a new backoff.
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    retry_cap: Option<i64>,
    /// Backoff multiplier, as a percentage of the previous delay: 100 keeps the delay fixed, and 200 or 0 doubles it, as
    /// in a new backoff.
    #[arg(long, value_name = "PERCENT")]
    retry_factor_percent: Option<i64>,
    /// Jitter: shorten each delay by a random amount, up to this percentage. A new backoff has none.
    #[arg(long, value_name = "PERCENT")]
    retry_jitter_percent: Option<i64>,
}

/// The value of `--backoff`.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Shorthand {
    FactorPercent(i64),
    Initial(i64),
}

fn parse_shorthand(text: &str) -> Result<Shorthand, &'static str> {
    match text {
        "exponential" => Ok(Shorthand::FactorPercent(200)),
        "fixed" => Ok(Shorthand::FactorPercent(100)),
        _ => parse_seconds(text).map(Shorthand::Initial).map_err(|_| {
            "must be exponential, fixed or whole seconds, as in --backoff fixed --backoff-delay 2s"
        }),
    }
}

impl RetryBackoffFlags {
    /// Whether any of the flags is given.
    pub fn is_given(self) -> bool {
        self != Self::default()
    }

    /// Returns `old` with the given parts changed, or `None` if no flag is given. An initial delay of 0 means no backoff.
    pub fn apply_to(mut self, old: RetryBackoff) -> Result<Option<RetryBackoff>, CommandError> {
        let usage = |text: &str| Err(CommandError::Usage(text.to_owned()));
        let replaced = match self.backoff {
            Some(Shorthand::FactorPercent(factor)) => self.retry_factor_percent.replace(factor),
            Some(Shorthand::Initial(initial)) => self.retry_initial.replace(initial),
            None if self.is_given() => None,
            None => return Ok(None),
        };
        if replaced.is_some() {
            return usage("--backoff sets the same value as another option\nhint: omit --backoff");
        }
        if old.initial == 0 && self.retry_initial.is_none() && self.backoff.is_none() {
            return usage("the backoff has no initial delay\nhint: add --retry-initial 1s");
        }
        Ok(Some(RetryBackoff {
            initial: self.retry_initial.unwrap_or(old.initial.max(1)),
            cap: self.retry_cap.unwrap_or(old.cap),
            factor_percent: self.retry_factor_percent.unwrap_or(old.factor_percent),
            jitter_percent: self.retry_jitter_percent.unwrap_or(old.jitter_percent),
        }))
    }

    /// Changes the backoff of a task. If a flag is given, the queue's backoff no longer applies.
    pub fn apply_to_task(self, task: &mut SubmitTaskRequest) -> Result<(), CommandError> {
        if let Some(backoff) = self.apply_to(task.retry_backoff.unwrap_or_default())? {
            task.queue_retry_backoff = Some(false);
            task.retry_backoff = (backoff.initial != 0).then_some(backoff);
        }
        Ok(())
    }
}
