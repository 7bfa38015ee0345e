//! `corndogs cluster reconcile`: makes the members of a running cluster match a configuration.
//!
//! Deployment tools run it around every change, including the first install and the repair of a cluster that is down.
//! An unavailable cluster is therefore an error only if members are known to be leaving.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;

use super::auto_join::JoinPolicy;
use crate::clock;
use crate::config::Config;
use crate::config::value::parse_host_port;
use crate::proto::cluster::Member;
use crate::proto::cluster::change_request::Change;
use crate::raft::member_id::MemberId;
use crate::raft::network::handshake::PeerInfo;
use crate::raft::network::peers::Peers;
use crate::raft::network::survey::{ClusterSurvey, SurveyedMember};
use crate::raft::quorum::format_nodes;
use crate::tls::PeerTls;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait for one change. The leader completes it without the caller.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);

type Members = BTreeMap<u64, String>;

/// The settings that were in effect before the change.
#[derive(Debug, Clone, Default)]
pub struct PreviousConfig {
    /// The members; empty if no node was running.
    pub members: Members,
    /// The name of the restore, if there was one.
    pub restore_id: Option<String>,
}

/// How to reconcile.
#[derive(Debug, Clone)]
pub struct ReconcileOptions {
    /// The earlier settings, if known.
    pub previous: Option<PreviousConfig>,
    /// If set, only members whose host is in this DNS domain are removed.
    pub only_domain: Option<String>,
    /// How long to retry.
    pub wait: Duration,
    /// Whether to wait for an unavailable cluster even if no member is known to be leaving.
    pub await_cluster: bool,
}

/// The result of an attempt that did not finish.
enum Obstacle {
    /// The members are unknown, and none is known to be leaving.
    Unavailable(String),
    /// A necessary change cannot be made now.
    Blocked(String),
}

struct Reconciler<'a> {
    config: &'a Config,
    wanted: &'a Members,
    options: &'a ReconcileOptions,
    /// What was done so far, one line per change.
    done: Vec<String>,
}

/// Removes the members that `config` doesn't list, and returns a report of one line per change.
///
/// # Errors
/// If members must be removed and can't be, or nodes must be stopped for a restore and aren't.
pub async fn reconcile(config: &Config, options: &ReconcileOptions) -> Result<Vec<String>, String> {
    let cluster = config.cluster.as_ref();
    let cluster = cluster.ok_or("--members is required; pass the options of a cluster's node")?;
    let mut reconciler = Reconciler {
        config,
        wanted: &cluster.members,
        options,
        done: Vec::new(),
    };
    let until = clock::monotonic().saturating_add(options.wait);
    loop {
        let attempted = reconciler.attempt().await;
        let is_late = clock::monotonic() >= until;
        let summary = match attempted {
            Ok(summary) => summary,
            Err(Obstacle::Unavailable(why)) if is_late || !options.await_cluster => {
                format!("the members were not checked: {why}")
            }
            Err(Obstacle::Blocked(why)) if is_late => {
                return Err([reconciler.done, vec![why]].concat().join("; "));
            }
            Err(_) => {
                tokio::time::sleep(RETRY_INTERVAL).await;
                continue;
            }
        };
        return Ok([reconciler.done, vec![summary]].concat());
    }
}

