//! The end of expired holds, and the leader's uptime, on which it depends.

use std::time::Duration;

use crate::clock;
use crate::node::step_throttle::{MAX_STEP_TASKS, StepThrottle};
use crate::node::{Envelope, Node};
use crate::proto::durable::{RunTimers, command::Kind};

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A longer time between two checks means that the process was paused.
const MAX_CHECK_GAP: Duration = Duration::from_millis(1500);
/// After an outage, workers have this long to renew their holds, and to report an attempt that is beyond its time limit.
pub(in crate::node) const RECONNECT_NS: i64 = 10_000_000_000;

/// A period in which this node has served as the leader.
#[derive(Clone, Copy)]
pub(in crate::node) struct Uptime {
    since_ns: i64,
    checked_at: Duration,
}

/// Ends expired holds while this node is the leader. Its regular checks also keep [`Node::recovered_ns`] current.
pub(in crate::node) async fn end_holds(node: Node) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let (recovered_ns, now_ns) = (node.recovered_ns(), node.clock.now().steady_ns);
        let is_due =
            || node.read_local(|view| Ok(view.controls().holds().expired(now_ns).next().is_some()));
        if now_ns.saturating_sub(recovered_ns) < RECONNECT_NS || !is_due().unwrap_or(false) {
            continue;
        }
        let step = |limit| {
            Kind::RunTimers(RunTimers {
                limit,
                timeouts: true,
                ends_holds: true,
                ..RunTimers::default()
            })
        };
        let mut steps = StepThrottle::foreground(MAX_STEP_TASKS);
        if let Err(error) = steps.execute(&node, Envelope::default(), step).await {
            tracing::debug!(%error, "cannot end expired holds; will retry");
        }
    }
}

impl Node {
    /// The steady time since which workers could extend their leases through this leader without an interruption.
    pub(in crate::node) fn recovered_ns(&self) -> i64 {
        let (is_serving, checked_at) = (self.is_ready_leader(), clock::monotonic());
        let now_ns = self.clock.now().steady_ns;
        let mut uptime = self.uptime.lock();
        let current = uptime.filter(|uptime| {
            is_serving && checked_at.saturating_sub(uptime.checked_at) < MAX_CHECK_GAP
        });
        let since_ns = current.map_or(now_ns, |uptime| uptime.since_ns);
        *uptime = is_serving.then_some(Uptime {
            since_ns,
            checked_at,
        });
        since_ns
    }
}
