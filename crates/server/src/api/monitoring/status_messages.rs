//! Status messages that explain whether a node can be restarted, and why a run is stuck.

use crate::proto::cluster::{Node, StatusResponse};
use crate::store::rows::Task;

/// The role reported for an unreachable node.
const UNREACHABLE_ROLE: &str = "unreachable";
/// A node this many entries behind must catch up before another one stops.
const MAX_RESTART_LAG: u64 = 1000;

/// The voters, by whether they would count toward a quorum.
struct Voters<'a> {
    count: usize,
    unreachable: Vec<&'a Node>,
    /// Those that respond, but are not ready or not caught up, each with the reason.
    impaired: Vec<(&'a Node, &'static str)>,
}

impl<'a> Voters<'a> {
    fn from_status(status: &'a StatusResponse) -> Self {
        let voters = || status.nodes.iter().filter(|node| node.role != "learner");
        let leader = status.nodes.iter().find(|node| node.id == status.leader);
        let responding = voters().filter(|node| node.role != UNREACHABLE_ROLE);
        Self {
            count: voters().count(),
            unreachable: voters()
                .filter(|node| node.role == UNREACHABLE_ROLE)
                .collect(),
            impaired: responding
                .filter_map(|node| Some((node, impairment(node, leader)?)))
                .collect(),
        }
    }
}

/// Why a responding voter cannot take over from another one.
fn impairment(node: &Node, leader: Option<&Node>) -> Option<&'static str> {
    let leader_lists =
        |list: fn(&Node) -> &Vec<u64>| leader.is_some_and(|leader| list(leader).contains(&node.id));
    let is_behind = node.lag.is_none_or(|lag| lag > MAX_RESTART_LAG);
    if node.is_disk_stalled {
        Some("has a stalled disk")
    } else if leader_lists(|leader| &leader.stalled_members) {
        Some("is not receiving log entries (replication is stalled)")
    } else if is_behind || leader_lists(|leader| &leader.lagging_members) {
        Some("is still catching up")
    } else if node.is_disk_almost_full() {
        Some("has an almost full disk")
    } else if !node.refuses_writes.is_empty() {
        Some("is not ready")
    } else {
        None
    }
}

/// Whether any one node can be restarted without an outage.
pub fn is_restart_safe(status: &StatusResponse) -> bool {
    let voters = Voters::from_status(status);
    status.leader != 0
        && describe_log_conflicts(status).is_none()
        && voters.count >= 3
        && voters.unreachable.is_empty()
        && voters.impaired.is_empty()
}

/// Describes the cluster's availability, which nodes may be restarted, and why nodes cannot catch up.
pub fn describe_availability(status: &StatusResponse) -> String {
    let lagging = status
        .nodes
        .iter()
        .filter(|node| !node.lag_reason.is_empty());
    let reasons = lagging.map(|node| format!(" Node {} reports: {}.", node.id, node.lag_reason));
    describe_quorum(status) + &reasons.collect::<String>()
}

/// Replaces [`describe_availability`] on a node that was removed or replaced, whose view of the cluster is outdated.
pub fn describe_former_member(id: u64) -> String {
    format!(
        "Node {id} was removed from its cluster. Stop it, and ask a member for the cluster's status."
    )
}

fn cannot_commit(status: &StatusResponse) -> bool {
    let mut nodes = status.nodes.iter();
    nodes.any(|node| node.id == status.leader && node.cannot_commit)
}

