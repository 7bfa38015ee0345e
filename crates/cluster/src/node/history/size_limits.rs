//! The size limits of the history. By default, each is a share of the smallest volume of all members.
//!
//! A byte of history takes about five on disk: in sled with its free space, in the snapshot, and as a reserve for the next snapshot.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

use super::logs::LogRate;
use crate::node::Node;
use crate::store::rows::ExpiringKind;

/// The default limits are the size of the volume divided by these.
const ARCHIVE_DIVISOR: u64 = 10;
const RESULTS_DIVISOR: u64 = 16;
const RESPONSES_DIVISOR: u64 = 20;
const RUNS_DIVISOR: u64 = 40;
const LOGS_DIVISOR: u64 = 32;
/// The cap on the default size limit of results, however large the volume is.
const MAX_DEFAULT_RESULT_BYTES: u64 = 1 << 30;
const MAX_DEFAULT_LOG_BYTES: u64 = 256 << 20;
/// Other data on a shared disk never restricts the archive to less than this.
const MIN_ARCHIVE_BYTES: u64 = 16 << 20;
/// How often a node asks the other members for the size of their volumes.
const PEER_INTERVAL: Duration = Duration::from_secs(5);

/// A size limit as an operator specifies it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SizeLimit {
    /// A share of the smallest volume.
    #[default]
    Auto,
    /// A fixed number of bytes.
    Bytes(u64),
    /// No limit.
    Off,
}

/// The operator's settings for the history.
#[derive(Clone, Debug)]
pub struct HistoryOptions {
    /// How long archived tasks are kept; none means indefinitely.
    pub archive_retention: Option<Duration>,
    /// Whether the operator has set that retention, which then takes precedence over `max_archive`.
    pub is_retention_explicit: bool,
    /// How long archived tasks keep their payloads, unless their queue specifies it.
    pub payload_retention: Option<Duration>,
    /// The size limit of the archive.
    pub max_archive: SizeLimit,
    /// How long idempotency keys are kept.
    pub idempotency_window: Duration,
    /// Whether the operator has set that window, which is then never shortened.
    pub is_window_explicit: bool,
    /// The size limit of results.
    pub max_results: SizeLimit,
    /// How long task logs are kept.
    pub log_retention: Duration,
    /// The size limit of task logs.
    pub max_logs: SizeLimit,
}

/// The volume of a member.
#[derive(Clone, Copy, Debug)]
struct Volume {
    total_bytes: u64,
    /// The free space plus the space that the node itself uses.
    usable_bytes: u64,
}

/// The settings, and what is known about the volumes.
pub struct HistoryLimits {
    pub(super) options: HistoryOptions,
    /// The last report of each other member.
    peers: Mutex<BTreeMap<u64, Volume>>,
    /// The last default limit of the archive.
    archive_bytes: Mutex<u64>,
    pub(super) log_rate: Mutex<LogRate>,
}

impl HistoryLimits {
    pub fn new(options: HistoryOptions) -> Self {
        Self {
            options,
            peers: Mutex::default(),
            archive_bytes: Mutex::new(u64::MAX),
            log_rate: Mutex::default(),
        }
    }
}

impl Node {
    /// The minimum total size and the minimum usable space over all volumes; `None` if no file system reports its size.
    fn smallest_volume(&self) -> Option<Volume> {
        let space = self.space();
        let own = Volume {
            total_bytes: space.total_bytes,
            usable_bytes: space.free_bytes + self.disk_bytes(),
        };
        let peers = self.history.peers.lock();
        let known = peers.values().copied().chain([own]);
        known
            .filter(|volume| volume.total_bytes > 0)
            .reduce(|a, b| Volume {
                total_bytes: a.total_bytes.min(b.total_bytes),
                usable_bytes: a.usable_bytes.min(b.usable_bytes),
            })
    }

    fn volume_fraction(&self, share: u64) -> Option<u64> {
        let own = Some(self.space().total_bytes).filter(|bytes| *bytes > 0);
        let peers = self.history.peers.lock();
        let sizes = peers.values().map(|volume| volume.total_bytes);
        Some(sizes.chain(own).min()? / share)
    }

