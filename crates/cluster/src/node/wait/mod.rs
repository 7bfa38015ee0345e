//! Claims that found no task and are waiting for one (long polling).
//!
//! ```text
//!  the client's node                                       the leader
//!
//!  Node::claim ── waits ──▶ tickets ── notices ──▶ leader_link ──▶ dispatcher ──▶ wait_lists
//!       ▲                     │ ▲                      │  ▲           │ ▲ ▲          │
//!       └────── its turn ─────┘ └─────── turns ────────┘  └── turns ──┘ │ └─ turns ──┘
//!                                                                       │
//!                                        raft: a task became claimable ─┘
//! ```
//!
//! A waiting claim is in the leader's wait lists, whichever node received it. When it gets a wakeup (a "turn" in the
//! diagram), its node proposes it like any other claim. A wakeup is only a hint: a claim that finds no task returns to
//! its original position. When the wait expires, one last ordinary claim determines the response. No response therefore
//! depends on the messages about wait lists and wakeups.
//!
//! One submit wakes one claim, and a waiting claim uses no CPU time. The leader wakes claims while it builds the entry that
//! makes their tasks claimable, so that they share it. For a follower's worker stream, it proposes the claim itself (`delegation`).

use std::sync::Arc;

use metrics::{Counter, Histogram, counter, histogram};

mod declined;
mod delegation;
mod delivery_budget;
mod delivery_pool;
mod dispatcher;
mod lane_capacity;
mod leader_link;
mod notice;
mod rivals;
#[cfg(test)]
mod tests;
mod tickets;
mod wait_lists;
mod wait_time;

use super::health::HealthState;
use crate::background;
use crate::clock::Clock;
use crate::raft::Raft;
use crate::raft::network::peers::Peers;
use crate::store::Store;
pub use delegation::{Delegations, release_delay};
pub use delivery_budget::{DeliveryBudget, Demand, STREAM_CLAIM_BYTES};
pub use delivery_pool::{DELIVERY_POOL_BYTES, DeliveryPermit};
use dispatcher::Dispatcher;
use tickets::Tickets;
pub use tickets::{Ticket, Turn};
pub use wait_time::WaitTime;

/// The claims that wait on this node and, while it is the leader, those of all nodes; clones share them.
#[derive(Clone)]
pub struct WaitingClaims {
    pub(super) tickets: Tickets,
    pub(super) leader: Dispatcher,
    pub(super) turns: Counter,
    pub(super) empty_turns: Counter,
    pub(super) seconds: Histogram,
}

impl WaitingClaims {
    /// Starts the background jobs that let claims wait.
    pub fn start(
        raft: &Raft,
        peers: &Peers,
        store: &Store,
        clock: &Arc<Clock>,
        health: &Arc<HealthState>,
    ) -> Self {
        let tickets = Tickets::new(clock.clone(), health.clone());
        let leader = Dispatcher::start(raft, store.clone(), clock.clone());
        let following =
            leader_link::run(tickets.clone(), leader.clone(), raft.clone(), peers.clone());
        background::spawn(following);
        background::spawn(declined::wake_claims(
            tickets.clone(),
            store.clone(),
            clock.clone(),
        ));
        background::spawn(watch_health(tickets.clone(), health.clone()));
        Self {
            tickets,
            leader,
            turns: counter!("corndogs_wait_turns_total"),
            empty_turns: counter!("corndogs_wait_empty_turns_total"),
            seconds: histogram!("corndogs_claim_wait_seconds"),
        }
    }

    /// How many claims wait on this node.
    pub fn count(&self) -> usize {
        self.tickets.count()
    }
}

/// Rejects waiting claims as soon as the node rejects writes, for example when it shuts down.
async fn watch_health(tickets: Tickets, health: Arc<HealthState>) {
    let mut changes = health.subscribe();
    loop {
        let why = changes.borrow_and_update().write_rejection();
        if let Some(why) = why {
            tickets.reject_all(&why);
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}
