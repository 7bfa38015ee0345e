//! `GetRun`: the progress and outcome of a run. Run names are global, so each caller sees only the tasks in its own
//! queues.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use tonic::Status;
use uuid::Uuid;

use super::list_runs;
use crate::access::{Caller, RoleScope};
use crate::api::convert::responses::saturating_i64;
use crate::api::convert::run_lines;
use crate::api::convert::validate::{self, CheckResult};
use crate::api::request::authorization::{INSPECT, WaitingCaller};
use crate::api::request::backend::Backend;
use crate::api::request::call_runner::LongPoll;
use crate::api::wire::status::to_status;
use crate::node::Node;
use crate::node::list::RowDecision;
use crate::proto::durable::{self, Filter};
use crate::proto::v1alpha1 as api;
use crate::queue::TaskRow;
use crate::queue::base::lookup;
use crate::queue::workflows::cancel_run::is_canceled_in;
use crate::queue::workflows::runs;
use crate::read::joins;
use crate::read::list::{Order, Scope, Search};
use crate::read::queue_stats::count_suspended;
use crate::store::rows::{DEAD, Direction, Name, Task, TaskList};
use crate::store::run_counts::{RunCounts, unfinished_in};
use crate::store::{StoreError, StoreState, View};

/// The maximum number of pending tasks in a response, and the number compared to find the oldest.
const MAX_PENDING_TASKS: usize = 10;
const MAX_COMPARED_TASKS: usize = 500;
/// The number of queues read per acquisition of the store lock.
const SCAN_BATCH_SIZE: usize = 100;
/// The maximum number of canceled queues in a response.
const MAX_CANCELED_QUEUES: usize = 100;
/// Up to this many lanes are scanned individually. With more, all tasks of the run are scanned instead.
const MAX_LANE_SCANS: usize = 20;

/// Returns a run's progress as soon as the run has finished or the wait has expired.
///
/// # Errors
/// If a field is invalid, the caller's permissions were revoked, or the node cannot serve the read.
pub async fn get(
    backend: &Backend,
    request: api::GetRunRequest,
    patience: LongPoll,
) -> Result<api::GetRunResponse, Status> {
    let node = &backend.node;
    let LongPoll {
        asker,
        longest,
        waited,
    } = patience;
    validate_run_name(&request.run)?;
    validate::wait_ms("wait_ms", request.wait_ms)?;
    let run = &*request.run;
    let goes_on = |view: &dyn View| Ok(is_unfinished(view, run, &asker));
    let end = |state: &mut StoreState| state.await_run(run);
    match longest.is_zero() {
        true => node.read(goes_on).await,
        false => {
            let is_over = |goes_on: &bool| !goes_on;
            node.read_when_finished(end, longest, &waited, goes_on, is_over)
                .await
        }
    }
    .map_err(to_status)?;
    let caller = asker.caller()?;
    let sees_all = caller.has_role(INSPECT, RoleScope::AllQueues);
    let Some(seen) = read_visible_run(node, run, &caller, sees_all).await? else {
        return Ok(api::GetRunResponse::default());
    };
    let may_see = |queue: &str| sees_all || caller.has_role(INSPECT, RoleScope::Queue(queue));
    let way = node.read_local(|view| joins::critical_path(view, &seen.sum.last_uuid, &may_see));
    let waits_for = oldest_pending_tasks(node, run, &seen.lines, sees_all).await?;
    let (stuck, stuck_on) = match seen.sum.is_canceled {
        true => (String::new(), None),
        false => list_runs::read_stuck_reason(backend, run, &may_see).await?,
    };
    let goes_on = |line: &api::RunLine| line.state != DEAD || line.in_flight > 0;
    // Of the tasks submitted before cluster version 4, only the live ones are known.
    let or_since = |time: i64| match time {
        0 => waits_for.iter().map(|task| task.since).min().unwrap_or(0),
        time => time,
    };
    Ok(api::GetRunResponse {
        is_known: true,
        is_over: !seen.lines.iter().any(goes_on),
        is_canceled: seen.sum.is_canceled,
        submitted: saturating_i64(seen.sum.submitted),
        completed: saturating_i64(seen.sum.completed),
        canceled: saturating_i64(seen.sum.canceled),
        expired: saturating_i64(seen.sum.expired),
        lines: run_lines::fit(seen.lines),
        first_time: or_since(seen.sum.first_ns),
        last_time: or_since(seen.sum.last_ns),
        waits_for,
        slowest_way: way
            .map_err(to_status)?
            .iter()
            .filter(|row| !is_hidden_by_key(row, &asker))
            .map(to_critical_path_task)
            .collect(),
        canceled_queues: seen.canceled_queues,
        stuck,
        stuck_on_uuid: stuck_on.map(String::from).unwrap_or_default(),
    })
}

