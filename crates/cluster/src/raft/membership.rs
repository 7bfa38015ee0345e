//! Membership changes. Only the leader makes them, and only after checking that they can complete (`membership_check`).

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::impls::BasicNode;
use openraft::raft::Precondition;

use super::Raft;
use super::failure::ChangeFailure;
use super::member_id::MemberId;
use super::status::{Leadership, Member};
use super::types::TypeConfig;
use crate::clock;

/// If a change is still uncommitted after this time, the leader checks whether a quorum still responds.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long to retry while a new leader establishes itself or another change completes.
const RETRY_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// A graceful shutdown includes a leadership transfer, and must finish before the supervisor kills the process.
const MAX_TRANSFER_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) type MembershipChange = ChangeMembers<MemberId, BasicNode>;

impl Raft {
    /// Adds a node as a learner, which replicates the log but doesn't vote.
    ///
    /// # Errors
    /// If this node is not the leader, or another change is in progress.
    pub async fn add_learner(&self, member: MemberId, address: &str) -> Result<(), ChangeFailure> {
        let nodes = BTreeMap::from([(member, BasicNode::new(address))]);
        let what = format!("adding node {member} at {address}");
        self.change_members(MembershipChange::AddNodes(nodes), &what)
            .await
    }

    /// Promotes a learner to voter and, in the same step, removes the members that it replaces.
    ///
    /// # Errors
    /// As [`Raft::add_learner`].
    pub async fn promote(&self, newcomer: MemberId) -> Result<(), ChangeFailure> {
        let status = self.status();
        let mut changes = vec![MembershipChange::AddVoterIds([newcomer].into())];
        changes.extend(removal_changes(status.replaced_by(newcomer)));
        let what = format!("promoting node {newcomer} to voter, since it has caught up");
        self.change_members(MembershipChange::Batch(changes), &what)
            .await
    }

    /// Removes a node, voter or learner.
    ///
    /// # Errors
    /// As [`Raft::add_learner`].
    pub async fn remove(&self, id: u64) -> Result<(), ChangeFailure> {
        let what = format!("removing node {id}");
        self.change_members(self.removal_of(id), &what).await
    }

    /// Completes a change whose leader was lost after the first of its two steps. Only changes whose old and new
    /// majorities may not overlap, such as a replacement, take two steps.
    ///
    /// # Errors
    /// As [`Raft::add_learner`].
    pub async fn finish_change(&self) -> Result<(), ChangeFailure> {
        // An empty change moves Raft from the joint configuration to the new set of voters. Changes to learners and
        // addresses keep the joint configuration.
        let nobody = MembershipChange::AddVoterIds(BTreeSet::new());
        let what = "finishing an interrupted membership change";
        self.change_members(nobody, what).await
    }

    /// Changes the addresses recorded for nodes.
    ///
    /// # Errors
    /// As [`Raft::add_learner`].
    pub async fn set_addresses(
        &self,
        addresses: BTreeMap<MemberId, String>,
    ) -> Result<(), ChangeFailure> {
        let moved = addresses
            .iter()
            .map(|(id, address)| format!("{id}={address}"));
        let what = format!(
            "updating member addresses: {}",
            moved.collect::<Vec<_>>().join(", ")
        );
        let node = |(id, address)| (id, BasicNode::new(address));
        let nodes = addresses.into_iter().map(node).collect();
        self.change_members(MembershipChange::SetNodes(nodes), &what)
            .await
    }

    /// Whether this node is the leader, and `member` is neither a voter nor a learner.
    pub(super) fn leads_without(&self, member: MemberId) -> bool {
        let metrics = self.server.borrow_watched();
        let membership = metrics.membership_config.membership();
        metrics.current_leader == Some(metrics.id) && membership.get_node(&member).is_none()
    }

    pub(super) fn removal_of(&self, id: u64) -> MembershipChange {
        let members = self.status().members;
        let same = members.iter().filter(|member| member.id.id() == id);
        MembershipChange::Batch(removal_changes(same).collect())
    }

