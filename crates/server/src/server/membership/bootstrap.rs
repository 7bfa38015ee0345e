//! Cluster bootstrap: a node either creates a cluster with the other nodes, or joins their existing one.
//!
//! A node with an empty disk can't know whether it ran before, or what it promised then (votes and acknowledgements). A
//! cluster is therefore bootstrapped only while every member responds and none belongs to a bootstrapped cluster.
//!
//! 1. Empty nodes send a greeting to all members, including themselves.
//! 2. Once all respond, the node with the lowest id generates a cluster id, stores it and sends it to the others, which
//!    store it before they accept.
//! 3. When all have stored it, that node bootstraps the Raft group: the first log entry lists the members.
//!
//! An empty node that finds a running cluster waits until it is added, or replaces its own earlier incarnation, at
//! the request of an operator or of `auto_join`. The leader then invites it as a new incarnation.
//!
//! A crash at any step leaves nodes with a cluster id but no log; the node with the lowest id then resumes the
//! bootstrap with them.

use std::time::Duration;

use uuid::Uuid;

use super::auto_join::JoinPolicy;
use super::discovery::{Discovery, members_mismatch_message};
use super::reason_logger::ReasonLogger;
use crate::proto::durable::restore_state::Phase;
use crate::raft::Raft;
use crate::raft::network::handshake::{MembershipStatus, PeerInfo};
use crate::raft::network::peers::Peers;
use crate::raft::network::service::Invitation;
use crate::server::data_dir::{DataDir, Identity};
use crate::server::error::ServerError;

/// The delay between two rounds of greetings.
pub const GREETING_INTERVAL: Duration = Duration::from_millis(500);

const PURPOSE: &str = "bootstrap the cluster";

/// The next step for an empty node, based on the members' responses.
#[derive(Debug, PartialEq, Eq)]
pub enum JoinStep {
    /// Resume the interrupted bootstrap of this cluster.
    GoOn(Uuid),
    /// Bootstrap a new cluster.
    Found,
    /// Retry later.
    Wait(String),
    /// Retry later; an operator has to intervene first.
    Refuse(String),
}

pub fn store_identity(
    directory: &mut DataDir,
    peers: &Peers,
    cluster_id: Uuid,
    incarnation: u64,
) -> Result<(), ServerError> {
    let node_id = peers.me().id();
    directory.set_identity(Identity {
        cluster_id,
        node_id,
        incarnation,
    })?;
    peers.join(cluster_id, incarnation);
    if !peers.configured().is_empty() {
        tracing::info!(%cluster_id, node_id, "node is a member of the cluster");
    }
    Ok(())
}

/// Accepts an invitation into a running cluster, or into a new one that matches this node's configuration.
pub fn answer_invitation(
    directory: &mut DataDir,
    peers: &Peers,
    invitation: Invitation,
) -> Result<(), ServerError> {
    let founder = peers.configured().keys().next().copied();
    let refusal = if invitation.incarnation > 0 {
        None
    } else if peers.restore_state().phase() != Phase::Idle {
        Some(unfinished_restore_message(peers.me().id()))
    } else if Some(invitation.from) != founder {
        Some(format!(
            "node {} does not have the lowest id in --members",
            invitation.from
        ))
    } else if invitation.members != *peers.configured() {
        Some(members_mismatch_message(
            peers.configured(),
            invitation.from,
            &invitation.members,
        ))
    } else {
        None
    };
    if let Some(why) = refusal {
        // If the inviting node has disconnected, it will retry.
        let _ = invitation.answer.send(Err(why));
        return Ok(());
    }
    let Invitation {
        cluster_id,
        incarnation,
        answer,
        ..
    } = invitation;
    store_identity(directory, peers, cluster_id, incarnation)?;
    let _ = answer.send(Ok(()));
    Ok(())
}

/// Bootstraps the Raft group once all members have the cluster id, if this node has the lowest id.
pub async fn bootstrap_group(raft: Raft, peers: Peers) {
    let is_founder = peers.configured().keys().next() == Some(&peers.me().id());
    if !is_founder || peers.me().incarnation() > 0 {
        return;
    }
    let mut said = ReasonLogger::default();
    while !raft.is_bootstrapped().await {
        let answers = Discovery::run(&peers).await;
        match check_bootstrap_ready(&peers, &answers) {
            Ok(newcomers) if newcomers.is_empty() => {
                tracing::info!(
                    members = peers.configured().len(),
                    "bootstrapping the cluster"
                );
                if let Err(error) = raft.bootstrap(peers.configured()).await {
                    tracing::error!(%error, "cluster bootstrap failed");
                }
                return;
            }
            Ok(newcomers) => invite_newcomers(&peers, newcomers, &mut said).await,
            Err(why) => said.log_info(why),
        }
        tokio::time::sleep(GREETING_INTERVAL).await;
    }
}

