//! The storage layer: rows and indexes in memory and on disk, and the files that hold them.
//!
//! This is the lowest layer. It stores tasks as rows and does not interpret claims or timeouts.
//!
//! The state exists in three forms. The Raft log contains every command since the last snapshot, and is the only one
//! that is synced for each operation. The checkpoint (sled) makes startup fast and allows the state to be larger than
//! memory. The snapshot is used to rebuild sled, and is the content of a backup. After a crash, the log is replayed
//! from the checkpoint's position. The checkpoint and the snapshot share one copy of each large payload.
//!
//! Imports are acyclic. From the bottom up: `rows`, `change`, `stats`, `ledger` (aggregates over all rows), and the
//! state machine's interfaces, [`view`] and [`limit_capacity`] (the remaining capacity of limits); then `layers`, `blobs`,
//! `checkpoint`, `memtable`, `snapshot`, `recovery` (opens and rebuilds checkpoints), `handle` and `integrity`.
//! [`reserved`] defines all names and numbers reserved for internal use.

mod blobs;
mod block_file;
mod change;
mod checkpoint;
mod disk_space;
mod durable_fs;
mod error;
#[cfg(test)]
mod fuzz;
mod handle;
mod incremental_sync;
mod integrity;
mod layers;
pub mod leaky_bucket;
mod ledger;
pub mod limit_capacity;
mod memory;
mod memtable;
mod options;
mod progress;
mod recovery;
pub mod reserved;
mod row_block;
pub mod rows;
mod snapshot;
pub mod stats;
#[cfg(test)]
mod tests;
pub mod view;
pub mod virtual_time;

pub use change::Change;
pub use disk_space::{DiskSpace, check_space};
pub use error::StoreError;
pub use handle::{
    LockStats, ReloadFrom, SpaceEstimate, StagedSnapshot, Staging, Store, StoreGuard,
};
pub use incremental_sync::IncrementalSyncFile;
pub use integrity::{
    damage, read_data_loss_marker, read_divergence_marker, read_log_conflict_marker, scrub, verify,
};
pub use ledger::{
    Ledger, controls, counts, cow_map, documents, group_counts, history_size, keyed_limits,
    name_memory, queue_sizes, recent_runs, run_counts, usage,
};
pub use memory::MemoryStore;
pub use memtable::state::StoreState;
pub use memtable::{claim_wakeups, failed_tasks, hash_history, lease_events, waiters};
pub use options::{CheckpointHook, StoreMetrics, StoreOptions};
pub use progress::{ProgressReporter, ProgressTracker};
pub use snapshot::export::{ExportChunks, SnapshotExport};
pub use snapshot::file::{SnapshotFile, SnapshotReader, parse_position, read_snapshot};
pub use view::{
    AdmissibleCount, LabelPage, LaneFilter, OversizedHeads, TaskPage, TimerRange, UuidPage, View,
    ViewMut,
};