/// A key's holder reveals its run, which must not reveal the key's finished tasks.
fn is_hidden_by_key(row: &TaskRow, caller: &WaitingCaller) -> bool {
    row.is_archived()
        && !row.original_unique_key().is_empty()
        && !caller.can_find_finished(&row.queue)
}

/// Whether the run has unfinished tasks that the caller may read.
fn is_unfinished(view: &dyn View, run: &str, asker: &WaitingCaller) -> bool {
    // Authenticate again, because the access rules may change while the call waits.
    let Ok(caller) = asker.caller() else {
        return false;
    };
    let counts = view.counts().runs().get(run);
    let mut lines = counts.into_iter().flat_map(RunCounts::lanes);
    let goes_on = |(queue, state, line)| {
        unfinished_in(state, line) > 0 && caller.has_role(INSPECT, RoleScope::Queue(queue))
    };
    lines.any(goes_on)
}

/// The part of a run that a caller may read.
struct VisibleRun {
    /// Whether the run is fully canceled, and the outcomes of its tasks.
    sum: durable::Run,
    lines: Vec<api::RunLine>,
    /// The queues in which the run is canceled, unless it is canceled in all of them.
    canceled_queues: Vec<String>,
}

impl VisibleRun {
    /// For a run that is canceled in all queues or in none.
    fn uniform(sum: durable::Run, lines: Vec<api::RunLine>) -> Self {
        Self {
            sum,
            lines,
            canceled_queues: Vec::new(),
        }
    }
}

/// Reads the part of a run that the caller may read; `None` if there is none.
async fn read_visible_run(
    node: &Node,
    run: &str,
    caller: &Caller,
    sees_all: bool,
) -> Result<Option<VisibleRun>, Status> {
    let may_see = |queue: &str| sees_all || caller.has_role(INSPECT, RoleScope::Queue(queue));
    // One read, or a task that ends in between would be counted as both live and ended.
    let look = |view: &dyn View| {
        let known = runs::get(view, run)?;
        let counts = view.counts().runs().get(run).cloned();
        let piece = match sees_all && known.as_ref().is_none_or(|known| known.marks.is_empty()) {
            true => Vec::new(),
            false => runs::by_queue(view, run, "", SCAN_BATCH_SIZE)?,
        };
        Ok((known, counts.unwrap_or_default(), piece))
    };
    let (known, counts, mut piece) = node.read_local(look).map_err(to_status)?;
    let Some(known) = known else {
        return Ok(None);
    };
    let lines = visible_lanes(node, run, &counts, &may_see).await?;
    if sees_all && known.marks.is_empty() {
        return Ok(Some(VisibleRun::uniform(known, lines)));
    }
    let mut queues: BTreeSet<String> = lines.iter().map(|line| line.queue.clone()).collect();
    let (mut own, mut after) = (durable::Run::default(), String::new());
    while let Some((last, _)) = piece.last() {
        after = last.to_string();
        for (queue, part) in piece.into_iter().filter(|(queue, _)| may_see(queue)) {
            queues.insert(queue.to_string());
            add_queue_totals(&mut own, part);
        }
        tokio::task::yield_now().await;
        let next = node.read_local(|view| runs::by_queue(view, run, &after, SCAN_BATCH_SIZE));
        piece = next.map_err(to_status)?;
    }
    // For a run that finished before cluster version 4, only the queue of its last task is known.
    let is_older = after.is_empty() && !sees_all;
    if is_older
        && node
            .read_local(|view| ended_in_visible_queue(view, &known, &may_see))
            .map_err(to_status)?
    {
        // Omit the counts, which may include other callers' tasks.
        let end = durable::Run {
            is_canceled: known.is_canceled,
            last_ns: known.last_ns,
            last_uuid: known.last_uuid,
            ..durable::Run::default()
        };
        return Ok(Some(VisibleRun::uniform(end, lines)));
    }
    if queues.is_empty() && !sees_all {
        return Ok(None);
    }
    // Tasks submitted before the cluster reached this version are known only while they are live.
    let live = lines.iter().map(|line| line.live.unsigned_abs());
    own.submitted = live.sum::<u64>() + own.completed + own.canceled + own.expired;
    let sum = if sees_all { known.clone() } else { own };
    let mut canceled = queues.clone();
    canceled.retain(|queue| is_canceled_in(&known, queue));
    let is_canceled = !canceled.is_empty() && canceled.len() == queues.len();
    let canceled = canceled.into_iter().filter(|_| !is_canceled);
    Ok(Some(VisibleRun {
        sum: durable::Run { is_canceled, ..sum },
        lines,
        canceled_queues: canceled.take(MAX_CANCELED_QUEUES).collect(),
    }))
}

