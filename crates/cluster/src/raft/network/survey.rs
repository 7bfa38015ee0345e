//! The members and the leader of a running cluster, as seen by a caller that is not a member.

use std::collections::BTreeMap;

use futures::future::join_all;
use tonic::Response;
use uuid::Uuid;

use super::forward::to_change_failure;
use super::handshake::PeerInfo;
use super::peers::{Peers, format_status};
use crate::proto::cluster::change_request::Change;
use crate::proto::{cluster, peer};
use crate::raft::ChangeFailure;

/// A member of a surveyed cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SurveyedMember {
    /// The address at which its peers reach it.
    pub address: String,
    /// Whether it, or an earlier incarnation that it is replacing, is a voter.
    pub is_voter: bool,
    /// Its own status; `None` if it doesn't respond as a node of this cluster.
    pub status: Option<cluster::Node>,
}

impl SurveyedMember {
    /// Whether it responds as a voter that knows a leader, and thus counts toward a quorum.
    pub fn is_voting(&self) -> bool {
        let role = self.status.as_ref().map(|status| status.role.as_str());
        self.is_voter && matches!(role, Some("leader" | "follower"))
    }
}

/// A cluster's members at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterSurvey {
    /// The cluster's id.
    pub cluster_id: Uuid,
    /// Whether a leader has confirmed the members. Otherwise they may be out of date.
    pub is_confirmed: bool,
    /// The members by node id.
    pub members: BTreeMap<u64, SurveyedMember>,
}

impl ClusterSurvey {
    /// The leader's address and status.
    pub fn leader(&self) -> Option<(&str, &cluster::Node)> {
        let members = self.members.values().filter(|_| self.is_confirmed);
        let responding =
            members.filter_map(|member| Some((member.address.as_str(), member.status.as_ref()?)));
        // A deposed leader may not know it yet, but its log is shorter.
        responding
            .filter(|(_, status)| status.role == "leader")
            .max_by_key(|(_, status)| status.last_log_index)
    }
}

impl Peers {
    /// Asks all members of a cluster for their status. `greeted` is the response of one of them.
    pub async fn survey(&self, cluster_id: Uuid, greeted: &PeerInfo) -> ClusterSurvey {
        let mut listed = greeted.learners.clone();
        listed.extend(greeted.voters.clone());
        let members = join_all(listed.into_iter().map(async |(id, address)| {
            let status = self
                .call_address(&address, Some(cluster_id), async |mut client| {
                    client.describe(peer::DescribeRequest {}).await
                })
                .await;
            let status = status.ok().map(Response::into_inner);
            let member = SurveyedMember {
                status: status.filter(|status| status.id == id),
                address,
                is_voter: greeted.voters.contains_key(&id),
            };
            (id, member)
        }));
        ClusterSurvey {
            cluster_id,
            is_confirmed: greeted.standing.is_some(),
            members: members.await.into_iter().collect(),
        }
    }

    /// Asks the leader of a surveyed cluster for a change, and waits without a timeout.
    ///
    /// # Errors
    /// If there is no leader, the leader rejects the change, or its outcome is unknown.
    pub async fn request_change(
        &self,
        survey: &ClusterSurvey,
        change: Change,
    ) -> Result<(), ChangeFailure> {
        let no_leader = || ChangeFailure::Unavailable("the cluster has no leader".into());
        let (address, _) = survey.leader().ok_or_else(no_leader)?;
        let client = self.client_at(address, Some(survey.cluster_id));
        let mut client =
            client.map_err(|status| ChangeFailure::Unavailable(format_status(&status)))?;
        let change = Some(change);
        let answer = client.change(cluster::ChangeRequest { change }).await;
        answer
            .map(drop)
            .map_err(|status| to_change_failure(&status))
    }
}
