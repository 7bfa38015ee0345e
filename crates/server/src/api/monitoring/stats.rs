//! Calls for statistics: validates windows and pages, and builds the responses.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use tonic::Status;

use super::annotations;
use crate::access::{Caller, RoleScope};
use crate::api::convert::responses::saturating_i64;
use crate::api::convert::validate::{self, CheckResult, invalid};
use crate::api::queues::counts::off_thread;
use crate::api::request::authorization::MONITOR;
use crate::api::request::backend::Backend;
use crate::api::wire::status::to_status;
use crate::proto::v1alpha1::*;
use crate::read::functions;
use crate::read::queue_stats::{
    self, EventTotals, LaneSearch, LaneSnapshot, LaneStats, VisibilityFilter, WorkerActivity,
};
use crate::store::rows::{DEAD, is_custom_state};
use crate::store::stats::{
    Event, Flows, Histogram, Resolution, StatsCell, Subject, SubjectKind, Window,
};
use crate::store::{StoreError, View};

const NS_PER_S: i64 = 1_000_000_000;
const NS_PER_MS: i64 = 1_000_000;
/// The length of a window whose start is not given.
const DEFAULT_WINDOW_NS: i64 = 3600 * NS_PER_S;
const DEFAULT_ROWS: usize = 100;
const MAX_ROWS: usize = 1000;

/// The window that a request asks for.
#[derive(Clone, Copy, Debug)]
pub struct RequestedWindow {
    since_ns: i64,
    until_ns: i64,
    now_ns: i64,
    resolution: Option<Resolution>,
}

impl RequestedWindow {
    pub(super) fn parse(since: i64, until: i64, now_ns: i64) -> CheckResult<Self> {
        validate::time("since", since)?;
        validate::time("until", until)?;
        let until_ns = if until == 0 { now_ns } else { until };
        let since_ns = match since {
            0 => until_ns.saturating_sub(DEFAULT_WINDOW_NS),
            since => since,
        };
        if since_ns >= until_ns {
            return invalid("since", "must be earlier than until");
        }
        Ok(Self {
            since_ns,
            until_ns,
            now_ns,
            resolution: None,
        })
    }

    /// Returns the resolved window and the current time.
    pub fn resolve(self, view: &dyn View) -> (Window, i64) {
        let now_ns = self.now_ns.max(view.header().now.wall_ns);
        let figures = view.stats();
        let window = figures.window(self.since_ns, self.until_ns, now_ns, self.resolution);
        (window, now_ns)
    }
}

/// Parses the maximum number of rows in a response.
fn parse_row_limit(field: &str, asked: i32) -> CheckResult<usize> {
    match usize::try_from(asked) {
        Ok(0) => Ok(DEFAULT_ROWS),
        Ok(rows) if rows <= MAX_ROWS => Ok(rows),
        _ => invalid(field, format!("must be from 0 to {MAX_ROWS}, got {asked}")),
    }
}

fn validate_names(names: &[(&str, &str)]) -> CheckResult {
    let mut names = names.iter();
    names.try_for_each(|(field, name)| validate::name(field, name))
}

/// A filter's name; `None` for an empty one, which means all.
fn non_empty(name: &str) -> Option<&str> {
    (!name.is_empty()).then_some(name)
}

/// Returns a predicate for whether the caller may read a queue. `None` stands for the total over all queues.
fn visibility_filter(caller: &Caller) -> impl Fn(Option<&str>) -> bool {
    |queue| {
        caller.has_role(
            MONITOR,
            queue.map_or(RoleScope::AllQueues, RoleScope::Queue),
        )
    }
}

