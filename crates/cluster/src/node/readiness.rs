//! Derives the node's health from Raft: whether it can serve, and if not, why.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::health::Health;
use super::membership_upkeep::higher_version;
use super::{Node, scrub};
use crate::clock;
use crate::proto::durable::Command;
use crate::raft::batches::NoOutcome;
use crate::raft::network::gate::replaced;
use crate::raft::{GroupStatus, Leadership};
use corndogs_clock::version;

/// How often to check Raft's status.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// Without a leader or a quorum for this long, calls are refused at once: they would wait in vain.
const CUT_AFTER: Duration = Duration::from_millis(2000);

/// How long after its founding a cluster may take to agree on its version.
const FOUNDING_NS: i64 = 10_000_000_000;
/// A node that isn't ready after this long says why in its log, and again whenever the reason changes.
const LONG_START: Duration = Duration::from_secs(5);

/// Keeps the health in step with Raft: ready once a leader is known and the log is applied, cut off
/// when there has been no leader for long, failed for good once Raft has stopped.
pub async fn watch(node: Node) {
    let first_target = node.raft.status().last_log_index;
    let started_at = clock::monotonic();
    let (mut led_at, mut told) = (started_at, String::new());
    loop {
        let status = node.raft.status();
        let panicked = || {
            let why = "Raft has panicked: the log says why, above".to_owned();
            node.raft.has_ended().then_some(why)
        };
        if let Some(failure) = status.failure.clone().or_else(panicked) {
            if node.health.get() != Health::Draining {
                tracing::error!(%failure, "raft has stopped: the node ends");
                node.health.set(Health::Failed(failure));
            }
            node.raft.batches().give_up_all(NoOutcome::Unknown);
            return;
        }
        if let Some(error) = node.store.corruption() {
            node.unreadable(&error);
            return;
        }
        let now = clock::monotonic();
        let trouble = trouble(&node, &status);
        if let Leadership::Mine { .. } = node.raft.leadership() {
            node.peers.note_quorum(trouble.is_some());
        }
        if trouble.is_none() {
            led_at = now;
        }
        let is_cut = now.saturating_sub(led_at) >= CUT_AFTER;
        if is_cut {
            // The outcome of commands in flight can't be known.
            node.raft.batches().give_up_all(NoOutcome::Unknown);
        }
        let health = node.health.get();
        match (&health, trouble) {
            // The node may learn the reason later, for example that it was removed.
            (
                Health::Ready | Health::Tight(_) | Health::ReadOnly(_) | Health::Cut(_),
                Some(why),
            ) if is_cut && health != Health::Cut(why.clone()) => {
                tracing::warn!("{why}: calls are refused");
                node.health.set(Health::Cut(why));
            }
            (Health::Starting(_), Some(why)) => node.health.set(Health::Starting(why)),
            (Health::Starting(_) | Health::Cut(_), None) => {
                become_ready(&node, &status, first_target).await;
            }
            _ => {}
        }
        if let Health::Starting(why) = node.health.get()
            && now.saturating_sub(started_at) >= LONG_START
            && why != told
        {
            tracing::warn!("not ready yet: {why}");
            told = why;
        }
        node.raft.leadership_changed(LOOK_INTERVAL).await;
    }
}

/// A node that comes back catches up before it serves: otherwise a snapshot could replace its state
/// and hide the outcomes of commands that it has forwarded meanwhile.
async fn become_ready(node: &Node, status: &GroupStatus, first_target: u64) {
    let target = catch_up_target(first_target, status.last_log_index);
    if status.applied_index < target {
        let what = format!("applying the log up to entry {target}");
        node.health.set(Health::Starting(what));
        return;
    }
    if let Err(why) = node.reader.fresh().await {
        tracing::debug!("not caught up with the leader yet: {why}");
        if matches!(node.health.get(), Health::Starting(_)) {
            let what = "catching up with the leader".to_owned();
            node.health.set(Health::Starting(what));
        }
        return;
    }
    if !scrub::look(node).await {
        return;
    }
    let Some(health) = node.room.lock().clone() else {
        node.health
            .set(Health::Starting("looking at the disk".into()));
        return;
    };
    let Ok(replicated) = node.state_time() else {
        return;
    };
    node.clock.observe(replicated);
    // Whoever calls a new server or cluster finds the version that stays.
    let leads_new = is_new(node) && node.raft.is_leader();
    if (status.is_only_voter() || leads_new) && health == Health::Ready {
        raise_first(node).await;
    }
    if is_new(node) {
        let what = "the members of the new cluster agree on its version".to_owned();
        node.health.set(Health::Starting(what));
        return;
    }
    node.health.set(health);
    tracing::info!(
        term = status.term,
        leader = status.leader.map(|leader| leader.id()),
        "ready"
    );
}

/// Whether the cluster was founded a moment ago, and has no version yet that its members agree on. Longer than this moment, nobody waits for
/// a member that went away meanwhile.
fn is_new(node: &Node) -> bool {
    let is_first = node.version() == version::FIRST && node.agreed_version > version::FIRST;
    is_first && node.clock.now().steady_ns < FOUNDING_NS
}

async fn raise_first(node: &Node) {
    let _joining = node.joining.lock().await;
    let Some(raise) = higher_version(node).await else {
        return;
    };
    let command = Command {
        kind: Some(raise),
        key: None,
        audit_record: None,
    };
    if let Err(why) = node.proposer.propose(command).await {
        tracing::warn!("the cluster's version can't be raised: {why}; will try again");
    }
}

/// Up to where a node must have applied its log, which ended at `first` when it started, and ends at `last`.
///
/// A new leader may have cut off entries that were never committed: without new calls, the log would never get that long again.
fn catch_up_target(first: u64, last: u64) -> u64 {
    first.min(last)
}

/// Why no call can be served now.
fn trouble(node: &Node, status: &GroupStatus) -> Option<String> {
    match node.raft.leadership() {
        Leadership::Mine { .. } if status.is_only_voter() => {
            let is_starting = matches!(node.health.get(), Health::Starting(_));
            node.other_cluster.lock().trouble(is_starting)
        }
        Leadership::Mine { .. } => match node.raft.quorum_age() {
            Some(age) if age < CUT_AFTER => None,
            _ => Some("this node leads, but no quorum of the cluster answers".into()),
        },
        Leadership::Of { leader, .. } if node.peers.leader_lacks_quorum() => {
            let leader = leader.id();
            Some(format!(
                "node {leader} leads, but no quorum of the cluster answers it"
            ))
        }
        Leadership::Of { .. } => None,
        Leadership::Nobody => Some(leaderless(node, status)),
    }
}

/// Why no leader is known, as far as that can be told.
pub(super) fn leaderless(node: &Node, status: &GroupStatus) -> String {
    let id = status.id;
    if status.members.is_empty() {
        return format!(
            "node {id} is no member yet: waiting for its cluster to be founded (see the log of the node with the lowest id), or, where it is, for `corndogs cluster add-node {id}=HOST:PORT`, or `replace-node {id}`, to be run once more against any member"
        );
    }
    if node.peers.is_replaced() {
        return replaced(id);
    }
    match node.removed.load(Ordering::Relaxed) {
        true => format!("node {id} was removed from its cluster: stop it"),
        false => "no leader is known".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_that_were_cut_off_are_not_waited_for() {
        assert_eq!(catch_up_target(12, 10), 10);
        // What came since the start is waited for by the first read.
        assert_eq!(catch_up_target(12, 20), 12);
    }
}
