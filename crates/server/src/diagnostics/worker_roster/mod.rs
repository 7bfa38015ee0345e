//! The roster: the workers of all nodes, combined with the tasks that they hold.
//!
//! Who is connected is known only to each node's memory, and who holds a task is part of the replicated state.

mod assembly;
mod running_tasks;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use crate::blocking::SerialWorker;
use crate::clock;
use crate::node::{Node, NodeError};
pub use assembly::{DISCONNECTED, OverdueTasks, QueueWorkers, Roster};

/// The dedicated thread that assembles rosters, because there can be very many workers.
static ROSTER_THREAD: SerialWorker = SerialWorker::new("roster");
/// A roster with at least this many workers and tasks is reused, so that many readers cost no more than one.
const MIN_CACHED_SIZE: usize = 1000;
const CACHE_LIFETIME: Duration = Duration::from_secs(3);

/// The last roster and its time, if it was expensive to build.
#[derive(Default)]
pub struct RosterCache(tokio::sync::Mutex<Option<(Duration, Arc<Roster>)>>);

impl RosterCache {
    /// The current roster.
    ///
    /// # Errors
    /// If the node cannot serve the read.
    pub async fn get(&self, node: &Node) -> Result<Arc<Roster>, NodeError> {
        node.read(|_| Ok(())).await?;
        let mut cached = self.0.lock().await;
        if let Some((at, roster)) = &*cached
            && clock::monotonic().saturating_sub(*at) < CACHE_LIFETIME
        {
            return Ok(roster.clone());
        }
        // Tasks come first: a worker connects before it claims, so none of theirs appears to have no worker.
        let tasks = running_tasks::scan(node).await?;
        let nodes = node.gather_presence(true).await;
        let (task_count, now_ns) = (tasks.leases.len(), node.clock().now().wall_ns);
        let roster = ROSTER_THREAD
            .run(move || Roster::assemble(nodes, tasks, now_ns))
            .await;
        let roster = Arc::new(roster.map_err(|error| NodeError::Unavailable(error.to_string()))?);
        // A node that doesn't respond costs a timeout.
        let is_expensive =
            !roster.is_complete() || roster.workers.len() + task_count >= MIN_CACHED_SIZE;
        *cached = is_expensive.then(|| (clock::monotonic(), roster.clone()));
        Ok(roster)
    }
}
