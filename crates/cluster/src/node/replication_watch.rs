//! The leader's check that replication to each member makes progress.
//!
//! Heartbeats have their own task, so a member can look healthy while its replication task is stuck. If a reachable
//! member that lacks entries makes no progress, its replication stream is restarted. If the task doesn't even open a
//! new stream, leadership is transferred, which replaces all replication tasks. A member whose disk hangs responds only
//! to status requests. It is only reported, since restarting replication can't help it.
//!
//! For the same reason, a leader can have a quorum for its heartbeats and yet commit nothing, which is an outage.

use std::collections::BTreeMap;
use std::time::Duration;

use metrics::counter;

use super::Node;
use crate::clock;
use crate::raft::member_id::MemberId;
use crate::raft::quorum::Voters;

const INTERVAL: Duration = Duration::from_millis(250);
/// How often a lagging member that doesn't respond to heartbeats is asked for its status.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// A member lags if it lacks an entry that the leader has had for this long.
const LAGGING_AFTER: Duration = Duration::from_secs(1);
/// Replication is stalled after this long without progress. The wait doubles with each restart until the member has caught up, so that a
/// large entry can cross a slow link.
const STALLED_AFTER: Duration = Duration::from_secs(10);

/// The state of replication to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReplicationState {
    /// The member has all but the newest entries.
    CaughtUp,
    /// It lacks older entries.
    Lagging,
    /// It is reachable and lacks entries, but receives none.
    Stalled,
}

/// The progress of all members; empty unless this node is the leader.
pub type ReplicationWatch = BTreeMap<MemberId, MemberProgress>;

/// One observation of a member.
#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    leader_index: u64,
    matched_index: u64,
    /// The bytes of a snapshot that were sent, while one is being sent.
    snapshot_bytes: Option<u64>,
    /// No progress can be expected: the member is installing a snapshot, or is the leader itself.
    is_excused: bool,
    misses_heartbeats: bool,
    /// How many replication streams were opened to it.
    streams: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Restart,
    HandOver,
    ReportHang,
    ReportRecovery,
}

/// The progress of one member.
#[derive(Debug)]
pub struct MemberProgress {
    state: ReplicationState,
    /// An index that the member must reach, and since when the leader has had it.
    target: (u64, Duration),
    position: (u64, Option<u64>),
    /// The time of the last progress or restart.
    waits_since: Duration,
    patience: Duration,
    /// The number of streams at the last restart, while stalled.
    streams_at_restart: Option<u64>,
    /// Whether the last probe got a response.
    responds_to_status: bool,
}

impl MemberProgress {
    fn new(now: Duration) -> Self {
        Self {
            state: ReplicationState::CaughtUp,
            target: (0, now),
            position: (0, None),
            waits_since: now,
            patience: STALLED_AFTER,
            streams_at_restart: None,
            responds_to_status: false,
        }
    }

    fn observe(&mut self, sample: Sample, now: Duration) -> Option<Action> {
        if sample.matched_index >= self.target.0 {
            self.target = (sample.leader_index, now);
        }
        let is_lagging = now - self.target.1 >= LAGGING_AFTER;
        let position = (sample.matched_index, sample.snapshot_bytes);
        let has_moved = std::mem::replace(&mut self.position, position) != position;
        if sample.matched_index >= sample.leader_index {
            (self.patience, self.responds_to_status) = (STALLED_AFTER, false);
        }
        let is_excused = sample.is_excused || sample.misses_heartbeats && !self.responds_to_status;
        if has_moved || is_excused || sample.matched_index >= sample.leader_index {
            let was_stalled = self.state == ReplicationState::Stalled;
            self.waits_since = now;
            self.state = if is_lagging {
                ReplicationState::Lagging
            } else {
                ReplicationState::CaughtUp
            };
            self.streams_at_restart = None;
            return (was_stalled && has_moved).then_some(Action::ReportRecovery);
        }
        if is_lagging {
            self.state = self.state.max(ReplicationState::Lagging);
        }
        if now - self.waits_since < self.patience {
            return None;
        }
        (self.state, self.waits_since) = (ReplicationState::Stalled, now);
        self.patience = self.patience.saturating_mul(2);
        if sample.misses_heartbeats {
            return Some(Action::ReportHang);
        }
        match self.streams_at_restart.replace(sample.streams) == Some(sample.streams) {
            true => Some(Action::HandOver),
            false => Some(Action::Restart),
        }
    }
}

/// The next entry that a majority must store, and since when the leader has been waiting for that.
struct CommitProgress {
    term: u64,
    target: u64,
    since: Duration,
}

impl CommitProgress {
    /// Returns how long nothing could be committed. A growing backlog of entries doesn't count while any are committed.
    fn observe(&mut self, majority_index: u64, leader_index: u64, now: Duration) -> Duration {
        if majority_index >= self.target {
            (self.target, self.since) = (leader_index.min(majority_index + 1), now);
        }
        now - self.since
    }
}

