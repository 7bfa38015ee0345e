//! Failure counts per minute.

use std::collections::VecDeque;

const MINUTE_NS: i64 = 60_000_000_000;
/// The maximum number of minutes stored. Newer minutes evict the oldest.
const MAX_MINUTES: usize = 240;

/// Failure counts by minute since 1970, in ascending order.
#[derive(Default)]
pub struct MinuteCounts(VecDeque<(i64, u32)>);

impl MinuteCounts {
    /// Counts a failure.
    pub fn add(&mut self, at_ns: i64) {
        let minute = at_ns.div_euclid(MINUTE_NS);
        // Failures can arrive out of order: the scan after startup finds the oldest last.
        let at = self.0.partition_point(|(known, _)| *known < minute);
        if let Some((known, failures)) = self.0.get_mut(at)
            && *known == minute
        {
            *failures = failures.saturating_add(1);
        } else if self.0.len() < MAX_MINUTES {
            self.0.insert(at, (minute, 1));
        } else if at > 0 {
            self.0.pop_front();
            self.0.insert(at - 1, (minute, 1));
        }
    }

    /// The number of failures in the minutes that overlap a time range.
    pub fn count_between(&self, since_ns: i64, until_ns: i64) -> u64 {
        let first = self
            .0
            .partition_point(|(minute, _)| *minute < since_ns.div_euclid(MINUTE_NS));
        let counted = self
            .0
            .range(first..)
            .take_while(|(minute, _)| minute.saturating_mul(MINUTE_NS) < until_ns);
        counted.map(|(_, failures)| u64::from(*failures)).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_minutes_stay() {
        let mut minutes = MinuteCounts::default();
        for minute in [5, 3, 3, 9] {
            minutes.add(minute * MINUTE_NS + 7);
        }
        let between = |minutes: &MinuteCounts, since, until| {
            minutes.count_between(since * MINUTE_NS, until * MINUTE_NS)
        };
        assert_eq!(between(&minutes, 3, 6), 3);
        assert_eq!(between(&minutes, 6, 9), 0);
        (10..10 + MAX_MINUTES as i64).for_each(|minute| minutes.add(minute * MINUTE_NS));
        minutes.add(0);
        assert_eq!(between(&minutes, 0, 10), 0);
        assert_eq!(between(&minutes, 10, 9999), MAX_MINUTES as u64);
    }
}
