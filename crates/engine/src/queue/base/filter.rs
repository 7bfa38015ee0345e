//! Matches tasks against a filter, and selects the index to scan for them.

use std::sync::Arc;

use uuid::Uuid;

use crate::proto::durable::{Condition, Filter};
use crate::store::counts::{Counts, QueueCounts};
use crate::store::rows::{DEAD, Direction, LaneCount, Status, Statuses, Task, TaskList};
use crate::store::view::PAGE_BYTES;
use crate::store::{StoreError, TaskPage, UuidPage, View};

/// A queue with more states than this has no task list of its own, so a filter on that queue scans all tasks.
const MAX_LISTED_STATES: usize = 100;
/// With more queues than this, a filter without a queue scans tasks instead of consulting each queue.
const MAX_CONSULTED_QUEUES: usize = 1000;
const ONLY_DEAD: Statuses = Statuses::of(&[Status::Dead]);

/// Whether the task meets all conditions of the filter.
pub fn matches(filter: &Filter, task: &Task, is_archived: bool) -> bool {
    matches_name(&filter.queue, &task.queue)
        && (filter.statuses == 0 || Statuses(filter.statuses).contains(task.status(is_archived)))
        && matches_name(&filter.unique_key, task.original_unique_key())
        && matches_name(&filter.current_state, &task.current_state)
        && (filter.stage.is_empty() || *filter.stage == **task.row_stage(is_archived))
        && matches_name(&filter.worker, &task.worker)
        && matches_name(&filter.run, &task.extras.run)
        && matches_time(
            filter.submitted_from_ns,
            filter.submitted_before_ns,
            task.submit_time_ns,
        )
        && matches_time(
            filter.updated_from_ns,
            filter.updated_before_ns,
            task.update_time_ns,
        )
        && matches_condition(filter.is_in_flight.as_ref(), task.is_in_flight())
        && matches_condition(filter.is_delayed.as_ref(), task.has_delay())
        && matches_metadata(filter, task)
        && (filter.attempt == 0 || filter.attempt == task.attempt)
        && filter
            .last_error
            .as_ref()
            .is_none_or(|wanted| **wanted == *task.extras.last_error)
        && (filter.uuids.is_empty()
            || filter
                .uuids
                .iter()
                .any(|uuid| *uuid == task.uuid.as_bytes()[..]))
}

/// Returns up to `limit` of the uuids listed in the filter, starting after `after`. Returns `None` if the filter lists
/// no uuids, in which case any task may match.
fn explicit_uuids(
    filter: &Filter,
    after: Option<Uuid>,
    direction: Direction,
    limit: usize,
) -> Option<UuidPage> {
    if filter.uuids.is_empty() {
        return None;
    }
    let uuids = filter.uuids.iter();
    let uuids = uuids.filter_map(|uuid| Uuid::from_slice(uuid).ok());
    let is_left = |uuid: &Uuid| after.is_none_or(|after| direction.is_after(uuid, &after));
    let mut left: Vec<Uuid> = uuids.filter(is_left).collect();
    direction.sort(&mut left, |uuid| uuid);
    left.dedup();
    let has_more = left.len() > limit;
    left.truncate(limit);
    Some(UuidPage {
        resume: left.last().copied().filter(|_| has_more),
        uuids: left,
    })
}

/// Whether any live task may match, judging by the counts. If not, no scan is needed.
pub fn may_match_live(filter: &Filter, counts: &Counts) -> bool {
    if !filter.run.is_empty() && counts.runs().get(&filter.run).is_none() {
        return false;
    }
    let has_status = |queue: &QueueCounts| {
        let mut wanted = Statuses(filter.statuses).iter();
        filter.statuses == 0 || wanted.any(|status| queue.with_status(status) > 0)
    };
    if filter.queue.is_empty() {
        let mut queues = counts.queues().iter().enumerate();
        return queues.any(|(at, (_, queue))| at >= MAX_CONSULTED_QUEUES || has_status(queue));
    }
    let Some(queue) = counts.queue(&filter.queue).filter(|it| has_status(it)) else {
        return false;
    };
    let holds_state = || queue.states.get(&filter.current_state).is_some();
    let wants_held = filter.is_in_flight.is_some_and(|wanted| wanted.holds);
    (filter.current_state.is_empty() || holds_state()) && (!wants_held || queue.in_flight > 0)
}

