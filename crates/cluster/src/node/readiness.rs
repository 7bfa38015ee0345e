//! Derives the node's health from Raft: whether it can serve, and if not, why.

use std::time::Duration;

use super::health::Health;
use super::{Node, scrub, versions};
use crate::clock;
use crate::raft::network::gate::replaced_message;
use crate::raft::pending_batches::BatchFailure;
use crate::raft::{GroupStatus, Leadership};

/// How often to check Raft's status.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// After this long without a leader or a quorum, calls are rejected immediately, since waiting would be pointless.
const ISOLATED_AFTER: Duration = Duration::from_millis(2000);

/// A node that isn't ready after this long logs the reason, and logs it again whenever it changes.
const SLOW_START_AFTER: Duration = Duration::from_secs(5);

/// Updates the health from Raft's status: ready once a leader is known and the log is applied, isolated after a long
/// time without a leader, and permanently failed once Raft has stopped.
pub async fn watch(node: Node) {
    let first_target = node.raft.status().last_log_index;
    let started_at = clock::monotonic();
    let (mut led_at, mut told) = (started_at, String::new());
    loop {
        let status = node.raft.status();
        let panicked = || {
            let why = "Raft panicked; see the earlier log messages for the cause".to_owned();
            node.raft.has_stopped().then_some(why)
        };
        if let Some(failure) = status.failure.clone().or_else(panicked) {
            if node.health.get() != Health::Draining {
                tracing::error!(%failure, "Raft stopped; stopping the node");
                node.health.set(Health::Failed(failure));
            }
            node.raft.batches().fail_all(BatchFailure::Unknown);
            return;
        }
        if let Some(error) = node.store.corruption() {
            node.fail_on_store_error(&error);
            return;
        }
        keep_leader_clock_current(&node);
        let now = clock::monotonic();
        let trouble = unavailable_reason(&node, &status);
        if let Leadership::Mine { .. } = node.raft.leadership() {
            node.peers.set_lacks_quorum(trouble.is_some());
        }
        if trouble.is_none() {
            led_at = now;
        }
        let is_cut = now.saturating_sub(led_at) >= isolated_after(&node);
        if is_cut {
            // The outcome of commands in flight can't be known.
            node.raft.batches().fail_all(BatchFailure::Unknown);
        }
        let health = node.health.get();
        let fence = node.peers.fence();
        let is_cut = is_cut || fence.is_some() || node.peers.is_removed();
        match (&health, fence.or(trouble)) {
            // The node may learn the reason later, for example that it was removed.
            (
                Health::Ready
                | Health::Tight(_)
                | Health::ReadOnly(_)
                | Health::CannotCommit
                | Health::Cut(_),
                Some(why),
            ) if is_cut && health != Health::Cut(why.clone()) => {
                tracing::warn!("{why}; rejecting calls");
                node.health.set(Health::Cut(why));
            }
            (Health::Starting(_), Some(why)) => node.health.set(Health::Starting(why)),
            (Health::Starting(_) | Health::Cut(_), None) => {
                become_ready(&node, &status, first_target).await;
            }
            _ => {}
        }
        follow_commits(&node);
        if let Health::Starting(why) = node.health.get()
            && now.saturating_sub(started_at) >= SLOW_START_AFTER
            && why != told
        {
            tracing::warn!("not ready yet: {why}");
            told = why;
        }
        node.raft.leadership_changed(CHECK_INTERVAL).await;
    }
}

/// Rejects writes while the leader cannot commit. Reads and backups continue, since they need only heartbeats.
fn follow_commits(node: &Node) {
    match (node.health.get(), node.peers.leader_cannot_commit()) {
        (Health::Ready | Health::Tight(_), true) => {
            tracing::error!("the leader cannot commit; rejecting writes");
            node.health.set(Health::CannotCommit);
        }
        (Health::CannotCommit, false) => {
            tracing::info!("the leader can commit again");
            let health = node.room.lock().clone();
            node.health.set(health.unwrap_or(Health::Ready));
        }
        _ => {}
    }
}

/// A restarted node counts the steady time from zero, and its followers adopt that if it is elected before it is ready.
/// As long as a leader's steady time is behind the state's, no lease or backoff ends.
fn keep_leader_clock_current(node: &Node) {
    if node.raft.is_leader()
        && let Ok(replicated) = node.state_time()
    {
        node.clock.observe(replicated);
    }
}

fn isolated_after(node: &Node) -> Duration {
    node.raft.timeout_scale().apply(ISOLATED_AFTER)
}

