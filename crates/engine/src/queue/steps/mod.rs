//! Durable steps: a live task has named values, each of which is written once, by its worker, a signal, a message, a
//! child task, a timeout or a cancellation.
//!
//! A suspended task is a delayed task whose delay ends at the earliest deadline of its waits, or never. It therefore
//! holds no lease, is invisible to claims and autoscaling, and keeps its unique key and its place in an ordering key.

pub(super) mod children;
pub(super) mod clear;
pub(super) mod discard;
pub(super) mod editor;
pub(super) mod erasure;
pub(super) mod failures;
pub(super) mod handover;
pub mod inbox;
pub mod published;
pub(super) mod races;
pub mod recovery;
pub mod rows;
pub(crate) mod save;
pub(super) mod timeouts;
pub(super) mod waits;

/// The maximum size of a value.
pub const MAX_VALUE_BYTES: usize = 256 << 10;
/// The maximum number of names of a task: values and open waits.
pub const MAX_NAMES: u32 = 1000;
/// The maximum size of all values of a task.
pub const MAX_TOTAL_BYTES: u64 = 4 << 20;