/// Whether a run has finished and its last task was in a queue that the caller may read.
fn ended_in_visible_queue(
    view: &dyn View,
    run: &durable::Run,
    may_see: &dyn Fn(&str) -> bool,
) -> Result<bool, StoreError> {
    let ended = run.completed + run.canceled + run.expired;
    let last = Uuid::from_slice(&run.last_uuid).ok();
    let last = last
        .map(|last| lookup::find_by_uuid(view, last))
        .transpose()?;
    let is_ours = last.flatten().is_some_and(|last| may_see(&last.queue));
    Ok(is_ours && ended == run.submitted)
}

/// Adds the outcomes of one queue's tasks to the total.
fn add_queue_totals(sum: &mut durable::Run, part: durable::Run) {
    sum.completed += part.completed;
    sum.canceled += part.canceled;
    sum.expired += part.expired;
    sum.first_ns = match sum.first_ns {
        0 => part.first_ns,
        first_ns => first_ns.min(part.first_ns),
    };
    sum.last_ns = sum.last_ns.max(part.last_ns);
    // Among tasks that ended at the same time, a join has a newer uuid than its parts.
    if (part.ended_ns, &part.last_uuid) > (sum.ended_ns, &sum.last_uuid) {
        sum.ended_ns = part.ended_ns;
        sum.last_uuid = part.last_uuid;
    }
}

async fn visible_lanes(
    node: &Node,
    run: &str,
    counts: &RunCounts,
    may_see: &(dyn Fn(&str) -> bool + Sync),
) -> Result<Vec<api::RunLine>, Status> {
    let (mut lines, mut start, mut looks) = (Vec::new(), Name::default(), MAX_COMPARED_TASKS);
    let scan = node.scan(|view| {
        let (lanes, next) = counts.lane_batch(&start);
        for (queue, state, line) in lanes.into_iter().filter(|(queue, ..)| may_see(queue)) {
            let (line, list) = (line.reported(state), TaskList::Run { run });
            let suspended = count_suspended(view, list, (queue, state), line.delayed, &mut looks)?;
            lines.push(api::RunLine {
                queue: queue.to_owned(),
                state: state.to_owned(),
                live: saturating_i64(line.live),
                in_flight: saturating_i64(line.in_flight),
                delayed: saturating_i64(line.delayed.saturating_sub(suspended)),
                suspended: saturating_i64(suspended),
            });
        }
        let Some(next) = next else {
            return Ok(ControlFlow::Break(()));
        };
        start = next;
        Ok(ControlFlow::Continue(()))
    });
    scan.await.map_err(to_status)?;
    Ok(lines)
}

