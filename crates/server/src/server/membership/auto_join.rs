//! `--auto-join` and `--auto-replace`: a starting node requests the change that an operator would otherwise make.
//!
//! The node sends the same request as `corndogs cluster add-node` or `replace-node`, so the leader applies the same
//! checks, and an empty node always returns as a new incarnation. No step is stored here: after a crash of either side,
//! the node derives the next step from its identity and the cluster's members.

use std::time::Duration;

use uuid::Uuid;

use super::discovery::Discovery;
use super::reason_logger::ReasonLogger;
use crate::config::Config;
use crate::proto::cluster::change_request::Change;
use crate::proto::cluster::{Member, Replace};
use crate::raft::member_id::MemberId;
use crate::raft::network::handshake::{MembershipStatus, PeerInfo};
use crate::raft::network::peers::Peers;
use crate::raft::network::survey::ClusterSurvey;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The leader responds only once the node is a voter, but completes the change without the caller as soon as the node
/// is a learner. A request that a silent leader has left open is therefore abandoned, and repeated if necessary.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The changes that a node may request for itself.
#[derive(Debug, Clone, Copy, Default)]
pub struct JoinPolicy {
    /// It may ask to be added.
    pub may_join: bool,
    /// It may ask to replace its earlier incarnation.
    pub may_replace: bool,
}

