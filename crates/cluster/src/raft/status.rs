//! A Raft group's status, as one of its nodes sees it.

use super::member_id::MemberId;
use super::quorum::Voters;
use super::types::{LogId, TypeConfig};

/// The current leader, as far as this node knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leadership {
    /// This node is the leader.
    Mine {
        /// The leader's term.
        term: u64,
    },
    /// Another node is the leader.
    Of {
        /// The leader.
        leader: MemberId,
        /// The leader's term.
        term: u64,
    },
    /// No leader is known.
    Nobody,
}

/// A node's role in its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeRole {
    /// Orders the log's entries.
    Leader,
    /// Replicates the log and votes.
    Follower,
    /// Is requesting votes.
    Candidate,
    /// Replicates the log but doesn't vote.
    Learner,
}

/// A node of the group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The node's id and incarnation.
    pub id: MemberId,
    /// The address at which its peers reach it.
    pub address: String,
    /// Whether it is a voter. During a membership change, both the old and the new voters count.
    pub is_voter: bool,
    /// The last index that the leader knows to be in this member's log; none except on the leader.
    pub matched_index: Option<u64>,
}

/// A group as this node sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupStatus {
    /// This node.
    pub id: MemberId,
    /// This node's role.
    pub role: NodeRole,
    /// The leader, if known.
    pub leader: Option<MemberId>,
    /// The current term.
    pub term: u64,
    /// The last index in the log.
    pub last_log_index: u64,
    /// The last index applied.
    pub applied_index: u64,
    /// The index of the newest snapshot.
    pub snapshot_index: u64,
    /// Voters and learners.
    pub members: Vec<Member>,
    /// The sets of voters. During a membership change there are two, and a majority of each must agree.
    pub voters: Vec<Voters>,
    /// Whether this node is in every set of voters, both in the committed membership and in the newest one.
    pub is_full_voter: bool,
    /// Whether a membership change is in progress.
    pub is_changing: bool,
    /// Whether the first step of a change of voters (the joint configuration) is committed, and the second is pending.
    pub is_half_changed: bool,
    /// Why the node has stopped, if it has.
    pub failure: Option<String>,
}

impl GroupStatus {
    pub(super) fn from_metrics(metrics: &openraft::RaftMetrics<TypeConfig>) -> Self {
        use openraft::ServerState;
        let index = |log_id: &Option<LogId>| log_id.map_or(0, |log_id| log_id.index);
        let membership = metrics.membership_config.membership();
        let matched = |id: &MemberId| {
            let replication = metrics.replication.as_ref()?;
            Some(index(replication.get(id)?))
        };
        let members = membership.nodes().map(|(id, node)| Member {
            id: *id,
            address: node.addr.clone(),
            is_voter: membership.voter_ids().any(|voter| voter == *id),
            matched_index: matched(id),
        });
        let is_committed = metrics.membership_config == metrics.committed_membership_config;
        let is_joint = membership.get_joint_config().len() > 1;
        let committed = metrics.committed_membership_config.membership();
        let votes_in = |sets: &[Voters]| {
            !sets.is_empty() && sets.iter().all(|voters| voters.contains(&metrics.id))
        };
        Self {
            id: metrics.id,
            role: match metrics.state {
                ServerState::Leader => NodeRole::Leader,
                ServerState::Candidate => NodeRole::Candidate,
                ServerState::Learner => NodeRole::Learner,
                _ => NodeRole::Follower,
            },
            leader: metrics.current_leader,
            term: metrics.current_term,
            last_log_index: metrics.last_log_index.unwrap_or(0),
            applied_index: index(&metrics.last_applied),
            snapshot_index: index(&metrics.snapshot),
            members: members.collect(),
            voters: membership.get_joint_config().clone(),
            is_full_voter: votes_in(membership.get_joint_config())
                && votes_in(committed.get_joint_config()),
            is_changing: !is_committed || is_joint,
            is_half_changed: is_committed && is_joint,
            failure: metrics
                .running_state
                .as_ref()
                .err()
                .map(ToString::to_string),
        }
    }

    /// The member with this node id. During a replacement, this is the newest incarnation.
    pub fn member(&self, id: u64) -> Option<&Member> {
        let same = self.members.iter().filter(|member| member.id.id() == id);
        same.max_by_key(|member| member.id)
    }

    /// The members that `newer` is to replace: earlier incarnations of the same node.
    pub fn replaced_by(&self, newer: MemberId) -> impl Iterator<Item = &Member> {
        let same = self.members.iter();
        same.filter(move |member| member.id.id() == newer.id() && member.id < newer)
    }

    /// Whether a later incarnation of the same node is a member, too.
    pub fn is_replaced(&self, member: MemberId) -> bool {
        let mut same = self.members.iter();
        same.any(|other| other.id.id() == member.id() && other.id > member)
    }

    /// Whether this node is the only voter.
    pub fn is_only_voter(&self) -> bool {
        let mut voters = self.members.iter().filter(|member| member.is_voter);
        voters.next().is_some_and(|voter| voter.id == self.id) && voters.next().is_none()
    }
}
