//! Decides in which statistics a change is recorded.
//!
//! Lane statistics are recorded under the task's state before the change. A claim and the preceding wait count under
//! the state that the task was claimed from. A completion, cancellation, failure or timeout and the preceding work
//! count under the state in which the task was worked on. A submit counts under the task's first state. All of a
//! worker's statistics count under the state in which it works on the task.
//!
//! A lane also counts the destinations of its tasks. The destination of a completed task is the initial lane of its
//! next task, if it has one.

use super::open_minute::{OpenMinute, SubjectRef};
use crate::store::change::Change;
use crate::store::rows::stats::Event;
use crate::store::rows::{DEAD, EXPIRED, Name, Task};
use crate::version;

const NS_PER_US: i64 = 1000;

/// Records a change made at wall time `now_ns`.
pub(super) fn record_change(open: &mut OpenMinute, change: &Change, now_ns: i64, version: u32) {
    record_flow(open, change);
    record_move(open, change);
    match change {
        Change::Submit(task) => {
            if let Some(cell) = open.cell_mut(lane_of(task)) {
                cell.add(Event::Submitted);
            }
        }
        Change::Replace { before, after } if is_claim(before, after) => {
            record_claim(open, before, after, now_ns);
        }
        Change::Replace { before, after }
            // Moving a task to another group does not count as activity of its worker.
            if before.is_in_flight() && before.group() == after.group() =>
        {
            record_worker_activity(open, before, &before.worker, now_ns, None);
            if !after.is_in_flight() {
                record_end(open, (before, after), now_ns, None);
            }
        }
        Change::Amend { before, after } if before.is_in_flight() && !after.is_in_flight() => {
            record_end(open, (before, after), now_ns, None);
        }
        Change::TimeOut { before, after } => record_timeout(open, before, after),
        Change::Fail { before, after } if is_throttled(before, after, version) => {
            record_end(open, (before, after), now_ns, Some(Event::Throttled));
            record_worker_activity(open, before, &before.worker, now_ns, None);
        }
        Change::Fail { before, after } => record_failure(open, before, after, now_ns),
        Change::Complete { before, after, .. } => {
            record_end(open, (before, after), now_ns, Some(Event::Completed));
            if before.is_in_flight() {
                record_worker_activity(open, before, &before.worker, now_ns, Some(Event::Completed));
            }
        }
        Change::Cancel { before, after } => {
            let event = match *after.current_state == *EXPIRED {
                true => Event::Expired,
                false => Event::Canceled,
            };
            record_end(open, (before, after), now_ns, Some(event));
        }
        Change::Refuse {
            queue,
            state,
            tasks,
        } => {
            let names = SubjectRef {
                queue,
                state,
                worker: None,
            };
            if let Some(cell) = open.cell_mut(names) {
                (0..*tasks).for_each(|_| cell.add(Event::Refused));
            }
        }
        Change::Replace { .. }
        | Change::Amend { .. }
        | Change::PurgeArchive { .. }
        | Change::Rearchive(_)
        | Change::AmendArchived { .. }
        | Change::ForgetCauses
        | Change::Remember { .. }
        | Change::Forget { .. }
        | Change::Link { .. }
        | Change::RaiseVersion(_)
        | Change::TakeOver { .. }
        | Change::Document { .. } => {}
    }
}

/// Whether a failure only released the task, without using an attempt.
pub(in crate::store) fn is_throttled(before: &Task, after: &Task, version: u32) -> bool {
    version::THROTTLED_COUNTS.is_in(version)
        && after.extras.failures == before.extras.failures
        && *after.current_state != *DEAD
}

/// Counts a task's first failure.
pub(super) fn record_first_failure(open: &mut OpenMinute, change: &Change) {
    if let Change::TimeOut { before, after } | Change::Fail { before, after } = change
        && (before.extras.failures, after.extras.failures) == (0, 1)
        && let Some(cell) = open.cell_mut(lane_of(before))
    {
        cell.add(Event::FirstFailed);
    }
}

/// Counts a timeout that is no failure, because no worker held the task.
pub(super) fn record_wait_timeout(open: &mut OpenMinute, change: &Change) {
    if let Change::TimeOut { before, after } = change
        && !before.is_in_flight()
        && !after.is_dead()
        && let Some(cell) = open.cell_mut(lane_of(before))
    {
        cell.add(Event::WaitTimedOut);
    }
}

/// Counts a lease that ends with a move to another stage, for its lane and its worker.
pub(super) fn record_stage_move(open: &mut OpenMinute, change: &Change) {
    if let Some((before, after)) = change.ended_lease()
        && before.is_moved_on(after)
    {
        for names in [Some(lane_of(before)), worker_of(before, &before.worker)] {
            if let Some(cell) = names.and_then(|names| open.cell_mut(names)) {
                cell.add(Event::Moved);
            }
        }
    }
}

/// Counts the start or end of a delay, and records a worker's first claim.
pub(super) fn record_details(open: &mut OpenMinute, change: &Change, now_ns: i64) {
    let (before, after) = change.live_rows();
    let [was_delayed, is_delayed] =
        [before, after].map(|task| task.is_some_and(|task| task.is_delayed && !task.is_dead()));
    if was_delayed != is_delayed
        && let Some(task) = before.or(after)
        && let Some(cell) = open.cell_mut(lane_of(task))
    {
        cell.add(match is_delayed {
            true => Event::DelayBegan,
            false => Event::DelayEnded,
        });
    }
    if let (Some(before), Some(after)) = (before, after)
        && is_claim(before, after)
        && let Some(names) = worker_of(after, &after.worker)
        && let Some(cell) = open.cell_mut(names)
    {
        cell.mark_seen(now_ns);
    }
}