impl JoinPolicy {
    pub fn from_config(config: &Config) -> Self {
        Self {
            // A node that was not part of the restore joins the restored cluster.
            may_join: config.auto_join || config.restore_from.is_some(),
            may_replace: config.auto_replace,
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Step {
    Add,
    Replace,
    /// This node is a member, or needs an operator.
    Finish,
}

/// Runs until this node is a member. The leader rejects the requests of a removed node until it is readmitted.
pub async fn run(peers: Peers, policy: JoinPolicy) {
    if !policy.may_join && !policy.may_replace {
        return;
    }
    let outsider = peers.as_outsider();
    let mut reasons = ReasonLogger::default();
    loop {
        match attempt(&peers, &outsider, policy, &mut reasons).await {
            Ok(true) => return,
            Ok(false) => {}
            Err(why) => reasons.log_warning(format!("cannot join the cluster yet: {why}")),
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Returns whether nothing is left to do.
async fn attempt(
    peers: &Peers,
    outsider: &Peers,
    policy: JoinPolicy,
    reasons: &mut ReasonLogger,
) -> Result<bool, String> {
    let (me, own_cluster) = (peers.me(), peers.cluster_id());
    let Some((cluster_id, greeted)) = find_cluster(peers, own_cluster).await? else {
        return Ok(false);
    };
    let Some(standing) = greeted.standing else {
        return Ok(false);
    };
    let step = next_step(own_cluster.map(|_| me), standing, policy);
    if step == Step::Finish {
        // An empty node keeps watching, because an operator may change the members meanwhile.
        return Ok(own_cluster.is_some());
    }
    let survey = outsider.survey(cluster_id, &greeted).await;
    let id = me.id();
    let address = peers.configured().get(&id).cloned().unwrap_or_default();
    let member = Member { id, address };
    let change = if step == Step::Add {
        reasons.log_info(format!("joining cluster {cluster_id} as node {id}"));
        Change::Add(member)
    } else {
        check_replacement(&survey, id, policy)?;
        reasons.log_warning(format!(
            "node {id} has lost its data; rejoining cluster {cluster_id} and copying all data from its peers"
        ));
        peers.mark_self_replaced();
        let new = Some(member);
        Change::Replace(Replace { old: id, new })
    };
    match tokio::time::timeout(REQUEST_TIMEOUT, outsider.request_change(&survey, change)).await {
        Ok(Err(failure)) => Err(failure.to_string()),
        Ok(Ok(())) => Ok(peers.cluster_id().is_some()),
        Err(_) => Ok(false),
    }
}

/// A node of the cluster to join, whose leader responds: the cluster's id, and the node's response.
async fn find_cluster(
    peers: &Peers,
    own_cluster: Option<Uuid>,
) -> Result<Option<(Uuid, PeerInfo)>, String> {
    let discovery = Discovery::run(peers).await;
    let serving = discovery
        .running()
        .filter(|(.., peer)| peer.standing.is_some());
    let mut found: Vec<_> = serving
        .map(|(_, cluster_id, peer)| (cluster_id, peer.clone()))
        .collect();
    let Some(&(first, ..)) = found.first() else {
        return Ok(None);
    };
    let Some(own) = own_cluster else {
        return match found.iter().all(|(cluster_id, ..)| *cluster_id == first) {
            true => Ok(found.pop()),
            false => Err("--members lists nodes of two clusters".to_owned()),
        };
    };
    let same = found
        .into_iter()
        .find(|(cluster_id, ..)| *cluster_id == own);
    same.map(Some).ok_or_else(|| {
        format!(
            "this node has data of cluster {own}, but the other nodes belong to cluster {first}; to join them, start it with an empty data directory"
        )
    })
}

/// `me` is `None` while the data directory is empty.
fn next_step(me: Option<MemberId>, standing: MembershipStatus, policy: JoinPolicy) -> Step {
    match standing {
        MembershipStatus::NoMember if policy.may_join => Step::Add,
        MembershipStatus::NoMember => Step::Finish,
        // A later incarnation than the member's was invited, and then the leader or this node stopped.
        MembershipStatus::Member(member) if me.is_none_or(|me| me > member) => Step::Replace,
        MembershipStatus::Member(_) => Step::Finish,
    }
}

/// Allows replacing a voter only while all other voters are healthy. Raft needs just a majority, but several failures
/// at once suggest a common cause, such as volumes that are not mounted, which an operator should examine first.
fn check_replacement(survey: &ClusterSurvey, id: u64, policy: JoinPolicy) -> Result<(), String> {
    if survey.members.get(&id).is_some_and(|me| !me.is_voter) {
        // A learner has promised nothing, so it only starts its join again.
        return Ok(());
    }
    let remedy = format!("run `corndogs cluster replace-node {id}`");
    if !policy.may_replace {
        return Err(format!(
            "node {id} is a voter that has lost its data; {remedy}"
        ));
    }
    let (_, leader) = survey.leader().ok_or("the cluster has no leader")?;
    let others = survey
        .members
        .iter()
        .filter(|(other, member)| **other != id && member.is_voter);
    for (other, member) in others {
        let problem = match &member.status {
            None => "is unreachable or empty",
            // A backlog fills all disks alike, and is no sign of a common failure.
            Some(status) if !status.can_finish_tasks() => "is not ready",
            Some(_) if !member.is_voting() || leader.lagging_members.contains(other) => {
                "is still catching up"
            }
            Some(_) => continue,
        };
        return Err(format!(
            "node {id} has lost its data, and node {other} {problem}; wait until all other voters are healthy, or {remedy}"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::cluster::Node;
    use crate::raft::network::survey::SurveyedMember;

    const BOTH: JoinPolicy = JoinPolicy {
        may_join: true,
        may_replace: true,
    };

    /// Each letter is a node: the leader, a follower, one that is behind (b), rejects writes (r), has a full disk (d), is being
    /// replaced (n), or is unresponsive (x), or an unresponsive learner (-).
    fn survey(nodes: &str) -> ClusterSurvey {
        let nodes = || (1..).zip(nodes.chars());
        let members = nodes().map(|(id, letter)| {
            let status = Node {
                role: match letter {
                    'l' => "leader".into(),
                    'n' => "learner".into(),
                    _ => "follower".into(),
                },
                can_finish_tasks: Some(letter != 'r'),
                lagging_members: nodes()
                    .filter(|node| node.1 == 'b')
                    .map(|node| node.0)
                    .collect(),
                ..Node::default()
            };
            let member = SurveyedMember {
                address: format!("host{id}:5090"),
                is_voter: letter != '-',
                status: (!"x-".contains(letter)).then_some(status),
            };
            (id, member)
        });
        ClusterSurvey {
            cluster_id: Uuid::nil(),
            is_confirmed: true,
            members: members.collect(),
        }
    }

    #[test]
    fn the_step_follows_from_the_identity_and_the_members() {
        let [old, new] = [0, 9].map(|incarnation| MemberId::new(3, incarnation));
        let step = |me, standing| next_step(me, standing, BOTH);
        assert_eq!(step(None, MembershipStatus::NoMember), Step::Add);
        assert_eq!(step(Some(old), MembershipStatus::NoMember), Step::Add);
        assert_eq!(step(None, MembershipStatus::Member(old)), Step::Replace);
        assert_eq!(
            step(Some(new), MembershipStatus::Member(old)),
            Step::Replace
        );
        assert_eq!(step(Some(new), MembershipStatus::Member(new)), Step::Finish);
        assert_eq!(step(Some(old), MembershipStatus::Member(new)), Step::Finish);
        let policy = JoinPolicy {
            may_join: false,
            ..BOTH
        };
        assert_eq!(
            next_step(None, MembershipStatus::NoMember, policy),
            Step::Finish
        );
    }

    #[test]
    fn a_voter_is_replaced_only_while_all_other_voters_are_healthy() {
        for nodes in ["xlf", "xlfff", "xlf-", "xld"] {
            assert_eq!(
                check_replacement(&survey(nodes), 1, BOTH),
                Ok(()),
                "{nodes}"
            );
        }
        for nodes in ["xlffx", "xlffb", "xlffr", "xlffn"] {
            let why = check_replacement(&survey(nodes), 1, BOTH).unwrap_err();
            assert!(
                why.contains("node 5") && why.contains("replace-node 1"),
                "{why}"
            );
        }
        assert!(check_replacement(&survey("xff"), 1, BOTH).is_err());
    }

    #[test]
    fn joining_alone_replaces_a_learner_but_no_voter() {
        let policy = JoinPolicy {
            may_replace: false,
            ..BOTH
        };
        assert_eq!(check_replacement(&survey("-lfx"), 1, policy), Ok(()));
        assert!(check_replacement(&survey("xlf"), 1, policy).is_err());
    }
}
