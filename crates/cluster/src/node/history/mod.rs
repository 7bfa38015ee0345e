//! Enforces retentions and size limits on the data that grows with finished work: the archive, idempotency responses
//! and runs.
//!
//! The leader decides what to delete and proposes it, like any other change. A retention that an operator has set
//! explicitly is never shortened; the operator gets a warning instead.

mod archive;
mod archive_stats;
mod dead_tasks;
mod error_erasure;
mod eviction;
mod log_deletion;
mod logs;
mod payloads;
mod records;
mod retention;
mod size_limits;

use std::time::Duration;

use super::step_throttle::StepThrottle;
use super::{Node, NodeError};
use crate::background;
use crate::proto::durable::{Forget, command::Kind};
use crate::queue::maintenance::purge_expired;
pub use archive_stats::{ArchiveStats, RetentionRisk};
pub(super) use size_limits::HistoryLimits;
pub use size_limits::{HistoryOptions, SizeLimit};

/// How often the leader checks retentions and size limits.
const INTERVAL: Duration = Duration::from_secs(1);

/// Starts the background jobs.
pub(super) fn start(node: &Node) {
    background::spawn(size_limits::watch_volumes(node.clone()));
    background::spawn(enforce_retention(node.clone()));
    background::spawn(archive::enforce_size(node.clone()));
    background::spawn(eviction::enforce_size(node.clone()));
    background::spawn(records::enforce_size(
        node.clone(),
        records::Limited::records(),
    ));
    background::spawn(records::enforce_size(node.clone(), records::Limited::Logs));
    background::spawn(log_deletion::enforce_lifetimes(node.clone()));
    background::spawn(payloads::replicate_default(node.clone()));
    background::spawn(payloads::enforce_limits(node.clone()));
    background::spawn(dead_tasks::enforce_retention(node.clone()));
}

/// Waits for the next check, and returns whether this node enforces size limits now.
async fn may_enforce_size(node: &Node) -> bool {
    tokio::time::sleep(INTERVAL).await;
    node.is_ready_leader()
}

async fn enforce_retention(node: Node) {
    let mut purger = retention::Purger::default();
    loop {
        tokio::time::sleep(INTERVAL).await;
        if node.is_ready_leader()
            && let Err(error) = delete_expired(&node, &mut purger).await
        {
            tracing::warn!(%error, "cannot delete expired idempotency records and archived tasks; will retry");
        }
    }
}

async fn delete_expired(node: &Node, purger: &mut retention::Purger) -> Result<(), NodeError> {
    // This node's clock determines what is due, because the replicated time doesn't advance while nothing is proposed.
    let now_ns = node.clock.now().steady_ns;
    let mut steps = StepThrottle::background();
    if node.read_local(|view| purge_expired::is_due(view, now_ns))? {
        let step = |limit| Kind::Forget(Forget { limit });
        node.run_in_steps(&mut steps, step).await?;
    }
    purger.purge(node, &mut steps).await
}

fn as_ns(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}
