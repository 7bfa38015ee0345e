//! Log compaction: takes snapshots, and purges the entries that they cover.
//!
//! A new snapshot purges the log before it. A peer on a slow link would then need that snapshot too, and then the next
//! one, and would never catch up. Snapshots are therefore postponed while such a peer is catching up, as long as the
//! disk has space for the log.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::replication_watch::ReplicationState;
use super::{Node, disk_space};
use crate::blocking;
use crate::clock;
use crate::raft::purge::RetainedBytes;

/// How often to check whether the log should be compacted.
const COMPACT_INTERVAL: Duration = Duration::from_secs(1);
/// The interval while entries are arriving and the disk is filling up: calls wait for the space that compaction frees.
const LOW_SPACE_INTERVAL: Duration = Duration::from_millis(50);
/// The pause after a snapshot that failed.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// A snapshot is due once the log has grown by this many bytes.
const MAX_LOG_BYTES: u64 = 256 << 20;
/// On a small disk, it is due once the log has grown by the disk's size divided by this.
const LOG_DIVISOR: u64 = 8;
/// The maximum size of the entries retained for peers that lag slightly.
const MAX_RETAINED_BYTES: u64 = 64 << 20;
/// The same limit while a peer receives a snapshot, which may take a long time.
const MAX_TRANSFER_RETAINED_BYTES: u64 = 4 << 30;
/// A snapshot is also due if it would free this much of the state's files, and more than its own size, …
const MIN_GARBAGE_BYTES: u64 = 8 << 20;
/// … but at most once in this time.
const GARBAGE_INTERVAL: Duration = Duration::from_secs(30);
/// How often the sync marker is written.
const SYNC_MARKER_INTERVAL: Duration = Duration::from_secs(1);
/// Runs until the node stops.
pub async fn run(node: Node, snapshot_every: u64) {
    let (mut asked_at, mut pause, mut applied) = (0, COMPACT_INTERVAL, 0);
    let mut taken_at = clock::monotonic();
    loop {
        tokio::time::sleep(pause).await;
        if node.store.is_suspended() {
            continue;
        }
        let total_bytes = node.space().total_bytes;
        let is_filling = disk_space::is_space_low(&node);
        let before = std::mem::replace(&mut applied, node.raft.status().applied_index);
        pause = match is_filling && (applied != before || node.makes_room.load(Ordering::Relaxed)) {
            true => LOW_SPACE_INTERVAL,
            false => COMPACT_INTERVAL,
        };
        let kept = retained_bytes(total_bytes, is_filling && !node.has_peer_behind_snapshot());
        if (is_filling || !node.keeps_log_for_repair())
            && let Err(error) = node.raft.purge(kept).await
        {
            tracing::debug!(%error, "cannot purge the log");
        }
        let snapshot_bytes = match node.store.newest_snapshot() {
            Ok(newest) => newest.map_or(0, |newest| newest.bytes),
            Err(error) => {
                tracing::warn!(%error, "cannot list snapshots");
                continue;
            }
        };
        let (status, log) = (node.raft.status(), node.raft.log());
        let covered = status.snapshot_index.max(asked_at);
        let growth = LogGrowth {
            entries: status.applied_index.saturating_sub(covered),
            bytes: log.bytes_after(covered),
            log_bytes: log.stats().disk_bytes,
            snapshot_bytes,
        };
        let is_due = growth.is_snapshot_due(snapshot_every, max_log_bytes(total_bytes))
            || is_filling && disk_space::would_snapshot_free_space(&node)
            || clock::monotonic() - taken_at >= GARBAGE_INTERVAL && node.has_much_garbage();
        if !is_due || !is_filling && node.keeps_log_for_peer(growth.log_bytes, kept) {
            continue;
        }
        tracing::info!(
            applied_index = status.applied_index,
            log_bytes = growth.log_bytes,
            snapshot_bytes,
            "taking a snapshot"
        );
        match node.raft.snapshot().await {
            Ok(()) if node.store.checkpoint_error().is_some() => pause = RETRY_DELAY,
            Ok(()) => (asked_at, taken_at) = (status.applied_index, clock::monotonic()),
            Err(error) => {
                tracing::warn!(%error, "cannot take a snapshot");
                pause = RETRY_DELAY;
            }
        }
    }
}

/// How far the log has grown since the last snapshot.
#[derive(Debug, Default)]
struct LogGrowth {
    entries: u64,
    bytes: u64,
    /// The size of the whole log.
    log_bytes: u64,
    snapshot_bytes: u64,
}

impl LogGrowth {
    /// Whether to take a snapshot, given the thresholds in entries and bytes. The log must also have outgrown the last
    /// snapshot, so that the cost per task stays constant.
    fn is_snapshot_due(&self, every_entries: u64, every_bytes: u64) -> bool {
        let is_long = self.entries >= every_entries || self.bytes >= every_bytes;
        is_long && self.log_bytes >= self.snapshot_bytes
    }
}