/// The highest index that a majority of each set of voters has.
fn majority_index(sets: &[Voters], index_of: impl Fn(&MemberId) -> u64) -> u64 {
    let indexes = sets.iter().filter_map(|voters| {
        let mut indexes: Vec<u64> = voters.iter().map(&index_of).collect();
        indexes.sort_unstable();
        indexes.into_iter().nth_back(voters.len() / 2)
    });
    indexes.min().unwrap_or(0)
}

/// Only responsive members count, so that an idle cluster notices the outage before its next write.
fn observe_commits(node: &Node, progress: &mut Option<CommitProgress>) {
    let (status, now) = (node.raft.status(), clock::monotonic());
    // A lost quorum is reported separately, and its duration must not count once the members return.
    progress.take_if(|known| known.term != status.term || node.peers.leader_lacks_quorum());
    if !node.raft.is_leader() {
        *progress = None;
        return;
    }
    let index = majority_index(&status.voters, |id| {
        let member = status.members.iter().find(|member| member.id == *id);
        let member = member.filter(|_| *id == status.id || node.raft.is_responsive(*id));
        member.and_then(|member| member.matched_index).unwrap_or(0)
    });
    let progress = progress.get_or_insert(CommitProgress {
        term: status.term,
        target: status.last_log_index,
        since: now,
    });
    let waited = progress.observe(index, status.last_log_index, now);
    let patience = node
        .raft
        .timeout_scale()
        .apply(STALLED_AFTER)
        .max(STALLED_AFTER);
    node.peers
        .set_cannot_commit(waited >= patience && !status.is_only_voter());
}

/// Runs until the node stops.
pub async fn run(node: Node) {
    // Registered at startup, because alerts detect a counter that increases, not one that appears.
    let restarts = counter!("corndogs_replication_restarts_total");
    let mut commits = None;
    loop {
        tokio::time::sleep(INTERVAL).await;
        observe_commits(&node, &mut commits);
        for (member, sample, action) in observe_members(&node) {
            let (peer, matched_index, leader_index) =
                (member.id(), sample.matched_index, sample.leader_index);
            match action {
                Action::Restart => {
                    tracing::error!(
                        peer,
                        matched_index,
                        leader_index,
                        "replication to a reachable member stalled; restarting replication"
                    );
                    restarts.increment(1);
                    node.peers.restart_replication(member);
                }
                Action::HandOver => {
                    tracing::error!(
                        peer,
                        matched_index,
                        leader_index,
                        "cannot restart replication to a reachable member; transferring leadership"
                    );
                    node.transfer_leadership().await;
                }
                Action::ReportHang => tracing::error!(
                    peer,
                    matched_index,
                    leader_index,
                    "a reachable member is not accepting log entries; check its disk and its network link"
                ),
                Action::ReportRecovery => tracing::info!(peer, "replication resumed"),
            }
        }
    }
}

/// Distinguishes members that hang from members that are down. Runs until the node stops.
pub async fn probe(node: Node) {
    loop {
        tokio::time::sleep(PROBE_INTERVAL).await;
        let lagging: Vec<MemberId> = {
            let watched = node.replication.lock();
            let lagging = watched
                .iter()
                .filter(|(_, progress)| progress.state != ReplicationState::CaughtUp);
            lagging.map(|(member, _)| *member).collect()
        };
        for member in lagging {
            let is_silent = member != node.raft.me() && !node.raft.is_responsive(member);
            let responds = is_silent && node.peers.describe(member).await.is_ok();
            if let Some(progress) = node.replication.lock().get_mut(&member) {
                progress.responds_to_status = responds;
            }
        }
    }
}

fn observe_members(node: &Node) -> Vec<(MemberId, Sample, Action)> {
    let (status, now) = (node.raft.status(), clock::monotonic());
    // The leader's own log lags when its disk is slow. The followers then form the quorum, and neither can be restarted.
    let samples = status.members.iter().filter_map(|member| {
        let snapshot = node.peers.snapshot_progress(member.id);
        let is_installing = snapshot.is_some_and(|sent| sent.sent_bytes >= sent.file_bytes);
        let sample = Sample {
            leader_index: status.last_log_index,
            matched_index: member.matched_index.filter(|_| node.raft.is_leader())?,
            snapshot_bytes: snapshot.map(|sent| sent.sent_bytes),
            is_excused: is_installing || member.id == status.id,
            misses_heartbeats: !node.raft.is_responsive(member.id),
            streams: node.peers.replication_streams(member.id),
        };
        Some((member.id, sample))
    });
    let samples: BTreeMap<MemberId, Sample> = samples.collect();
    let mut watched = node.replication.lock();
    watched.retain(|member, _| samples.contains_key(member));
    let actions = samples.into_iter().filter_map(|(member, sample)| {
        let progress = watched
            .entry(member)
            .or_insert_with(|| MemberProgress::new(now));
        Some((member, sample, progress.observe(sample, now)?))
    });
    actions.collect()
}

