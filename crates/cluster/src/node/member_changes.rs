//! Membership changes and leadership transfers, which run on the leader.

use std::time::Duration;

use super::Node;
use super::{clock_skew, removals, scrub};
use crate::clock;
use crate::proto::MAX_NODE_ID;
use crate::proto::cluster::{self, ChangeRequest, ChangeResponse, change_request::Change};
use crate::raft::member_id::MemberId;
use crate::raft::network::handshake::PeerInfo;
use crate::raft::network::host::Requester;
use crate::raft::quorum::{Voters, format_nodes};
use crate::raft::{ChangeFailure, GroupStatus};

/// The polling interval while waiting for a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long to wait for a response from a node that is being added.
const NEW_NODE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a transfer of leadership may take.
pub const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);

type MemberChangeResult = Result<(), ChangeFailure>;

fn rejected(why: String) -> ChangeFailure {
    ChangeFailure::Refused(why)
}

/// Makes a cluster change. This node must be the leader.
pub async fn apply_change(
    node: &Node,
    request: ChangeRequest,
    requester: Requester,
) -> Result<ChangeResponse, ChangeFailure> {
    let mut clock = None;
    match request.change {
        Some(Change::Add(new)) => add(node, &new, requester).await?,
        Some(Change::Remove(id)) => remove(node, id, requester).await?,
        Some(Change::Replace(replace)) => self::replace(node, replace, requester).await?,
        Some(Change::TransferLeader(to)) => {
            let to = (to != 0).then_some(to);
            let elected = node.raft.transfer_leader(to, TRANSFER_TIMEOUT).await?.id();
            if let Some(to) = to.filter(|to| *to != elected) {
                return Err(rejected(format!(
                    "node {elected} became the leader instead of node {to}; retry when `corndogs cluster status` shows no lag for node {to}"
                )));
            }
        }
        Some(Change::SetClock(set)) => clock = Some(clock_skew::set_cluster_time(node, set).await?),
        None => return Err(rejected("change: is required".into())),
    }
    let leader = node.raft.status().leader;
    Ok(ChangeResponse {
        leader: leader.map_or(0, MemberId::id),
        clock,
    })
}

/// Replaces a node with another one, or with a new incarnation of itself if it has lost its data. A retry resumes where
/// the last attempt stopped.
async fn replace(
    node: &Node,
    replace: cluster::Replace,
    requester: Requester,
) -> MemberChangeResult {
    let old = replace.old;
    let status = node.raft.status();
    let member = status.member(old).cloned();
    match (member, replace.new) {
        (Some(member), None) => replace_incarnation(node, old, &member.address, requester).await,
        (Some(_), Some(new)) if new.id == old => {
            replace_incarnation(node, old, &new.address, requester).await
        }
        (Some(_), Some(new)) => {
            check_replacement(&status, old, new.id)?;
            add(node, &new, requester).await?;
            let done = format!(
                "node {} was added, but node {old} has not been removed yet",
                new.id
            );
            remove(node, old, requester)
                .await
                .map_err(|failure| failure.after(&done))
        }
        // An earlier attempt has already removed the old node.
        (None, Some(new)) if status.member(new.id).is_some() => add(node, &new, requester).await,
        (None, _) => Err(rejected(format!(
            "node {old} is not a member; to add a removed node again, run `corndogs cluster add-node {old}=HOST:PORT`"
        ))),
    }
}

/// Rejects a replacement node that is already a voter, unless an earlier attempt added it, which shows in an even
/// number of voters.
fn check_replacement(status: &GroupStatus, old: u64, new: u64) -> MemberChangeResult {
    let mut voters = status.members.iter().filter(|member| member.is_voter);
    let is_odd = voters.clone().count() % 2 == 1;
    if is_odd && voters.any(|voter| voter.id.id() == new) {
        return Err(rejected(format!(
            "nothing was done: node {new} is already a member and cannot replace node {old}; to shrink the cluster, run `corndogs cluster remove-node {old}`"
        )));
    }
    Ok(())
}

