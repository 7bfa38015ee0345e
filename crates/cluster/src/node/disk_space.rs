//! Monitors the disk, so that writes are rejected before they fail: a failed sync requires a restart, and a rejection
//! doesn't.
//!
//! There are two thresholds, each for bytes and for inodes. Below the first, a node rejects commands that need more
//! space, but accepts those that finish tasks. It then still has space for the snapshot that frees the log. Below the
//! second, it rejects all writes. If another voter has a larger disk, a node transfers leadership and rejects all writes as
//! soon as it is below the first threshold, so that clients move to another node. A follower that has used half of its
//! reserve accepts no more entries from its leader, because a failed log write would stop it.
//!
//! Finishing tasks needs space too, until it is reclaimed. Between the thresholds, claims therefore wait whenever
//! workers would take the space that the next checkpoint and snapshot need.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::Node;
use super::health::Health;
use crate::background;
use crate::blocking;
use crate::clock;
use crate::raft::pending_batches::BatchFailure;
use crate::store::rows::ExpiringKind;
use crate::store::{DiskSpace, SpaceEstimate, View};

const INTERVAL: Duration = Duration::from_millis(500);
/// The interval while entries are arriving and the disk is filling up: large payloads can use up the remaining space in
/// a second.
const SHORT_INTERVAL: Duration = Duration::from_millis(50);
/// How often a node whose disk is almost full looks for another node with free space.
const LEADER_TRANSFER_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum time that calls wait for log entries that can't be applied.
const APPLY_STALL_TIMEOUT: Duration = Duration::from_secs(2);
/// How long calls wait for disk space that compacting the log will free.
pub const SPACE_TIMEOUT: Duration = Duration::from_secs(10);
/// Free space that is reserved for writes in flight.
const RESERVE_BYTES: u64 = 64 << 20;
/// On a small disk, the reserve is the disk size divided by this.
const RESERVE_DIVISOR: u64 = 16;
/// On a small disk, the space reserved for the next checkpoint is at most the disk size divided by this.
const CHECKPOINT_DIVISOR: u64 = 8;
/// Free inodes that are reserved: log, checkpoint and snapshot need new files.
const RESERVE_FILES: u64 = 64;
/// The minimum inode reserve, for file systems with few inodes.
const MIN_RESERVE_FILES: u64 = 4;
/// Writes that need more space require this many times the inode reserve, since large payloads add files.
const GROWTH_FILES_FACTOR: u64 = 4;

/// Writes cannot use up this much space between two checks.
const AMPLE_BYTES: u64 = 2 << 30;
/// Even on a full disk, a snapshot is not taken to free less than this.
const MIN_RECLAIMED_BYTES: u64 = 1 << 20;

const ALMOST_FULL: &str = "the disk is almost full";

impl Node {
    /// Whether the disk has too little space for submits.
    pub(super) fn is_disk_almost_full(&self) -> bool {
        let is_short = matches!(
            *self.room.lock(),
            Some(Health::Tight(_) | Health::ReadOnly(_))
        );
        // A checkpoint can also fail on a disk with enough space.
        is_short && (!is_apply_stalled(self) || is_space_low(self) || self.raft.log().is_full())
    }

    /// Whether submits fail for lack of space, as opposed to waiting for a compaction.
    pub fn disk_rejects_submits(&self) -> bool {
        self.is_disk_almost_full() && !self.makes_room.load(Ordering::Relaxed)
    }
}

/// The required free space, in bytes or inodes.
#[derive(Clone, Copy, Debug, Default)]
struct Thresholds {
    /// For any write.
    for_all: u64,
    /// For writes that need more space.
    for_growth: u64,
}

/// How much free space there is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum SpaceLevel {
    Enough,
    /// Only enough for commands that finish tasks.
    Little,
    Nothing,
}

impl Thresholds {
    /// A new snapshot needs space before the old one and the log can be deleted, so the reserve grows with the state.
    fn bytes(node: &Node, space: DiskSpace) -> Self {
        let for_all = reserve_bytes(space.total_bytes);
        let needs = estimate(node, space);
        let next = needs.checkpoint + needs.snapshot + needs.drain;
        match space.total_bytes {
            0 => Self::default(),
            _ => Self {
                for_all,
                for_growth: 2 * for_all + next.saturating_sub(space.unfinished_bytes),
            },
        }
    }

    fn files(total_files: u64) -> Self {
        let share = total_files / RESERVE_DIVISOR;
        let for_all = share.clamp(MIN_RESERVE_FILES, RESERVE_FILES);
        match total_files {
            0 => Self::default(),
            _ => Self {
                for_all,
                for_growth: GROWTH_FILES_FACTOR * for_all,
            },
        }
    }

