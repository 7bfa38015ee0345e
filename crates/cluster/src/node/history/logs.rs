//! Admits task logs. They have a size limit of their own, so they take no space from other records.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::clock;
use crate::node::health::Health;
use crate::node::{Node, NodeError};
use crate::proto::durable::WriteRecords;
use crate::queue::record_limit::shares;
use crate::queue::records::MAX_TTL_S;

/// The rate at which a node accepts logs. It allows a burst of one second.
const MAX_LOG_BYTES_PER_S: u32 = 1 << 20;
/// What a record costs besides its value.
const ROW_BYTES: usize = 100;
const BURST: Duration = Duration::from_secs(1);
/// A queue is quiet while it uses less than the rate divided by this. It may then use a second burst, which a flood cannot.
const QUIET_DIVISOR: u32 = 8;

/// When the logs that were admitted so far are paid for, on the monotonic clock.
#[derive(Default)]
pub(super) struct LogRate {
    paid_at: Duration,
    /// The same for each namespace with recent logs, at the rate of a quiet queue.
    recent: BTreeMap<String, Duration>,
}

impl LogRate {
    fn admit(&mut self, namespace: &str, bytes: usize, now: Duration) -> bool {
        let cost = Duration::from_secs(bytes as u64) / MAX_LOG_BYTES_PER_S;
        let own = self.recent.get(namespace).map_or(now, |own| now.max(*own));
        let own = own + cost * QUIET_DIVISOR;
        let burst = if own <= now + BURST { 2 * BURST } else { BURST };
        let next = now.max(self.paid_at) + cost;
        if next > now + burst {
            return false;
        }
        self.paid_at = next;
        let own = own.min(now + 2 * BURST);
        if self.recent.insert(namespace.to_owned(), own).is_none() {
            self.recent.retain(|_, own| *own > now);
        }
        true
    }
}

impl Node {
    /// How long a page of a log is kept.
    pub fn log_retention_s(&self) -> u32 {
        let seconds = self.history.options.log_retention.as_secs();
        u32::try_from(seconds).unwrap_or(MAX_TTL_S).max(1)
    }

    /// Decides whether this node stores these pages now, and otherwise names the reason.
    ///
    /// # Errors
    /// If the state can't be read.
    pub fn admit_logs(
        &self,
        command: &WriteRecords,
    ) -> Result<Result<(), &'static str>, NodeError> {
        let max_bytes = self.max_log_bytes();
        let bytes = command
            .writes
            .iter()
            .map(|write| ROW_BYTES + write.value.len());
        let is_deletion = command.writes.iter().all(|write| write.ttl_s == 0);
        let is_within_rate = || {
            let mut rate = self.history.log_rate.lock();
            rate.admit(&command.namespace, bytes.sum(), clock::monotonic())
        };
        Ok(match self.health.get() {
            // Other records may use the space that is reserved for finishing tasks.
            Health::Tight(_) | Health::ReadOnly(_) if !is_deletion => Err("disk"),
            _ if !self.read_local(|view| shares::admits(view, command, max_bytes))? => Err("size"),
            _ if !is_within_rate() => Err("rate"),
            _ => Ok(()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_allows_one_second_of_logs_and_charges_nothing_for_a_rejection() {
        let (mut rate, start) = (LogRate::default(), Duration::from_secs(100));
        let mut admitted = |now| (0..1000).filter(|_| rate.admit("q", 64 << 10, now)).count();
        assert_eq!(admitted(start), 16);
        assert_eq!(admitted(start + BURST / 2), 8);
        assert_eq!(admitted(start + 60 * BURST), 16);
    }

    #[test]
    fn flood_of_one_queue_leaves_the_logs_of_a_quiet_queue_complete() {
        let (mut rate, mut flood_bytes) = (LogRate::default(), 0);
        for tenth in 0..600 {
            let now = BURST * tenth / 10;
            while rate.admit("flood", 4096, now) {
                flood_bytes += 4096;
            }
            assert!(rate.admit("quiet", 8192, now), "after {now:?}");
        }
        assert!((55 << 20..57 << 20).contains(&flood_bytes), "{flood_bytes}");
    }
}