fn describe_quorum(status: &StatusResponse) -> String {
    if let Some(conflicts) = describe_log_conflicts(status) {
        return conflicts;
    }
    let Voters {
        count,
        unreachable,
        impaired,
    } = Voters::from_status(status);
    let responding = count - unreachable.len();
    let spare = responding.checked_sub(count / 2 + 1);
    let who = describe_absent(&unreachable, spare.is_some());
    let reasons: Vec<_> = impaired
        .iter()
        .map(|(node, why)| format!("node {} {why}", node.id))
        .collect();
    let reasons = reasons.join(" and ");
    match (spare, unreachable.len(), responding) {
        (None, ..) => format!("{who} The cluster has no quorum: reads and writes are unavailable until a majority of nodes is reachable."),
        _ if status.leader == 0 => describe_unknown_leader(status),
        _ if cannot_commit(status) => format!("{who} Writes are unavailable: the leader cannot commit, because no majority of the nodes is storing its log entries; {reasons}.").trim_start().to_owned(),
        (_, 1.., _) if !impaired.is_empty() => format!("{who} In addition, {reasons}, so do not restart any other node."),
        (Some(0), 1.., _) => format!("{who} The cluster is available, but cannot tolerate another node failure."),
        (Some(spare), 1.., _) => format!("{who} The cluster is available and can tolerate the failure of {spare} more."),
        (Some(0), ..) if impaired.iter().any(|(node, _)| node.is_disk_stalled) => format!("Writes cannot complete: {reasons}."),
        (Some(0), ..) if impaired.iter().any(|(node, _)| node.is_disk_almost_full()) => format!("Submits are rejected: {reasons}. Finish or purge tasks, or expand the volume."),
        (_, _, 1) => "The only node is reachable. Restarting it would interrupt the service.".to_owned(),
        (Some(0), ..) => "Both nodes are reachable, and both are required for a quorum: reads and writes are unavailable while either restarts.".to_owned(),
        (_, _, nodes) if impaired.is_empty() => format!("All {nodes} nodes are reachable; any one may be restarted."),
        (_, _, nodes) => format!("All {nodes} nodes are reachable; {reasons}, so do not restart any other node."),
    }
}

fn describe_unknown_leader(status: &StatusResponse) -> String {
    match status.nodes.iter().find(|node| node.role == "leader") {
        Some(Node { id, .. }) => format!("Node {id} reports that it is the leader, but the responding node knows no leader: it may have been removed or cut off. Ask another node for the status."),
        None => "The cluster has no leader: an election is in progress, or the nodes cannot reach each other.".to_owned(),
    }
}

/// Names the nodes whose committed entries the leader lacks, if there are any.
fn describe_log_conflicts(status: &StatusResponse) -> Option<String> {
    let nodes = status.nodes.iter().filter(|node| node.has_log_conflict);
    let names: Vec<_> = nodes.map(|node| format!("node {}", node.id)).collect();
    let names = names.join(" and ");
    (!names.is_empty()).then(|| format!(
        "The other nodes have lost committed entries that remain only on {names}. Keep the volume of {names}, do not restart or replace any node, and see \"Rolled-back majority\" in the manual."
    ))
}

/// Names the voters that don't take part, and the remedy for those that have lost their data.
fn describe_absent(absent: &[&Node], has_quorum: bool) -> String {
    let (empty, silent): (Vec<&Node>, Vec<&Node>) = absent.iter().partition(|node| node.is_empty);
    let ids: Vec<_> = silent.iter().map(|node| node.id.to_string()).collect();
    let silent = match &*ids {
        [] => None,
        [id] => Some(format!("Node {id} is unreachable.")),
        ids => Some(format!("Nodes {} are unreachable.", ids.join(" and "))),
    };
    let replaceable = empty.iter().map(|Node { id, .. }| match has_quorum {
        true => format!(
            "Node {id} is empty: it has lost its data; run `corndogs cluster replace-node {id}`."
        ),
        false => format!("Node {id} is empty: it has lost its data."),
    });
    let restore = (!has_quorum && !empty.is_empty()).then(|| {
        "Unless a majority returns with its data, restore a backup with `corndogs run --restore-from` (in the Helm chart, restore.from).".to_owned()
    });
    let sentences: Vec<_> = silent
        .into_iter()
        .chain(replaceable)
        .chain(restore)
        .collect();
    sentences.join(" ")
}

/// Explains that a join or run is blocked by a dead part, which is given if the caller may read it.
pub fn describe_dead_part(part: Option<&Task>) -> String {
    let which = part.map_or_else(
        || "another queue".to_owned(),
        |part| format!("{} ({})", part.queue, part.uuid),
    );
    format!("it depends on a dead task in {which}, which must be requeued and completed")
}

