//! Answers the calls of peers.

use std::time::Duration;

use futures::future::BoxFuture;

use super::health::Health;
use super::remedy::lost;
use super::{Node, Replication, member_changes, scrub};
use crate::background;
use crate::blocking;
use crate::proto::{cluster, peer};
use crate::raft::network::greet::MemberStanding;
use crate::raft::network::hashes::PeerHashes;
use crate::raft::network::host::{Forwarded, Host};
use crate::raft::network::wait::Follower;
use crate::raft::{ChangeFailure, Leadership, NodeRole, RaftFailure};
use crate::store::View;

/// How long a greeting waits for the leader's word on who is a member; then it is answered without.
const MEMBER_LIMIT: Duration = Duration::from_secs(2);

impl Host for Node {
    fn forwarded(&self, commands: Forwarded) {
        self.proposer.enqueue_forwarded(commands);
    }

    fn waits(&self, follower: Follower) -> Result<(), String> {
        self.serve_waits(follower)
    }

    fn read_index(&self) -> BoxFuture<'_, Result<u64, String>> {
        Box::pin(async {
            let Leadership::Mine { .. } = self.raft.leadership() else {
                return Err(RaftFailure::NotLeader.to_string());
            };
            let index = self.raft.read_index().await;
            index.map_err(|failure| failure.to_string())
        })
    }

    fn standing(&self, id: u64) -> BoxFuture<'_, Option<MemberStanding>> {
        Box::pin(async move {
            let fresh = tokio::time::timeout(MEMBER_LIMIT, self.reader.fresh()).await;
            fresh.ok()?.ok()?;
            let status = self.raft.status();
            let member = status.member(id).map(|member| member.id);
            Some(member.map_or(MemberStanding::NoMember, MemberStanding::Member))
        })
    }

    fn has_lost(&self, had_index: u64) {
        background::spawn(leave_with_loss(self.clone(), had_index));
    }

    fn state_hashes(&self) -> PeerHashes {
        scrub::own_hashes(&self.store)
    }

    fn hear_progress(&self, said: Vec<peer::SaidProgress>) {
        self.hear_reports(said);
    }

    fn describe(&self) -> cluster::Node {
        Node::describe(self)
    }

    fn change(
        &self,
        change: cluster::ChangeRequest,
    ) -> BoxFuture<'_, Result<cluster::ChangeResponse, ChangeFailure>> {
        Box::pin(member_changes::change(self, change))
    }
}

impl Node {
    /// The cluster's version.
    pub fn version(&self) -> u32 {
        self.store.lock().header().version
    }

    /// The size of the checkpoint and the log.
    pub(super) fn disk_bytes(&self) -> u64 {
        self.store.metrics().checkpoint_disk_bytes + self.raft.log().figures().disk_bytes
    }

    /// The node as it sees itself.
    pub fn describe(&self) -> cluster::Node {
        let status = self.raft.status();
        let header = self.store.lock().header().clone();
        let (syncs, space) = (self.raft.log().sync_times(), self.space());
        let members_at_least = |least| {
            let members = self.replication().into_iter();
            members
                .filter_map(|(id, state)| (state >= least).then_some(id))
                .collect()
        };
        cluster::Node {
            id: status.id.id(),
            role: role(status.role).into(),
            address: self.peers.address(status.id).unwrap_or_default(),
            version: env!("CARGO_PKG_VERSION").into(),
            last_log_index: status.last_log_index,
            applied_index: header.position.index,
            snapshot_index: status.snapshot_index,
            disk_bytes: self.disk_bytes(),
            state_hash: header.state_hash,
            lag: None,
            refuses_writes: self.health.get().refuses_growth().unwrap_or_default(),
            agreed_version: self.agreed_version,
            sync_p50_us: syncs.quantile_us(50),
            sync_p99_us: syncs.quantile_us(99),
            disk_free_bytes: space.free_bytes,
            disk_total_bytes: space.total_bytes,
            changes: self.changes(),
            clock_ahead_ms: Some(self.clock.wall_ahead_ns() / 1_000_000),
            clock_is_off: self.clock_is_off(),
            lagging_members: members_at_least(Replication::Lagging),
            stalled_members: members_at_least(Replication::Stalled),
        }
    }
}

fn role(role: NodeRole) -> &'static str {
    match role {
        NodeRole::Leader => "leader",
        NodeRole::Follower => "follower",
        NodeRole::Candidate => "candidate",
        NodeRole::Learner => "learner",
    }
}

/// Takes this node out of the cluster's work: a leader knows that it had the log up to `had_index`,
/// and it has lost some of that.
async fn leave_with_loss(node: Node, had_index: u64) {
    let (me, held_index) = (node.peers.me().id(), node.raft.last_held());
    let why = lost(me, had_index, held_index, node.store.directory());
    let (store, note) = (node.store.clone(), why.clone());
    if let Ok(Err(error)) = blocking::run(move || store.mark_lost(&note)).await {
        tracing::error!(%error, "can't note on disk that this node has lost data");
    }
    node.health.set(Health::Failed(why));
    node.raft.shutdown().await;
}