fn max_log_bytes(disk_bytes: u64) -> u64 {
    capped_fraction(disk_bytes, LOG_DIVISOR, MAX_LOG_BYTES)
}

/// The size limits for the entries retained for peers.
fn retained_bytes(disk_bytes: u64, is_filling: bool) -> RetainedBytes {
    match is_filling {
        true => RetainedBytes {
            usually: 0,
            for_receivers: 0,
        },
        false => RetainedBytes {
            usually: capped_fraction(disk_bytes, 4 * LOG_DIVISOR, MAX_RETAINED_BYTES),
            for_receivers: capped_fraction(disk_bytes, LOG_DIVISOR, MAX_TRANSFER_RETAINED_BYTES),
        },
    }
}

/// A fraction of the disk size, capped at `most`. Returns `most` if the disk size is unknown.
fn capped_fraction(disk_bytes: u64, share: u64, most: u64) -> u64 {
    match disk_bytes / share {
        0 => most,
        part => part.min(most),
    }
}

/// Periodically records how far the log is synced, for the next start.
pub async fn write_sync_markers(node: Node) {
    loop {
        tokio::time::sleep(SYNC_MARKER_INTERVAL).await;
        let log = node.raft.log().clone();
        let noted = blocking::run(move || log.write_sync_marker()).await;
        if let Ok(Err(error)) = noted {
            tracing::warn!(%error, "cannot record the log's synced position");
        }
    }
}

impl Node {
    fn has_much_garbage(&self) -> bool {
        let space = self.store.estimate_space();
        space.has_failed_compaction || space.garbage >= MIN_GARBAGE_BYTES.max(space.snapshot)
    }

    /// Whether a peer lacks entries that could be purged. It would need a snapshot, or yet another one.
    fn has_peer_behind_snapshot(&self) -> bool {
        let status = self.raft.status();
        let purgeable = self.raft.log().first_index().saturating_sub(1)..status.snapshot_index;
        let mut others = status
            .members
            .iter()
            .filter(|member| member.id != status.id);
        others.any(|member| {
            member
                .matched_index
                .is_some_and(|index| purgeable.contains(&index))
                || self.peers.snapshot_progress(member.id).is_some()
        })
    }

    /// Whether a peer still needs entries that a new snapshot would purge, and the disk has space for them.
    fn keeps_log_for_peer(&self, log_bytes: u64, kept: RetainedBytes) -> bool {
        // The log may take half of the space that would be free without it. The rest is for the state and its
        // snapshots.
        log_bytes < self.space().free_bytes && self.raft.is_leader() && self.has_lagging_peer(kept)
    }

    fn has_lagging_peer(&self, kept: RetainedBytes) -> bool {
        let (status, purged_to) = (self.raft.status(), self.raft.purged_by_snapshot(kept));
        let others = status
            .members
            .iter()
            .filter(|member| member.id != status.id);
        let (replication, first_index) = (self.replication(), self.raft.log().first_index());
        let mut needy = others.filter(|member| {
            let has = member.matched_index.unwrap_or(0);
            // A peer that rejects the present snapshot may accept the next one.
            let is_receiving =
                has + 1 >= first_index || self.peers.snapshot_progress(member.id).is_some();
            let is_stalled = replication.get(&member.id.id()) == Some(&ReplicationState::Stalled);
            has < purged_to && is_receiving && !is_stalled && self.raft.is_responsive(member.id)
        });
        needy.next().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn is_due(growth: &LogGrowth) -> bool {
        growth.is_snapshot_due(100_000, max_log_bytes(2048 * MIB))
    }

    #[test]
    fn few_large_entries_make_a_snapshot_due() {
        let growth = |bytes| LogGrowth {
            entries: 700,
            bytes,
            log_bytes: bytes,
            ..LogGrowth::default()
        };
        assert!(!is_due(&growth(255 * MIB)));
        assert!(is_due(&growth(256 * MIB)));
    }

    #[test]
    fn a_large_state_is_written_only_after_as_much_log() {
        let growth = |log_bytes| LogGrowth {
            entries: 200_000,
            bytes: log_bytes,
            log_bytes,
            snapshot_bytes: 1000 * MIB,
        };
        assert!(!is_due(&growth(999 * MIB)));
        assert!(is_due(&growth(1000 * MIB)));
    }

    #[test]
    fn a_small_disk_has_a_short_log() {
        assert_eq!(max_log_bytes(512 * MIB), 64 * MIB);
        assert_eq!(max_log_bytes(0), 256 * MIB);
        assert_eq!(retained_bytes(512 * MIB, false).usually, 16 * MIB);
        assert_eq!(retained_bytes(512 * MIB, true).usually, 0);
    }
}
