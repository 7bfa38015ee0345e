//! The state in memory: recent changes over the last checkpoint.
//!
//! Read [`layered`](super::layers::layered) first: each table is a base that only checkpoints change, below an overlay that takes changes. The header,
//! counts, documents and figures are small, so all of them are in memory.
//!
//! Every 64 MiB or 30 seconds, the memtable is frozen and written to sled in the background, while a new one takes new
//! changes. So a task that is submitted, claimed and completed in between costs sled one archived row instead of nine index
//! entries.

mod apply;
pub mod awaited;
mod follow_limits;
pub mod frozen_counts;
pub mod group_heads;
pub mod hashes;
mod index;
pub mod leases;
mod limit_rows;
pub mod lists;
pub mod news;
pub mod offers;
mod read;
mod ready;
pub mod state;
mod stored;
pub mod tables;
mod timers;
mod traced;
pub mod troubled;
