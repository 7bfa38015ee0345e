//! The periods in which members did not respond to the leader.

use std::collections::{BTreeMap, VecDeque};

use crate::proto::peer::Outage;

const MAX_OUTAGES: usize = 200;
/// A shorter silence, such as the one after an election, is not an outage.
const MIN_OUTAGE_NS: i64 = 5_000_000_000;

/// What a node has observed as the leader.
#[derive(Default)]
pub struct OutageLog {
    /// Starts and ends, oldest first. They are separate entries, because different leaders may observe them.
    outages: VecDeque<Outage>,
    /// Since when each member has been silent; `None` if it responds.
    silent_since: BTreeMap<u64, Option<i64>>,
}

impl OutageLog {
    /// Records whether each member responds. `members` is empty unless this node is the leader.
    pub fn observe(&mut self, members: &[(u64, bool)], now_ns: i64) {
        let before = std::mem::take(&mut self.silent_since);
        for &(node_id, responds) in members {
            let known = before.get(&node_id).copied();
            let since_ns = known.flatten().unwrap_or(now_ns);
            self.silent_since
                .insert(node_id, (!responds).then_some(since_ns));
            let (since_ns, until_ns) = match responds {
                true if known != Some(None) => (0, now_ns),
                false if now_ns.saturating_sub(since_ns) >= MIN_OUTAGE_NS => (since_ns, 0),
                _ => continue,
            };
            let event = Outage {
                node_id,
                since_ns,
                until_ns,
            };
            if !self.outages.contains(&event) {
                self.outages.push_back(event);
            }
        }
        self.outages
            .drain(..self.outages.len().saturating_sub(MAX_OUTAGES));
    }

    /// The starts and ends of outages, as separate entries.
    pub fn report(&self) -> Vec<Outage> {
        self.outages.iter().copied().collect()
    }
}

/// Pairs the starts and ends that successive leaders have observed.
pub fn merge(mut events: Vec<Outage>) -> Vec<Outage> {
    events.sort_by_key(|event| (event.node_id, event.since_ns.max(event.until_ns)));
    let mut outages: Vec<Outage> = Vec::new();
    for event in events {
        match outages.last_mut() {
            Some(open) if open.node_id == event.node_id && open.until_ns == 0 => {
                open.until_ns = event.until_ns
            }
            _ if event.since_ns != 0 => outages.push(event),
            _ => {}
        }
    }
    outages
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: i64 = MIN_OUTAGE_NS / 2;

    #[test]
    fn outage_keeps_its_start_across_leaders_and_short_silence_is_ignored() {
        let mut leaders: [OutageLog; 3] = Default::default();
        for tick in 1..30 {
            let responds = !matches!(tick, 2 | 5..20 | 25..);
            leaders[tick as usize / 10].observe(&[(3, responds)], tick * TICK);
        }
        let outages = merge(leaders.iter().flat_map(OutageLog::report).collect());
        let periods = outages
            .iter()
            .map(|one| (one.since_ns / TICK, one.until_ns / TICK));
        assert_eq!(periods.collect::<Vec<_>>(), [(5, 20), (25, 0)]);
    }
}