pub async fn get_queues(
    backend: &Backend,
    request: GetQueueFiguresRequest,
    caller: Arc<Caller>,
) -> Result<GetQueueFiguresResponse, Status> {
    let node = &backend.node;
    let (asked, limit) = parse_queues_request(&request, node.clock().now().wall_ns)?;
    let copy = node.read(|view| {
        let (window, now_ns) = asked.resolve(view);
        let is_complete = view.stats().is_complete(window, SubjectKind::Lane);
        let snapshot = LaneSnapshot::take(view, window, non_empty(&request.queue));
        Ok((snapshot, window, now_ns, is_complete))
    });
    let (snapshot, window, now_ns, is_complete) = copy.await.map_err(to_status)?;
    let reader = caller.clone();
    let select = move || {
        let after = (&*request.after_queue, &*request.after_state);
        let after = (after != ("", "")).then_some(after);
        snapshot.select(after, limit, &visibility_filter(&reader))
    };
    let (lines, has_more) = off_thread(select).await?;
    let mut search = LaneSearch::default();
    let lines = node.scan_each(lines, |view, line| {
        let line = search.examine(view, line)?;
        Ok(lane_to_proto(&line, now_ns, &visibility_filter(&caller)))
    });
    Ok(GetQueueFiguresResponse {
        lines: lines.await.map_err(to_status)?,
        has_more,
        window_start: window.begin_ns(),
        window_end: window.end_ns(),
        is_complete,
    })
}

pub async fn get_workers(
    backend: &Backend,
    request: GetWorkersRequest,
    caller: Arc<Caller>,
) -> Result<GetWorkersResponse, Status> {
    let query = workers_query(request, backend.node.clock().now().wall_ns, &caller)?;
    backend.node.read(query).await.map_err(to_status)
}

pub async fn get_functions(
    backend: &Backend,
    request: GetFunctionsRequest,
    caller: Arc<Caller>,
) -> Result<GetFunctionsResponse, Status> {
    let asked = RequestedWindow::parse(
        request.since,
        request.until,
        backend.node.clock().now().wall_ns,
    )?;
    let limit = parse_row_limit("max_functions", request.max_functions)?;
    validate_names(&[("queue", &request.queue), ("search", &request.search)])?;
    let is_selected = |subject: &Subject| {
        subject.worker.contains(&request.search)
            && caller.has_role(MONITOR, RoleScope::Queue(&subject.queue))
    };
    let query = |view: &dyn View| {
        let (window, now_ns) = asked.resolve(view);
        let window = window.of_functions();
        let mut found = functions::busiest(view, window, non_empty(&request.queue));
        found.retain(|(subject, _)| is_selected(subject));
        let slowdowns = functions::slowdowns(view, now_ns, is_selected);
        let listed = found.iter().take(limit).map(|(subject, cell)| {
            let slowdown = slowdowns
                .get(subject)
                .filter(|it| it.since_ns < window.end_ns());
            FunctionStats {
                queue: subject.queue.to_string(),
                function: subject.worker.to_string(),
                events: Some(events_to_proto(&EventTotals::of(cell))),
                run_time: Some(histogram_to_proto(cell.work_times())),
                earlier_p50_us: slowdown.map_or(0, |it| saturating_i64(it.before_us)),
                recent_p50_us: slowdown.map_or(0, |it| saturating_i64(it.now_us)),
            }
        });
        Ok(GetFunctionsResponse {
            functions: listed.collect(),
            has_more: found.len() > limit,
            window_start: window.begin_ns(),
            window_end: window.end_ns(),
            is_complete: view.stats().is_complete(window, SubjectKind::Function),
        })
    };
    backend.node.read(query).await.map_err(to_status)
}

pub async fn get_history(
    backend: &Backend,
    request: GetHistoryRequest,
    caller: Arc<Caller>,
) -> Result<GetHistoryResponse, Status> {
    let query = history_query(request, backend.node.clock().now().wall_ns, &caller)?;
    let mut history = backend.node.read(query).await.map_err(to_status)?;
    annotations::add_outages(&mut history, &backend.node.outages().await);
    Ok(history)
}

/// Returns the window and the maximum number of lines of a `GetQueueFigures` request.
///
/// # Errors
/// If the request is invalid.
pub fn parse_queues_request(
    request: &GetQueueFiguresRequest,
    now_ns: i64,
) -> CheckResult<(RequestedWindow, usize)> {
    let asked = RequestedWindow::parse(request.since, request.until, now_ns)?;
    let limit = parse_row_limit("max_lines", request.max_lines)?;
    validate_names(&[
        ("queue", &request.queue),
        ("after_queue", &request.after_queue),
        ("after_state", &request.after_state),
    ])?;
    Ok((asked, limit))
}

