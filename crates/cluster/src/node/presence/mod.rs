//! Presence: the workers that are connected to each node, and the periods in which nodes were unreachable.
//!
//! Neither is worth a log entry. Each node keeps its own observations in memory, and a reader asks all nodes.

mod outages;
mod workers;

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;

use super::Node;
use crate::clock::Clock;
use crate::proto::peer::{Outage, PresenceResponse};
use outages::OutageLog;
pub use workers::{WorkerRegistration, WorkerRegistry};

const OBSERVE_INTERVAL: Duration = Duration::from_secs(1);

/// One node's observations.
pub struct Presence {
    workers: WorkerRegistry,
    outages: Mutex<OutageLog>,
}

impl Presence {
    pub(super) fn new(clock: Arc<Clock>) -> Self {
        let now = move || Duration::from_nanos(clock.now().steady_ns.max(0).unsigned_abs());
        Self {
            workers: WorkerRegistry::new(now),
            outages: Mutex::default(),
        }
    }
}

impl Node {
    /// The workers that are connected to this node.
    pub fn workers(&self) -> &WorkerRegistry {
        &self.presence.workers
    }

    pub(super) fn local_presence(&self, with_workers: bool) -> PresenceResponse {
        let now_ns = self.clock.now().wall_ns;
        let mut presence = match with_workers {
            true => self.presence.workers.report(now_ns),
            false => PresenceResponse::default(),
        };
        presence.outages = self.presence.outages.lock().report();
        presence
    }

    /// Each node's id and observations; `None` for a node that doesn't respond, or doesn't support the call.
    pub fn gather_presence(
        &self,
        with_workers: bool,
    ) -> BoxFuture<'_, Vec<(u64, Option<PresenceResponse>)>> {
        Box::pin(async move {
            let status = self.raft.status();
            let me = status.id.id();
            let others = status.members.iter().filter(|member| {
                member.id.id() != me && status.member(member.id.id()) == Some(member)
            });
            let mut all = join_all(others.map(async |member| {
                let response = self.peers.presence(member.id, with_workers).await;
                (member.id.id(), response.ok())
            }))
            .await;
            all.push((me, Some(self.local_presence(with_workers))));
            all
        })
    }

    /// The outages that the running nodes have observed while they were the leader, by node and then by time.
    pub async fn outages(&self) -> Vec<Outage> {
        let responses = self.gather_presence(false).await.into_iter();
        let responses = responses.filter_map(|(_, response)| response);
        outages::merge(responses.flat_map(|response| response.outages).collect())
    }
}

/// Records outages and forgets workers that have left. Runs until the node stops.
pub async fn observe(node: Node) {
    loop {
        tokio::time::sleep(OBSERVE_INTERVAL).await;
        node.workers().expire(node.workers().now());
        let (status, now_ns) = (node.raft.status(), node.clock.now().wall_ns);
        let members = status.members.iter().filter(|member| {
            node.raft.is_leader() && status.member(member.id.id()) == Some(member)
        });
        let members = members.map(|member| {
            (
                member.id.id(),
                member.id == status.id || node.raft.is_responsive(member.id),
            )
        });
        let members: Vec<_> = members.collect();
        node.presence.outages.lock().observe(&members, now_ns);
    }
}
