//! Gets commands into the log, whichever node leads, and their outcomes back to whoever waits.
//!
//! ```text
//!  Node::execute
//!       │ command
//!       ▼
//!   proposer ──┬── another node leads ──▶ forwarder ── batches, in one stream ──▶ the leader's
//!       ▲      └── this node leads ─────────────────────────────────────────────▶ orderer
//!       │                                                                            │ one entry
//!       │                                                                            ▼ for all
//!       │ outcomes, or `NoOutcome`                                               Raft's log
//!       │                                                                            │ committed
//!       │                                                                            ▼
//!       └── raft::batches ◀── every node applies the entry, and computes the outcomes itself
//! ```
//!
//! A command that waits has one of four fates:
//!
//! | fate | when | the client is told |
//! |---|---|---|
//! | answered | this node has applied its entry | the outcome; a refusal by `queue` is one, too |
//! | refused | too many commands wait, or no leader took it for `LEADER_TIMEOUT` | `Unavailable`: nothing was done |
//! | tried again | it is certainly not in the log, as after a change of leaders | nothing yet: a pause, not an error |
//! | unknown | it may be in the log, and this node can't find out | `Unknown`: it may have been done |
//!
//! A node can't find out if it stops, gets a snapshot meanwhile, is cut off from the others, has a wrong state, or if its disk
//! takes no checkpoint. A command whose caller has gone is dropped, unless it is on its way already.

mod forwarder;
mod group_commit;
mod orderer;
mod proposal;
mod proposer;
mod stragglers;

use std::sync::Arc;

use crate::background;
use crate::clock::Clock;
use crate::raft::Raft;
use crate::raft::network::peers::Peers;
pub use proposer::{LEADER_TIMEOUT, Proposer};

/// Starts the orderer and the forwarder.
pub fn start(raft: Raft, peers: Peers, clock: Arc<Clock>) -> Proposer {
    let (proposer, to_order, to_forward) = Proposer::new(raft);
    background::spawn(orderer::run(proposer.clone(), clock, to_order));
    background::spawn(forwarder::run(proposer.clone(), peers, to_forward));
    proposer
}
