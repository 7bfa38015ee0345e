//! Detects members whose replication lag keeps growing.

use std::collections::{BTreeMap, VecDeque};

use parking_lot::Mutex;

use crate::raft::member_id::MemberId;

/// A member is falling behind if its lag has grown over this many samples.
const SAMPLE_COUNT: usize = 15;
/// A smaller lag is ignored.
const MIN_LAG_BYTES: u64 = 16 << 20;

/// The recent lag samples of each member: the bytes that it had yet to receive. Only the leader has them.
#[derive(Default)]
pub struct ReplicationLag(Mutex<BTreeMap<MemberId, VecDeque<u64>>>);

impl ReplicationLag {
    /// Records the number of bytes that each member has yet to receive.
    pub fn record(&self, now: BTreeMap<MemberId, u64>) {
        let mut known = self.0.lock();
        known.retain(|member, _| now.contains_key(member));
        for (member, bytes) in now {
            let looks = known.entry(member).or_default();
            looks.push_back(bytes);
            if looks.len() > SAMPLE_COUNT {
                looks.pop_front();
            }
        }
    }

    /// A member's lag in bytes, if it has grown throughout the sampled period.
    pub fn growing_lag(&self, member: MemberId) -> Option<u64> {
        let known = self.0.lock();
        let looks = known
            .get(&member)
            .filter(|looks| looks.len() == SAMPLE_COUNT)?;
        let [first, middle, last] = [0, SAMPLE_COUNT / 2, SAMPLE_COUNT - 1].map(|at| looks[at]);
        let is_growing = first <= middle && middle <= last && first < last;
        (is_growing && last > MIN_LAG_BYTES).then_some(last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lag_after(looks: impl Iterator<Item = u64>) -> Option<u64> {
        let (missing, member) = (ReplicationLag::default(), MemberId::new(3, 0));
        for megabytes in looks {
            missing.record(BTreeMap::from([(member, megabytes << 20)]));
        }
        missing.growing_lag(member)
    }

    #[test]
    fn who_misses_more_and_more_falls_behind() {
        assert_eq!(lag_after(100..120), Some(119 << 20));
        // Growth for too short a time; no growth; too small a lag; a snapshot transfer that makes progress.
        assert_eq!(lag_after(100..110), None);
        assert_eq!(lag_after([100; 20].into_iter()), None);
        assert_eq!(lag_after(1..16), None);
        assert_eq!(lag_after((100..120).rev()), None);
        assert_eq!(lag_after((0..20).map(|look| 100 + look % 3)), None);
    }
}
