//! Stops a node from leading and campaigning, without its disk.
//!
//! Raft's core waits for the log to store a vote or a purge, and handles no command meanwhile, not even a leadership
//! transfer. A withdrawn node therefore stops sending Raft's requests, and the others elect a leader as they do in a
//! partition. It still responds to theirs.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Whether this node has withdrawn; clones share the flag.
#[derive(Clone, Debug, Default)]
pub struct Withdrawal(Arc<AtomicBool>);

impl Withdrawal {
    /// Begins or ends the withdrawal.
    pub fn set(&self, is_active: bool) {
        self.0.store(is_active, Ordering::Relaxed);
    }

    /// Whether the node sends no heartbeats, entries or vote requests.
    pub fn is_active(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}