    /// Applies hysteresis: recovering from a low level requires extra free space, so that the level doesn't flap.
    fn level(self, free: u64, before: SpaceLevel) -> SpaceLevel {
        let extra = |room| if before >= room { self.for_all } else { 0 };
        if free < self.for_all + extra(SpaceLevel::Nothing) {
            SpaceLevel::Nothing
        } else if free < self.for_growth + extra(SpaceLevel::Little) {
            SpaceLevel::Little
        } else {
            SpaceLevel::Enough
        }
    }

    /// Whether to compact eagerly. This covers the hysteresis, in which rejected calls wait for compaction.
    fn is_low(self, free: u64) -> bool {
        free < self.for_growth + self.for_all.max(self.for_growth / 4)
    }
}

/// Measures how long a condition has held without interruption.
#[derive(Default)]
struct Streak(Option<Duration>);

impl Streak {
    fn update(&mut self, holds: bool) -> Duration {
        let now = clock::monotonic();
        self.0 = holds.then(|| self.0.unwrap_or(now));
        self.0.map_or(Duration::ZERO, |since| now - since)
    }
}

fn estimate(node: &Node, space: DiskSpace) -> SpaceEstimate {
    let mut needs = node.store.estimate_space();
    needs.checkpoint = needs.checkpoint.min(space.total_bytes / CHECKPOINT_DIVISOR);
    needs
}

/// The bytes that are reserved for writes in flight.
pub fn reserve_bytes(total_bytes: u64) -> u64 {
    RESERVE_BYTES.min(total_bytes / RESERVE_DIVISOR)
}

/// Monitors the disk of `data_dir` until the node stops.
pub fn start(node: &Node, data_dir: &Path) {
    let has_other = Arc::new(AtomicBool::default());
    let dir = data_dir.to_owned();
    background::spawn(watch(node.clone(), dir, has_other.clone()));
    background::spawn(transfer_leadership_when_full(node.clone(), has_other));
}

/// Rejects writes while space is low or checkpoints can't be written, and accepts them again afterwards.
async fn watch(node: Node, data_dir: PathBuf, has_other: Arc<AtomicBool>) {
    let (mut room, mut written) = (SpaceLevel::Enough, 0);
    let (mut stalled, mut waiting) = (Streak::default(), Streak::default());
    loop {
        let broken = node.store().fatal_error();
        let broken = broken.map(|why| format!("cannot write checkpoints any longer: {why}"));
        let log_bytes = node.raft.log().stats().written_bytes;
        let (looks, dir) = (node.clone(), data_dir.clone());
        let looked =
            blocking::run(move || (looks.raft.log().is_in_place(), inspect_disk(&looks, &dir)))
                .await;
        let (is_in_place, (space, refusal)) = match looked {
            Ok(looked) => looked,
            Err(error) => (true, (DiskSpace::default(), Some(error.to_string()))),
        };
        let gone = || (!is_in_place).then(|| missing_log_message(&data_dir));
        if let Some(why) = broken.or_else(gone) {
            tracing::error!("{why}; stopping the node");
            node.health.set(Health::Failed(why));
            return;
        }
        *node.space.lock() = space;
        node.memory.check(&node.store);
        let (now, why) = evaluate_space(&node, space, refusal, &data_dir, room);
        let can_reclaim = !has_other.load(Ordering::Relaxed) && can_reclaim_space(&node, space);
        // Space may fail to return, as when the log is kept for a peer that is down. Callers must then see the cause.
        let waited = waiting.update(can_reclaim && now != SpaceLevel::Enough);
        let waits = can_reclaim && waited < SPACE_TIMEOUT;
        node.makes_room.store(waits, Ordering::Relaxed);
        let is_near = update_admission(&node, space, log_bytes);
        let health = match now {
            SpaceLevel::Enough => Health::Ready,
            SpaceLevel::Little if !has_other.load(Ordering::Relaxed) => Health::Tight(format!(
                "{why}; until space is freed, writes that need more space (such as submits) are rejected, and writes that finish tasks are accepted"
            )),
            _ => Health::ReadOnly(format!("{why}; writes are rejected until space is freed")),
        };
        *node.room.lock() = Some(health.clone());
        if node.health.set_disk_health(health) {
            match now {
                SpaceLevel::Enough if room == now => {}
                SpaceLevel::Enough => {
                    tracing::info!("disk space recovered; accepting all writes")
                }
                _ => tracing::error!("{}", node.health.get().growth_rejection().unwrap_or(why)),
            }
        }
        room = now;
        if stalled.update(is_apply_stalled(&node)) >= APPLY_STALL_TIMEOUT {
            node.raft.batches().fail_all(BatchFailure::HeldUp);
        }
        let before = std::mem::replace(&mut written, node.raft.status().last_log_index);
        let is_urgent = waits || written != before && (is_near || is_space_low(&node));
        tokio::time::sleep(if is_urgent { SHORT_INTERVAL } else { INTERVAL }).await;
    }
}