/// A sample of the tasks that are in flight or claimable, starting with those that have been in that condition longest.
async fn oldest_pending_tasks(
    node: &Node,
    run: &str,
    lines: &[api::RunLine],
    sees_all: bool,
) -> Result<Vec<api::RunTask>, Status> {
    let may_go_on = |line: &&api::RunLine| {
        line.in_flight > 0 || (line.state != DEAD && line.live > line.delayed + line.suspended)
    };
    let lines: Vec<&api::RunLine> = lines.iter().filter(may_go_on).collect();
    let filters = match lines.len() {
        0 => return Ok(Vec::new()),
        len if sees_all || len > MAX_LANE_SCANS => vec![Filter {
            run: run.to_owned(),
            ..Filter::default()
        }],
        _ => node
            .read_local(|view| Ok(lane_filters(view, run, &lines)))
            .map_err(to_status)?,
    };
    let queues: BTreeSet<&str> = lines.iter().map(|line| line.queue.as_str()).collect();
    let is_ours = |task: &Task| {
        let goes_on = task.is_in_flight() || (!task.is_delayed && *task.current_state != *DEAD);
        goes_on && *task.extras.run == *run && queues.contains(&*task.queue)
    };
    let mut found = Vec::new();
    for filter in &filters {
        let search = Search {
            filter,
            scope: Scope::Live,
            order: Order::Uuid,
            direction: Direction::Forward,
        };
        let mut compared = 0;
        let take = |row: &TaskRow| {
            if !is_ours(row) {
                return RowDecision::Passed;
            }
            if compared == MAX_COMPARED_TASKS {
                return RowDecision::Full;
            }
            compared += 1;
            found.push(to_run_task(row));
            RowDecision::Taken
        };
        node.list(search, None, take).await.map_err(to_status)?;
    }
    found.sort_by_key(|task| task.since);
    found.truncate(MAX_PENDING_TASKS);
    Ok(found)
}

/// Builds a filter for the run's tasks in each lane. Each filter scans either the run's tasks or the lane's tasks,
/// whichever are fewer.
fn lane_filters(view: &dyn View, run: &str, lines: &[&api::RunLine]) -> Vec<Filter> {
    let counts = view.counts();
    let of_run = counts.runs().get(run).map_or(0, |counts| counts.live);
    let filter = |line: &&api::RunLine| {
        let states = counts.queue(&line.queue).map(|queue| &queue.states);
        let of_state = states.and_then(|states| states.get(&line.state));
        let is_shorter = of_state.is_none_or(|(_, count)| count.live < of_run);
        Filter {
            queue: line.queue.clone(),
            current_state: line.state.clone(),
            run: if is_shorter {
                String::new()
            } else {
                run.to_owned()
            },
            ..Filter::default()
        }
    };
    lines.iter().map(filter).collect()
}

fn to_run_task(task: &Task) -> api::RunTask {
    let is_in_flight = task.is_in_flight();
    api::RunTask {
        uuid: task.uuid.to_string(),
        queue: task.queue.to_string(),
        state: task.current_state.to_string(),
        worker: match is_in_flight {
            true => task.worker.to_string(),
            false => String::new(),
        },
        since: task.claimed_or_waiting_since_ns(),
        is_in_flight,
        ended: 0,
    }
}

fn to_critical_path_task(row: &TaskRow) -> api::RunTask {
    let is_over = matches!(row, TaskRow::Archived(_));
    api::RunTask {
        since: row.not_before_ns.max(row.submit_time_ns),
        ended: if is_over { row.update_time_ns } else { 0 },
        worker: row.worker.to_string(),
        ..to_run_task(row)
    }
}

/// Validates a run name.
///
/// # Errors
/// If the name is empty or invalid.
pub fn validate_run_name(run: &str) -> CheckResult {
    match run {
        "" => validate::invalid("run", "is required"),
        run => validate::name("run", run),
    }
}
