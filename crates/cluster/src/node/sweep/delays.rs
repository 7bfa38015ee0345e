//! The leader's loop that makes delayed tasks claimable.

use std::time::Duration;

use super::{MAX_POLL_INTERVAL, MIN_POLL_INTERVAL};
use crate::node::{Node, NodeError};
use crate::read::claims;

impl Node {
    /// How long the first delayed task still has to wait; none if no task is delayed.
    fn first_delay(&self) -> Result<Option<Duration>, NodeError> {
        let now = self.clock.now();
        let first_ns = self.read_local(|view| claims::next_due_in_ns(view, now))?;
        Ok(first_ns.map(|wait_ns| Duration::from_nanos(wait_ns.max(0).unsigned_abs())))
    }
}

/// Makes delayed tasks claimable as soon as they are due, while this node is the leader.
pub async fn promote_delayed(node: Node) {
    let mut look = MAX_POLL_INTERVAL;
    loop {
        tokio::time::sleep(look).await;
        look = MAX_POLL_INTERVAL;
        if !node.is_ready_leader() {
            continue;
        }
        let ripened = match node.first_delay() {
            Ok(None) => continue,
            Ok(Some(wait)) if !wait.is_zero() => {
                look = wait.clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL);
                continue;
            }
            Ok(Some(_)) => node.run_delays_by_queue().await,
            Err(error) => Err(error),
        };
        match ripened {
            // Another one may be due soon.
            Ok(()) => look = MIN_POLL_INTERVAL,
            Err(error) => {
                tracing::warn!(%error, "cannot make due tasks claimable; will retry");
            }
        }
    }
}