    /// Checks that a change can complete, logs `what`, and makes the change.
    async fn change_members(
        &self,
        change: MembershipChange,
        what: &str,
    ) -> Result<(), ChangeFailure> {
        let until = clock::monotonic() + self.timeout_scale.apply(RETRY_TIMEOUT);
        loop {
            let last_membership_log_id = self.check_change(&change).await?;
            let unchanged = Precondition::LastMembershipLogId {
                last_membership_log_id,
            };
            tracing::info!("{what}");
            let changed = self
                .raft
                .change_membership_if(change.clone(), false, [unchanged]);
            let error = match self.wait_for_commit(changed).await? {
                Ok(_) => return Ok(()),
                Err(error) => error,
            };
            if !is_transient(&error) || !self.is_leader() || clock::monotonic() >= until {
                // Whether the first of the change's two steps is in the log.
                let is_begun = self.status().is_changing;
                return Err(match to_change_failure(&error) {
                    ChangeFailure::Unavailable(why) if is_begun => ChangeFailure::Unknown(why),
                    failure => failure,
                });
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Waits for a proposed change to commit, for as long as a majority responds.
    async fn wait_for_commit<T>(
        &self,
        change: impl Future<Output = T>,
    ) -> Result<T, ChangeFailure> {
        let mut change = pin!(change);
        loop {
            if let Ok(changed) = tokio::time::timeout(COMMIT_TIMEOUT, &mut change).await {
                return Ok(changed);
            }
            let (_, voters) = self.voters();
            let answers = self.probe_members(|answers| answers.no_quorum_reason(&voters).is_none());
            if let Some(why) = answers.await.no_quorum_reason(&voters) {
                return Err(ChangeFailure::Unknown(why));
            }
        }
    }

    /// Transfers leadership to the voter `to`, or else to the most up-to-date voter. Waits for another node to
    /// become leader, for up to `limit` scaled by the election timeout.
    ///
    /// # Errors
    /// If this node is not the leader, there is no other voter, or the target doesn't become leader in time.
    pub async fn transfer_leader(
        &self,
        to: Option<u64>,
        limit: Duration,
    ) -> Result<MemberId, ChangeFailure> {
        let Leadership::Mine { term } = self.leadership() else {
            return Err(ChangeFailure::Unavailable(
                "this node is not the leader".into(),
            ));
        };
        let status = self.status();
        let voters = status.members.iter().filter(|member| member.is_voter);
        let mut others = voters.filter(|member| member.id != status.id);
        let to = match to {
            Some(to) if to == status.id.id() => return Ok(status.id),
            Some(to) => {
                let voter = others.find(|member| member.id.id() == to).ok_or_else(|| {
                    ChangeFailure::Refused(format!("node {to} is not a voter of this cluster"))
                })?;
                let answers = self.first_responsive(vec![voter.id]).await;
                answers
                    .ok_or_else(|| ChangeFailure::Refused(format!("node {to} is not responding")))?
            }
            None => {
                let mut others: Vec<&Member> = others.collect();
                others.sort_by_key(|member| std::cmp::Reverse(member.matched_index));
                let others = others.into_iter().map(|member| member.id);
                let answers = self.first_responsive(others.collect()).await;
                answers
                    .ok_or_else(|| ChangeFailure::Refused("no other voter is responding".into()))?
            }
        };
        let transfer = self.raft.trigger().transfer_leader(to).await;
        transfer.map_err(|fatal| ChangeFailure::Unavailable(fatal.to_string()))?;
        let over = async {
            loop {
                match self.leadership() {
                    Leadership::Of { leader, term: now } if now > term => return leader,
                    _ => self.leadership_changed(Duration::from_millis(50)).await,
                }
            }
        };
        let limit = self.timeout_scale.apply_up_to(limit, MAX_TRANSFER_TIMEOUT);
        tokio::time::timeout(limit, over).await.map_err(|_| {
            let why = format!("node {to} did not become the leader within {limit:?}");
            ChangeFailure::Unknown(why)
        })
    }
}

/// The changes that remove these members, voters or not.
fn removal_changes<'a>(
    members: impl Iterator<Item = &'a Member>,
) -> impl Iterator<Item = MembershipChange> {
    members.map(|member| {
        let ids = BTreeSet::from([member.id]);
        match member.is_voter {
            true => MembershipChange::RemoveVoters(ids),
            false => MembershipChange::RemoveNodes(ids),
        }
    })
}

/// Whether a retry may succeed: a new leader has no lease yet, or another change came first. Nothing was done.
fn is_transient(error: &RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> bool {
    use ChangeMembershipError::{InProgress, UncommittedLeaderLog};
    matches!(
        error,
        RaftError::APIError(
            ClientWriteError::ForwardToLeader(_)
                | ClientWriteError::PreconditionFailed(_)
                | ClientWriteError::ChangeMembershipError(InProgress(_) | UncommittedLeaderLog(_))
        )
    )
}

pub(super) const NOT_LEADER_MESSAGE: &str = "this node is not the leader, or cannot reach a quorum";

/// Translates openraft's errors into messages for operators.
fn to_change_failure(error: &RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> ChangeFailure {
    use ChangeMembershipError::{EmptyMembership, InProgress, UncommittedLeaderLog};
    match error {
        RaftError::APIError(error) => match error {
            ClientWriteError::ForwardToLeader(_) => {
                ChangeFailure::Unavailable(NOT_LEADER_MESSAGE.into())
            }
            ClientWriteError::PreconditionFailed(_)
            | ClientWriteError::ChangeMembershipError(InProgress(_) | UncommittedLeaderLog(_)) => {
                let why =
                    "another membership change is in progress (see `corndogs cluster status`)";
                ChangeFailure::Unavailable(why.into())
            }
            ClientWriteError::ChangeMembershipError(EmptyMembership(_)) => {
                ChangeFailure::Refused("a cluster requires at least one voter".into())
            }
            ClientWriteError::ChangeMembershipError(_) => {
                ChangeFailure::Refused("the membership changed during the operation".into())
            }
            ClientWriteError::LogEntryDiscarded(_) => {
                ChangeFailure::Unknown("another node became the leader during the operation".into())
            }
        },
        RaftError::Fatal(fatal) => {
            ChangeFailure::Unknown(format!("the leader has stopped: {fatal}"))
        }
    }
}
