//! Receipts: a worker that reports its handlers sends a message soon after each delivery.
//!
//! The outcome of a short task is its receipt. A longer one reports its start, which matters only if the worker is lost
//! before the first heartbeat. The stream therefore keeps that report out of the log for as long as it can.

use std::collections::VecDeque;
use std::time::Duration;

use crate::proto::durable::Extend;

/// A worker that sends nothing for this long after a delivery is unresponsive.
const INITIAL_PATIENCE: Duration = Duration::from_secs(3);
const MAX_PATIENCE: Duration = Duration::from_secs(60);
const MAX_DEFERRAL: Duration = Duration::from_secs(15);
const MAX_DEFERRED_STARTS: usize = 10_000;

/// All times are those of the monotonic clock.
#[derive(Default)]
pub struct Receipts {
    /// The first delivery since the worker's last message.
    awaited_since: Option<Duration>,
    is_overdue: bool,
    /// The worker's recent response time. Without it, a slow link would lose every large task before it arrives.
    slowest: Duration,
    /// Reported starts, and their arrival times.
    starts: VecDeque<(Duration, Extend)>,
}

impl Receipts {
    pub fn record_delivery(&mut self, now: Duration) {
        self.awaited_since.get_or_insert(now);
    }

    pub fn record_message(&mut self, now: Duration) {
        if let Some(since) = self.awaited_since.take() {
            self.slowest = now.saturating_sub(since).max(self.slowest / 2);
        }
        self.is_overdue = false;
    }

    /// Whether there is anything to check.
    pub fn is_pending(&self) -> bool {
        self.awaited_since.is_some() || !self.starts.is_empty()
    }

    pub fn check(&mut self, now: Duration) {
        let patience = (2 * self.slowest).clamp(INITIAL_PATIENCE, MAX_PATIENCE);
        self.is_overdue = self
            .awaited_since
            .is_some_and(|since| now > since + patience);
    }

    /// Whether the worker was unresponsive at the last check, and has sent nothing since.
    pub fn is_overdue(&self) -> bool {
        self.is_overdue
    }

    pub fn defer_start(&mut self, start: Extend, now: Duration) {
        self.starts.push_back((now, start));
    }

    /// Takes the next start that a heartbeat should have reported by now, or that cannot be kept.
    pub fn take_start(&mut self, now: Duration, is_closing: bool) -> Option<Extend> {
        let (since, start) = self.starts.front()?;
        let age = now.saturating_sub(*since);
        let deferral = MAX_DEFERRAL.min(Duration::from_secs(start.timeout_s.unsigned_abs()) / 2);
        if age < deferral && !is_closing && self.starts.len() <= MAX_DEFERRED_STARTS {
            return None;
        }
        let (_, mut start) = self.starts.pop_front()?;
        if let Some(report) = start
            .target
            .as_mut()
            .and_then(|target| target.handler.as_mut())
        {
            report.run_time_ns += i64::try_from(age.as_nanos()).unwrap_or(0);
        }
        Some(start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn slow_worker_seems_unresponsive_only_once() {
        let mut receipts = Receipts::default();
        let overdue = [0, 10, 20].map(|at| {
            receipts.record_delivery(at * SECOND);
            receipts.check((at + 5) * SECOND);
            let is_overdue = receipts.is_overdue();
            receipts.record_message((at + 6) * SECOND);
            assert!(!receipts.is_overdue() && !receipts.is_pending());
            is_overdue
        });
        assert_eq!(overdue, [true, false, false]);
    }

    #[test]
    fn start_is_deferred_for_half_a_lease_unless_the_stream_closes() {
        for (at, is_closing, is_due) in [(4, false, false), (5, false, true), (0, true, true)] {
            let mut receipts = Receipts::default();
            receipts.defer_start(
                Extend {
                    timeout_s: 10,
                    ..Extend::default()
                },
                Duration::ZERO,
            );
            assert_eq!(
                receipts.take_start(at * SECOND, is_closing).is_some(),
                is_due
            );
        }
    }
}
