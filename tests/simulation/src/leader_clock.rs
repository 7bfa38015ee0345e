//! Checks that a leader's steady time doesn't stay behind the state's. While it does, no lease or backoff ends.
//!
//! Clients would hardly notice here, since the lag is at most the age of the cluster, which is seconds in a simulation.

use std::collections::BTreeMap;

use corndogs_engine::store::View;

use crate::node::host_name;
use crate::world::{running_nodes, with_world};

const CHECK_INTERVAL_MS: u64 = 50;
/// How long a new leader may take to notice that its clock is behind.
const BOUND_MS: u64 = 300;

/// Tracks the leaders whose clocks are behind.
#[derive(Default)]
pub struct LeaderClocks {
    behind_since_ms: BTreeMap<u64, u64>,
}

impl LeaderClocks {
    /// Checks every node that serves as the leader.
    pub fn check(&mut self, now_ms: u64) {
        if !now_ms.is_multiple_of(CHECK_INTERVAL_MS) {
            return;
        }
        let earlier = std::mem::take(&mut self.behind_since_ms);
        for node in running_nodes().iter().filter(|node| node.is_ready_leader()) {
            let state_ns = node.store().lock().header().now.steady_ns;
            let behind_ms = (state_ns - node.clock().now().steady_ns) / 1_000_000;
            if behind_ms <= 0 {
                continue;
            }
            let id = node.raft().me().id();
            let since_ms = earlier.get(&id).copied().unwrap_or(now_ms);
            self.behind_since_ms.insert(id, since_ms);
            if now_ms - since_ms >= BOUND_MS {
                let leader = host_name(id);
                let what = format!(
                    "the steady time of the leader {leader} is {behind_ms} ms behind the state's, and was behind at {since_ms} ms"
                );
                with_world(|world| world.record_violation(what));
            }
        }
    }
}