impl Reconciler<'_> {
    async fn attempt(&mut self) -> Result<String, Obstacle> {
        // The files may not exist yet, if the deployment that follows creates them.
        let tls = self.config.peer_tls.as_ref().map(PeerTls::load).transpose();
        let tls = tls.map_err(|error| self.unavailable(error.to_string()))?;
        let peers = Peers::new(0, Members::new(), tls.map(|tls| tls.client))
            .with_election_timeout(self.config.election_timeout);
        let responses = self.greet_all(&peers).await;
        if self.has_new_restore() {
            return check_stopped(&responses);
        }
        loop {
            let survey = self.survey(&peers).await?;
            let leaving = self.leaving(&survey);
            let Some(id) = next_to_remove(&survey, &leaving)? else {
                self.allow_joins(&peers, &survey).await?;
                self.readmit(&peers, &survey, &responses).await;
                let other = if self.done.is_empty() { "" } else { " other" };
                return Ok(format!("no{other} member has to be removed"));
            };
            let failed = |why| Obstacle::Blocked(format!("cannot remove node {id}: {why}"));
            request(&peers, &survey, Change::Remove(id))
                .await
                .map_err(failed)?;
            self.done.push(format!("node {id} was removed"));
        }
    }

    /// The responses of the wanted and the previous members, by address.
    async fn greet_all(&self, peers: &Peers) -> BTreeMap<String, Result<PeerInfo, String>> {
        let previous = self
            .options
            .previous
            .iter()
            .flat_map(|previous| previous.members.values());
        let addresses: BTreeSet<&String> = self.wanted.values().chain(previous).collect();
        let greetings = addresses
            .into_iter()
            .map(async |address| (address.clone(), peers.greet(address).await));
        join_all(greetings).await.into_iter().collect()
    }

    fn has_new_restore(&self) -> bool {
        let previous = self.options.previous.as_ref();
        let previous = previous.and_then(|previous| previous.restore_id.as_deref());
        self.config
            .restore_name()
            .is_some_and(|id| Some(id) != previous)
    }

    /// Surveys the cluster, whose members a leader has confirmed.
    async fn survey(&self, peers: &Peers) -> Result<ClusterSurvey, Obstacle> {
        let responses = self.greet_all(peers).await;
        let running = responses.values().filter_map(|greeted| {
            let greeted = greeted
                .as_ref()
                .ok()
                .filter(|greeted| greeted.founded && greeted.restore.superseded_by.is_empty())?;
            Some((greeted.cluster_id?, greeted))
        });
        let (confirmed, unconfirmed): (Vec<_>, Vec<_>) =
            running.partition(|(.., greeted)| greeted.standing.is_some());
        if let Some((cluster_id, greeted)) = confirmed.first() {
            if confirmed.iter().any(|(other, ..)| other != cluster_id) {
                let why = "the nodes belong to two clusters; start those of the unwanted one with empty data directories";
                // Before a change, the change itself may be the repair.
                return Err(match self.options.await_cluster {
                    true => Obstacle::Blocked(why.to_owned()),
                    false => self.unavailable(why.to_owned()),
                });
            }
            return Ok(peers.survey(*cluster_id, greeted).await);
        }
        let Some((cluster_id, greeted)) = unconfirmed.first() else {
            let first_error = responses
                .values()
                .find_map(|greeted| greeted.as_ref().err());
            let cause = first_error.map_or_else(String::new, |why| format!(" ({why})"));
            return Err(self.unavailable(format!("no member of a cluster responds{cause}")));
        };
        let why = "the cluster has no leader".to_owned();
        // Before a change that keeps the listed members, the change itself may be the repair.
        if self.options.await_cluster || self.options.previous.is_none() {
            let leaving = self.leaving(&peers.survey(*cluster_id, greeted).await);
            if !leaving.is_empty() {
                return Err(blocked_removal(&leaving, &why));
            }
        }
        Err(self.unavailable(why))
    }

    fn unavailable(&self, why: String) -> Obstacle {
        let previous = self
            .options
            .previous
            .iter()
            .flat_map(|previous| &previous.members);
        let leaving = previous.filter(|(id, address)| self.is_leaving(**id, address));
        let leaving: BTreeSet<u64> = leaving.map(|(id, _)| *id).collect();
        match leaving.is_empty() {
            true => Obstacle::Unavailable(why),
            false => blocked_removal(&leaving, &why),
        }
    }

    fn leaving(&self, survey: &ClusterSurvey) -> BTreeSet<u64> {
        let members = survey.members.iter();
        let leaving = members.filter(|(id, member)| self.is_leaving(**id, &member.address));
        leaving.map(|(id, _)| *id).collect()
    }

    fn is_leaving(&self, id: u64, address: &str) -> bool {
        let domain = self.options.only_domain.as_deref();
        !self.wanted.contains_key(&id) && domain.is_none_or(|domain| is_in_domain(address, domain))
    }

    /// Allows the listed nodes to join when they start, even if they were removed before.
    async fn allow_joins(&self, peers: &Peers, survey: &ClusterSurvey) -> Result<(), Obstacle> {
        let listed = self.wanted.keys().copied();
        let absent: Vec<u64> = listed
            .filter(|id| !survey.members.contains_key(id))
            .collect();
        if absent.is_empty() {
            return Ok(());
        }
        let failed = |why: &str| Obstacle::Blocked(format!("cannot admit the new nodes: {why}"));
        let (leader, _) = survey
            .leader()
            .ok_or_else(|| failed("the cluster has no leader"))?;
        peers
            .readmit(leader, survey.cluster_id, absent)
            .await
            .map_err(|why| failed(&why))
    }

    /// Adds listed nodes that were removed and are still running, since a node asks to join only when it starts.
    async fn readmit(
        &mut self,
        peers: &Peers,
        survey: &ClusterSurvey,
        responses: &BTreeMap<String, Result<PeerInfo, String>>,
    ) {
        if !JoinPolicy::from_config(self.config).may_join {
            return;
        }
        let absent = self
            .wanted
            .iter()
            .filter(|(id, _)| !survey.members.contains_key(id));
        for (&id, address) in absent {
            let greeted = responses
                .get(address)
                .and_then(|greeted| greeted.as_ref().ok());
            let is_removed = greeted.is_some_and(|greeted| {
                greeted.member.id() == id && greeted.cluster_id == Some(survey.cluster_id)
            });
            if is_removed {
                let address = address.clone();
                let added = request(peers, survey, Change::Add(Member { id, address })).await;
                self.done.push(match added {
                    Ok(()) => format!("node {id} was added again"),
                    Err(why) => format!("node {id} is not a voter yet: {why}"),
                });
            }
        }
    }
}

