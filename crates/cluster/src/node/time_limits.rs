//! Finds the attempts that have exceeded the time limit of their stage or queue.
//!
//! No index orders attempts by their start. The leader scans a queue's tasks in flight, and again when the oldest that
//! remains can be due. Only overdue attempts cause log entries.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::ControlFlow::{Break, Continue};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::list::SCAN_CHUNK_TASKS;
use super::step_throttle::{MAX_STEP_TASKS, StepThrottle};
use super::timers::RECONNECT_NS;
use super::{Node, NodeError};
use crate::proto::durable::{FailOverdue, Filter, QueueSettings, command::Kind};
use crate::queue::rules::time_limit;
use crate::read::list::{Order, Scope, Search};
use crate::store::keyed_limits::NS_PER_S;
use crate::store::rows::{Direction, Name};

const INTERVAL: Duration = Duration::from_millis(250);
/// The minimum pause between scans, for each task that was read. It keeps scans to a small share of the leader's time.
const PAUSE_NS_PER_TASK: i64 = 50_000;
const STATES_PER_STEP: usize = 1000;

/// A queue's time limits in seconds, by stage. The empty name stands for the queue's own.
type TimeLimits = Arc<[(String, i64)]>;
/// A queue, a working state, which stages may share, and the queue's limits. A changed limit is enforced immediately.
type Lane = (Name, Name, TimeLimits);

fn time_limits(settings: &QueueSettings) -> Option<TimeLimits> {
    let stages = settings.stages.iter();
    let stages = stages.map(|(name, stage)| (name.as_str(), stage.time_limit_s));
    let all = stages.chain([("", settings.time_limit_s)]);
    let limits = all.filter(|(_, limit_s)| *limit_s > 0);
    let limits = Vec::from_iter(limits.map(|(name, limit_s)| (name.to_owned(), limit_s)));
    (!limits.is_empty()).then(|| limits.into())
}

/// Runs until the node stops.
pub(super) async fn enforce(node: Node) {
    let mut next_scans = BTreeMap::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        if node.is_ready_leader()
            && let Err(error) = scan_due_lanes(&node, &mut next_scans).await
        {
            tracing::warn!(%error, "cannot fail the attempts that exceed their time limit; will retry");
        }
    }
}

/// The lanes that have a time limit and tasks in flight, in order.
async fn limited_lanes(node: &Node) -> Result<Vec<Lane>, NodeError> {
    let limited: Vec<(Name, TimeLimits)> = node.read_local(|view| {
        let controls = view.controls().iter();
        let limited = controls
            .filter_map(|(queue, it)| time_limits(&it.settings).map(|all| (queue.clone(), all)));
        Ok(limited.collect())
    })?;
    let (mut lanes, mut from) = (Vec::new(), Name::default());
    let mut queues = limited.as_slice();
    node.scan(|view| {
        let Some(((queue, limits), later)) = queues.split_first() else {
            return Ok(Break(()));
        };
        let counts = view.counts().queue(queue);
        let busy_queue = counts.into_iter().filter(|counts| counts.in_flight > 0);
        let first = std::mem::take(&mut from);
        let mut states = busy_queue.flat_map(|counts| counts.states.iter_from(&first));
        let step = states.by_ref().take(STATES_PER_STEP);
        let busy = step.filter(|(_, count)| count.in_flight > 0);
        lanes.extend(busy.map(|(state, _)| (queue.clone(), state.clone(), limits.clone())));
        match states.next() {
            Some((state, _)) => from = state.clone(),
            None => queues = later,
        }
        Ok(Continue(()))
    })
    .await?;
    Ok(lanes)
}

async fn scan_due_lanes(
    node: &Node,
    next_scans: &mut BTreeMap<Lane, i64>,
) -> Result<(), NodeError> {
    let lanes = limited_lanes(node).await?;
    let now_ns = node.clock.now().steady_ns;
    next_scans.retain(|lane, at_ns| *at_ns > now_ns && lanes.binary_search(lane).is_ok());
    let mut overdue = Vec::new();
    let mut scanned = Vec::new();
    for lane in lanes {
        if let Entry::Vacant(entry) = next_scans.entry(lane) {
            let next_ns = scan(node, entry.key(), &mut overdue).await?;
            scanned.push((entry.into_key(), next_ns));
        }
    }
    overdue.sort_unstable();
    overdue.dedup();
    let command = |uuids| Kind::FailOverdue(FailOverdue { uuids });
    let mut steps = StepThrottle::foreground(MAX_STEP_TASKS);
    // A task that was kept may only have been ahead of the log's time, so its lane is scanned again.
    if steps.execute_for_tasks(node, &overdue, command).await? == 0 {
        next_scans.extend(scanned);
    }
    Ok(())
}

/// Collects a lane's overdue tasks, and returns the steady time of its next scan.
async fn scan(
    node: &Node,
    (queue, state, limits): &Lane,
    overdue: &mut Vec<Bytes>,
) -> Result<i64, NodeError> {
    let filter = Filter {
        queue: queue.to_string(),
        current_state: state.to_string(),
        ..Filter::default()
    };
    let search = Search {
        filter: &filter,
        scope: Scope::Live,
        order: Order::Uuid,
        direction: Direction::Forward,
    };
    let (recovered_ns, now) = (node.recovered_ns(), node.clock.now());
    let uptime_ns = now.steady_ns.saturating_sub(recovered_ns);
    // An attempt that starts after this scan is overdue after the shortest limit at the earliest.
    let shortest_s = limits.iter().map(|(_, limit_s)| *limit_s).min();
    let mut left_ns = shortest_s.unwrap_or(0).saturating_mul(NS_PER_S);
    let (mut after, mut pause_ns) = (None, 0);
    loop {
        let page = node.scan_chunk(search, after, SCAN_CHUNK_TASKS).await?;
        let limits_s: Vec<i64> = node.read_local(|view| {
            let tasks = page.rows.iter();
            Ok(tasks.map(|task| time_limit::of_task(view, task)).collect())
        })?;
        for (task, limit_s) in page.rows.into_iter().zip(limits_s) {
            pause_ns += PAUSE_NS_PER_TASK;
            let run_time_ns = time_limit::run_time_ns(&task, now);
            // During an outage, its worker could report neither an outcome nor a step.
            let may_reconnect = uptime_ns < RECONNECT_NS.min(run_time_ns);
            if time_limit::is_overdue(&task, limit_s, now) && !may_reconnect {
                node.store_progress(&task);
                overdue.push(Bytes::copy_from_slice(task.uuid.as_bytes()));
            } else if task.is_in_flight() && limit_s > 0 {
                let limit_ns = limit_s.saturating_mul(NS_PER_S);
                left_ns = left_ns.min(limit_ns.saturating_sub(run_time_ns));
            }
        }
        after = page.resume;
        if after.is_none() {
            return Ok(now.steady_ns.saturating_add(pause_ns.max(left_ns)));
        }
    }
}
