//! Sentences that state how long a retry policy retries in total.

use corndogs_clock::durations::{compact, rounded};

use crate::proto::v1alpha1::QueueSettings;
use crate::queue::rules::backoff::{self, LIBRARY_ATTEMPTS, LIBRARY_BACKOFF};
use crate::store::rows::{Backoff, Task};

use super::submit::translate_backoff;

/// As in `25 attempts over about 12 h`. Empty if the task's worker chooses the delays, or if it is not retried.
pub fn of_task(task: &Task) -> String {
    match task.extras.backoff {
        Some(backoff) if task.max_attempts != 1 => describe(&backoff, task.max_attempts),
        _ => String::new(),
    }
}

/// The policy of the tasks that set none of their own, in stages that set none either.
pub fn of_queue(settings: &QueueSettings) -> String {
    let given = settings.default_retry_backoff;
    let given: Option<Backoff> = given.map(|backoff| translate_backoff(backoff).into());
    let backoff = given.map_or(LIBRARY_BACKOFF, backoff::with_default_cap);
    match (settings.default_max_attempts, given) {
        (1, _) => "1 attempt".to_owned(),
        (attempts @ 2.., Some(_)) => describe(&backoff, attempts),
        (attempts @ 2.., None) => {
            let policy = describe(&backoff, attempts);
            format!("{policy}, with the backoff of the client libraries")
        }
        _ => {
            let policy = describe(&backoff, LIBRARY_ATTEMPTS);
            format!("{policy} for tasks from the client libraries; unlimited attempts for others")
        }
    }
}

fn describe(backoff: &Backoff, attempts: i64) -> String {
    if attempts <= 0 {
        let is_fixed = backoff.factor_percent == 100;
        let longest_s = if is_fixed {
            backoff.initial_s.min(backoff.cap_s)
        } else {
            backoff.cap_s
        };
        return format!("unlimited attempts, at most {} apart", compact(longest_s));
    }
    let total = rounded(backoff::total_delay_ms(backoff, attempts));
    format!("{attempts} attempts over about {total}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::v1alpha1::RetryBackoff;

    fn summary(attempts: i64, initial: i64, cap: i64, factor_percent: i64) -> String {
        let backoff = RetryBackoff {
            initial,
            cap,
            factor_percent,
            jitter_percent: 0,
        };
        of_queue(&QueueSettings {
            default_max_attempts: attempts,
            default_retry_backoff: (initial > 0).then_some(backoff),
            ..QueueSettings::default()
        })
    }

    #[test]
    fn queue_summary_sums_the_delays() {
        assert_eq!(summary(4, 10, 0, 0), "4 attempts over about 70 s");
        assert_eq!(summary(4, 10, 15, 0), "4 attempts over about 40 s");
        assert_eq!(summary(25, 1, 0, 0), "25 attempts over about 13 h");
        assert_eq!(
            summary(1 << 40, 60, 0, 100),
            "1099511627776 attempts over about 763549742 days"
        );
        assert!(summary(0, 0, 0, 0).starts_with("25 attempts over about 12 h for tasks from"));
        assert!(summary(0, 10, 0, 0).starts_with("25 attempts over about 16 h for tasks from"));
        assert!(summary(0, 86_400, 0, 0).starts_with("25 attempts over about 24 days for"));
    }
}
