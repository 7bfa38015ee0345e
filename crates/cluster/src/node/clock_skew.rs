//! Clock skew: detects it, describes its effects, and sets the cluster's wall time.
//!
//! Each node knows the offset of its own wall clock from the cluster's wall time, which all nodes follow. The nodes'
//! clocks can therefore be compared regardless of message latency.

use std::time::Duration;

use super::list::SCAN_CHUNK_TASKS;
use super::{Node, NodeError};
use crate::clock;
use crate::now::ClockReading;
use crate::proto::cluster::{ClockSet, SetClock};
use crate::proto::durable::{Filter, Ripen, command::Kind};
use crate::queue::admin::clock_epoch;
use crate::raft::ChangeFailure;
use crate::raft::member_id::MemberId;
use crate::read::list::{Order, Scope, Search};
use crate::store::rows::{DEAD, Direction, Task};

mod messages;

pub use messages::describe_skew;

const NS_PER_MS: i64 = 1_000_000;
/// How often a node checks its clock.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Clocks that differ by no more than this are considered to agree.
const TOLERANCE_MS: u64 = 2000;
/// A skew above this is reported immediately. The wall time catches up with a smaller one too quickly to need a
/// warning.
const LARGE_SKEW_MS: u64 = 60_000;
/// A smaller skew is reported once it has lasted this long, which doesn't happen with synchronized clocks.
const PERSISTENT_SKEW_AFTER: Duration = Duration::from_secs(300);
/// How often a persisting skew is logged again.
const LOG_INTERVAL: Duration = Duration::from_secs(3600);
/// The time limit for counting the tasks whose submit time is in the future.
const COUNT_TIMEOUT: Duration = Duration::from_secs(5);

/// A node's observations of clock skew.
#[derive(Debug, Default)]
pub struct SkewState {
    /// Since when this node's wall clock has been skewed.
    since: Option<Duration>,
    /// The current warning; empty if there is none.
    trouble: String,
    /// When the warning was last logged.
    told_at: Duration,
}

impl SkewState {
    /// Records the wall clock's offset. Returns whether the skew should be reported.
    fn observe(&mut self, now: Duration, ahead_ms: i64) -> bool {
        let off_ms = ahead_ms.unsigned_abs();
        if off_ms <= TOLERANCE_MS {
            self.since = None;
            return false;
        }
        let since = *self.since.get_or_insert(now);
        off_ms > LARGE_SKEW_MS || now.saturating_sub(since) >= PERSISTENT_SKEW_AFTER
    }
}

impl Node {
    /// The clock skew warning from this node's last check; empty if there is none.
    pub fn clock_warning(&self) -> String {
        self.clocks.lock().trouble.clone()
    }

    /// The time of this node's state.
    pub(super) fn state_time(&self) -> Result<ClockReading, NodeError> {
        self.read_local(|view| clock_epoch::read(view))
    }

    /// Whether this node's wall clock differs too much from the cluster's wall time.
    pub(super) fn is_clock_skewed(&self) -> bool {
        let ahead_ms = self.clock.wall_ahead_ns() / NS_PER_MS;
        self.clocks.lock().observe(clock::monotonic(), ahead_ms)
    }
}

/// Watches this node's clock until the node stops.
pub async fn watch(node: Node) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        if !node.health.is_ready() {
            continue;
        }
        // A leader may have missed that the wall time was set.
        if let Ok(state) = node.state_time()
            && state.era > node.clock.read().era
        {
            node.clock.observe(state);
        }
        let trouble = match node.is_clock_skewed() {
            true => describe_skew(&node.nodes().await, node.leader_id()),
            false => String::new(),
        };
        let now = clock::monotonic();
        let mut seen = node.clocks.lock();
        let was_wrong = !seen.trouble.is_empty();
        match trouble.is_empty() {
            true if was_wrong => tracing::info!("this node's clock agrees with the cluster's time"),
            false if !was_wrong || now.saturating_sub(seen.told_at) >= LOG_INTERVAL => {
                tracing::warn!("{trouble}");
                seen.told_at = now;
            }
            _ => {}
        }
        seen.trouble = trouble;
    }
}

