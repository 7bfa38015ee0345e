//! Finds the tasks held by missing workers, which have not been seen for a long time.

use std::sync::Arc;
use std::time::Duration;

use super::FailureCounter;
use crate::clock;
use crate::diagnostics::in_flight_lanes;
use crate::node::{Node, NodeError};
use crate::read::stuck::{self, WorkerLiveness};
use crate::store::rows::Task;

/// The minimum interval between lookups. A worker is never considered missing within seconds, so this is sufficient.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// After a slow lookup, the interval is this many times its duration.
const IDLE_FACTOR: u32 = 10;
/// The duration includes any suspension of the process, which must not postpone the next lookup for long.
const MAX_INTERVAL: Duration = Duration::from_secs(60);
/// A lookup ends once it has found this many tasks.
const MAX_TASKS: usize = 20_000;

/// A task without its payload, and the time at which its worker was last seen, in nanoseconds since 1970.
pub type OrphanedTask = (Arc<Task>, i64);

/// The result of the last lookup, and the time of the next.
#[derive(Default)]
pub struct OrphanCache {
    next_at: Duration,
    tasks: Vec<OrphanedTask>,
}

impl FailureCounter {
    /// The tasks held by missing workers.
    ///
    /// # Errors
    /// If the node cannot read its state.
    pub async fn orphaned_tasks(&self) -> Result<Vec<OrphanedTask>, NodeError> {
        let node = &self.node;
        let mut missed = self.missed.lock().await;
        let began = clock::monotonic();
        if began >= missed.next_at {
            missed.tasks = look_up(node).await?;
            let took = clock::monotonic().saturating_sub(began);
            missed.next_at = began + (took * IDLE_FACTOR).clamp(REFRESH_INTERVAL, MAX_INTERVAL);
        }
        if missed.tasks.is_empty() {
            return Ok(Vec::new());
        }
        // Cached tasks may have finished since the lookup.
        let held = node.scan_each(0..missed.tasks.len(), |view, at| {
            let (task, since_ns) = &missed.tasks[at];
            let now = view.live(task.uuid)?;
            let is_held =
                now.is_some_and(|it| it.is_in_flight() && it.update_time_ns == task.update_time_ns);
            Ok(is_held.then(|| (task.clone(), *since_ns)))
        });
        Ok(held.await?.into_iter().flatten().collect())
    }
}

async fn look_up(node: &Node) -> Result<Vec<OrphanedTask>, NodeError> {
    let (lanes, mut found) = (in_flight_lanes::find(node).await?, Vec::new());
    if lanes.is_empty() {
        return Ok(found);
    }
    let now_ns = node.clock().now().wall_ns;
    let signs = node.read_local(|view| Ok(WorkerLiveness::at(view, now_ns)))?;
    node.scan_each(lanes, |view, (lane, _)| {
        if found.len() < MAX_TASKS {
            found.extend(stuck::abandoned_tasks(view, &lane, &signs, now_ns)?);
        }
        Ok(())
    })
    .await?;
    Ok(found)
}
