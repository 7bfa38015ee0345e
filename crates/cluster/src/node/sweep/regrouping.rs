//! The leader's loop that moves tasks to new groups.

use std::time::Duration;

use super::MAX_POLL_INTERVAL;
use crate::node::step_throttle::StepThrottle;
use crate::node::{Node, NodeError};
use crate::proto::durable::{self, command::Kind};
use crate::store::controls::Controls;

/// The maximum number of tasks in one regrouping step. It is lower than for other steps, since each task is read.
const REGROUP_STEP: u32 = 250;
/// How many regroupings are tried while memory is short. One that is paused must not delay one that frees memory.
const MAX_CANDIDATES: usize = 16;
/// How often paused regroupings are tried again.
const PAUSE: Duration = Duration::from_secs(1);

/// Moves tasks to other groups after a queue's settings change or a limit is added, while this node is the leader.
pub async fn regroup(node: Node) {
    loop {
        tokio::time::sleep(MAX_POLL_INTERVAL).await;
        if !node.is_ready_leader() {
            continue;
        }
        match regroup_next(&node).await {
            Ok(()) => {}
            // The node has already reported that it is short of memory.
            Err(NodeError::DiskFull(_)) => tokio::time::sleep(PAUSE).await,
            Err(error) => tracing::warn!(%error, "cannot move tasks to their groups; will retry"),
        }
    }
}

/// Runs the first regrouping that memory allows to finish.
async fn regroup_next(node: &Node) -> Result<(), NodeError> {
    let mut result = Ok(());
    for regroup in node.read_local(|view| Ok(pending_regroups(view.controls())))? {
        let step = |limit| {
            Kind::Regroup(durable::Regroup {
                limit,
                ..regroup.clone()
            })
        };
        result = node
            .run_in_steps(&mut StepThrottle::foreground(REGROUP_STEP), step)
            .await;
        if !matches!(result, Err(NodeError::DiskFull(_))) {
            break;
        }
        tokio::task::yield_now().await;
    }
    result
}

/// The next tasks to move: those of queues whose settings have changed, then those of new limits.
fn pending_regroups(controls: &Controls) -> Vec<durable::Regroup> {
    let regroup = |queue: &str, prepared: &str| durable::Regroup {
        queue: queue.to_owned(),
        prepared: prepared.to_owned(),
        ..Default::default()
    };
    let queues = controls.regrouping().iter().map(|queue| regroup(queue, ""));
    let limits = controls.limits().iter().filter(|it| !it.is_enforced());
    let all = queues.chain(limits.map(|limit| regroup("", &limit.name)));
    all.take(MAX_CANDIDATES).collect()
}
