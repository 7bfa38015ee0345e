//! Finds out which clusters the nodes of `--members` belong to, and which of those a restore has superseded.
//!
//! Bootstrap, automatic joins, restores and fencing all decide by these responses.

use std::collections::BTreeMap;

use futures::future::join_all;
use uuid::Uuid;

use crate::config::value::format_members;
use crate::proto::durable::RestoreState;
use crate::raft::network::handshake::PeerInfo;
use crate::raft::network::peers::Peers;

/// The members' responses to one round of greetings.
pub struct Discovery {
    /// The node that sent them.
    pub id: u64,
    pub own: RestoreState,
    pub responses: BTreeMap<u64, Result<PeerInfo, String>>,
}

/// The cluster that has superseded `cluster_id`, as far as a node with this state knows.
pub fn successor<'a>(witness: &'a RestoreState, cluster_id: &str) -> Option<&'a str> {
    let mut superseded = witness.ancestry.iter().flat_map(|known| &known.superseded);
    if superseded.any(|id| id == cluster_id) {
        return Some(&witness.cluster_id);
    }
    let is_fenced = witness.cluster_id == cluster_id && !witness.superseded_by.is_empty();
    is_fenced.then_some(&witness.superseded_by)
}

/// Rejects the response of another node than the one that `--members` lists at an address.
pub fn check_node_id(id: u64, response: Result<PeerInfo, String>) -> Result<PeerInfo, String> {
    response.and_then(|peer| match peer.member {
        other if other.id() != id => Err(format!(
            "the address belongs to node {other}, not node {id}"
        )),
        _ => Ok(peer),
    })
}

impl Discovery {
    /// Greets all members, including this node.
    pub async fn run(peers: &Peers) -> Self {
        let greetings = peers
            .configured()
            .iter()
            .map(async |(id, address)| (*id, check_node_id(*id, peers.greet(address).await)));
        Self {
            id: peers.me().id(),
            responses: join_all(greetings).await.into_iter().collect(),
            own: peers.restore_state(),
        }
    }

    fn responders(&self) -> impl Iterator<Item = (u64, &PeerInfo)> {
        let responses = self.responses.iter();
        responses.filter_map(|(id, response)| Some((*id, response.as_ref().ok()?)))
    }

    /// The other members that responded.
    pub fn others(&self) -> impl Iterator<Item = (u64, &PeerInfo)> {
        self.responders().filter(|(id, _)| *id != self.id)
    }

    /// The members that have started as nodes of a cluster that is not superseded, each with its cluster id.
    pub fn started(&self) -> impl Iterator<Item = (u64, Uuid, &PeerInfo)> {
        self.responders().filter_map(|(id, peer)| {
            let cluster_id = peer.cluster_id?;
            let mut witnesses = self
                .others()
                .map(|(_, peer)| &peer.restore)
                .chain([&self.own]);
            let is_current =
                witnesses.all(|witness| successor(witness, &cluster_id.to_string()).is_none());
            is_current.then_some((id, cluster_id, peer))
        })
    }

    /// Those of [`Self::started`] whose cluster is bootstrapped.
    pub fn running(&self) -> impl Iterator<Item = (u64, Uuid, &PeerInfo)> {
        self.started().filter(|(.., peer)| peer.founded)
    }

    /// Checks that all members responded and have the same member list, which creating a cluster requires.
    pub fn check_complete(
        &self,
        members: &BTreeMap<u64, String>,
        purpose: &str,
    ) -> Result<(), String> {
        for (id, response) in &self.responses {
            match response {
                Err(why) => {
                    let address = members.get(id).map_or("", String::as_str);
                    return Err(format!(
                        "waiting for node {id} at {address} to {purpose}: {why}"
                    ));
                }
                Ok(peer) if peer.members != *members => {
                    return Err(members_mismatch_message(members, *id, &peer.members));
                }
                Ok(_) => {}
            }
        }
        Ok(())
    }
}

pub fn members_mismatch_message(
    ours: &BTreeMap<u64, String>,
    id: u64,
    theirs: &BTreeMap<u64, String>,
) -> String {
    format!(
        "node {id} was started with different --members ({}) from this node ({}); use the same value on all nodes",
        format_members(theirs),
        format_members(ours)
    )
}