/// Replaces a member that has lost its data with a later incarnation of itself. The step that promotes the new
/// incarnation to voter also removes the old one.
async fn replace_incarnation(
    node: &Node,
    id: u64,
    address: &str,
    requester: Requester,
) -> MemberChangeResult {
    let me = node.peers.me();
    if id == me.id() {
        // The new incarnation is already the leader, but the old one counts as a member until it is removed.
        if node.raft.status().replaced_by(me).next().is_some() || node.peers.is_self_replaced() {
            return wait_until_voter(node, id).await;
        }
        let why = format!("node {id} is the leader and still has its data");
        return Err(rejected(why));
    }
    let greeted = greet(node, id, address).await?;
    let status = node.raft.status();
    if greeted.cluster_id.is_some()
        && greeted.cluster_id == node.peers.cluster_id()
        && status
            .members
            .iter()
            .any(|member| member.id == greeted.member)
    {
        // A script that replaces a node must not fail because the node was faster.
        if status.replaced_by(greeted.member).next().is_some() || greeted.is_self_replaced {
            return wait_until_voter(node, id).await;
        }
        return Err(rejected(format!(
            "node {id} at {address} already has data of this cluster; stop it and {START_EMPTY_HINT}"
        )));
    }
    admit(node, greeted, address, requester).await
}

/// The hint for errors about a joining node.
const START_EMPTY_HINT: &str =
    "start it with an empty data directory first (the old directory can be moved aside)";

/// Adds a node and waits until it is a voter. A retry resumes where the last attempt stopped.
async fn add(node: &Node, new: &cluster::Member, requester: Requester) -> MemberChangeResult {
    let (id, address) = (new.id, new.address.as_str());
    if !(1..=MAX_NODE_ID).contains(&id) || !address.contains(':') {
        return Err(rejected(format!(
            "a node must be specified as ID=HOST:PORT, with an id from 1 to {MAX_NODE_ID}"
        )));
    }
    match node.raft.status().member(id) {
        Some(member) if member.address != address => {
            let there = &member.address;
            Err(rejected(format!(
                "node {id} is already a member, at {there}"
            )))
        }
        Some(_) => wait_until_voter(node, id).await,
        None => {
            let greeted = greet(node, id, address).await?;
            admit(node, greeted, address, requester).await
        }
    }
}

