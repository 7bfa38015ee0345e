//! Keeps removed nodes from adding themselves again.
//!
//! A node that restarts between its removal and its shutdown still has the earlier `--members`. If it rejoined, its
//! shutdown could cost the quorum. A later scale-up has the same `--members`, so only the operator can tell them apart.

use super::Node;
use crate::proto::durable::{Command, SetRemovals, command::Kind};
use crate::queue::admin::lineage;
use crate::raft::ChangeFailure;
use crate::raft::network::handshake::PeerInfo;
use crate::raft::network::host::Requester;
use corndogs_protocol::version;

/// Records that a node is about to be removed. After `remove-node`, its id remains available to a new, empty node.
pub async fn record(node: &Node, id: u64, requester: Requester) -> Result<(), ChangeFailure> {
    let is_unlisted = requester == Requester::Automation;
    let change = SetRemovals {
        removed: [(id, is_unlisted)].into(),
        readmitted: Vec::new(),
    };
    propose(node, change).await
}

/// Allows these nodes to join again.
pub async fn readmit(node: &Node, mut ids: Vec<u64>) -> Result<(), ChangeFailure> {
    let removed = read(node).await?;
    ids.retain(|id| removed.contains_key(id));
    if ids.is_empty() {
        return Ok(());
    }
    let change = SetRemovals {
        readmitted: ids,
        ..SetRemovals::default()
    };
    propose(node, change).await
}

/// Rejects a removed node's own request to join.
pub async fn check_automatic_join(
    node: &Node,
    joiner: &PeerInfo,
    address: &str,
) -> Result<(), ChangeFailure> {
    let id = joiner.member.id();
    let removal = read(node).await?.get(&id).copied();
    let is_member = node.raft.status().member(id).is_some();
    if is_barred(removal, joiner.cluster_id.is_some(), is_member) {
        return Err(ChangeFailure::Refused(format!(
            "node {id} was removed from the cluster; to add it again, run `corndogs cluster add-node {id}={address}`, or \
             `corndogs cluster reconcile` with --members that lists it"
        )));
    }
    Ok(())
}

/// `removal` is `None` if no removal of the node is recorded, and otherwise whether it was part of a scale-down.
fn is_barred(removal: Option<bool>, has_data: bool, is_member: bool) -> bool {
    // A removal can fail after it was recorded.
    !is_member && removal.is_some_and(|is_unlisted| is_unlisted || has_data)
}

async fn read(node: &Node) -> Result<std::collections::BTreeMap<u64, bool>, ChangeFailure> {
    node.reader.wait().await.map_err(unavailable)?;
    let lineage = node.read_local(|view| lineage::read(view));
    Ok(lineage.map_err(unavailable)?.removed_nodes)
}

/// Bypasses the node's health, because a membership change may be the remedy for it.
async fn propose(node: &Node, change: SetRemovals) -> Result<(), ChangeFailure> {
    // For the same reason, the cluster's version may still be one whose binaries cannot apply the command.
    if !node.has(version::REMOVALS) {
        return Ok(());
    }
    let command = Command {
        kind: Some(Kind::SetRemovals(change)),
        ..Command::default()
    };
    let proposed = node.proposer.propose(&command).await;
    proposed.map(drop).map_err(unavailable)
}

fn unavailable(why: impl ToString) -> ChangeFailure {
    ChangeFailure::Unavailable(why.to_string())
}

#[cfg(test)]
mod tests {
    use super::is_barred;

    const SCALE_DOWN: Option<bool> = Some(true);
    const REMOVE_NODE: Option<bool> = Some(false);

    /// Whether an empty node is barred, and whether one with data is.
    fn barred(removal: Option<bool>, is_member: bool) -> [bool; 2] {
        [false, true].map(|has_data| is_barred(removal, has_data, is_member))
    }

    #[test]
    fn scale_down_bars_the_id_and_remove_node_only_its_data() {
        assert_eq!(barred(SCALE_DOWN, false), [true, true]);
        assert_eq!(barred(REMOVE_NODE, false), [false, true]);
        assert_eq!(barred(None, false), [false, false]);
    }

    #[test]
    fn member_whose_removal_failed_is_not_barred() {
        for removal in [SCALE_DOWN, REMOVE_NODE] {
            assert_eq!(barred(removal, true), [false, false]);
        }
    }
}
