//! The openraft configuration.

use openraft::{Config, SnapshotPolicy};

use super::TimeoutScale;

/// The interval between a leader's heartbeats, whatever its election timeout.
const HEARTBEAT_INTERVAL_MS: u64 = 100;

/// Raft options that come from the configuration.
#[derive(Debug, Clone, Default)]
pub struct RaftOptions {
    /// The number of entries kept in the log after a snapshot covers them, for peers that lag slightly.
    pub keep_entries: u64,
}

/// The timeouts allow for fsync latency and for running in pods: by default, a follower starts an election 0.8 to 1 s
/// after the leader's last message (the leader lease of `election_timeout_max`, plus its own timeout). The node
/// triggers snapshots and purges itself, based on the log's size.
pub(super) fn config(scale: TimeoutScale) -> Config {
    Config {
        cluster_name: "corndogs".into(),
        // A follower that has lost committed entries is notified (`had_index`) and stops participating. One that has
        // lost only uncommitted entries receives them again. Without this option, the leader would panic or stop
        // replicating to it.
        allow_log_reversion: Some(true),
        // Not scaled, or followers with a lower election timeout would start elections continually.
        heartbeat_interval: HEARTBEAT_INTERVAL_MS,
        election_timeout_min: scale.apply_ms(300),
        election_timeout_max: scale.apply_ms(500),
        install_snapshot_timeout: scale.apply_ms(10_000),
        max_payload_entries: 64,
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        enable_pre_vote: Some(true),
        // A restarted leader would campaign immediately and without a pre-vote, which can depose its successor.
        enable_leader_restore: Some(false),
        backoff: Some("50ms 100ms 200ms ...1s".into()),
        ..Config::default()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn raft_timeouts_are_scaled_and_valid() {
        for expected in [(100, 300, 500), (100, 301, 501), (100, 10_000, 16_666)] {
            let scale = TimeoutScale::new(Duration::from_millis(expected.1));
            let config = config(scale).validate().unwrap();
            let (min, max) = (config.election_timeout_min, config.election_timeout_max);
            assert_eq!((config.heartbeat_interval, min, max), expected);
        }
    }
}
