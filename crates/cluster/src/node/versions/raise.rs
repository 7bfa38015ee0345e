//! Raises the cluster version.
//!
//! A node replays, votes and replicates at any version, but serves only from [`version::OLDEST_SERVED`] on. The raise is
//! a log entry, never an offline migration, because the logs of stopped nodes end at different entries.

use std::time::Duration;

use crate::node::{Node, NodeError};
use crate::proto::cluster;
use crate::proto::durable::{Command, RaiseVersion, command::Kind};
use crate::store::View;
use corndogs_protocol::version::{self, OLDEST_SERVED};

/// A leader whose disk is full may never store the entry.
const RAISE_TIMEOUT: Duration = Duration::from_secs(5);

/// The leader's next step.
#[derive(Debug, PartialEq, Eq)]
enum Plan {
    Wait,
    Raise(u32),
    /// Transfer leadership to this member, which can serve at the current version.
    Yield(u64),
}

/// The state of a cluster, as far as it determines who must agree to a raise.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Standing {
    /// It has stored nothing. It waits for all members, so that its first callers get the newest rules.
    New,
    /// It has data of a version that this binary only replays.
    Outdated,
    Served,
}

fn standing(node: &Node) -> Standing {
    let state = node.store.lock();
    match (state.header().version, state.header().state_hash) {
        (OLDEST_SERVED.., _) => Standing::Served,
        (version::FIRST, 0) => Standing::New,
        _ => Standing::Outdated,
    }
}

/// Why this node must not serve, if its data is of a version that it only replays.
pub(in crate::node) fn outdated_reason(node: &Node) -> Option<String> {
    (standing(node) == Standing::Outdated).then(|| {
        format!(
            "the cluster version is {}, and this release serves only from version {OLDEST_SERVED}; stop every node that runs a release before 0.7.0 or has a lower --hold-version, and start it with this release",
            node.version()
        )
    })
}

/// Why the cluster version doesn't allow this node to serve.
pub(in crate::node) fn obstacle(node: &Node) -> Option<String> {
    let new = "waiting for all members of the new cluster to agree on a cluster version; start each of them with this release";
    match standing(node) {
        Standing::New => Some(new.into()),
        _ => outdated_reason(node),
    }
}

/// Takes the next step toward a higher version. This node must be the leader, but needs not be ready.
pub(in crate::node) async fn advance(node: &Node) -> Result<(), NodeError> {
    if node.agreed_version <= node.version() {
        return Ok(());
    }
    let Ok(_joining) = node.joining.try_lock() else {
        return Ok(());
    };
    let members = node.raft.status().members;
    let voters = members.iter().filter(|member| member.is_voter).count();
    match plan(standing(node), &node.nodes().await, voters) {
        Plan::Raise(version) if version > node.version() => raise(node, version).await?,
        Plan::Yield(id) => node.transfer_leadership_to(Some(id)).await,
        Plan::Raise(_) | Plan::Wait => {}
    }
    Ok(())
}

fn plan(standing: Standing, members: &[cluster::Node], voters: usize) -> Plan {
    let responding = || members.iter().filter(|node| node.role != "unreachable");
    let Some(lowest) = responding().min_by_key(|node| node.agreed_version) else {
        return Plan::Wait;
    };
    match (standing, responding().count()) {
        // That member may still serve clients, and a raise would stop it.
        (Standing::Outdated, _) if lowest.agreed_version < OLDEST_SERVED => Plan::Yield(lowest.id),
        (Standing::New, _) if lowest.agreed_version < OLDEST_SERVED => Plan::Wait,
        (_, count) if count == members.len() => Plan::Raise(lowest.agreed_version),
        // Nothing is served until the raise, so it must not depend on a member that is down.
        (Standing::Outdated, count) if 2 * count > voters => Plan::Raise(OLDEST_SERVED),
        _ => Plan::Wait,
    }
}

async fn raise(node: &Node, version: u32) -> Result<(), NodeError> {
    tracing::info!(version, "raising the cluster version");
    let cluster_id = node.peers.cluster_id();
    let command = Command {
        kind: Some(Kind::RaiseVersion(RaiseVersion {
            version,
            cluster_id: cluster_id.map(|id| id.to_string()).unwrap_or_default(),
        })),
        ..Command::default()
    };
    let timeout = node.raft.timeout_scale().apply(RAISE_TIMEOUT);
    let outcome = tokio::time::timeout(timeout, node.proposer.propose(&command)).await;
    let outcome =
        outcome.map_err(|_| NodeError::Unknown("the entry was not committed in time".into()))?;
    outcome.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The versions that the nodes 1, 2, … agree to; `None` for a node that is down.
    fn members(versions: &[Option<u32>]) -> Vec<cluster::Node> {
        let member = |(id, version): (u64, &Option<u32>)| cluster::Node {
            id,
            role: version.map_or("unreachable", |_| "follower").into(),
            agreed_version: version.unwrap_or(0),
            ..cluster::Node::default()
        };
        (1..).zip(versions).map(member).collect()
    }

    #[test]
    fn new_or_serving_cluster_needs_every_member() {
        for standing in [Standing::New, Standing::Served] {
            let plan = |versions| plan(standing, &members(versions), 3);
            assert_eq!(plan(&[Some(11), Some(11), Some(11)]), Plan::Raise(11));
            assert_eq!(plan(&[Some(11), Some(10), Some(11)]), Plan::Raise(10));
            assert_eq!(plan(&[Some(11), Some(11), None]), Plan::Wait);
        }
        let with_old_binary = members(&[Some(11), Some(11), Some(9)]);
        assert_eq!(plan(Standing::New, &with_old_binary, 3), Plan::Wait);
    }

    #[test]
    fn outdated_cluster_needs_a_majority_and_no_running_old_member() {
        let plan = |versions| plan(Standing::Outdated, &members(versions), 3);
        assert_eq!(plan(&[Some(11), Some(11), Some(11)]), Plan::Raise(11));
        assert_eq!(plan(&[Some(11), Some(11), None]), Plan::Raise(10));
        assert_eq!(plan(&[Some(11), None, None]), Plan::Wait);
        // The fourth member is a learner.
        assert_eq!(plan(&[Some(11), Some(11), None, None]), Plan::Raise(10));
        assert_eq!(plan(&[Some(11), Some(11), Some(9)]), Plan::Yield(3));
        // The first release reports no version.
        assert_eq!(plan(&[Some(11), Some(0), None]), Plan::Yield(2));
    }
}
