//! The leader's loop that moves tasks to new groups.

use super::MAX_POLL_INTERVAL;
use crate::node::Node;
use crate::node::step_throttle::StepThrottle;
use crate::proto::durable::{self, command::Kind};
use crate::store::controls::Controls;

/// The maximum number of tasks in one regrouping step. It is lower than for other steps, since each task is read.
const REGROUP_STEP: u32 = 250;

/// Moves tasks to other groups after a queue's settings change or a limit is added, while this node is the leader.
pub async fn regroup(node: Node) {
    loop {
        tokio::time::sleep(MAX_POLL_INTERVAL).await;
        if !node.is_ready_leader() {
            continue;
        }
        let regrouped = match node.read_local(|view| Ok(next_regroup(view.controls()))) {
            Ok(None) => continue,
            Ok(Some(regroup)) => {
                let step = |limit| {
                    Kind::Regroup(durable::Regroup {
                        limit,
                        ..regroup.clone()
                    })
                };
                node.run_in_steps(&mut StepThrottle::foreground(REGROUP_STEP), step)
                    .await
            }
            Err(error) => Err(error),
        };
        if let Err(error) = regrouped {
            tracing::warn!(%error, "cannot move tasks to their groups; will retry");
        }
    }
}

/// The next tasks to move: those of a queue whose settings have changed, then those of a new limit.
fn next_regroup(controls: &Controls) -> Option<durable::Regroup> {
    let regroup = |queue: &str, prepared: &str| durable::Regroup {
        queue: queue.to_owned(),
        prepared: prepared.to_owned(),
        ..Default::default()
    };
    if let Some(queue) = controls.regrouping().first() {
        return Some(regroup(queue, ""));
    }
    let mut limits = controls.limits().iter();
    let limit = limits.find(|limit| !limit.is_enforced())?;
    Some(regroup("", &limit.name))
}
