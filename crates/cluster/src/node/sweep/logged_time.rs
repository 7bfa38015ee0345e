//! The leader's loop that writes the time to an idle log.

use std::time::Duration;

use crate::node::{Node, NodeError};
use crate::store::rows::{Deadline, Timer};

/// How often to check whether the time must be written to the log.
const TIME_INTERVAL: Duration = Duration::from_secs(1);
/// The time is written to the log at least this often while a timeout or a backoff is running.
const MAX_TIME_GAP_WITH_TIMERS_NS: i64 = 10 * NS_PER_S;
/// Otherwise the time is written at least this often, for retentions, which last days.
const MAX_TIME_GAP_NS: i64 = 3600 * NS_PER_S;
/// A more recent time needs no look at the timers, which would visit every queue with an overdue one.
const MIN_TIME_GAP_NS: i64 = NS_PER_S / 10;
const NS_PER_S: i64 = 1_000_000_000;

impl Node {
    /// Whether the time must be written to the log. A restart of all nodes loses the time since the last log entry, and
    /// that loss must not exceed a tenth of the remaining duration of a timeout or a backoff.
    fn is_logged_time_stale(&self) -> Result<bool, NodeError> {
        let now_ns = self.clock.now().steady_ns;
        self.read_local(|view| {
            let told_ns = view.header().now.steady_ns;
            if now_ns.saturating_sub(told_ns) < MIN_TIME_GAP_NS {
                return Ok(false);
            }
            let (at_ns, seq) = (told_ns, u64::MAX);
            let deadline = view.next_timer(Timer::Timeout, Some(Deadline { at_ns, seq }))?;
            let backoff = view.next_timer(Timer::Backoff, None)?;
            let ends = [
                deadline.map(|(deadline, _)| deadline.at_ns),
                backoff.map(|(due, _)| due.at_ns),
            ];
            let first_ns = ends.into_iter().flatten().min();
            // The used capacity of limits is released according to this time, too.
            let has_limits = view
                .controls()
                .limits()
                .iter()
                .any(|limit| limit.kept.per_s > 0);
            let longest_ns = match has_limits {
                true => MAX_TIME_GAP_WITH_TIMERS_NS,
                false => MAX_TIME_GAP_NS,
            };
            let untold_ns = first_ns.map_or(longest_ns, |first_ns| {
                let tenth_ns = first_ns.saturating_sub(told_ns) / 10;
                tenth_ns.min(MAX_TIME_GAP_WITH_TIMERS_NS)
            });
            Ok(now_ns.saturating_sub(told_ns) > untold_ns)
        })
    }
}

/// Writes the time to the log when there are no other writes, while this node is the leader. After all nodes have
/// stopped, the steady time resumes from the last log entry. Without these entries, timeouts and backoffs might never
/// expire on nodes that restart often.
pub async fn persist_time(node: Node) {
    loop {
        tokio::time::sleep(TIME_INTERVAL).await;
        if !node.is_ready_leader() {
            continue;
        }
        let told = match node.is_logged_time_stale() {
            Ok(false) => continue,
            // Any log entry carries the time.
            Ok(true) => node.run_delays_by_queue().await,
            Err(error) => Err(error),
        };
        if let Err(error) = told {
            tracing::debug!(%error, "cannot write the current time to the log; will retry");
        }
    }
}
