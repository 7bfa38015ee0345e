//! Integrity checks: hashes that nodes compare, and full scans of the state.
//!
//! The state hash is the sum of the hashes of all rows, and is updated with each change. Nodes that applied the same
//! log have the same hash.

mod consistency;
pub mod damage;
mod markers;
pub mod scrub;
pub mod verify;

pub use markers::{read_data_loss_marker, read_divergence_marker, read_log_conflict_marker};