/// Explains that a run is stuck because missing workers hold its tasks.
pub fn describe_missing_workers(tasks: u64) -> String {
    match tasks {
        1 => "a missing worker holds its last running task".to_owned(),
        tasks => format!(
            "missing workers hold {tasks} of its tasks, and no other worker is processing the run"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a node: its role, or whether it is behind, lagging, stalled, rejecting writes or of unknown lag.
    fn describe_test_cluster(nodes: &str, leader: u64) -> String {
        let role = |letter| match letter {
            'l' => "leader",
            'x' | 'e' => UNREACHABLE_ROLE,
            'n' => "learner",
            _ => "follower",
        };
        let ids_of = |wanted| {
            nodes
                .chars()
                .zip(1..)
                .filter(move |(letter, _)| *letter == wanted)
                .map(|(_, id)| id)
        };
        let nodes = nodes.chars().zip(1..).map(|(letter, id)| Node {
            id,
            role: role(letter).to_owned(),
            is_empty: letter == 'e',
            lag: (letter != '?').then_some(if letter == 'b' {
                MAX_RESTART_LAG + 1
            } else {
                0
            }),
            refuses_writes: match letter {
                'r' => "starting",
                'd' => "the disk is almost full",
                _ => "",
            }
            .to_owned(),
            is_disk_almost_full: Some(letter == 'd'),
            lagging_members: ids_of('g').collect(),
            stalled_members: ids_of('s').collect(),
            ..Node::default()
        });
        let status = StatusResponse {
            leader,
            nodes: nodes.collect(),
            ..StatusResponse::default()
        };
        let outlook = describe_availability(&status);
        assert_eq!(is_restart_safe(&status), outlook.contains("any one may"));
        outlook
    }

    #[test]
    fn almost_full_disk_is_named() {
        for nodes in ["d", "ddd"] {
            let outlook = describe_test_cluster(nodes, 1);
            assert!(
                outlook.contains("node 1 has an almost full disk"),
                "{outlook}"
            );
        }
    }

    #[test]
    fn an_empty_node_is_reported_with_its_remedy() {
        let one = describe_test_cluster("lfe", 1);
        let remedy =
            "Node 3 is empty: it has lost its data; run `corndogs cluster replace-node 3`.";
        assert!(one.starts_with(remedy), "{one}");
        let majority = describe_test_cluster("fee", 0);
        assert!(
            majority.contains("restore a backup") && !majority.contains("replace-node"),
            "{majority}"
        );
    }

    #[test]
    fn restart_is_never_safe_while_a_voter_is_not_caught_up() {
        for (nodes, reason) in [
            ("lfg", "node 3 is still catching up"),
            ("lf?", "node 3 is still catching up"),
            ("lfs", "node 3 is not receiving log entries"),
            ("lrf", "node 2 is not ready"),
            ("lrsff", "node 2 is not ready and node 3 is not receiving"),
            (
                "lffgx",
                "Node 5 is unreachable. In addition, node 4 is still",
            ),
        ] {
            let outlook = describe_test_cluster(nodes, 1);
            assert!(outlook.contains(reason), "{outlook}");
            assert!(
                outlook.ends_with("do not restart any other node."),
                "{outlook}"
            );
        }
    }

    #[test]
    fn a_cluster_says_which_node_may_be_restarted() {
        for (nodes, leader, said) in [
            (
                "lff",
                1,
                "All 3 nodes are reachable; any one may be restarted.",
            ),
            (
                "lffnn",
                1,
                "All 3 nodes are reachable; any one may be restarted.",
            ),
            (
                "lfb",
                1,
                "All 3 nodes are reachable; node 3 is still catching up, so do not restart any other node.",
            ),
            (
                "lfx",
                1,
                "Node 3 is unreachable. The cluster is available, but cannot tolerate another node failure.",
            ),
            (
                "lfffx",
                1,
                "Node 5 is unreachable. The cluster is available and can tolerate the failure of 1 more.",
            ),
            (
                "fxx",
                0,
                "Nodes 2 and 3 are unreachable. The cluster has no quorum: reads and writes are unavailable until a majority of nodes is reachable.",
            ),
            (
                "fff",
                0,
                "The cluster has no leader: an election is in progress, or the nodes cannot reach each other.",
            ),
            (
                "lff",
                0,
                "Node 1 reports that it is the leader, but the responding node knows no leader: it may have been removed or cut off. Ask another node for the status.",
            ),
            (
                "l",
                1,
                "The only node is reachable. Restarting it would interrupt the service.",
            ),
            (
                "lf",
                1,
                "Both nodes are reachable, and both are required for a quorum: reads and writes are unavailable while either restarts.",
            ),
        ] {
            assert_eq!(describe_test_cluster(nodes, leader), said, "{nodes}");
        }
    }
}
