//! The handshake through which nodes discover each other, before the cluster is bootstrapped and when a node joins.

use std::collections::BTreeMap;
use std::time::Duration;

use tonic::{Code, Status};
use uuid::Uuid;

use super::peers::{PeerClient, Peers, format_status, with_timeout};
use crate::proto::{durable, peer};
use crate::raft::member_id::MemberId;
use crate::raft::status::GroupStatus;

/// The timeout for each call to a node that may not be a member yet.
const GREET_TIMEOUT: Duration = Duration::from_secs(4);
const MAX_GREET_TIMEOUT: Duration = Duration::from_secs(12);

/// A node's response to a greeting.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct PeerInfo {
    /// The node that responded.
    pub member: MemberId,
    /// The cluster that it belongs to, if any.
    pub cluster_id: Option<Uuid>,
    /// Whether that cluster has been bootstrapped.
    pub founded: bool,
    /// The members that it was configured with.
    pub members: BTreeMap<u64, String>,
    /// Whether the calling node is a member, according to the leader; `None` if no leader responds.
    pub standing: Option<MembershipStatus>,
    /// The highest cluster version that the responding node supports.
    pub known_version: u32,
    /// The cluster's voters, by node id.
    pub voters: BTreeMap<u64, String>,
    /// The cluster's learners, by node id.
    pub learners: BTreeMap<u64, String>,
    /// Whether the responding process started without its data, and asked to be replaced.
    pub is_self_replaced: bool,
    /// The node's part in restores.
    pub restore: durable::RestoreState,
    /// Whether the node rejects calls because of another cluster, or has yet to check for one.
    pub is_fenced: bool,
}

impl PeerInfo {
    fn parse(answer: peer::GreetResponse) -> Result<Self, String> {
        let cluster_id = match answer.cluster_id.as_str() {
            "" => None,
            id => Some(
                Uuid::parse_str(id).map_err(|_| "the peer's cluster id is malformed".to_owned())?,
            ),
        };
        Ok(Self {
            member: MemberId::from(answer.member_id),
            cluster_id,
            founded: answer.founded,
            members: members_from_proto(answer.members),
            standing: answer.standing.map(|member| match member {
                0 => MembershipStatus::NoMember,
                member => MembershipStatus::Member(MemberId::from(member)),
            }),
            known_version: answer.known_version,
            voters: members_from_proto(answer.voters),
            learners: members_from_proto(answer.learners),
            is_self_replaced: answer.is_self_replaced,
            restore: answer.restore.unwrap_or_default(),
            is_fenced: answer.is_fenced,
        })
    }
}

/// Whether a node's id belongs to a member of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum MembershipStatus {
    /// No member has its id.
    NoMember,
    /// This member has its id: the node itself, or another incarnation of it.
    Member(MemberId),
}

impl MembershipStatus {
    /// The status of node `id` in a group.
    pub fn of(group: &GroupStatus, id: u64) -> Self {
        group
            .member(id)
            .map_or(Self::NoMember, |member| Self::Member(member.id))
    }
}

impl Peers {
    /// Greets whichever node listens at `address`.
    ///
    /// # Errors
    /// If no node responds there, or its response is malformed.
    pub async fn greet(&self, address: &str) -> Result<PeerInfo, String> {
        let request = peer::GreetRequest {
            from: self.me().id(),
            members: members_to_proto(self.configured()),
            is_probe: false,
        };
        let answer = self
            .call_address(address, None, async |mut client| {
                client.greet(request).await
            })
            .await?;
        PeerInfo::parse(answer.into_inner())
    }

    /// A greeting that is cheap enough to repeat: it reuses a connection, and no leader confirms the response.
    ///
    /// # Errors
    /// As [`Peers::greet`].
    pub async fn probe(&self, id: u64, address: &str) -> Result<PeerInfo, String> {
        let request = peer::GreetRequest {
            from: self.me().id(),
            members: Vec::new(),
            is_probe: true,
        };
        let limit = self
            .timeout_scale()
            .apply_up_to(GREET_TIMEOUT, MAX_GREET_TIMEOUT);
        let call = async { self.probe_client(id, address)?.greet(request).await };
        let response = with_timeout(limit, call).await;
        PeerInfo::parse(
            response
                .map_err(|status| format_status(&status))?
                .into_inner(),
        )
    }

    /// Asks the member at `address` to allow these nodes to add themselves again.
    ///
    /// # Errors
    /// If the member can't be reached, or its cluster has no leader.
    pub async fn readmit(
        &self,
        address: &str,
        cluster_id: Uuid,
        node_ids: Vec<u64>,
    ) -> Result<(), String> {
        self.call_address(address, Some(cluster_id), async |mut client| {
            let request = peer::ReadmitRequest { node_ids };
            client.readmit(request).await.map(drop)
        })
        .await
    }

    /// Invites a node with an empty data directory to join this node's cluster: as incarnation 0 during bootstrap, and
    /// as a later incarnation afterwards.
    ///
    /// # Errors
    /// If the node can't be reached, or rejects the invitation.
    pub async fn invite(
        &self,
        address: &str,
        cluster_id: Uuid,
        incarnation: u64,
    ) -> Result<(), String> {
        let request = peer::InviteRequest {
            from: self.me().id(),
            cluster_id: cluster_id.to_string(),
            members: members_to_proto(self.configured()),
            incarnation,
        };
        let answer = self
            .call_address(address, None, async |mut client| {
                client.invite(request).await
            })
            .await;
        answer.map(drop)
    }

    /// Asks the member at `address` for the highest committed index that it knows this node to have stored.
    ///
    /// # Errors
    /// If the member can't be reached, or rejects this node.
    pub async fn fetch_acked_index(&self, address: &str) -> Result<u64, String> {
        let answer = self
            .call_address(address, self.cluster_id(), async |mut client| {
                client.recall(peer::RecallRequest {}).await
            })
            .await?;
        Ok(answer.into_inner().had_index)
    }

    pub(super) async fn call_address<T>(
        &self,
        address: &str,
        cluster: Option<Uuid>,
        call: impl AsyncFnOnce(PeerClient) -> Result<T, Status>,
    ) -> Result<T, String> {
        let client = self
            .client_at(address, cluster)
            .map_err(|status| format_status(&status))?;
        let scale = self.timeout_scale();
        let limit = scale.apply_up_to(GREET_TIMEOUT, MAX_GREET_TIMEOUT);
        let answer = with_timeout(limit, call(client)).await;
        answer.map_err(|status| match status.code() {
            Code::Unimplemented => "the address is not the peer port of a corndogs node".to_owned(),
            _ => format_status(&status),
        })
    }
}

/// Converts members to their protobuf form.
pub fn members_to_proto(members: &BTreeMap<u64, String>) -> Vec<durable::Member> {
    let member = |(id, address): (&u64, &String)| durable::Member {
        id: *id,
        address: address.clone(),
    };
    members.iter().map(member).collect()
}

/// Converts members from their protobuf form.
pub fn members_from_proto(members: Vec<durable::Member>) -> BTreeMap<u64, String> {
    members
        .into_iter()
        .map(|member| (member.id, member.address))
        .collect()
}
