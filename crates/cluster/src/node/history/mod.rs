//! Keeps the data that grows with finished work within its retention and its size limit: the archive, idempotency responses and runs.
//!
//! The leader decides what to delete and proposes it, like all other changes. A retention that an operator has set explicitly is never
//! shortened; the operator gets a warning instead.

mod archive;
mod expiring;
mod limits;
mod survey;

use std::time::Duration;

use corndogs_clock::version;

use super::steps::Steps;
use super::{Node, NodeError};
use crate::background;
use crate::proto::durable::{Forget, PurgeArchive, command::Kind};
use crate::queue::forget;
pub(super) use limits::HistoryLimits;
pub use limits::{HistoryOptions, SizeLimit};
pub use survey::{ArchiveSurvey, RetentionRisk};

/// How often the leader checks retentions and size limits.
const INTERVAL: Duration = Duration::from_secs(1);

/// Starts the background jobs.
pub(super) fn start(node: &Node) {
    background::spawn(limits::watch_volumes(node.clone()));
    background::spawn(enforce_retention(node.clone()));
    background::spawn(archive::enforce_size(node.clone()));
    background::spawn(expiring::enforce_size(node.clone()));
}

/// Waits for the next check, and returns whether this node enforces size limits now.
async fn may_enforce_size(node: &Node) -> bool {
    tokio::time::sleep(INTERVAL).await;
    node.leads() && node.version() >= version::WITH_BOUNDED_HISTORY
}

async fn enforce_retention(node: Node) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        if node.leads()
            && let Err(error) = delete_expired(&node).await
        {
            tracing::warn!(%error, "old answers and archived tasks were not deleted; will try again");
        }
    }
}

async fn delete_expired(node: &Node) -> Result<(), NodeError> {
    // This node's clock says what is due: the replicated time stands still while nothing is proposed.
    let now_ns = node.clock.now().steady_ns;
    let mut steps = Steps::patient();
    if node.local(|view| forget::is_due(view, now_ns))? {
        let step = |limit| Kind::Forget(Forget { limit });
        node.in_steps(&mut steps, step).await?;
    }
    for (queue, before_ns) in node.archive_survey()?.past_retention() {
        let step = |limit| {
            Kind::PurgeArchive(PurgeArchive {
                before_ns,
                limit,
                queue: queue.to_string(),
            })
        };
        node.in_steps(&mut steps, step).await?;
    }
    Ok(())
}

fn as_ns(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}
