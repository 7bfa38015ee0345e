//! Lists the members of the cluster, and requests membership changes.

use std::time::Duration;

use futures::future::{BoxFuture, join_all};

use super::Node;
use super::member_changes::{self, TRANSFER_TIMEOUT};
use super::readiness::no_leader_reason;
use crate::clock;
use crate::proto::cluster::{self, ChangeRequest, ChangeResponse};
use crate::raft::member_id::MemberId;
use crate::raft::network::host::Requester;
use crate::raft::quorum::{ResponsiveMembers, format_ids, format_nodes, replaced_voters};
use crate::raft::{ChangeFailure, Leadership};

/// How long a member that rejects a status request may take to report whether it is empty.
const EMPTY_CHECK_TIMEOUT: Duration = Duration::from_millis(900);

impl Node {
    /// The self-reported status of every node in the cluster. A node that doesn't respond has the role `unreachable`.
    pub fn nodes(&self) -> BoxFuture<'_, Vec<cluster::Node>> {
        Box::pin(async move {
            let status = self.raft.status();
            // A node that has lost its data may be listed with two incarnations: only the newer one is shown.
            let members = status.members.iter();
            let members = members.filter(|member| status.member(member.id.id()) == Some(member));
            let mut nodes = join_all(members.map(async |member| {
                if member.id == status.id {
                    return self.describe();
                }
                // The address of a member that was added a moment ago may not be known here yet.
                self.peers.record_address(member.id, &member.address);
                self.describe_member(member.id).await
            }))
            .await;
            let me = status.id.id();
            if status.member(me).is_none() {
                nodes.push(self.describe());
            }
            nodes.sort_unstable_by_key(|node| node.id);
            let leader = self
                .reported_leader(&nodes)
                .or(status.leader.map(MemberId::id));
            let leader = nodes.iter().find(|node| Some(node.id) == leader);
            let last = leader
                .map(|leader| leader.last_log_index)
                .filter(|last| *last > 0);
            for node in nodes.iter_mut().filter(|node| node.role != "unreachable") {
                node.lag = last.map(|last| last.saturating_sub(node.applied_index));
            }
            nodes
        })
    }

    /// The leader according to the other nodes, if this one has withdrawn and so follows none.
    pub fn reported_leader(&self, nodes: &[cluster::Node]) -> Option<u64> {
        let leader = nodes.iter().find(|node| node.role == "leader")?;
        self.raft.withdrawal().is_active().then_some(leader.id)
    }

    async fn describe_member(&self, member: MemberId) -> cluster::Node {
        let asked_at = clock::monotonic();
        if let Ok(status) = self.peers.describe(member).await {
            return status;
        }
        let address = self.peers.address(member).unwrap_or_default();
        // An empty node rejects the request quickly, so a silent one is not waited for a second time.
        let is_rejected = clock::monotonic().saturating_sub(asked_at) < EMPTY_CHECK_TIMEOUT;
        cluster::Node {
            id: member.id(),
            role: "unreachable".into(),
            is_empty: is_rejected && self.has_lost_data(member, &address).await,
            address,
            ..cluster::Node::default()
        }
    }

    /// Whether the node at a member's address is empty, or is a later incarnation that was never added.
    async fn has_lost_data(&self, member: MemberId, address: &str) -> bool {
        let greeted = tokio::time::timeout(EMPTY_CHECK_TIMEOUT, self.peers.greet(address)).await;
        matches!(greeted, Ok(Ok(greeted)) if greeted.member.id() == member.id() && !greeted.founded
            && (greeted.cluster_id.is_none() || greeted.member > member))
    }

    /// Describes membership changes in progress, and members that are falling behind.
    pub fn describe_membership_changes(&self) -> Vec<String> {
        let status = self.raft.status();
        let learners = status.members.iter().filter(|member| !member.is_voter);
        let mut changes: Vec<String> = learners
            .map(|member| {
                let has = match (
                    self.peers.snapshot_progress(member.id),
                    member.matched_index,
                ) {
                    (Some(sent), _) => sent.to_string(),
                    (None, Some(matched)) => {
                        format!("{matched} of {} log entries", status.last_log_index)
                    }
                    (None, None) => "an unknown part of the log".to_owned(),
                };
                match status.replaced_by(member.id).next() {
                    Some(_) => format!("node {} is rejoining and has received {has}", member.id),
                    None => format!("node {} is being added and has received {has}", member.id),
                }
            })
            .collect();
        if status.is_changing {
            let replaced = replaced_voters(&status.voters);
            changes.push(match &status.voters[..] {
                _ if !replaced.is_empty() => {
                    format!(
                        "{} is rejoining and is being promoted to voter",
                        format_nodes(&replaced)
                    )
                }
                [from, .., to] => {
                    let (from, to) = (format_ids(from), format_ids(to));
                    format!("the voters are changing from {from} to {to}")
                }
                _ => "a membership change is in progress".to_owned(),
            });
        }
        let members = status.members.iter();
        changes.extend(members.filter_map(|member| self.describe_growing_lag(member.id)));
        changes
    }

    /// Changes the members or the leader of the cluster. If another node is the leader, the request is forwarded to it.
    ///
    /// # Errors
    /// If the change can't be made, or no leader can make it now.
    pub fn change_cluster(
        &self,
        change: ChangeRequest,
    ) -> BoxFuture<'_, Result<ChangeResponse, ChangeFailure>> {
        Box::pin(async move {
            match self.raft.leadership() {
                Leadership::Mine { .. } => {
                    member_changes::apply_change(self, change, Requester::Operator).await
                }
                Leadership::Of { leader, .. } => self.peers.change(leader, change).await,
                Leadership::Nobody => {
                    Err(ChangeFailure::Unavailable(self.diagnose_no_leader().await))
                }
            }
        })
    }

    /// Explains why no leader is known. If too few voters respond, the message names the missing ones and the remedy.
    async fn diagnose_no_leader(&self) -> String {
        let status = self.raft.status();
        if self.peers.is_replaced() || self.peers.is_removed() {
            return no_leader_reason(self, &status);
        }
        let voters = status.members.iter().filter(|member| member.is_voter);
        let answers = join_all(voters.map(async |member| {
            let answers = member.id == status.id || self.peers.describe(member.id).await.is_ok();
            answers.then_some(member.id)
        }));
        let answers = ResponsiveMembers {
            ready: answers.await.into_iter().flatten().collect(),
            ..ResponsiveMembers::default()
        };
        let stuck = answers.no_quorum_reason(&status.voters);
        stuck.unwrap_or_else(|| no_leader_reason(self, &status))
    }

    /// Transfers leadership to another voter, if this node is the leader and there is another voter.
    pub fn transfer_leadership(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if self.raft.is_leader() && !self.raft.status().is_only_voter() {
                self.transfer_leadership_to(None).await;
            }
        })
    }

    /// Transfers leadership to another voter that accepts all writes, if this node is the leader. Returns whether such
    /// a voter exists. Its free space and its data must add up to at least `min_usable_bytes`.
    pub async fn transfer_leadership_to_writable(&self, min_usable_bytes: u64) -> bool {
        let writer = self.find_writable_voter(min_usable_bytes).await;
        if writer.is_some() && self.raft.is_leader() {
            self.transfer_leadership_to(writer).await;
        }
        writer.is_some()
    }

    pub(super) async fn transfer_leadership_to(&self, to: Option<u64>) {
        match self.raft.transfer_leader(to, TRANSFER_TIMEOUT).await {
            Ok(leader) => tracing::info!(%leader, "leadership transferred"),
            Err(why) => tracing::warn!("cannot transfer leadership: {why}"),
        }
    }

    /// The most up-to-date of the other voters that accept all writes.
    async fn find_writable_voter(&self, min_usable_bytes: u64) -> Option<u64> {
        let status = self.raft.status();
        let voters = status.members.iter().filter(|member| member.is_voter);
        let others = voters.filter(|member| member.id != status.id);
        let answers = join_all(others.map(async |member| {
            let answer = self.peers.describe(member.id).await.ok()?;
            let writes = answer.refuses_writes.is_empty()
                && answer.disk_free_bytes + answer.disk_bytes >= min_usable_bytes;
            writes.then_some((member.matched_index, member.id.id()))
        }));
        let writers = answers.await.into_iter().flatten();
        writers.max().map(|(_, id)| id)
    }

    /// A message for a member whose replication lag is growing; `None` if it isn't.
    fn describe_growing_lag(&self, member: MemberId) -> Option<String> {
        let missing_mb = self.replication_lag.growing_lag(member)? >> 20;
        Some(format!(
            "the replication lag of node {member} is growing: it is {missing_mb} MB behind"
        ))
    }
}
