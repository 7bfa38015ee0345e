//! Finds the tasks that are in flight.

use crate::diagnostics::in_flight_lanes;
use crate::node::{Node, NodeError};
use crate::proto::durable::Filter;
use crate::proto::v1alpha1::RunningTask;
use crate::queue::base::payloads::PayloadBudget;
use crate::read::list::{self, Order, Scope, Search};
use crate::read::stuck::WorkerLiveness;
use crate::store::rows::{Direction, Name, Task};

const MAX_SCANNED_TASKS: usize = 50_000;
/// The number of tasks scanned per acquisition of the store lock.
const SCAN_BATCH_SIZE: usize = 64;

/// The tasks in flight.
#[derive(Default)]
pub struct RunningTasks {
    pub leases: Vec<Lease>,
    pub is_truncated: bool,
}

/// A task in flight, and who claimed it from which state.
#[derive(Default)]
pub struct Lease {
    pub task: RunningTask,
    pub worker: Name,
    /// Empty for a polling worker.
    pub session: Name,
    pub state: Name,
    /// The time of the claim or the last extension.
    pub renewed_ns: i64,
}

pub async fn scan(node: &Node) -> Result<RunningTasks, NodeError> {
    let now_ns = node.clock().now().wall_ns;
    let mut lanes = in_flight_lanes::find(node).await?;
    if lanes.is_empty() {
        return Ok(RunningTasks::default());
    }
    // A state may also have a large backlog, which must not use up the scan before the others have had their share.
    lanes.sort_by_key(|(_, live)| *live);
    let history = node.read_local(|view| Ok(WorkerLiveness::at(view, now_ns)))?;
    let (mut leases, mut scanned) = (Vec::new(), 0);
    let mut backlog = PayloadBudget::for_read();
    for ((queue, state), _) in lanes {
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
        let mut after = None;
        loop {
            if scanned >= MAX_SCANNED_TASKS || backlog.is_spent() {
                return Ok(RunningTasks {
                    leases,
                    is_truncated: true,
                });
            }
            let page =
                node.read_local(|view| list::read_page(view, search, after, SCAN_BATCH_SIZE))?;
            let waiting = page.rows.iter().filter(|task| !task.is_in_flight());
            waiting.for_each(|task| backlog.charge(task));
            let running = page.rows.iter().filter(|task| task.is_in_flight());
            leases.extend(running.map(|task| to_lease(task, history.usual_run_time(task), now_ns)));
            (scanned, after) = (scanned + page.looked_at, page.resume);
            tokio::task::yield_now().await;
            if after.is_none() {
                break;
            }
        }
    }
    Ok(RunningTasks {
        leases,
        is_truncated: false,
    })
}

fn to_lease(task: &Task, usual: Option<(u64, i64)>, now_ns: i64) -> Lease {
    let (usual_us, overdue_after_ns) = usual.unwrap_or((0, i64::MAX));
    let function = task.extras.function();
    Lease {
        task: RunningTask {
            uuid: task.uuid.to_string(),
            queue: task.queue.to_string(),
            function: function
                .map(|name| format!("{name:.255}"))
                .unwrap_or_default(),
            attempt: task.attempt,
            claim_time: task.claimed_ns,
            usual_us: i64::try_from(usual_us).unwrap_or(i64::MAX),
            is_overdue: now_ns > overdue_after_ns,
        },
        worker: task.worker.clone(),
        session: task.extras.session.clone(),
        state: task.last_wait().1.clone(),
        renewed_ns: task.update_time_ns,
    }
}