/// Counts a task's destination, if it left its state.
fn record_flow(open: &mut OpenMinute, change: &Change) {
    let (Some(before), after) = change.live_rows() else {
        return;
    };
    let to = match (change, after) {
        (Change::Complete { after, next, .. }, _) => next.as_ref().unwrap_or(after),
        (Change::Cancel { after, .. }, _) => after,
        (_, Some(after)) if after.current_state != before.current_state => after,
        _ => return,
    };
    if let Some(cell) = open.cell_mut(lane_of(before)) {
        cell.flows.add(&to.queue, &to.current_state, 1);
    }
}

/// Counts a move to another queue. Any other part of the change counts as if it had happened in the old queue.
fn record_move(open: &mut OpenMinute, change: &Change) {
    let Some((before, after)) = change.moved_task().filter(|(_, after)| !after.is_dead()) else {
        return;
    };
    for (queue, event, of_delay) in [
        (&before.queue, Event::MovedOut, Event::DelayEnded),
        (&after.queue, Event::MovedIn, Event::DelayBegan),
    ] {
        if let Some(cell) = open.cell_mut(SubjectRef {
            queue,
            ..lane_of(after)
        }) {
            cell.add(event);
            if after.is_delayed {
                cell.add(of_delay);
            }
        }
    }
}

/// Whether a change is a claim: only a claim raises the attempt of a task that a worker then holds.
fn is_claim(before: &Task, after: &Task) -> bool {
    after.attempt > before.attempt && after.is_in_flight()
}

fn record_claim(open: &mut OpenMinute, before: &Task, after: &Task, now_ns: i64) {
    if let Some(cell) = open.cell_mut(lane_of(before)) {
        cell.add(Event::Claimed);
        let since_ns = before.waiting_since_ns();
        cell.waited.record(us_between(since_ns, now_ns));
    }
    record_worker_activity(open, after, &after.worker, now_ns, Some(Event::Claimed));
}

fn record_timeout(open: &mut OpenMinute, before: &Task, after: &Task) {
    if let Some(cell) = open.cell_mut(lane_of(before)) {
        cell.add(Event::TimedOut);
        // After a timeout, the task returns to its previous state unless it has no attempts left.
        if *after.current_state == *DEAD && after.current_state != before.auto_target_state {
            cell.add(Event::Dead);
        }
    }
    if before.is_in_flight()
        && let Some(names) = worker_of(before, &before.worker)
        && let Some(cell) = open.cell_mut(names)
    {
        cell.add(Event::TimedOut);
    }
}

fn record_failure(open: &mut OpenMinute, before: &Task, after: &Task, now_ns: i64) {
    record_end(open, (before, after), now_ns, Some(Event::Failed));
    // After a failure, the task returns to its previous state unless it has no attempts left.
    if *after.current_state == *DEAD
        && after.current_state != before.auto_target_state
        && let Some(cell) = open.cell_mut(lane_of(before))
    {
        cell.add(Event::Dead);
    }
    if before.is_in_flight() {
        record_worker_activity(open, before, &before.worker, now_ns, Some(Event::Failed));
    }
}

/// Records that a call, not a timeout, moved a task out of its state. If a worker held the task, its lease ended.
fn record_end(
    open: &mut OpenMinute,
    (task, after): (&Task, &Task),
    now_ns: i64,
    event: Option<Event>,
) {
    if let Some(cell) = open.cell_mut(lane_of(task)) {
        if let Some(event) = event {
            cell.add(event);
        }
        if task.is_in_flight()
            && let Some(run_time_ns) = after.run_time_ns(task.claimed_ns, now_ns)
        {
            cell.worked.record(us_between(0, run_time_ns));
        }
    }
}

/// Records activity of a worker that works on `task`.
fn record_worker_activity(
    open: &mut OpenMinute,
    task: &Task,
    worker: &Name,
    now_ns: i64,
    event: Option<Event>,
) {
    if let Some(names) = worker_of(task, worker)
        && let Some(cell) = open.cell_mut(names)
    {
        cell.last_seen_ns = cell.last_seen_ns.max(now_ns);
        if let Some(event) = event {
            cell.add(event);
        }
    }
}

fn lane_of(task: &Task) -> SubjectRef<'_> {
    SubjectRef {
        queue: &task.queue,
        state: &task.current_state,
        worker: None,
    }
}

/// The subject for a worker's statistics; `None` if the worker is unnamed.
fn worker_of<'a>(task: &'a Task, worker: &'a Name) -> Option<SubjectRef<'a>> {
    (!worker.is_empty()).then_some(SubjectRef {
        queue: &task.queue,
        state: &task.current_state,
        worker: Some(worker),
    })
}

pub(super) fn us_between(from_ns: i64, to_ns: i64) -> u64 {
    let us = to_ns.saturating_sub(from_ns) / NS_PER_US;
    u64::try_from(us).unwrap_or(0)
}