/// An empty `wanted` matches every name.
pub(crate) fn matches_name(wanted: &str, name: &str) -> bool {
    wanted.is_empty() || wanted == name
}

fn matches_time(from_ns: i64, before_ns: i64, at_ns: i64) -> bool {
    at_ns >= from_ns && (before_ns == 0 || at_ns < before_ns)
}

fn matches_condition(wanted: Option<&Condition>, holds: bool) -> bool {
    wanted.is_none_or(|wanted| wanted.holds == holds)
}

fn matches_metadata(filter: &Filter, task: &Task) -> bool {
    let mut wanted = filter.metadata.iter();
    wanted.all(|(key, value)| task.extras.metadata.get(key) == Some(value))
}

/// Returns the task list that contains all live tasks that may match, or `None` if all tasks must be scanned. Bulk
/// operations also use it, so changing this choice requires a new cluster version.
pub(crate) fn live_list<'a>(counts: &'a Counts, filter: &'a Filter) -> Option<TaskList<'a>> {
    if !filter.run.is_empty() {
        return Some(TaskList::Run { run: &filter.run });
    }
    match (&*filter.queue, &*filter.current_state) {
        ("", _) if wants_only_dead(filter) => Some(TaskList::Dead),
        ("", _) => None,
        (queue, "") => {
            let states = counts.queue(queue).map(|queue| &queue.states);
            if states.is_some_and(|states| states.len() > MAX_LISTED_STATES) {
                return None;
            }
            let lanes = states.into_iter().flat_map(|states| states.iter());
            let mut lanes =
                lanes.filter(|(state, lane)| may_hold(state, **lane, Statuses(filter.statuses)));
            Some(match (lanes.next(), lanes.next()) {
                (Some((state, _)), None) => TaskList::State { queue, state },
                _ => TaskList::Queue { queue },
            })
        }
        (queue, state) => Some(TaskList::State { queue, state }),
    }
}

/// Whether all live tasks that match are in the state `dead`.
fn wants_only_dead(filter: &Filter) -> bool {
    filter.current_state == DEAD || Statuses(filter.statuses) == ONLY_DEAD
}

fn may_hold(state: &str, lane: LaneCount, wanted: Statuses) -> bool {
    (wanted.contains(Status::Running) && lane.in_flight > 0)
        || (wanted.contains(Status::Dead) && state == DEAD)
        || (wanted.contains(Status::Waiting) && state != DEAD && lane.claimable() > 0)
        || (wanted.intersects(Statuses::DELAYED) && lane.delayed > 0)
}

/// Returns the next page of tasks that may match: the uuids listed in the filter, or else those in `list`. Returns
/// `None` if all tasks must be scanned.
pub(crate) fn candidates(
    view: &(impl View + ?Sized),
    filter: &Filter,
    list: Option<TaskList<'_>>,
    direction: Direction,
    after: Option<Uuid>,
    limit: usize,
) -> Result<Option<UuidPage>, StoreError> {
    if let Some(named) = explicit_uuids(filter, after, direction, limit) {
        return Ok(Some(named));
    }
    let page = list.map(|list| view.list_page(list, after, direction, limit));
    page.transpose()
}

/// Loads the tasks of a page one by one. The page is cut short if the tasks are large.
pub(crate) fn load_page(
    page: UuidPage,
    find: impl Fn(Uuid) -> Result<Option<Arc<Task>>, StoreError>,
) -> Result<TaskPage, StoreError> {
    let mut found = TaskPage {
        resume: page.resume,
        ..TaskPage::default()
    };
    let mut bytes = 0;
    for uuid in page.uuids {
        let task = find(uuid)?;
        bytes += task.as_ref().map_or(0, |task| task.variable_bytes());
        found.tasks.extend(task);
        if bytes >= PAGE_BYTES {
            found.resume = Some(uuid);
            break;
        }
    }
    Ok(found)
}
