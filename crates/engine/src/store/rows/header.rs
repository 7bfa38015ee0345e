//! The part of the state that is not rows.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::now::Now;
use crate::version;

/// Event counts since the cluster was created. They count tasks, not calls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    /// Tasks submitted.
    pub submitted: u64,
    /// Tasks that ended as `completed`.
    pub completed: u64,
    /// Tasks that ended as `canceled`.
    pub canceled: u64,
    /// Timeouts that fired; one task may time out many times.
    pub timed_out: u64,
    /// Attempts that workers reported as failed; one task may fail many times.
    pub failed: u64,
}

/// The position of the last applied log entry. The log id and membership are opaque to the store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The log index, 0 before the first entry.
    pub index: u64,
    /// The raft layer's encoding of the log id; empty before the first entry.
    pub log_id: Bytes,
    /// The raft layer's encoding of the membership; empty before the first one.
    pub membership: Bytes,
}

/// The replicated state besides the rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The version of the cluster.
    pub version: u32,
    /// The position of the last applied log entry.
    pub position: Position,
    /// The replicated clock. Neither of its times ever decreases, unless an operator sets the wall time.
    pub now: Now,
    /// The sequence number of the next submitted task.
    pub next_seq: u64,
    /// Event counts since the cluster was created.
    pub totals: Totals,
    /// The wrapping sum of the hashes of all rows.
    pub state_hash: u64,
}

impl Default for Header {
    fn default() -> Self {
        Self {
            version: version::FIRST,
            position: Position::default(),
            now: Now::default(),
            next_seq: 0,
            totals: Totals::default(),
            state_hash: 0,
        }
    }
}

/// The header in a checkpoint, with a field that only this node uses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredHeader {
    /// The replicated part.
    pub header: Header,
    /// The approximate size of the rows in bytes, for reporting the progress of startup.
    pub held_bytes: u64,
}
