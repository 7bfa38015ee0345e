//! kill -9: the process ends between any two instructions. Its writes stay in the system's page cache.

use super::context::FaultContext;
use crate::RunError;

/// In this percentage of cases, the node is started again at once, before the others have noticed.
const IMMEDIATE_RESTART_PERCENT: u64 = 40;

/// Kills the node, and starts it again at once or after a while.
pub async fn inject(scene: &mut FaultContext<'_>) -> Result<(), RunError> {
    let id = scene.victim()?;
    let is_at_once = scene.chance(IMMEDIATE_RESTART_PERCENT);
    scene.begin(&[id]);
    scene.cluster.node(id)?.kill().await?;
    if is_at_once {
        scene.record_detail("restarted immediately");
    } else {
        scene.wait_for_majority().await?;
    }
    let node = scene.cluster.node(id)?;
    node.start()?;
    node.wait_ready().await
}
