//! Gets commands into the log, whichever node is the leader, and returns their outcomes to the callers.
//!
//! ```text
//!  Node::execute
//!       │ command
//!       ▼
//!   proposer ──┬── another node leads ──▶ forwarder ── batches, in one stream ──▶ the leader's
//!       ▲      └── this node leads ─────────────────────────────────────────────▶ orderer
//!       │                                                                            │ one entry
//!       │                                                                            ▼ for all
//!       │ outcomes, or `BatchFailure`                                            Raft's log
//!       │                                                                            │ committed
//!       │                                                                            ▼
//!       └── raft::pending_batches ◀── every node applies the entry, and computes the outcomes itself
//! ```
//!
//! A pending command has one of four results:
//!
//! | result | when | the client receives |
//! |---|---|---|
//! | applied | this node has applied its entry | the outcome, which may be a rejection by `queue` |
//! | rejected | too many are pending, this node was removed, or no leader accepted it in `leader_timeout` | `Unavailable`: nothing was done |
//! | retried | it is definitely not in the log, as after a leader change | nothing yet: a delay, not an error |
//! | unknown | it may be in the log, and this node can't find out | `Unknown`: it may have been applied |
//!
//! A node can't find out if it stops, installs a snapshot in the meantime, is partitioned from the others, has a
//! diverged state, or can't write a checkpoint to its disk. A command whose caller has stopped waiting is dropped,
//! unless it is already in flight.

mod claim_watch;
mod follower_wait;
mod forwarder;
mod group_commit;
mod orderer;
mod pacing;
mod pending_releases;
mod proposal;
mod proposer;
mod unreceived_claims;

use std::sync::Arc;

use crate::background;
use crate::clock::Clock;
use crate::node::health::HealthState;
use crate::raft::Raft;
use crate::raft::network::peers::Peers;
pub use claim_watch::ClaimWatch;
pub use orderer::WakeClaims;
pub use pending_releases::PendingReleases;
pub use proposer::{Proposer, leader_timeout};
pub use unreceived_claims::ClaimWatcher;

/// Starts the orderer and the forwarder.
pub fn start(
    raft: Raft,
    peers: Peers,
    clock: Arc<Clock>,
    health: Arc<HealthState>,
    wake: WakeClaims,
) -> Proposer {
    let (proposer, to_order, to_forward) = Proposer::new(raft);
    background::spawn(orderer::run(
        proposer.clone(),
        clock,
        health,
        wake,
        to_order,
    ));
    background::spawn(forwarder::run(proposer.clone(), peers, to_forward));
    proposer
}
