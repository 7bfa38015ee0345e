//! Finds the tasks held by missing workers, which have not been seen for a long time.

use std::sync::Arc;
use std::time::Duration;

use super::FailureCounter;
use crate::clock;
use crate::node::NodeError;
use crate::queue::base::payloads::PayloadBudget;
use crate::read::stuck::{self, WorkerLiveness};
use crate::store::rows::Task;

/// The minimum interval between lookups. A worker is never considered missing within seconds, so this is sufficient.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum number of lanes scanned.
const MAX_LANES: usize = 100;

/// A task without its payload, and the time at which its worker was last seen, in nanoseconds since 1970.
pub type OrphanedTask = (Arc<Task>, i64);

/// The result and time of the last lookup.
#[derive(Default)]
pub struct OrphanCache {
    at: Option<Duration>,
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
        let now = clock::monotonic();
        let is_old = |at: Duration| now.saturating_sub(at) >= REFRESH_INTERVAL;
        if missed.at.is_none_or(is_old) {
            let now_ns = node.clock().now().wall_ns;
            let found = node.read_local(|view| {
                let lanes = stuck::in_flight_lanes(view);
                // If no task is in flight, no worker can be missing.
                let signs = (!lanes.is_empty()).then(|| WorkerLiveness::at(view, now_ns));
                Ok((lanes, signs.unwrap_or_default()))
            });
            let (lanes, signs) = found?;
            missed.tasks.clear();
            for lane in lanes.iter().take(MAX_LANES) {
                let more =
                    node.read_local(|view| stuck::abandoned_tasks(view, lane, &signs, now_ns))?;
                missed.tasks.extend(more);
                tokio::task::yield_now().await;
            }
            missed.at = Some(now);
        }
        // Cached tasks may have finished since the lookup.
        let (mut held, mut budget) = (Vec::new(), PayloadBudget::for_read());
        for (task, since_ns) in &missed.tasks {
            if budget.is_spent() {
                tokio::task::yield_now().await;
                budget = PayloadBudget::for_read();
            }
            if let Some(now) = node.read_local(|view| view.live(task.uuid))? {
                budget.charge(&now);
                if now.is_in_flight() && now.update_time_ns == task.update_time_ns {
                    held.push((task.clone(), *since_ns));
                }
            }
        }
        Ok(held)
    }
}