    /// Updates and returns the largest archive size that the volumes can hold, given the current size `archive_bytes`.
    pub(super) fn update_archive_capacity(&self, archive_bytes: u64) -> Option<u64> {
        let volume = self.smallest_volume()?;
        let mut limit = self.history.archive_bytes.lock();
        *limit = archive_capacity(volume, archive_bytes.min(*limit));
        Some(*limit)
    }

    /// The size limit of all results.
    pub fn max_result_bytes(&self) -> u64 {
        self.resolve_limit(
            self.history.options.max_results,
            RESULTS_DIVISOR,
            MAX_DEFAULT_RESULT_BYTES,
        )
    }

    /// The size limit of all task logs.
    pub fn max_log_bytes(&self) -> u64 {
        self.resolve_limit(
            self.history.options.max_logs,
            LOGS_DIVISOR,
            MAX_DEFAULT_LOG_BYTES,
        )
    }

    fn resolve_limit(&self, limit: SizeLimit, divisor: u64, max_default: u64) -> u64 {
        match limit {
            SizeLimit::Auto => self
                .volume_fraction(divisor)
                .unwrap_or(u64::MAX)
                .min(max_default),
            SizeLimit::Bytes(bytes) => bytes,
            SizeLimit::Off => u64::MAX,
        }
    }

    /// The size limit of the rows of one kind; `None` if they are unlimited.
    pub fn max_bytes_of(&self, kind: ExpiringKind) -> Option<u64> {
        match kind {
            ExpiringKind::Response if self.history.options.is_window_explicit => None,
            ExpiringKind::Response => self.volume_fraction(RESPONSES_DIVISOR),
            ExpiringKind::Run => self.volume_fraction(RUNS_DIVISOR),
            ExpiringKind::Record => Some(self.max_result_bytes()).filter(|max| *max < u64::MAX),
        }
    }
}

/// When other data fills a shared disk, the archive stops growing. It keeps its `present_bytes`, because deleting them
/// would lose history without making the disk usable.
fn archive_capacity(volume: Volume, present_bytes: u64) -> u64 {
    // At least two thirds of a dedicated volume are usable. Snapshots and the file system take the rest.
    let by_usable = volume.usable_bytes.saturating_mul(3) / 2 / ARCHIVE_DIVISOR;
    let wanted = by_usable.max(present_bytes).max(MIN_ARCHIVE_BYTES);
    wanted.min(volume.total_bytes / ARCHIVE_DIVISOR)
}

/// Tracks the sizes of the other members' volumes. A member that doesn't respond keeps its last reported size.
pub(super) async fn watch_volumes(node: Node) {
    loop {
        tokio::time::sleep(PEER_INTERVAL).await;
        let mut members = node.nodes().await;
        members.retain(|member| member.id != node.raft.me().id());
        let mut known = node.history.peers.lock();
        known.retain(|id, _| members.iter().any(|member| member.id == *id));
        for member in members.iter().filter(|member| member.disk_total_bytes > 0) {
            let volume = Volume {
                total_bytes: member.disk_total_bytes,
                usable_bytes: member.disk_free_bytes + member.disk_bytes,
            };
            known.insert(member.id, volume);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn archive_on_a_shared_disk_stops_growing_but_does_not_shrink() {
        let limit_mib = |total: u64, usable: u64, present: u64| {
            let volume = Volume {
                total_bytes: total << 20,
                usable_bytes: usable << 20,
            };
            archive_capacity(volume, present << 20) >> 20
        };
        assert_eq!(limit_mib(1000, 800, 0), 100);
        assert_eq!(limit_mib(1000, 800, 250), 100);
        assert_eq!(limit_mib(100_000, 2000, 0), 300);
        assert_eq!(limit_mib(100_000, 100, 300), 300);
        assert_eq!(limit_mib(100_000, 0, 0), 16);
    }
}
