//! Rejects commands that need more memory, before the state outgrows what a restart can load.
//!
//! As for the disk, there are two thresholds. Above the first, new work may add no names. The rest is a reserve for
//! accepted tasks. Above the second, all submits are rejected, and tasks may add only as many names as they free.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use crate::node::error::NodeError;
use crate::proto::durable::command::Kind;
use crate::queue::effects_of;
use crate::queue::limits::memory_growth::{oversized_setting, task_adds_names, work_adds_names};
use crate::store::name_memory::NameMemory;
use crate::store::{Store, View};

/// The memory for everything but names: recent changes, caches, messages and deliveries.
const BASE_BYTES: u64 = 512 << 20;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    #[default]
    Enough,
    InReserve,
    Full,
}

/// Compares the memory of the state's names with the node's memory limit.
#[derive(Debug)]
pub struct MemoryGuard {
    limit_bytes: Option<u64>,
    /// Whether the level is above `Enough`, so that other writes need no lock.
    is_short: AtomicBool,
    last_check: Mutex<(Level, NameMemory)>,
}

impl MemoryGuard {
    pub(in crate::node) fn new(limit_bytes: Option<u64>) -> Self {
        Self {
            limit_bytes,
            is_short: AtomicBool::default(),
            last_check: Mutex::default(),
        }
    }

    /// The estimated memory of the state's names at the last check.
    pub fn used_bytes(&self) -> u64 {
        self.last_check.lock().1.bytes
    }

    /// The estimate above which new work is rejected; `None` if memory is unlimited.
    pub fn budget_bytes(&self) -> Option<u64> {
        self.limit_bytes.map(|limit| thresholds(limit).0)
    }

    /// Why new work that needs more memory is rejected, with the remedy; `None` if it is accepted.
    pub fn problem(&self) -> Option<String> {
        let (level, names) = *self.last_check.lock();
        let rejected = match level {
            Level::Enough => return None,
            Level::InReserve => "submits that add more of them are rejected",
            Level::Full => {
                "all submits, and moves and next tasks that add more of them, are rejected"
            }
        };
        let (live, queues) = (names.live, names.queues);
        Some(format!(
            "memory is almost full: keys ({}), states ({}), queues ({queues}) and runs ({}) need about {}, and {}; \
             {rejected}, and regrouping that adds keys is paused; finish or purge tasks, remove the setting that groups or orders \
             them by a key, or give the nodes more memory",
            live.keys,
            live.states,
            live.runs,
            mebibytes(names.bytes),
            self.describe_budget()?,
        ))
    }

    fn describe_budget(&self) -> Option<String> {
        let (limit, budget) = (self.limit_bytes?, self.budget_bytes()?);
        let (limit, budget) = (mebibytes(limit), mebibytes(budget));
        Some(format!(
            "the node's memory limit of {limit} (--max-memory) leaves {budget} for them"
        ))
    }

    /// Sets the level that applies until the next check.
    pub(in crate::node) fn check(&self, store: &Store) {
        let names = store.lock().ledger().name_memory();
        let before = self.last_check.lock().0;
        let level = self
            .limit_bytes
            .map_or(Level::Enough, |limit| level_of(names.bytes, limit, before));
        *self.last_check.lock() = (level, names);
        self.is_short
            .store(level > Level::Enough, Ordering::Relaxed);
        if level != before {
            match self.problem() {
                Some(problem) => tracing::error!("{problem}"),
                None => tracing::info!("memory recovered; accepting all writes"),
            }
        }
    }

    /// The error for a command that needs more memory than is left.
    pub(in crate::node) fn rejection(&self, store: &Store, kind: &Kind) -> Option<NodeError> {
        if matches!(kind, Kind::SetQueue(_) | Kind::SetLimit(_)) {
            return self.setting_rejection(store, kind);
        }
        if !self.is_short.load(Ordering::Relaxed) {
            return None;
        }
        let is_full = self.last_check.lock().0 == Level::Full;
        let grows = match kind {
            Kind::Claim(_) | Kind::ClaimTasks(_) | Kind::Fenced(_) | Kind::Extend(_) => false,
            // A batch can bring many names to a queue that had few.
            Kind::Submit(_) | Kind::SubmitTasks(_) | Kind::RunSchedule(_) if is_full => true,
            Kind::Tick(tick) => is_full && !tick.is_skipped,
            // In the reserve, accepted tasks advance without waiting for the state's lock.
            Kind::Update(_) | Kind::Complete(_) | Kind::CompleteTasks(_) if !is_full => false,
            _ => {
                let state = store.lock();
                work_adds_names(&*state, kind)
                    || is_full && task_adds_names(&*state, kind, effects_of(kind))
            }
        };
        // Released workers keep their lease and retry only for the reason of a full disk.
        grows.then(|| self.problem())?.map(NodeError::DiskFull)
    }

    fn setting_rejection(&self, store: &Store, kind: &Kind) -> Option<NodeError> {
        let (budget, state) = (self.budget_bytes()?, store.lock());
        let used = state.ledger().name_memory().bytes;
        let needed = oversized_setting(&*state, kind, budget.saturating_sub(used))?;
        Some(NodeError::ExceedsMemory(format!(
            "the setting may need about {} of memory for the keys of the live tasks, but {}, of which {} are in use; \
             finish or purge tasks first, choose a key with fewer values, or give the nodes more memory",
            mebibytes(needed),
            self.describe_budget()?,
            mebibytes(used),
        )))
    }
}

/// The estimates at which the reserve begins and ends. An eighth of the limit covers the copies that a checkpoint or a
/// restart makes.
fn thresholds(limit_bytes: u64) -> (u64, u64) {
    let other = (BASE_BYTES + limit_bytes / 8).min(limit_bytes / 4 * 3);
    let full = limit_bytes - other;
    (full / 5 * 4, full)
}

/// A level ends only a little below its threshold, so that it doesn't change with every check.
fn level_of(bytes: u64, limit_bytes: u64, before: Level) -> Level {
    let (reserve, full) = thresholds(limit_bytes);
    let reaches = |level: Level, threshold: u64| {
        let margin = if before >= level { threshold / 32 } else { 0 };
        bytes > threshold - margin
    };
    if reaches(Level::Full, full) {
        Level::Full
    } else if reaches(Level::InReserve, reserve) {
        Level::InReserve
    } else {
        Level::Enough
    }
}

fn mebibytes(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::name_memory::cost;

    const MIB: u64 = 1 << 20;

    #[test]
    fn a_million_ordering_keys_fit_the_charts_limit() {
        let bytes = 1_000_000 * (cost::KEY + cost::KEY_USAGE + 36 * cost::TEXT_BYTE);
        assert_eq!(level_of(bytes, 2048 * MIB, Level::Full), Level::Enough);
    }

    #[test]
    fn levels_begin_at_their_thresholds_and_end_a_little_below() {
        let from = |before: Level| move |mib: u64| level_of(mib * MIB, 2048 * MIB, before);
        let levels = [
            Level::Enough,
            Level::InReserve,
            Level::InReserve,
            Level::Full,
        ];
        assert_eq!([1024, 1025, 1280, 1281].map(from(Level::Enough)), levels);
        assert_eq!([992, 993, 1240, 1241].map(from(Level::Full)), levels);
    }
}