/// Invites members that belong to no cluster into this one.
async fn invite_newcomers(peers: &Peers, newcomers: Vec<u64>, said: &mut ReasonLogger) {
    let Some(cluster_id) = peers.cluster_id() else {
        return;
    };
    for id in newcomers {
        let address = member_address(peers, id);
        if let Err(why) = peers.invite(&address, cluster_id, 0).await {
            said.log_info(format!("node {id} at {address} has not joined: {why}"));
        }
    }
}

/// The members that don't have the cluster id yet, or an error if the cluster can't be bootstrapped now.
fn check_bootstrap_ready(peers: &Peers, answers: &Discovery) -> Result<Vec<u64>, String> {
    answers.check_complete(peers.configured(), PURPOSE)?;
    let mut newcomers = Vec::new();
    for (id, greeted) in answers.others() {
        match greeted.cluster_id {
            None => newcomers.push(id),
            theirs if theirs != peers.cluster_id() => {
                return Err(format!("node {id} belongs to another cluster"));
            }
            _ if greeted.founded => {
                return Err(
                    "the cluster is already bootstrapped; waiting to be added to it".into(),
                );
            }
            _ => {}
        }
    }
    Ok(newcomers)
}

/// The next step for an empty node.
pub fn next_join_step(peers: &Peers, answers: &Discovery, policy: JoinPolicy) -> JoinStep {
    let me = peers.me().id();
    let mut clusters = answers
        .started()
        .map(|(id, cluster_id, _)| (id, cluster_id));
    if let Some((first, cluster_id)) = clusters.next()
        && let Some((other, theirs)) = clusters.find(|(_, theirs)| *theirs != cluster_id)
    {
        return JoinStep::Refuse(format!(
            "--members lists nodes of two clusters: node {first} belongs to {cluster_id}, node {other} to {theirs}"
        ));
    }
    let founded: Vec<&PeerInfo> = answers.running().map(|(.., peer)| peer).collect();
    if let Some(cluster_id) = founded.iter().find_map(|greeted| greeted.cluster_id) {
        return wait_for_invitation(peers, cluster_id, &founded, policy);
    }
    if let Some(why) = restore_obstacle(answers) {
        return JoinStep::Refuse(why);
    }
    if let Err(why) = answers.check_complete(peers.configured(), PURPOSE) {
        return JoinStep::Wait(why);
    }
    if peers.configured().keys().any(|id| *id < me) {
        return JoinStep::Wait(
            "waiting for the node with the lowest id to bootstrap the cluster".into(),
        );
    }
    // An interrupted bootstrap resumes with the same cluster id.
    let begun = answers.others().find_map(|(_, greeted)| greeted.cluster_id);
    begun.map_or(JoinStep::Found, JoinStep::GoOn)
}

/// Why a restore forbids a new, empty cluster, although no member runs one that this node could join.
fn restore_obstacle(answers: &Discovery) -> Option<String> {
    if answers.own.phase() != Phase::Idle {
        return Some(unfinished_restore_message(answers.id));
    }
    answers.others().find_map(|(id, peer)| {
        if peer.restore.phase() != Phase::Idle {
            return Some(unfinished_restore_message(id));
        }
        let is_opening = peer.cluster_id.is_none() && !peer.restore.cluster_id.is_empty();
        let has_data = peer.founded || is_opening || peer.restore.ancestry.is_some();
        has_data.then(|| {
            format!("node {id} has data, but no cluster that this node can join; see its log")
        })
    })
}

fn unfinished_restore_message(id: u64) -> String {
    format!(
        "node {id} has an unfinished restore, so no empty cluster is created; to resume it, start all nodes with --restore-from; to \
         abandon it, move the contents of before-restore-* back into each data directory, or empty the directories if they have no earlier data"
    )
}

/// The step when the cluster is already running: this node has to be added, or to replace its earlier incarnation.
fn wait_for_invitation(
    peers: &Peers,
    cluster_id: Uuid,
    founded: &[&PeerInfo],
    policy: JoinPolicy,
) -> JoinStep {
    let me = peers.me();
    match founded.iter().find_map(|greeted| greeted.standing) {
        Some(MembershipStatus::NoMember) if policy.may_join => JoinStep::Wait(format!(
            "node {me} is waiting for cluster {cluster_id} to add it"
        )),
        Some(MembershipStatus::Member(_)) if policy.may_replace => JoinStep::Wait(format!(
            "node {me} is a member of cluster {cluster_id}, but its data directory is empty; it rejoins once all other voters are \
             healthy, or when you run `corndogs cluster replace-node {me}`"
        )),
        Some(MembershipStatus::NoMember) => JoinStep::Wait(format!(
            "node {me} is not yet a member of cluster {cluster_id}; run `corndogs cluster add-node {me}={}` against any member",
            member_address(peers, me.id())
        )),
        Some(MembershipStatus::Member(_)) => JoinStep::Refuse(format!(
            "node {me} is a member of cluster {cluster_id}, but its data directory is empty: its votes and acknowledged entries are lost, so it cannot rejoin automatically; \
             run `corndogs cluster replace-node {me}` against another member, and the node rejoins with the same id and copies all data from its peers"
        )),
        None => JoinStep::Wait(format!(
            "cluster {cluster_id} currently has no leader to confirm whether node {me} is a member"
        )),
    }
}

