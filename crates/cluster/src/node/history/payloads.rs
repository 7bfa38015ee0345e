//! Deletes kept payloads when their retention ends, their tasks leave the archive, or the archive is full.

use std::collections::BTreeMap;
use std::ops::ControlFlow::{Break, Continue};
use std::time::Duration;

use metrics::counter;

use super::{INTERVAL, as_ns, may_enforce_size};
use crate::node::step_throttle::{MAX_STEP_TASKS, StepThrottle};
use crate::node::{Node, NodeError};
use crate::proto::durable::{PayloadRetention, PurgePayloads, command::Kind};
use crate::queue::rules::kept_payloads::{self, KeptRow};
use crate::store::rows::Name;
use crate::store::{StoreError, View};

/// Short, because tasks that finish before a new default is replicated lose their payloads.
const PENDING_INTERVAL: Duration = Duration::from_millis(10);
/// A check reads a row of each queue that keeps payloads. This pause keeps checks to a small share of the leader's time.
const PAUSE_PER_QUEUE: Duration = Duration::from_micros(100);

/// Copies the leader's option to the state, so that all nodes keep the same payloads. Runs until the node stops.
pub(super) async fn replicate_default(node: Node) {
    let kept_ns = node.history.options.payload_retention.map_or(0, as_ns);
    loop {
        let current = node.read_local(|view| kept_payloads::default_retention_ns(view));
        if current.is_ok_and(|current| current != kept_ns) {
            if !node.is_ready_leader() {
                tokio::time::sleep(PENDING_INTERVAL).await;
                continue;
            }
            let set = Kind::SetPayloadRetention(PayloadRetention { kept_ns });
            if let Err(error) = node.execute(set, None).await {
                tracing::warn!(%error, "cannot apply --payload-retention; will retry");
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Runs until the node stops.
pub(super) async fn enforce_limits(node: Node) {
    count_evicted(0);
    loop {
        if may_enforce_size(&node).await
            && let Err(error) = purge(&node).await
        {
            tracing::warn!(%error, "cannot delete the payloads of finished tasks; will retry");
        }
    }
}

fn count_evicted(rows: u64) {
    counter!("corndogs_history_evicted_total", "kind" => "payloads").increment(rows);
}

async fn purge(node: &Node) -> Result<(), NodeError> {
    if node.read_local(|view| Ok(view.ledger().history().kept_bytes()))? == 0 {
        return Ok(());
    }
    let mut steps = StepThrottle::foreground(MAX_STEP_TASKS);
    let now_ns = node.clock.now().steady_ns;
    let oldest = oldest_rows(node).await?;
    let pause = PAUSE_PER_QUEUE.saturating_mul(u32::try_from(oldest.len()).unwrap_or(u32::MAX));
    let due = node.scan_each(oldest.into_values(), |view, row: KeptRow| {
        let before_ns = cutoff_ns(view, &row.queue, now_ns)?;
        Ok((row.since_ns < before_ns).then_some(row.queue))
    });
    let due: Vec<Name> = due.await?.into_iter().flatten().collect();
    for queue in due {
        // The retention may have been extended while earlier queues were purged.
        let before_ns = node.read_local(|view| cutoff_ns(view, &queue, now_ns))?;
        purge_queue(node, &mut steps, &queue, before_ns).await?;
    }
    for (queue, (before_ns, rows)) in plan_eviction(node).await? {
        purge_queue(node, &mut steps, &queue, before_ns).await?;
        count_evicted(rows);
    }
    tokio::time::sleep(pause.saturating_sub(INTERVAL)).await;
    Ok(())
}

async fn purge_queue(
    node: &Node,
    steps: &mut StepThrottle,
    queue: &str,
    before_ns: i64,
) -> Result<(), NodeError> {
    let step = |limit| {
        Kind::PurgePayloads(PurgePayloads {
            queue: queue.to_owned(),
            before_ns,
            limit,
        })
    };
    node.run_in_steps(steps, step).await
}

/// Payloads from before this time are past their retention, or have outlived their tasks.
fn cutoff_ns(view: &dyn View, queue: &str, now_ns: i64) -> Result<i64, StoreError> {
    let archive = view.ledger().history().archive().get(queue);
    let archived_since_ns = archive.map_or(view.header().now.steady_ns, |(_, size)| size.oldest_ns);
    let retained_since_ns = now_ns.saturating_sub(kept_payloads::retention_ns(view, queue)?);
    Ok(retained_since_ns.max(archived_since_ns))
}

/// Each queue's oldest row, by age.
async fn oldest_rows(node: &Node) -> Result<BTreeMap<(i64, Name), KeptRow>, NodeError> {
    let (mut rows, mut queue) = (BTreeMap::new(), Name::default());
    node.scan(|view| {
        let Some(row) = KeptRow::first_after_queue(view, &queue)? else {
            return Ok(Break(()));
        };
        queue = row.queue.clone();
        rows.insert((row.since_ns, queue.clone()), row);
        Ok(Continue(()))
    })
    .await?;
    Ok(rows)
}

/// Selects the oldest rows beyond the size limit. Returns each queue's cutoff, and its number of selected rows.
async fn plan_eviction(node: &Node) -> Result<BTreeMap<Name, (i64, u64)>, NodeError> {
    let mut cutoffs = BTreeMap::<Name, (i64, u64)>::new();
    let mut excess = node.archive_stats()?.excess_kept_bytes();
    if excess == 0 {
        return Ok(cutoffs);
    }
    let mut oldest = oldest_rows(node).await?;
    while excess > 0
        && let Some((_, row)) = oldest.pop_first()
    {
        excess = excess.saturating_sub(row.footprint.disk_bytes());
        if let Some(next) = node.read_local(|view| row.successor(view))? {
            oldest.insert((next.since_ns, next.queue.clone()), next);
        }
        let cutoff = cutoffs.entry(row.queue).or_default();
        *cutoff = (row.since_ns.saturating_add(1), cutoff.1 + 1);
        tokio::task::coop::consume_budget().await;
    }
    Ok(cutoffs)
}
