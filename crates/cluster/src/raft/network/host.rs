//! The interface between the peer service and the `node` layer.

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::sync::mpsc;
use tonic::Status;

use super::handshake::MembershipStatus;
use super::state_hashes::PeerHashes;
use super::wait_stream::FollowerClaims;
use crate::proto::durable::Origin;
use crate::proto::{cluster, peer};
use crate::raft::ChangeFailure;
use crate::raft::pending_batches::{BatchFailure, ReadIndex};

/// A batch of commands that a follower has forwarded to this leader.
pub struct ForwardedBatch {
    /// The follower's process and batch, to which the outcomes belong.
    pub origin: Origin,
    /// The commands, encoded as fields of a log entry.
    pub commands: Bytes,
    /// The only term in which they may be proposed.
    pub term: u64,
    /// Sends rejections back to the follower.
    pub refusals: RejectionSender,
}

/// Notifies a follower of its rejected batches.
#[derive(Clone)]
pub struct RejectionSender(pub(super) mpsc::UnboundedSender<Result<peer::ForwardRefusal, Status>>);

impl RejectionSender {
    /// Rejects a batch: this leadership has not executed any of it, and never will.
    pub fn reject(&self, batch: u64, lost: BatchFailure) {
        use peer::forward_refusal::Reason;
        let reason = match lost {
            BatchFailure::Overloaded => Reason::Overloaded,
            BatchFailure::NotMember => Reason::NotMember,
            _ => Reason::NotLeader,
        };
        let refusal = peer::ForwardRefusal {
            batch,
            reason: reason.into(),
        };
        // If the stream is closed, the follower fails its batches itself.
        let _ = self.0.send(Ok(refusal));
    }
}

/// The origin of a membership change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Requester {
    /// An operator's command for one node.
    Operator,
    /// `--auto-join` or `cluster reconcile`, which derive the change from `--members`.
    Automation,
}

/// The part of the service that the `node` layer implements.
pub trait PeerHost: Send + Sync {
    /// Proposes a follower's commands.
    fn propose_forwarded(&self, commands: ForwardedBatch);
    /// Keeps a follower's claims in this node's wait lists, for as long as this node is the leader.
    fn serve_follower_claims(&self, follower: FollowerClaims) -> Result<(), String>;
    /// The index that a follower's state must have reached before it may be read.
    fn read_index(&self) -> BoxFuture<'_, Result<ReadIndex, String>>;
    /// Whether the node with this id is a member, according to the leader; `None` if no leader responds.
    fn membership_status(&self, id: u64) -> BoxFuture<'_, Option<MembershipStatus>>;
    /// Called when this node has lost some of the committed entries that it had up to `had_index`. It must stop.
    fn on_data_loss(&self, had_index: u64);
    /// Called when a leader lacks entries that this node has committed. It must serve nothing, and keep its data.
    fn on_log_conflict(&self, why: &str);
    /// The node's state hashes at some log indexes.
    fn state_hashes(&self) -> PeerHashes;
    /// Receives workers' progress reports from another node.
    fn receive_progress(&self, said: Vec<peer::SaidProgress>);
    /// The outages that the node has observed and, if requested, its workers.
    fn presence(&self, with_workers: bool) -> peer::PresenceResponse;
    /// The node's own status.
    fn describe(&self) -> cluster::Node;
    /// Allows removed nodes to add themselves again.
    fn readmit(&self, ids: Vec<u64>) -> BoxFuture<'_, Result<(), ChangeFailure>>;
    /// Changes the cluster, if this node is the leader.
    fn change(
        &self,
        change: cluster::ChangeRequest,
        requester: Requester,
    ) -> BoxFuture<'_, Result<cluster::ChangeResponse, ChangeFailure>>;
}
