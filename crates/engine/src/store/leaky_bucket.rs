//! The leaky bucket that spreads a smooth limit's claims over its period.
//!
//! Each claim adds its cost, and the next claim waits until the bucket has almost drained. The level is stored in units
//! rather than as a time, so that a change of the amount takes effect immediately.

use crate::proto::durable::LeakyBucket;
use crate::store::ledger::keyed_limits::Limit;

/// Claims may run this far ahead of the even rate, so that their latency doesn't reduce throughput.
pub const TOLERANCE_NS: i64 = 200_000_000;
const LEVEL_PER_UNIT: u64 = 1_000_000;

/// The rate at which one key's bucket drains.
#[derive(Clone, Copy, Debug)]
pub struct DrainRate {
    /// The level that drains in `span_ns`.
    level: u128,
    span_ns: i64,
}

impl DrainRate {
    /// The rate for a key; `None` if its claims are not smoothed.
    pub fn of(limit: &Limit, key: &str) -> Option<Self> {
        let amount = limit.kept.is_smooth.then(|| limit.amount_of(key))?;
        (amount > 0).then(|| Self {
            level: u128::from(amount) * u128::from(LEVEL_PER_UNIT),
            // Slightly longer than the period. A faster rate would exhaust the sliding window, and stall until it moves.
            span_ns: limit.release_time_ns(0).max(1),
        })
    }

    /// The steady time at which a bucket is empty.
    pub fn empty_ns(self, bucket: LeakyBucket) -> i64 {
        bucket.at_ns.saturating_add(self.drain_ns(bucket.level))
    }

    /// How many tasks of this cost can start within a duration, beginning with an empty bucket.
    pub fn tasks_within(self, duration_ns: i64, cost: u64) -> u64 {
        let interval_ns = self.drain_ns(cost.saturating_mul(LEVEL_PER_UNIT));
        1 + (duration_ns / interval_ns.max(1)).unsigned_abs()
    }

    /// The bucket after adding some units and refunding others.
    pub fn adjust(
        self,
        bucket: Option<LeakyBucket>,
        now_ns: i64,
        added: u64,
        refunded: u64,
    ) -> LeakyBucket {
        let left = bucket
            .filter(|bucket| now_ns < self.empty_ns(*bucket))
            .map_or(0, |bucket| {
                let elapsed_ns =
                    u128::from(now_ns.saturating_sub(bucket.at_ns).max(0).unsigned_abs());
                let drained =
                    elapsed_ns.saturating_mul(self.level) / u128::from(self.span_ns.unsigned_abs());
                bucket
                    .level
                    .saturating_sub(u64::try_from(drained).unwrap_or(u64::MAX))
            });
        let level = left.saturating_add(added.saturating_mul(LEVEL_PER_UNIT));
        LeakyBucket {
            at_ns: now_ns,
            level: level.saturating_sub(refunded.saturating_mul(LEVEL_PER_UNIT)),
        }
    }

    /// At most one span, because the bucket's row expires then.
    fn drain_ns(self, level: u64) -> i64 {
        let drain_ns =
            (u128::from(level) * u128::from(self.span_ns.unsigned_abs())).div_ceil(self.level);
        i64::try_from(drain_ns)
            .unwrap_or(i64::MAX)
            .min(self.span_ns)
    }
}