/// Builds the query for `GetWorkers`.
///
/// # Errors
/// If the request is invalid.
pub fn workers_query(
    request: GetWorkersRequest,
    now_ns: i64,
    caller: &Caller,
) -> CheckResult<impl FnOnce(&dyn View) -> Result<GetWorkersResponse, StoreError>> {
    let asked = RequestedWindow::parse(request.since, request.until, now_ns)?;
    let limit = parse_row_limit("max_workers", request.max_workers)?;
    validate_names(&[
        ("queue", &request.queue),
        ("after_queue", &request.after_queue),
        ("after_worker", &request.after_worker),
        ("after_state", &request.after_state),
    ])?;
    Ok(move |view: &dyn View| {
        let (window, _) = asked.resolve(view);
        let after = [
            &*request.after_queue,
            &*request.after_worker,
            &*request.after_state,
        ];
        let [queue, worker, state] = after;
        let after = (after != ["", "", ""]).then_some((queue, worker, state));
        let queue = non_empty(&request.queue);
        let (workers, has_more) = queue_stats::workers(
            view,
            window,
            queue,
            after,
            limit,
            &visibility_filter(caller),
        );
        Ok(GetWorkersResponse {
            workers: workers.iter().map(worker_to_proto).collect(),
            has_more,
            window_start: window.begin_ns(),
            window_end: window.end_ns(),
            is_complete: view.stats().is_complete(window, SubjectKind::Worker),
        })
    })
}

/// Builds the query for `GetHistory`.
///
/// # Errors
/// If the request is invalid.
pub fn history_query(
    request: GetHistoryRequest,
    now_ns: i64,
    caller: &Caller,
) -> CheckResult<impl FnOnce(&dyn View) -> Result<GetHistoryResponse, StoreError>> {
    let mut asked = RequestedWindow::parse(request.since, request.until, now_ns)?;
    asked.resolution = parse_resolution("step_length_s", request.step_length_s)?;
    validate_names(&[
        ("queue", &request.queue),
        ("current_state", &request.current_state),
        ("function", &request.function),
    ])?;
    if !request.function.is_empty() && !request.current_state.is_empty() {
        return invalid("current_state", "must be empty if function is set");
    }
    Ok(move |view: &dyn View| {
        let (queue, state) = (non_empty(&request.queue), non_empty(&request.current_state));
        let (function, sees) = (non_empty(&request.function), visibility_filter(caller));
        // The overall total includes lanes that had no row of their own.
        let is_sum = (queue, state, function) == (None, None, None) && sees(None);
        let (mut window, now_ns) = asked.resolve(view);
        if is_sum && view.stats().has_sums() {
            let (since_ns, until_ns, sums) =
                (asked.since_ns, asked.until_ns, window.resolution().sums());
            window = view.stats().window(since_ns, until_ns, now_ns, Some(sums));
        }
        let steps = match function {
            Some(function) => {
                window = window.of_functions();
                queue_stats::function_history(view, window, queue, function, &sees)
            }
            None => queue_stats::history(view, window, queue, state, &sees),
        };
        let steps = steps.iter().map(|(slot, step)| HistoryStep {
            start: slot.begin_ns(),
            events: Some(events_to_proto(&step.totals)),
            unfinished: step.unfinished.map(saturating_i64),
            waited_p50_us: saturating_i64(step.waited.quantile_us(50)),
            worked_p50_us: saturating_i64(step.worked.quantile_us(50)),
            worked_p99_us: saturating_i64(step.worked.quantile_us(99)),
        });
        let kind = match is_sum {
            true => SubjectKind::AllLanes,
            false if function.is_some() => SubjectKind::Function,
            false => SubjectKind::Lane,
        };
        Ok(GetHistoryResponse {
            steps: steps.collect(),
            step_length_s: window.resolution().length_ns() / NS_PER_S,
            is_complete: view.stats().is_complete(window, kind),
            marks: annotations::list_in_window(view, window, queue, caller)?,
        })
    })
}

fn parse_resolution(field: &str, step_length_s: i64) -> CheckResult<Option<Resolution>> {
    if step_length_s == 0 {
        return Ok(None);
    }
    let is_meant = |resolution: &Resolution| resolution.length_ns() / NS_PER_S == step_length_s;
    match Resolution::ALL.into_iter().find(is_meant) {
        Some(resolution) => Ok(Some(resolution)),
        None => invalid(
            field,
            format!("must be 0, 60, 3600 or 86400, got {step_length_s}"),
        ),
    }
}