/// Whether applying log entries is blocked on a checkpoint that can't be written to the disk.
fn is_apply_stalled(node: &Node) -> bool {
    node.store().is_full() && node.store().checkpoint_error().is_some()
}

fn missing_log_message(data_dir: &Path) -> String {
    format!(
        "the log directory in {} was deleted, moved or replaced, so new writes would be lost",
        data_dir.display()
    )
}

/// Inspects the disk. The second value is the reason why writes fail although the file system has space, such as a
/// quota.
fn inspect_disk(node: &Node, dir: &Path) -> (DiskSpace, Option<String>) {
    let log = node.raft.log();
    let mut space = DiskSpace::of(dir).unwrap_or_default();
    space.unfinished_bytes = node.store.temp_file_bytes();
    if space.free_files == 0 && log.can_create_files() {
        // Some file systems don't report a real inode count.
        space.total_files = 0;
    }
    let is_full = space.free_bytes < reserve_bytes(space.total_bytes) / 2
        || space.free_files < Thresholds::files(space.total_files).for_all / 2;
    // The remaining bytes are left for the log.
    let kept = match is_full {
        true => Ok(()),
        false => log.maintain_reserve(space.total_bytes),
    };
    log.set_full(is_full || kept.is_err());
    (space, kept.err().map(|error| error.to_string()))
}

/// The space level and, if space is insufficient, the reason.
fn evaluate_space(
    node: &Node,
    space: DiskSpace,
    refusal: Option<String>,
    dir: &Path,
    before: SpaceLevel,
) -> (SpaceLevel, String) {
    let dir = dir.display();
    if let Some(why) = node
        .store()
        .checkpoint_error()
        .filter(|_| is_apply_stalled(node))
    {
        let why = format!("a required checkpoint cannot be written to disk: {why}");
        return (SpaceLevel::Nothing, why);
    }
    let bytes = Thresholds::bytes(node, space);
    let files = Thresholds::files(space.total_files);
    let by_bytes = bytes.level(space.free_bytes, before);
    let by_files = files.level(space.free_files, before);
    if by_files > by_bytes {
        let (free, needed) = (space.free_files, files.for_growth);
        let why = format!("{ALMOST_FULL}: {free} inodes free in {dir}, {needed} needed");
        return (by_files, why);
    }
    if let (Some(refusal), true) = (refusal, by_bytes < SpaceLevel::Nothing) {
        let why =
            format!("{ALMOST_FULL} or its quota is exceeded: a write in {dir} failed: {refusal}");
        return (SpaceLevel::Nothing, why);
    }
    let (free, needed) = (
        space.free_bytes >> 20,
        (bytes.for_growth + bytes.for_all).div_ceil(1 << 20),
    );
    let why = format!("{ALMOST_FULL}: {free} MiB free in {dir}, {needed} needed");
    (by_bytes, why)
}

/// Sets the limits that apply until the next check. Returns whether fast producers could reach them before it.
fn update_admission(node: &Node, space: DiskSpace, log_bytes: u64) -> bool {
    let least = Thresholds::bytes(node, space);
    let headroom = match space.total_bytes {
        0 => u64::MAX,
        _ => space.free_bytes.saturating_sub(least.for_growth),
    };
    // A payload is in the log and in the state until the next snapshot, and other nodes admit writes too.
    let limit = match headroom < AMPLE_BYTES {
        true => log_bytes + headroom.max(least.for_all) / 4,
        false => u64::MAX,
    };
    let admission = &node.admission;
    admission.max_log_bytes.store(limit, Ordering::Relaxed);
    admission
        .delays_claims
        .store(must_delay_claims(node, space), Ordering::Relaxed);
    admission
        .may_tasks_grow
        .store(may_tasks_grow(node, space), Ordering::Relaxed);
    headroom < AMPLE_BYTES / 4
}

/// The free space beyond what is kept for purges and clean-up; `None` if even that is in use.
fn spare_bytes(space: DiskSpace) -> Option<u64> {
    let free = space.free_bytes + space.unfinished_bytes;
    free.checked_sub(reserve_bytes(space.total_bytes) * 3 / 2)
}

/// Whether accepted tasks may use more space. They leave enough for the tasks that only finish.
fn may_tasks_grow(node: &Node, space: DiskSpace) -> bool {
    let needs = estimate(node, space);
    space.free_files >= 2 * Thresholds::files(space.total_files).for_all
        && has_drain_space(space, needs, needs.drain / 2)
}

fn has_drain_space(space: DiskSpace, needs: SpaceEstimate, margin: u64) -> bool {
    space.total_bytes == 0
        || spare_bytes(space)
            .is_some_and(|spare| spare >= needs.checkpoint / 2 + needs.snapshot + margin)
}