impl Node {
    /// The state of replication to each member, by node id; empty unless this node is the leader.
    pub fn replication(&self) -> BTreeMap<u64, ReplicationState> {
        let watched = self.replication.lock();
        // Of two incarnations of a node, the later one sorts last and overwrites the other.
        watched
            .iter()
            .map(|(member, progress)| (member.id(), progress.state))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Observes a member once a second. Returns the actions with their times, and the last state.
    fn watch(
        seconds: u64,
        sample: impl Fn(u64) -> Sample,
    ) -> (Vec<(u64, Action)>, ReplicationState) {
        let mut progress = MemberProgress::new(Duration::ZERO);
        let actions = (0..seconds).filter_map(|second| {
            Some((
                second,
                progress.observe(sample(second), Duration::from_secs(second))?,
            ))
        });
        (actions.collect(), progress.state)
    }

    fn at(matched_index: u64, leader_index: u64) -> Sample {
        Sample {
            matched_index,
            leader_index,
            ..Sample::default()
        }
    }

    #[test]
    fn only_a_majority_without_the_next_entry_delays_commits() {
        let waited_s = |indexes: fn(u64) -> (u64, u64)| {
            let mut progress = CommitProgress {
                term: 1,
                target: 500,
                since: Duration::ZERO,
            };
            let waits = (0..=60).map(|second| {
                let (majority, leader) = indexes(second);
                progress.observe(majority, leader, Duration::from_secs(second))
            });
            waits.max().unwrap().as_secs()
        };
        assert_eq!(waited_s(|_| (500, 500)), 0, "idle");
        assert_eq!(waited_s(|s| (500 + s / 3, 501 + 100 * s)), 2, "overloaded");
        assert_eq!(waited_s(|_| (500, 501)), 60, "stuck");
        assert_eq!(waited_s(|s| (s, 500)), 60, "catching up");
    }

    #[test]
    fn a_commit_needs_a_majority_of_each_set_of_voters() {
        let voters = |ids: &[u64]| ids.iter().copied().map(MemberId::founder).collect();
        let index = |sets: &[Voters]| majority_index(sets, |member| member.id());
        assert_eq!(index(&[voters(&[1, 2, 3])]), 2);
        assert_eq!(index(&[voters(&[1, 2, 3, 4])]), 2);
        assert_eq!(index(&[voters(&[3, 4, 5]), voters(&[1, 5])]), 1);
    }

    #[test]
    fn idle_busy_and_slow_members_are_not_stalled() {
        assert_eq!(
            watch(100, |_| at(5, 5)),
            (vec![], ReplicationState::CaughtUp)
        );
        assert_eq!(
            watch(100, |s| at(100 * s, 100 * s + 50)),
            (vec![], ReplicationState::CaughtUp)
        );
        assert_eq!(
            watch(100, |s| at(s, 1000)),
            (vec![], ReplicationState::Lagging)
        );
        let receives_snapshot = |second| Sample {
            snapshot_bytes: Some(second),
            ..at(5, 1000)
        };
        assert_eq!(
            watch(100, receives_snapshot),
            (vec![], ReplicationState::Lagging)
        );
        let is_down = |_| Sample {
            misses_heartbeats: true,
            ..at(5, 6)
        };
        assert_eq!(watch(100, is_down), (vec![], ReplicationState::Lagging));
    }

    #[test]
    fn stalled_replication_is_restarted_with_exponential_backoff() {
        let reopens = |second| Sample {
            streams: second,
            ..at(5, 6)
        };
        assert_eq!(watch(3, reopens), (vec![], ReplicationState::Lagging));
        let restarts = [10, 30, 70].map(|second| (second, Action::Restart));
        assert_eq!(
            watch(100, reopens),
            (restarts.to_vec(), ReplicationState::Stalled)
        );
        let recovers = |second| at(5 + u64::from(second > 10), 6);
        let actions = vec![(10, Action::Restart), (11, Action::ReportRecovery)];
        assert_eq!(watch(100, recovers), (actions, ReplicationState::CaughtUp));
    }

    #[test]
    fn member_that_responds_only_to_status_requests_is_reported_but_not_restarted() {
        let mut progress = MemberProgress::new(Duration::ZERO);
        progress.responds_to_status = true;
        let hangs = Sample {
            misses_heartbeats: true,
            ..at(5, 6)
        };
        let actions = [0, 9, 10].map(|second| progress.observe(hangs, Duration::from_secs(second)));
        assert_eq!(actions, [None, None, Some(Action::ReportHang)]);
        assert_eq!(progress.state, ReplicationState::Stalled);
    }

    #[test]
    fn leadership_is_transferred_if_a_restart_opens_no_stream() {
        let actions = vec![(10, Action::Restart), (30, Action::HandOver)];
        assert_eq!(
            watch(31, |_| at(5, 6)),
            (actions, ReplicationState::Stalled)
        );
    }
}
