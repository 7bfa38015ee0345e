//! A circuit breaker, so that an endpoint that fails every request doesn't use up the attempts of a whole backlog.

use std::time::Duration;

const PAUSE_RANGE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(10));
/// After this many consecutive retries as probes, further ones cause no pause. Otherwise, tasks that always fail could
/// starve the tasks behind them.
const MAX_RETRIED_PROBES: u32 = 30;

#[derive(Default)]
pub struct Breaker {
    /// The value of `failed_tasks` that opens the breaker; 0 means never.
    threshold: u32,
    /// The number of tasks that have failed for the first time since the last success.
    failed_tasks: u32,
    retried_probes: u32,
    pause: Duration,
    paused_until: Duration,
}

impl Breaker {
    pub fn new(threshold: u32) -> Self {
        Self {
            threshold,
            ..Self::default()
        }
    }

    pub fn is_open(&self) -> bool {
        (1..=self.failed_tasks).contains(&self.threshold)
    }

    pub fn capacity(&self, now: Duration) -> u32 {
        match self.is_open() {
            true => u32::from(now >= self.paused_until),
            false => u32::MAX,
        }
    }

    pub fn close(&mut self) {
        *self = Self::new(self.threshold);
    }

    pub fn record_failure(&mut self, is_retry: bool, now: Duration) {
        self.failed_tasks = self.failed_tasks.saturating_add((!is_retry).into());
        if self.is_open() && now >= self.paused_until {
            self.retried_probes = if is_retry { self.retried_probes + 1 } else { 0 };
            if self.retried_probes <= MAX_RETRIED_PROBES {
                self.pause = (self.pause * 2).clamp(PAUSE_RANGE.0, PAUSE_RANGE.1);
                self.paused_until = now + self.pause;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails a request as early as possible, and returns the following pause in milliseconds.
    fn fail(breaker: &mut Breaker, is_retry: bool) -> u128 {
        let now = breaker.paused_until;
        breaker.record_failure(is_retry, now);
        (breaker.paused_until - now).as_millis()
    }

    #[test]
    fn only_different_tasks_open_it_and_a_success_closes_it() {
        let mut breaker = Breaker::new(2);
        let pauses = [false, true, true, false, true].map(|retry| fail(&mut breaker, retry));
        assert_eq!(pauses, [0, 0, 0, 100, 200]);
        assert_eq!(breaker.capacity(Duration::ZERO), 0);
        assert_eq!(breaker.capacity(breaker.paused_until), 1);
        breaker.close();
        assert_eq!(breaker.capacity(Duration::ZERO), u32::MAX);
        assert_eq!(fail(&mut Breaker::new(0), false), 0);
    }

    #[test]
    fn endless_retries_do_not_starve_new_tasks() {
        let mut breaker = Breaker::new(1);
        fail(&mut breaker, false);
        assert!((0..MAX_RETRIED_PROBES).all(|_| fail(&mut breaker, true) > 0));
        assert_eq!(
            [true, false].map(|retry| fail(&mut breaker, retry)),
            [0, 10_000]
        );
    }
}
