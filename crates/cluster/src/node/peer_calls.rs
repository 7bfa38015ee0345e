//! Handles calls from peers.

use std::time::Duration;

use futures::future::BoxFuture;

use super::disk_stall::DiskStatus;
use super::health::Health;
use super::remedy::data_loss_message;
use super::{Node, ReplicationState, member_changes, removals, scrub};
use crate::background;
use crate::blocking;
use crate::proto::{cluster, peer};
use crate::raft::network::handshake::MembershipStatus;
use crate::raft::network::host::{ForwardedBatch, PeerHost, Requester};
use crate::raft::network::state_hashes::PeerHashes;
use crate::raft::network::wait_stream::FollowerClaims;
use crate::raft::pending_batches::ReadIndex;
use crate::raft::{ChangeFailure, GroupStatus, Leadership, NodeRole, RaftFailure};
use crate::store::View;

/// How long a greeting waits for the leader to confirm the membership. After that, the response omits the membership
/// status.
const MEMBERSHIP_READ_TIMEOUT: Duration = Duration::from_secs(2);

impl PeerHost for Node {
    fn propose_forwarded(&self, commands: ForwardedBatch) {
        self.proposer.enqueue_forwarded(commands);
    }

    fn serve_follower_claims(&self, follower: FollowerClaims) -> Result<(), String> {
        self.serve_waiting_claims(follower)
    }

    fn read_index(&self) -> BoxFuture<'_, Result<ReadIndex, String>> {
        Box::pin(async {
            let Leadership::Mine { .. } = self.raft.leadership() else {
                return Err(RaftFailure::NotLeader.to_string());
            };
            let index = self.raft.read_index().await;
            index.map_err(|failure| failure.to_string())
        })
    }

    fn membership_status(&self, id: u64) -> BoxFuture<'_, Option<MembershipStatus>> {
        Box::pin(async move {
            let fresh = tokio::time::timeout(MEMBERSHIP_READ_TIMEOUT, self.reader.wait()).await;
            fresh.ok()?.ok()?;
            Some(MembershipStatus::of(&self.raft.status(), id))
        })
    }

    fn on_data_loss(&self, had_index: u64) {
        background::spawn(stop_after_data_loss(self.clone(), had_index));
    }

    fn on_log_conflict(&self, why: &str) {
        scrub::stop_serving(self, why.to_owned());
        let (store, note) = (self.store.clone(), why.to_owned());
        background::spawn(async move {
            if let Ok(Err(error)) = blocking::run(move || store.mark_log_conflict(&note)).await {
                tracing::error!(%error, "cannot record the log conflict on disk");
            }
        });
    }

    fn state_hashes(&self) -> PeerHashes {
        scrub::local_hashes(&self.store)
    }

    fn receive_progress(&self, said: Vec<peer::SaidProgress>) {
        self.merge_peer_progress(said);
    }

    fn presence(&self, with_workers: bool) -> peer::PresenceResponse {
        self.local_presence(with_workers)
    }

    fn describe(&self) -> cluster::Node {
        Node::describe(self)
    }

    fn change(
        &self,
        change: cluster::ChangeRequest,
        requester: Requester,
    ) -> BoxFuture<'_, Result<cluster::ChangeResponse, ChangeFailure>> {
        Box::pin(member_changes::apply_change(self, change, requester))
    }

    fn readmit(&self, ids: Vec<u64>) -> BoxFuture<'_, Result<(), ChangeFailure>> {
        Box::pin(removals::readmit(self, ids))
    }
}

impl Node {
    /// The cluster's version.
    pub fn version(&self) -> u32 {
        self.store.version()
    }

    /// The size of the checkpoint and the log.
    pub(super) fn disk_bytes(&self) -> u64 {
        self.store.metrics().checkpoint_disk_bytes + self.raft.log().stats().disk_bytes
    }

    /// This node's own status.
    pub fn describe(&self) -> cluster::Node {
        let status = self.raft.status();
        let disk = self.disk.status();
        // A thread that is blocked on the disk may hold the locks of the state and the log.
        if disk.needs_standby {
            return self.describe_without_storage(&status, disk);
        }
        let header = self.store.lock().header().clone();
        let (syncs, space) = (self.raft.log().sync_times(), self.space());
        let members_at_least = |least| {
            let members = self.replication().into_iter();
            members
                .filter_map(|(id, state)| (state >= least).then_some(id))
                .collect()
        };
        cluster::Node {
            applied_index: header.position.index,
            disk_bytes: self.disk_bytes(),
            state_hash: header.state_hash,
            sync_p50_us: syncs.quantile_us(50),
            sync_p99_us: syncs.quantile_us(99),
            disk_free_bytes: space.free_bytes,
            disk_total_bytes: space.total_bytes,
            changes: self.describe_membership_changes(),
            clock_ahead_ms: Some(self.clock.wall_ahead_ns() / 1_000_000),
            clock_is_off: self.is_clock_skewed(),
            lagging_members: members_at_least(ReplicationState::Lagging),
            stalled_members: members_at_least(ReplicationState::Stalled),
            has_log_conflict: self.raft.log_conflict().is_some(),
            is_disk_almost_full: Some(self.is_disk_almost_full()),
            ..self.describe_without_storage(&status, disk)
        }
    }

    fn describe_without_storage(&self, status: &GroupStatus, disk: DiskStatus) -> cluster::Node {
        let is_silent = disk.is_withdrawn || disk.needs_standby && !status.is_only_voter();
        let role = match status.role {
            NodeRole::Leader | NodeRole::Candidate if is_silent => NodeRole::Follower,
            role => role,
        };
        cluster::Node {
            id: status.id.id(),
            role: role_name(role).into(),
            address: self.peers.address(status.id).unwrap_or_default(),
            version: env!("CARGO_PKG_VERSION").into(),
            last_log_index: status.last_log_index,
            snapshot_index: status.snapshot_index,
            refuses_writes: self.health.get().growth_rejection().unwrap_or_default(),
            agreed_version: self.agreed_version,
            disk_wait_ms: u64::try_from(disk.recent_wait.as_millis()).unwrap_or(u64::MAX),
            is_disk_stalled: disk.stalled.is_some(),
            can_finish_tasks: Some(self.health.is_ready()),
            cannot_commit: role == NodeRole::Leader && self.peers.leader_cannot_commit(),
            lag_reason: self.lag_reason().unwrap_or_default(),
            ..cluster::Node::default()
        }
    }
}

fn role_name(role: NodeRole) -> &'static str {
    match role {
        NodeRole::Leader => "leader",
        NodeRole::Follower => "follower",
        NodeRole::Candidate => "candidate",
        NodeRole::Learner => "learner",
    }
}

/// Stops this node after data loss: a leader knows that it had the log up to `had_index`, and some of those entries are
/// missing.
async fn stop_after_data_loss(node: Node, had_index: u64) {
    let (me, held_index) = (node.peers.me().id(), node.raft.last_stored_index());
    let why = data_loss_message(me, had_index, held_index, node.store.directory());
    let (store, note) = (node.store.clone(), why.clone());
    if let Ok(Err(error)) = blocking::run(move || store.mark_data_loss(&note)).await {
        tracing::error!(%error, "cannot record on disk that this node has lost data");
    }
    node.health.set(Health::Failed(why));
    node.raft.shutdown().await;
}
