//! SIGSTOP: a node is suspended for a while, and resumes as if no time had passed.

use rustix::process::Signal;

use super::context::FaultContext;
use crate::RunError;

/// Pauses the node, and continues it after a while.
pub async fn inject(scene: &mut FaultContext<'_>) -> Result<(), RunError> {
    let id = scene.victim()?;
    scene.begin(&[id]);
    scene.cluster.node(id)?.signal(Signal::STOP)?;
    scene.wait_for_majority().await?;
    let node = scene.cluster.node(id)?;
    node.signal(Signal::CONT)?;
    node.wait_ready().await
}