/// Claims wait only for space that will return. The exception is the last bit, which is kept for purges and clean-up.
fn must_delay_claims(node: &Node, space: DiskSpace) -> bool {
    let needs = estimate(node, space);
    let Some(spare) = spare_bytes(space) else {
        return true;
    };
    if has_drain_space(space, needs, 0) {
        return false;
    }
    let responses = node
        .store
        .lock()
        .ledger()
        .history()
        .bytes_of(ExpiringKind::Response);
    let limit = node.max_bytes_of(ExpiringKind::Response);
    limit.is_some_and(|limit| responses > limit)
        || spare >= needs.snapshot && would_snapshot_free_space(node)
}

/// Whether a snapshot would free enough to be worth its cost on an almost full disk.
pub fn would_snapshot_free_space(node: &Node) -> bool {
    let (status, log) = (node.raft.status(), node.raft.log());
    let covered = log.bytes_upto(status.snapshot_index);
    let purgeable = log.bytes_upto(status.applied_index).saturating_sub(covered);
    let store = node.store.estimate_space();
    purgeable + store.garbage > MIN_RECLAIMED_BYTES.max(store.snapshot / 4)
}

/// Whether space is low only because of the log and deleted rows, so that compaction will free enough.
fn can_reclaim_space(node: &Node, space: DiskSpace) -> bool {
    let (least, log) = (Thresholds::bytes(node, space), node.raft.log());
    let reclaimable = log.stats().disk_bytes + node.store.estimate_space().garbage;
    least.level(space.free_bytes, SpaceLevel::Little) != SpaceLevel::Enough
        && space.free_bytes + reclaimable >= least.for_growth
        && (would_snapshot_free_space(node)
            || log.bytes_upto(node.raft.status().snapshot_index) > 0)
}

/// Whether the log should be compacted immediately, because space will soon be insufficient.
pub fn is_space_low(node: &Node) -> bool {
    let space = node.space();
    Thresholds::bytes(node, space).is_low(space.free_bytes)
}

/// Transfers leadership to a voter with free space while this node is low on space. As leader, this node would keep
/// filling its disk with writes from other nodes.
async fn transfer_leadership_when_full(node: Node, has_other: Arc<AtomicBool>) {
    loop {
        tokio::time::sleep(LEADER_TRANSFER_INTERVAL).await;
        let health = node.health.get();
        let has_little = matches!(health, Health::Tight(_) | Health::ReadOnly(_));
        let found = has_little
            && node
                .transfer_leadership_to_writable(larger_disk_bytes(&node))
                .await;
        has_other.store(found, Ordering::Relaxed);
    }
}

/// The usable space from which another node's disk counts as larger. Equal disks reach the first threshold at slightly
/// different times, which must not make a node reject the calls that drain its disk.
fn larger_disk_bytes(node: &Node) -> u64 {
    let space = node.space();
    let least = Thresholds::bytes(node, space);
    let by_files = Thresholds::files(space.total_files).level(space.free_files, SpaceLevel::Little);
    let cannot_drain =
        space.free_bytes < 2 * least.for_all || node.raft.log().is_full() || is_apply_stalled(node);
    match cannot_drain || by_files != SpaceLevel::Enough {
        true => 0,
        false => space.free_bytes + node.disk_bytes() + least.for_growth,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compaction_continues_until_submits_are_accepted_again() {
        for for_growth in 128..400 {
            let least = Thresholds {
                for_all: 64,
                for_growth,
            };
            let stops_at = (0..1000).find(|free| !least.is_low(*free)).unwrap();
            assert_eq!(
                least.level(stops_at, SpaceLevel::Little),
                SpaceLevel::Enough,
                "{least:?}"
            );
        }
    }

    #[test]
    fn room_comes_back_only_with_some_more() {
        let least = Thresholds {
            for_all: 10,
            for_growth: 50,
        };
        let from = |before| move |free| least.level(free, before);
        assert_eq!([9, 10, 49, 50].map(from(SpaceLevel::Enough)), {
            [
                SpaceLevel::Nothing,
                SpaceLevel::Little,
                SpaceLevel::Little,
                SpaceLevel::Enough,
            ]
        });
        assert_eq!([19, 20, 59, 60].map(from(SpaceLevel::Nothing)), {
            [
                SpaceLevel::Nothing,
                SpaceLevel::Little,
                SpaceLevel::Little,
                SpaceLevel::Enough,
            ]
        });
        assert_eq!(
            [10, 59].map(from(SpaceLevel::Little)),
            [SpaceLevel::Little; 2]
        );
        let unknown = Thresholds::files(0);
        assert_eq!(unknown.level(0, SpaceLevel::Nothing), SpaceLevel::Enough);
    }
}
