//! The state on disk and in memory: rows, indexes, and the files they live in.
//!
//! Lowest layer: knows tasks as rows, but not what claims or timeouts mean.
//!
//! There are three copies of the state. The Raft log has every command since the last snapshot, and is the only one that is
//! synced for each operation. The checkpoint (sled) makes starts quick, and lets the state be larger than memory. The
//! snapshot is what sled can be rebuilt from, and what a backup holds. After a crash, the log is replayed from the
//! checkpoint's position.
//!
//! Imports go one way. From the bottom up: `rows`, `change`, `stats`, `ledger` (what is kept of all rows together), and what the state
//! machine needs: [`view`] and [`room`] (what limits have left); then `layers`, `checkpoint`, `memtable`, `snapshot`, `recovery` (opens and
//! rebuilds checkpoints), `handle` and `integrity`. [`reserved`] has all names and numbers that are ours.

mod blocks;
mod change;
mod checkpoint;
mod error;
mod eta;
mod files;
#[cfg(test)]
mod fuzz;
mod handle;
mod integrity;
mod layers;
mod ledger;
pub mod memory;
mod memory_limits;
mod memtable;
mod options;
mod recovery;
pub mod reserved;
pub mod room;
mod row_block;
pub mod rows;
mod snapshot;
mod space;
pub mod stats;
mod steady;
#[cfg(test)]
mod tests;
pub mod view;

pub use change::Change;
pub use error::StoreError;
pub use eta::{Eta, ReportProgress};
pub use handle::{Store, StoreGuard};
pub use integrity::{diverged_in, lost_in, scrub, verify};
pub use ledger::{
    Ledger, controls, counts, documents, groups, history, limits, runs, shared_map, taken,
};
pub use memory::MemoryStore;
pub use memtable::state::StoreState;
pub use memtable::{awaited, hashes, leases, news, troubled};
pub use options::{CheckpointHook, StoreMetrics, StoreOptions};
pub use snapshot::file::{SnapshotFile, SnapshotReader, position_in, read_snapshot};
pub use snapshot::pieces::pieces;
pub use space::Space;
pub use steady::SteadyFile;
pub use view::{Changes, Fitting, TaskPage, TimerRange, UuidPage, View};