/// The time since a timestamp; 0 if there is none.
pub(super) fn age_ms(since_ns: Option<i64>, now_ns: i64) -> i64 {
    since_ns.map_or(0, |at_ns| now_ns.saturating_sub(at_ns).max(0)) / NS_PER_MS
}

fn lane_to_proto(line: &LaneStats, now_ns: i64, sees: &VisibilityFilter) -> LineFigures {
    let counts = line.counts;
    let oldest_ns = line.oldest_submit_ns;
    // Dead tasks do not count as waiting.
    let waiting = match *line.state == *DEAD {
        true => 0,
        false => counts.claimable(),
    };
    LineFigures {
        queue: line.queue.to_string(),
        state: line.state.to_string(),
        is_custom_state: is_custom_state(&line.state),
        live: saturating_i64(counts.live),
        waiting: saturating_i64(waiting),
        in_flight: saturating_i64(counts.in_flight),
        delayed: saturating_i64(counts.delayed.saturating_sub(line.suspended)),
        suspended: saturating_i64(line.suspended),
        oldest_submit_time: oldest_ns.unwrap_or(0),
        oldest_age_ms: age_ms(oldest_ns, now_ns),
        longest_wait_ms: Some(age_ms(line.waiting_since_ns, now_ns)),
        is_oldest_exact: line.is_oldest_exact,
        events: Some(events_to_proto(&EventTotals::of(&line.cell))),
        waited: Some(histogram_to_proto(line.cell.wait_times())),
        worked: Some(histogram_to_proto(line.cell.work_times())),
        flows: flows_to_proto(line.cell.flows(), sees),
    }
}

/// Converts flows, busiest first. The names of queues that the caller may not read are omitted.
fn flows_to_proto(flows: &Flows, sees: &VisibilityFilter) -> Vec<Flow> {
    let mut found: BTreeMap<(&str, &str), u64> = BTreeMap::new();
    for flow in flows.iter() {
        let destination = match sees(Some(&flow.queue)) {
            true => (&*flow.queue, &*flow.state),
            false => ("", ""),
        };
        *found.entry(destination).or_default() += flow.count;
    }
    let mut found: Vec<_> = found.into_iter().collect();
    found.sort_by_key(|(_, tasks)| Reverse(*tasks));
    let found = found.into_iter();
    found
        .map(|((queue, state), tasks)| Flow {
            queue: queue.to_owned(),
            state: state.to_owned(),
            count: saturating_i64(tasks),
        })
        .collect()
}

fn worker_to_proto(worker: &WorkerActivity) -> WorkerFigures {
    let cell: &StatsCell = &worker.cell;
    WorkerFigures {
        queue: worker.queue.to_string(),
        worker: worker.worker.to_string(),
        state: worker.state.to_string(),
        last_seen: cell.last_seen_ns(),
        claimed: saturating_i64(cell.count(Event::Claimed)),
        completed: saturating_i64(cell.count(Event::Completed)),
        moved: saturating_i64(cell.count(Event::Moved)),
        timed_out: saturating_i64(cell.count(Event::TimedOut)),
        failed: saturating_i64(cell.count(Event::Failed)),
    }
}

pub(crate) fn events_to_proto(totals: &EventTotals) -> EventCounts {
    EventCounts {
        submitted: saturating_i64(totals.submitted),
        claimed: saturating_i64(totals.claimed),
        completed: saturating_i64(totals.completed),
        canceled: saturating_i64(totals.canceled),
        timed_out: saturating_i64(totals.timed_out),
        dead: saturating_i64(totals.dead),
        failed: saturating_i64(totals.failed),
        expired: saturating_i64(totals.expired),
        refused: saturating_i64(totals.refused),
        throttled: saturating_i64(totals.throttled),
        moved: saturating_i64(totals.moved),
    }
}

pub(crate) fn histogram_to_proto(histogram: &Histogram) -> Lengths {
    Lengths {
        count: saturating_i64(histogram.count()),
        mean_us: saturating_i64(histogram.mean_us()),
        p50_us: saturating_i64(histogram.quantile_us(50)),
        p90_us: saturating_i64(histogram.quantile_us(90)),
        p99_us: saturating_i64(histogram.quantile_us(99)),
        max_us: saturating_i64(histogram.max_us()),
    }
}