async fn request(peers: &Peers, survey: &ClusterSurvey, change: Change) -> Result<(), String> {
    match tokio::time::timeout(CHANGE_TIMEOUT, peers.request_change(survey, change)).await {
        Ok(changed) => changed.map_err(|failure| failure.to_string()),
        Err(_) => Err(format!(
            "the change is not complete after {CHANGE_TIMEOUT:?}"
        )),
    }
}

/// A node that started a restore beside running nodes would decline it.
fn check_stopped(
    responses: &BTreeMap<String, Result<PeerInfo, String>>,
) -> Result<String, Obstacle> {
    match responses.values().flatten().next() {
        None => Ok("all nodes are stopped, so the restore can start".to_owned()),
        Some(greeted) => Err(Obstacle::Blocked(format!(
            "cannot start a restore while node {} is running; stop all nodes first (with the Helm chart, set replicas to 0)",
            greeted.member
        ))),
    }
}

/// The member to remove first, provided that the cluster would have a quorum after all removals.
fn next_to_remove(
    survey: &ClusterSurvey,
    leaving: &BTreeSet<u64>,
) -> Result<Option<u64>, Obstacle> {
    let (leaves, stays): (Vec<_>, Vec<_>) = survey
        .members
        .iter()
        .partition(|(id, _)| leaving.contains(id));
    let is_leader = |member: &SurveyedMember| {
        let status = member.status.as_ref();
        status.is_some_and(|status| status.role == "leader")
    };
    // Silent members go first, because removing a responsive one could cost the quorum meanwhile.
    let next = leaves
        .into_iter()
        .min_by_key(|(_, member)| (member.is_voting(), is_leader(member)));
    let Some((next, _)) = next else {
        return Ok(None);
    };
    let voters = stays.iter().filter(|(_, member)| member.is_voter);
    let (count, voting) = (
        voters.clone().count(),
        voters.filter(|(_, member)| member.is_voting()).count(),
    );
    match 2 * voting > count {
        true => Ok(Some(*next)),
        false => Err(blocked_removal(
            leaving,
            &format!(
                "only {voting} of the {count} remaining voters respond, which is not a majority"
            ),
        )),
    }
}

fn blocked_removal(leaving: &BTreeSet<u64>, why: &str) -> Obstacle {
    let nodes = format_nodes(&leaving.iter().copied().map(MemberId::founder).collect());
    Obstacle::Blocked(format!(
        "cannot remove {nodes}: {why}; keep the current number of nodes until `corndogs cluster status` shows a healthy cluster, then retry"
    ))
}

fn is_in_domain(address: &str, domain: &str) -> bool {
    let suffix = format!(".{}", domain.trim_matches('.').to_ascii_lowercase());
    parse_host_port(address).is_ok_and(|(host, _)| {
        host.trim_end_matches('.')
            .to_ascii_lowercase()
            .ends_with(&suffix)
    })
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::proto::cluster::Node;

    /// Each letter is a voter: the leader, a follower, or silent.
    fn first_removal(nodes: &str, leaving: &[u64]) -> Result<Option<u64>, String> {
        let members = (1..).zip(nodes.chars()).map(|(id, letter)| {
            let status = Node {
                role: if letter == 'l' { "leader" } else { "follower" }.into(),
                ..Node::default()
            };
            let member = SurveyedMember {
                address: String::new(),
                is_voter: true,
                status: (letter != 'x').then_some(status),
            };
            (id, member)
        });
        let survey = ClusterSurvey {
            cluster_id: Uuid::nil(),
            is_confirmed: true,
            members: members.collect(),
        };
        next_to_remove(&survey, &leaving.iter().copied().collect())
            .map_err(|(Obstacle::Blocked(why) | Obstacle::Unavailable(why))| why)
    }

    #[test]
    fn silent_members_are_removed_first_and_the_leader_last() {
        assert_eq!(first_removal("lxffx", &[4, 5]), Ok(Some(5)));
        assert_eq!(first_removal("ffflf", &[4, 5]), Ok(Some(5)));
        assert_eq!(first_removal("lxx", &[]), Ok(None));
    }

    #[test]
    fn nothing_is_removed_unless_a_majority_of_the_remaining_voters_responds() {
        let why = first_removal("lxxff", &[4, 5]).unwrap_err();
        assert!(why.contains("nodes 4 and 5: only 1 of the 3"), "{why}");
        assert!(first_removal("xlf", &[2, 3]).is_err());
        assert!(first_removal("l", &[1]).is_err());
    }

    #[test]
    fn a_domain_matches_whole_labels() {
        assert!(is_in_domain("a-0.Peers.ns.svc:5090", "peers.ns.svc"));
        assert!(is_in_domain("a-0.peers.ns.svc.:5090", ".peers.ns.svc"));
        assert!(!is_in_domain("a-0.other-peers.ns.svc:5090", "peers.ns.svc"));
        assert!(!is_in_domain("10.0.0.1:5090", "peers.ns.svc"));
    }
}
