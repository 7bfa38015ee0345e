//! The in-memory state: recent changes layered over the last checkpoint.
//!
//! Read [`layered`](super::layers::layered) first: each table consists of a base that only checkpoints modify, and an
//! overlay that receives changes. The header, counts, documents and statistics are small, so they are kept entirely in
//! memory.
//!
//! Every 64 MiB or 30 seconds, the memtable is frozen and written to sled in the background, while a new memtable
//! receives changes. A task that is submitted, claimed and completed within that interval therefore costs sled one
//! archived row instead of nine index entries.

mod apply;
pub mod claim_wakeups;
pub mod failed_tasks;
pub mod frozen_counts;
pub mod hash_history;
mod index;
mod labels;
pub mod lease_events;
mod limit_row_cache;
pub mod offers;
mod read;
mod ready_index;
mod row_table;
mod span_collector;
pub mod state;
pub mod tables;
pub mod task_lists;
pub mod timers;
mod update_offers;
pub mod waiters;