/// Greets the node at `address`, which must have the given id. Retries for a while, since the node may still be
/// starting.
async fn greet(node: &Node, id: u64, address: &str) -> Result<PeerInfo, ChangeFailure> {
    let until = clock::monotonic() + NEW_NODE_TIMEOUT;
    let greeted = loop {
        match node.peers.greet(address).await {
            Ok(greeted) => break greeted,
            Err(why) if clock::monotonic() >= until => {
                return Err(rejected(format!(
                    "node {id} is unreachable at {address}: {why}; {START_EMPTY_HINT}"
                )));
            }
            Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    };
    match greeted.member.id() {
        other if other != id => Err(rejected(format!(
            "the node at {address} is node {other}, not node {id}"
        ))),
        _ => Ok(greeted),
    }
}

/// Lets a node join, and waits until it is a voter.
async fn admit(
    node: &Node,
    greeted: PeerInfo,
    address: &str,
    requester: Requester,
) -> MemberChangeResult {
    let id = greeted.member.id();
    let joining = node.joining.lock().await;
    let ours = node.peers.cluster_id();
    let version = node.version();
    if greeted.known_version < version {
        return Err(rejected(format!(
            "the cluster version is {version}, but node {id} supports only versions up to {}; start it with the same binary as the other nodes",
            greeted.known_version
        )));
    }
    if requester == Requester::Automation {
        removals::check_automatic_join(node, &greeted, address).await?;
    }
    let known = match greeted.cluster_id {
        Some(theirs) if Some(theirs) != ours => {
            return Err(rejected(format!(
                "node {id} belongs to a different cluster ({theirs})"
            )));
        }
        Some(_) if node.peers.latest_incarnation(id) > Some(greeted.member) => {
            return Err(rejected(format!(
                "node {id} at {address} has data from before it was replaced; stop it and {START_EMPTY_HINT}"
            )));
        }
        // Either the node was invited and the leader was lost before adding it, or the node was removed and is
        // rejoining with its data.
        Some(_) => Some(greeted.member),
        None => None,
    };
    // The next steps are durable, so check first that the remaining ones can succeed.
    node.raft.check_majority().await?;
    removals::readmit(node, vec![id]).await?;
    let newcomer = match known {
        Some(member) => member,
        None => invite(node, id, address).await?,
    };
    node.raft.add_learner(newcomer, address).await?;
    drop(joining);
    wait_until_voter(node, id).await
}

/// Invites an empty node to this cluster, with a higher incarnation than any that was added before.
async fn invite(node: &Node, id: u64, address: &str) -> Result<MemberId, ChangeFailure> {
    let cluster_id = node.peers.cluster_id().unwrap_or_default();
    // This index is higher than every earlier incarnation: each of those was also the next log index at the time, and
    // adding it wrote an entry.
    let incarnation = node.raft.status().last_log_index + 1;
    let invited = node.peers.invite(address, cluster_id, incarnation).await;
    invited.map_err(|why| rejected(format!("node {id} at {address} failed to join: {why}")))?;
    Ok(MemberId::new(id, incarnation))
}

/// Waits until a member is a voter and its earlier incarnations are removed. The leader does both automatically
/// (`membership_reconciler`).
async fn wait_until_voter(node: &Node, id: u64) -> MemberChangeResult {
    let is_done = |status: &GroupStatus| {
        let member = status.member(id)?;
        let is_alone = status.replaced_by(member.id).next().is_none();
        Some(member.is_voter && is_alone && !status.is_changing)
    };
    loop {
        match is_done(&node.raft.status()) {
            Some(true) => return Ok(()),
            Some(false) => tokio::time::sleep(POLL_INTERVAL).await,
            None => {
                return Err(rejected(format!(
                    "node {id} was removed during the operation"
                )));
            }
        }
        if !node.raft.is_leader() {
            let why = format!(
                "the leader changed; node {id} was added and becomes a voter once it has caught up"
            );
            return Err(ChangeFailure::Unknown(why));
        }
    }
}

async fn remove(node: &Node, id: u64, requester: Requester) -> MemberChangeResult {
    let status = node.raft.status();
    let member = status
        .member(id)
        .ok_or_else(|| rejected(format!("node {id} is not a member")))?;
    let mut voters = status.members.iter().filter(|member| member.is_voter);
    if member.is_voter && voters.all(|voter| voter.id.id() == id) {
        return Err(rejected(format!(
            "node {id} is the only voter, and a cluster requires at least one"
        )));
    }
    check_consistent_majority(node, &status, id)?;
    node.raft.check_removal(id).await?;
    // A concurrent join of the same node would erase the record of its removal.
    let joining = node.joining.lock().await;
    removals::record(node, id, requester).await?;
    if id != status.id.id() {
        return node.raft.remove(id).await;
    }
    drop(joining);
    // A node must not remain leader of a cluster that it has left, so transfer leadership first and let the new leader
    // remove this node.
    let leader = node.raft.transfer_leader(None, TRANSFER_TIMEOUT).await?;
    let change = ChangeRequest {
        change: Some(Change::Remove(id)),
    };
    node.peers.change(leader, change).await.map(drop)
}

/// Rejects a removal that would leave no majority with the same state, since all nodes would then reject calls.
fn check_consistent_majority(
    node: &Node,
    status: &GroupStatus,
    removed: u64,
) -> MemberChangeResult {
    let (compared, is_wrong) = (
        node.state_comparison().differs,
        scrub::is_marked_diverged(node),
    );
    // If this node's own state has diverged, the nodes that differ from it are the correct ones.
    let is_odd = |voter: &MemberId| match is_wrong {
        true => *voter == status.id,
        false => compared.get(voter) == Some(&true),
    };
    let voters = status.members.iter().filter(|member| member.is_voter);
    let left = voters
        .map(|member| member.id)
        .filter(|voter| voter.id() != removed);
    let (odd, same): (Voters, Voters) = left.partition(is_odd);
    match odd.first() {
        Some(first) if same.len() <= odd.len() => Err(rejected(format!(
            "nothing was done: the state of {} has diverged from the other nodes, and without node {removed} no majority could \
             determine the correct state; replace or remove node {first} first",
            format_nodes(&odd)
        ))),
        _ => Ok(()),
    }
}