/// The configured address of a member.
fn member_address(peers: &Peers, id: u64) -> String {
    peers.configured().get(&id).cloned().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::raft::member_id::MemberId;

    const A: Uuid = Uuid::from_u128(1);
    const B: Uuid = Uuid::from_u128(2);

    fn members() -> BTreeMap<u64, String> {
        [1, 2, 3].map(|id| (id, format!("host{id}:5090"))).into()
    }

    fn empty_node(id: u64) -> PeerInfo {
        PeerInfo {
            member: MemberId::founder(id),
            members: members(),
            ..PeerInfo::default()
        }
    }

    fn cluster_node(
        id: u64,
        cluster_id: Uuid,
        founded: bool,
        standing: Option<MembershipStatus>,
    ) -> PeerInfo {
        PeerInfo {
            cluster_id: Some(cluster_id),
            founded,
            standing,
            ..empty_node(id)
        }
    }

    fn step_for(me: u64, greeted: Vec<PeerInfo>) -> JoinStep {
        let mut answers: BTreeMap<_, _> = members()
            .into_keys()
            .map(|id| (id, Err("connection refused".to_owned())))
            .collect();
        for greeted in greeted {
            answers.insert(greeted.member.id(), Ok(greeted));
        }
        next_join_step(
            &Peers::new(me, members(), None),
            &Discovery {
                id: me,
                own: Default::default(),
                responses: answers,
            },
            JoinPolicy::default(),
        )
    }

    #[test]
    fn the_lowest_id_founds_once_all_answer() {
        let all = || vec![empty_node(1), empty_node(2), empty_node(3)];
        assert_eq!(step_for(1, all()), JoinStep::Found);
        assert!(matches!(step_for(2, all()), JoinStep::Wait(_)));
        let two = vec![empty_node(1), empty_node(2)];
        assert!(
            matches!(step_for(1, two), JoinStep::Wait(why) if why.contains("node 3 at host3:5090"))
        );
    }

    #[test]
    fn unfinished_restore_or_superseded_data_prevents_an_empty_cluster() {
        let mut abandoned = empty_node(2);
        abandoned.restore.set_phase(Phase::Abandoned);
        let mut superseded = cluster_node(2, A, true, Some(MembershipStatus::NoMember));
        superseded.restore.cluster_id = A.to_string();
        superseded.restore.superseded_by = B.to_string();
        for other in [abandoned, superseded] {
            let step = step_for(1, vec![empty_node(1), other, empty_node(3)]);
            assert!(matches!(step, JoinStep::Refuse(why) if why.contains("node 2")));
        }
    }

    #[test]
    fn other_members_are_told() {
        let mut other = empty_node(2);
        other.members.remove(&3);
        let step = step_for(1, vec![empty_node(1), other, empty_node(3)]);
        assert!(matches!(step, JoinStep::Wait(why) if why.contains("different --members")));
    }

    #[test]
    fn a_founding_that_was_cut_short_goes_on() {
        let begun = vec![
            empty_node(1),
            cluster_node(2, A, false, None),
            empty_node(3),
        ];
        assert_eq!(step_for(1, begun), JoinStep::GoOn(A));
    }

    #[test]
    fn an_empty_member_of_a_living_cluster_stays_out() {
        for me in [1, 3] {
            let member = MembershipStatus::Member(MemberId::founder(me));
            let other = cluster_node(2, A, true, Some(member));
            let step = step_for(me, vec![empty_node(1), empty_node(3), other]);
            assert!(matches!(step, JoinStep::Refuse(why) if why.contains("replace-node")));
        }
    }

    #[test]
    fn a_newcomer_waits_to_be_added() {
        let waits = |greeted, word: &str| {
            let step = step_for(3, greeted);
            assert!(
                matches!(&step, JoinStep::Wait(why) if why.contains(word)),
                "{step:?}"
            );
        };
        let unsure = cluster_node(1, A, true, None);
        waits(vec![unsure.clone()], "no leader");
        let sure = cluster_node(2, A, true, Some(MembershipStatus::NoMember));
        waits(vec![unsure, sure], "add-node 3=host3:5090");
    }

    #[test]
    fn two_clusters_are_one_too_many() {
        let two = vec![
            cluster_node(1, A, true, Some(MembershipStatus::NoMember)),
            cluster_node(2, B, true, Some(MembershipStatus::NoMember)),
        ];
        assert!(matches!(step_for(3, two), JoinStep::Refuse(why) if why.contains("two clusters")));
    }
}
