//! Compares the store with the plain maps of [`super::MemoryStore`].
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod corruption;
mod crash;
mod expiring;
mod groups;
mod harness;
mod incremental_free;
mod key_memory;
mod labels;
mod layered;
mod readers;
mod recent_runs;
mod recovery;
mod repack;
mod scrub;
mod sessions;
mod snapshot;
mod state_lock;
mod timer_bounds;
mod views;