/// Sets the cluster's wall time to this node's wall clock. This node must be the leader.
///
/// # Errors
/// If the caller's clock or the other nodes' clocks disagree with it, or the cluster can't make the change now.
pub async fn set_cluster_time(node: &Node, request: SetClock) -> Result<ClockSet, ChangeFailure> {
    let refused = |why: String| Err(ChangeFailure::Refused(why));
    if let Some(why) = messages::leader_mismatch(&node.nodes().await, node.leader_id()) {
        return refused(why);
    }
    if let Some(why) = messages::caller_mismatch(request.now, clock::wall_ns()) {
        return refused(why);
    }
    let unread = |error: NodeError| ChangeFailure::Unavailable(error.to_string());
    let (state, mine) = (node.state_time().map_err(unread)?, node.clock.read());
    let was_ns = state.now.wall_at(mine.now.steady_ns);
    let was_ahead_ms = was_ns.saturating_sub(clock::wall_ns()) / NS_PER_MS;
    // An earlier attempt may have set this node's clock but not the state's time.
    let is_half_done = state.era < mine.era;
    if was_ahead_ms.unsigned_abs() >= 1000 || is_half_done {
        if !is_half_done {
            node.clock.reset_wall_time();
        }
        // Any log entry carries the time.
        let told = node.execute(Kind::Ripen(Ripen { limit: 1 }), None).await;
        told.map_err(|error| ChangeFailure::Unknown(error.to_string()))?;
        tracing::warn!(was_ahead_ms, "cluster time set by an operator");
    }
    let mut set = ClockSet {
        was_ahead_ms,
        now: node.clock.now().wall_ns,
        ..ClockSet::default()
    };
    count_future_tasks(node, &mut set).await.map_err(unread)?;
    Ok(set)
}

/// Counts the waiting tasks whose submit time is in the future.
async fn count_future_tasks(node: &Node, set: &mut ClockSet) -> Result<(), NodeError> {
    let filter = Filter {
        submitted_from_ns: set.now,
        ..Filter::default()
    };
    // Most uuids begin with the time, so this finds the latest first.
    let search = Search {
        filter: &filter,
        scope: Scope::Live,
        order: Order::Uuid,
        direction: Direction::Backward,
    };
    let until = clock::monotonic() + COUNT_TIMEOUT;
    let mut after = None;
    loop {
        let piece = node.scan_chunk(search, after, SCAN_CHUNK_TASKS).await?;
        let now_ns = node.clock.now().wall_ns;
        let is_meant = |task: &Task| {
            task.submit_time_ns > now_ns && !task.is_in_flight() && *task.current_state != *DEAD
        };
        for task in piece.rows.iter().filter(|row| is_meant(row)) {
            let submitted_ns = task.submit_time_ns;
            let is_first = set.future_tasks == 0;
            set.future_tasks += 1;
            if is_first || submitted_ns < set.first_submit_time {
                set.first_submit_time = submitted_ns;
            }
            set.last_submit_time = set.last_submit_time.max(submitted_ns);
            if is_first || task.priority > set.highest_priority {
                set.highest_priority = task.priority;
            }
        }
        after = piece.resume;
        set.may_be_more = after.is_some();
        if after.is_none() || clock::monotonic() >= until {
            return Ok(());
        }
    }
}

impl Node {
    fn leader_id(&self) -> u64 {
        let leader = self.raft.status().leader;
        leader.map_or(0, MemberId::id)
    }
}

/// Whether two clock offsets are close enough to be reported as agreeing.
fn is_within_tolerance(ahead_ms: i64, other_ms: i64) -> bool {
    ahead_ms.abs_diff(other_ms) <= TOLERANCE_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_lasts_or_is_large_is_off() {
        let mut seen = SkewState::default();
        let mut look = |at_s, ahead_ms| seen.observe(Duration::from_secs(at_s), ahead_ms);
        assert!(!look(10, 300));
        // After a clock jump, the wall time takes as long to catch up as the jump was large.
        assert!(!look(11, 40_000) && !look(31, 20_000) && !look(50, 1900));
        assert!(!look(100, -3000) && !look(399, -3000));
        assert!(look(400, -3000) && !look(401, -500));
        assert!(!look(402, 3000) && look(403, 61_000) && look(404, i64::MIN));
    }
}
