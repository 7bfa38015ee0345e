//! Purges dead tasks in queues with a `dead_retention`.
//!
//! No index orders dead tasks by age. The leader scans a queue's dead tasks in chunks, and again when the oldest that
//! remains is due. Only due tasks cause log entries.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;

use super::INTERVAL;
use crate::node::list::SCAN_CHUNK_TASKS;
use crate::node::step_throttle::StepThrottle;
use crate::node::{Node, NodeError};
use crate::proto::durable::{Filter, PurgeDead, command::Kind};
use crate::queue::maintenance::purge_dead;
use crate::read::list::{Order, Scope, Search};
use crate::store::View;
use crate::store::rows::{DEAD, Direction, Name};

/// The minimum pause between scans, for each retained task. If tasks die continuously, some are always due,
/// and the leader would otherwise never stop scanning.
const PAUSE_NS_PER_TASK: u64 = 1_000_000;

/// A queue and its retention in seconds. A changed retention is a new policy, which is enforced immediately.
type Policy = (Name, i64);

/// Runs until the node stops.
pub(super) async fn enforce_retention(node: Node) {
    let mut next_scans = BTreeMap::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        if node.is_ready_leader()
            && let Err(error) = scan_due_queues(&node, &mut next_scans).await
        {
            tracing::warn!(%error, "cannot purge dead tasks whose retention has ended; will retry");
        }
    }
}

/// The policies of the queues that have dead tasks, in order.
fn policies(view: &dyn View) -> Vec<Policy> {
    let policies = view.controls().iter().filter_map(|(queue, control)| {
        let retention_s = control.settings.dead_retention_s;
        let applies = retention_s > 0 && view.counts().live(queue, DEAD) > 0;
        applies.then(|| (queue.clone(), retention_s))
    });
    policies.collect()
}

async fn scan_due_queues(
    node: &Node,
    next_scans: &mut BTreeMap<Policy, i64>,
) -> Result<(), NodeError> {
    let policies = node.read_local(|view| Ok(policies(view)))?;
    let now_ns = node.clock.now().steady_ns;
    next_scans.retain(|policy, at_ns| *at_ns > now_ns && policies.binary_search(policy).is_ok());
    let mut steps = StepThrottle::background();
    for policy in policies {
        if let Entry::Vacant(entry) = next_scans.entry(policy) {
            let next_ns = scan(node, &mut steps, entry.key()).await?;
            entry.insert(next_ns);
        }
    }
    Ok(())
}

/// Purges a queue's due tasks, and returns the steady time of its next scan.
async fn scan(
    node: &Node,
    steps: &mut StepThrottle,
    (queue, retention_s): &Policy,
) -> Result<i64, NodeError> {
    let filter = Filter {
        queue: queue.to_string(),
        current_state: DEAD.to_owned(),
        ..Filter::default()
    };
    let search = Search {
        filter: &filter,
        scope: Scope::Live,
        order: Order::Uuid,
        direction: Direction::Forward,
    };
    let now = node.clock.now();
    let mut next_due_ns = retention_s.saturating_mul(1_000_000_000);
    let (mut after, mut pause_ns) = (None, 0);
    loop {
        let page = node.scan_chunk(search, after, SCAN_CHUNK_TASKS).await?;
        let mut due = Vec::new();
        for task in page.rows {
            match purge_dead::remaining_ns(&task, *retention_s, now) {
                Some(0) => due.push(Bytes::copy_from_slice(task.uuid.as_bytes())),
                remaining_ns => {
                    next_due_ns = next_due_ns.min(remaining_ns.unwrap_or(i64::MAX));
                    pause_ns += PAUSE_NS_PER_TASK;
                }
            }
        }
        let purge = |uuids| Kind::PurgeDead(PurgeDead { uuids });
        if steps.execute_for_tasks(node, &due, purge).await? > 0 {
            // The log's time may be behind this node's.
            next_due_ns = 0;
        }
        after = page.resume;
        if after.is_none() {
            return Ok(now
                .steady_ns
                .saturating_add_unsigned(pause_ns.max(next_due_ns.unsigned_abs())));
        }
    }
}