/// A node that rejoins catches up before it serves. Otherwise a snapshot could replace its state and hide the outcomes
/// of commands that it has forwarded in the meantime.
async fn become_ready(node: &Node, status: &GroupStatus, first_target: u64) {
    let target = catch_up_target(first_target, status.last_log_index);
    if status.applied_index < target {
        set_catching_up(node, &format!("applying the log up to entry {target}"));
        return;
    }
    // The leader may run a release whose responses to the following steps this one cannot read.
    if let Some(why) = versions::outdated_reason(node).filter(|_| !node.raft.is_leader()) {
        set_catching_up(node, &why);
        return;
    }
    if let Err(why) = node.reader.wait().await {
        tracing::debug!("not caught up with the leader yet: {why}");
        if matches!(node.health.get(), Health::Starting(_)) {
            set_catching_up(node, "catching up with the leader");
        }
        return;
    }
    // Kubernetes may evict another pod as soon as this one is ready, so this node must already count toward the quorum.
    if !node.raft.status().is_full_voter {
        set_catching_up(node, "waiting for the leader to promote it to a voter");
        return;
    }
    if !scrub::compare_with_peers(node).await {
        return;
    }
    let Some(health) = node.room.lock().clone() else {
        node.health
            .set(Health::Starting("checking disk space".into()));
        return;
    };
    let Ok(replicated) = node.state_time() else {
        return;
    };
    node.clock.observe(replicated);
    // A single node raises even a version that it could serve, so that its first callers see the final one.
    let may_raise = status.is_only_voter() && health.write_rejection().is_none();
    if (may_raise || versions::obstacle(node).is_some())
        && node.raft.is_leader()
        && let Err(why) = versions::advance(node).await
    {
        tracing::warn!("cannot raise the cluster version: {why}; will retry");
        // This node's disk may be full.
        node.transfer_leadership().await;
    }
    if let Some(why) = versions::obstacle(node) {
        set_catching_up(node, &why);
        return;
    }
    if node.peers.fence().is_some() {
        return;
    }
    node.health.set(health);
    tracing::info!(
        term = status.term,
        leader = status.leader.map(|leader| leader.id()),
        "ready"
    );
}

/// A follower with a full disk accepts no log entries and so never catches up. The status must name that cause.
fn set_catching_up(node: &Node, step: &str) {
    let status = match &*node.room.lock() {
        Some(Health::ReadOnly(disk)) => format!("{step}; {disk}"),
        _ => step.to_owned(),
    };
    node.health.set(Health::Starting(status));
}

impl Node {
    /// Describes the failed transfer of a snapshot that this node still needs.
    pub fn snapshot_failure(&self) -> Option<String> {
        let error = self
            .peers
            .snapshot_failure(self.raft.status().applied_index)?;
        Some(format!("the last snapshot transfer failed: {error}"))
    }

    /// Why this node cannot catch up with the leader, if it knows.
    pub(super) fn lag_reason(&self) -> Option<String> {
        let rejects_entries = self.raft.log().is_full() && !self.raft.is_leader();
        let disk = self.room.lock().clone().filter(|_| rejects_entries);
        self.snapshot_failure().or_else(|| disk?.growth_rejection())
    }
}

/// The index up to which a node must apply its log, which ended at `first` on startup and now ends at `last`.
///
/// A new leader may have truncated uncommitted entries. Without new calls, the log would never reach its old length
/// again.
fn catch_up_target(first: u64, last: u64) -> u64 {
    first.min(last)
}

/// Why no call can be served now.
fn unavailable_reason(node: &Node, status: &GroupStatus) -> Option<String> {
    match node.raft.leadership() {
        Leadership::Mine { .. } if status.is_only_voter() => None,
        Leadership::Mine { .. } => match node.raft.quorum_age() {
            Some(age) if age < isolated_after(node) => None,
            _ => Some("this node is the leader, but cannot reach a quorum".into()),
        },
        Leadership::Of { .. } if node.peers.is_removed() => Some(no_leader_reason(node, status)),
        Leadership::Of { leader, .. } if node.peers.leader_lacks_quorum() => {
            let leader = leader.id();
            Some(format!(
                "node {leader} is the leader, but cannot reach a quorum"
            ))
        }
        Leadership::Of { .. } => None,
        Leadership::Nobody => Some(no_leader_reason(node, status)),
    }
}

impl Node {
    /// Whether the cluster has reported that this node was removed or replaced.
    pub fn is_former_member(&self) -> bool {
        self.peers.is_removed() || self.peers.is_replaced()
    }

    /// Why this node cannot commit, if it is a member that lacks a quorum.
    pub fn quorum_problem(&self) -> Option<String> {
        if self.is_former_member() {
            return None;
        }
        match self.health.get() {
            health @ (Health::Cut(_) | Health::CannotCommit) => health.write_rejection(),
            // A node that restarts during an outage never becomes ready.
            Health::Starting(_) => {
                let status = self.raft.status();
                unavailable_reason(self, &status).filter(|_| status.members.len() > 1)
            }
            _ => None,
        }
    }
}

/// Why no leader is known, as far as this node can determine.
pub(super) fn no_leader_reason(node: &Node, status: &GroupStatus) -> String {
    let id = status.id;
    if status.members.is_empty() {
        return format!(
            "node {id} is not a member yet: waiting for the cluster to be bootstrapped (see the log of the node with the lowest id); if the cluster already exists, run `corndogs cluster add-node {id}=HOST:PORT` or `replace-node {id}` again against any member"
        );
    }
    if node.peers.is_replaced() {
        return replaced_message(id);
    }
    match node.peers.is_removed() {
        true => format!("node {id} was removed from its cluster; stop it"),
        false => "no leader is known".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_that_were_cut_off_are_not_waited_for() {
        assert_eq!(catch_up_target(12, 10), 10);
        // Entries added since startup are covered by the first read barrier.
        assert_eq!(catch_up_target(12, 20), 12);
    }
}
