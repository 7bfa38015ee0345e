//! Bulk operations: one step of canceling, requeuing or updating all live tasks that match a filter, in uuid order.

use std::collections::BTreeMap;
use std::slice;
use std::sync::Arc;

use uuid::Uuid;

use super::{bulk_requeue, moves, reschedule};
use crate::now::Now;
use crate::proto::durable::{self, BulkCursor, SkipReason, WriteRecords, bulk::Act};
use crate::queue::base::outcome::BulkProgress;
use crate::queue::base::payloads::PayloadBudget;
use crate::queue::base::step::{Step, amend, limit_or_default, parse_uuid, reject};
use crate::queue::base::{filter, interned_names, queue_scope};
use crate::queue::handlers::holds;
use crate::queue::limits::byte_limit;
use crate::queue::maintenance::{delayed, lost_values, timeout};
use crate::queue::rules::cancellation::{self, CancelOptions};
use crate::queue::rules::{
    declined, late_cancellation, notices, return_state, stage, transition, unique_keys,
};
use crate::queue::steps::children::ChildOperation;
use crate::queue::steps::recovery;
use crate::queue::{Outcome, Rejection};
use crate::store::rows::{CachedHash, Direction, Name, Task, TransitionKind};
use crate::store::{Change, StoreError, View};
use crate::version;

/// How many tasks one step of a requeue from a durable step scans. Each may have a thousand rows to delete.
const FROM_STEP_LIMIT: usize = 16;

/// Scans up to `limit` tasks and changes those that match.
///
/// Tasks submitted after the first step are excluded, so the operation terminates even while new tasks keep arriving.
pub(crate) fn step(
    view: &impl View,
    now: Now,
    bulk: durable::Bulk,
    operations: &mut Vec<ChildOperation>,
    notices: &mut Vec<WriteRecords>,
) -> Result<Step, StoreError> {
    let Some(act) = &bulk.act else {
        return Ok(reject(Rejection::Malformed {
            reason: "it specifies no operation",
        }));
    };
    let (after, before_seq) = match parse_cursor(bulk.after.as_ref()) {
        Ok(Some((uuid, 0))) => (Some(uuid), view.header().next_seq),
        Ok(Some((uuid, before_seq))) => (Some(uuid), before_seq),
        Ok(None) => (None, view.header().next_seq),
        Err(refusal) => return Ok(reject(refusal)),
    };
    let filter = bulk.filter.clone().unwrap_or_default();
    let mut found = Matches::new(view, &bulk);
    let look = |task: &Arc<Task>, found: &mut Matches| {
        let is_meant = filter::matches(&filter, task, false)
            && queue_scope::is_authorized(
                view,
                slice::from_ref(&filter.checked_queue),
                &task.queue,
            );
        if task.seq >= before_seq || !is_meant {
            return Ok(());
        }
        let is_included = !task.is_in_flight() || bulk.include_in_flight;
        if is_included && !found.add_notice(act, task) {
            return Ok(());
        }
        found.matched += 1;
        if task.is_in_flight() && matches!(act, Act::Change(change) if relocates(change)) {
            found.skip(SkipReason::Running);
        } else if is_included {
            match plan_change(view, now, (&bulk, &filter), act, task, found)? {
                Ok(change) => found.changes.extend(change),
                Err(holder) => found.notes.extend(annotate_key_conflict(task, holder)),
            }
        }
        Ok(())
    };
    let limit = match from_step(act) {
        Some(_) => limit_or_default(bulk.limit).min(FROM_STEP_LIMIT),
        None => limit_or_default(bulk.limit),
    };
    let resume = match filter::may_match_live(&filter, view.counts()) {
        true => scan(view, &filter, after, limit, &mut found, look)?,
        false => None,
    };
    let progress = |uuid| BulkProgress { uuid, before_seq };
    if let Err(full) = byte_limit::check(view, &found.changes) {
        return Ok(stop_at(&bulk, after.map(progress), full));
    }
    let after = resume.map(progress);
    let outcome = Outcome::Bulk {
        matched: found.matched,
        changed: bulk.already_changed + found.changes.len() as u64,
        is_done: after.is_none() || found.is_full(),
        after,
    };
    if resume.is_none() || (bulk.max_tasks == 0 && bulk.after.is_none()) {
        let marks = late_cancellation::mark(view, &bulk, before_seq)?;
        found
            .notes
            .extend(marks.into_iter().take(found.remaining()));
    }
    found.changes.extend(found.notes);
    *operations = found.operations;
    *notices = found.notices;
    Ok((outcome.with_skipped(found.skipped), found.changes))
}

/// A rejection means that the call changed nothing. If earlier steps did, the call ends, and its next page is rejected.
fn stop_at(bulk: &durable::Bulk, after: Option<BulkProgress>, rejection: Rejection) -> Step {
    if bulk.already_changed == 0 {
        return reject(rejection);
    }
    let outcome = Outcome::Bulk {
        matched: bulk.already_matched,
        changed: bulk.already_changed,
        after,
        is_done: true,
    };
    (
        outcome.with_skipped(bulk.already_skipped.clone()),
        Vec::new(),
    )
}

struct Matches {
    matched: u64,
    changes: Vec<Change>,
    /// Changes that don't count as a changed task: deleted steps, and notes on why a task was skipped.
    notes: Vec<Change>,
    operations: Vec<ChildOperation>,
    notices: Vec<WriteRecords>,
    /// Whether the step ends before the current task, because the command lacks its notice.
    lacks_notice: bool,
    /// The unique keys that dead or moved tasks have taken, as queue, key and task.
    taken_keys: Vec<(Name, Name, Uuid)>,
    arrivals: moves::Arrivals,
    skipped: BTreeMap<i32, u64>,
    most: u64,
    budget: PayloadBudget,
}

impl Matches {
    fn new(view: &impl View, bulk: &durable::Bulk) -> Self {
        Self {
            matched: bulk.already_matched,
            changes: Vec::new(),
            notes: Vec::new(),
            operations: Vec::new(),
            notices: Vec::new(),
            lacks_notice: false,
            taken_keys: Vec::new(),
            arrivals: moves::Arrivals::default(),
            skipped: bulk.already_skipped.clone(),
            budget: PayloadBudget::for_step(view),
            most: match bulk.max_tasks {
                0 => u64::MAX,
                max_tasks => max_tasks.saturating_sub(bulk.already_changed),
            },
        }
    }

    fn skip(&mut self, reason: SkipReason) {
        let tasks = self.skipped.entry(reason.into()).or_default();
        *tasks = tasks.saturating_add(1);
    }

    /// Returns false if the task needs a notice that the command lacks.
    fn add_notice(&mut self, act: &Act, task: &Task) -> bool {
        if let Act::Cancel(cancel) = act
            && let Some(given) = &cancel.notices
            && notices::is_needed(task)
        {
            match given.payloads.get(&task.uuid.to_string()) {
                None => self.lacks_notice = true,
                Some(payload) if payload.is_empty() => self.skip(SkipReason::NoticeDropped),
                Some(payload) => self.notices.push(notices::of(task, payload.clone())),
            }
        }
        !self.lacks_notice
    }

    fn is_full(&self) -> bool {
        self.remaining() == 0
    }

    fn remaining(&self) -> usize {
        usize::try_from(self.most)
            .unwrap_or(usize::MAX)
            .saturating_sub(self.changes.len())
    }
}

/// Scans exactly `limit` tasks, or fewer if none remain, enough were changed or the budget is spent: the result must not
/// depend on the page size, which differs between nodes. Returns the last task's uuid, or `None` if no tasks remain.
fn scan(
    view: &impl View,
    filter: &durable::Filter,
    mut after: Option<Uuid>,
    limit: usize,
    found: &mut Matches,
    look: impl Fn(&Arc<Task>, &mut Matches) -> Result<(), StoreError>,
) -> Result<Option<Uuid>, StoreError> {
    let mut left = limit;
    let list = match view.has(version::BULK_LIST_SCANS) {
        true => filter::live_list(view.counts(), filter),
        false => None,
    };
    loop {
        let direction = Direction::Forward;
        let page = match filter::candidates(view, filter, list, direction, after, left)? {
            Some(page) => filter::load_page(page, |uuid| view.live(uuid))?,
            None => view.live_after(after, direction, left)?,
        };
        for task in &page.tasks {
            if left == 0 || found.is_full() || found.budget.is_spent() {
                return Ok(after);
            }
            found.budget.charge(task);
            look(task, found)?;
            if found.lacks_notice {
                return Ok(Some(Uuid::from_u128(task.uuid.as_u128().saturating_sub(1))));
            }
            left -= 1;
            after = Some(task.uuid);
        }
        // Checked before the page's `resume`, because nodes also differ in whether a full page is marked as the last.
        if left == 0 || found.is_full() || found.budget.is_spent() {
            return Ok(after);
        }
        after = page.resume;
        if after.is_none() {
            return Ok(None);
        }
    }
}

fn from_step(act: &Act) -> Option<&str> {
    match act {
        Act::Requeue(requeue) if !requeue.from_step.is_empty() => Some(&requeue.from_step),
        _ => None,
    }
}

fn parse_cursor(cursor: Option<&BulkCursor>) -> Result<Option<(Uuid, u64)>, Rejection> {
    let cursor = cursor.map(|cursor| Ok((parse_uuid(&cursor.uuid)?, cursor.before_seq)));
    cursor.transpose()
}

/// Returns the change to one task, or `None` if the task is unchanged. The inner error is the uuid of another task that
/// holds its unique key.
fn plan_change(
    view: &impl View,
    now: Now,
    (bulk, filter): (&durable::Bulk, &durable::Filter),
    act: &Act,
    before: &Arc<Task>,
    found: &mut Matches,
) -> Result<Result<Option<Change>, Uuid>, StoreError> {
    if before.is_dead() || from_step(act).is_some() {
        found.budget.charge_steps(before);
    }
    let after = match act {
        Act::Cancel(cancel) => {
            // Purges are forced too, but by default they leave running handlers alone.
            if cancel.force && bulk.include_in_flight {
                found
                    .notes
                    .extend(holds::end_all(view, before.uuid, [""; 2]));
            }
            let options = CancelOptions {
                force: cancel.force,
                operator: &bulk.operator,
                reason: "",
            };
            return Ok(Ok(cancellation::cancel(view, before.clone(), options)));
        }
        Act::Requeue(requeue) => {
            let after = bulk_requeue::plan(view, now, (filter, requeue), before);
            after
                .inspect_err(|reason| found.skip(*reason))
                .ok()
                .flatten()
        }
        Act::Change(change) => {
            let written = change.payload.as_ref().map_or(0, bytes::Bytes::len);
            found.budget.charge_bytes(written);
            let mut after = lost_values::keep_dead_without_payload(
                before,
                to_updated(view, now, change, before),
            );
            let selected = (&*filter.current_state, filter.attempt);
            if return_state::apply_to_update(view, before, &mut after, selected).is_err() {
                found.skip(SkipReason::LateCheckpoint);
                return Ok(Ok(None));
            }
            stage::record_death(view, before, &mut after);
            let after = stage::apply_to_update(view, now, before, after);
            let after = declined::reset_if_corrected(before, after, now);
            let after = relocate(view, now, change, after, found)?;
            after.inspect_err(|reason| found.skip(*reason)).ok()
        }
    };
    let Some(after) = after else {
        return Ok(Ok(None));
    };
    let dropped = from_step(act).map(|name| recovery::dropped_from(view, before, name));
    let dropped = match dropped.transpose()? {
        Some(None) => return Ok(Ok(None)),
        dropped => dropped.flatten(),
    };
    let mut after = match unique_keys::reclaim_key(view, after, &mut found.taken_keys)? {
        Ok(after) => after,
        Err(holder) => return Ok(Err(holder)),
    };
    if let Some(dropped) = dropped {
        let deleted;
        (after, deleted) = dropped.apply(view, after, &mut found.operations)?;
        found.notes.extend(deleted);
    }
    let after = transition::with_operator(after, &bulk.operator);
    let (before, after) = (before.clone(), Arc::new(after));
    Ok(Ok(Some(Change::Amend { before, after })))
}

/// Whether an update sets a due time or a queue.
fn relocates(change: &durable::Change) -> bool {
    change.due_ns.is_some() || !change.new_queue.is_empty()
}

/// Applies an update's due time and queue to a task that has its other changes.
fn relocate(
    view: &impl View,
    now: Now,
    change: &durable::Change,
    mut task: Task,
    found: &mut Matches,
) -> Result<Result<Task, SkipReason>, StoreError> {
    if !relocates(change) {
        return Ok(Ok(task));
    }
    if let Some(due_ns) = change.due_ns
        && let Err(reason) = reschedule::set_due_time(now, &mut task, due_ns)
    {
        return Ok(Err(reason));
    }
    let queue = change.new_queue.as_str();
    if !queue.is_empty() && *queue != *task.queue {
        return found
            .arrivals
            .add(view, now, &task, queue, &mut found.taken_keys);
    }
    let only_move = durable::Change {
        new_queue: queue.into(),
        ..durable::Change::default()
    };
    Ok(match *change == only_move {
        true => Err(SkipReason::SameQueue),
        false => Ok(task),
    })
}

/// Records in a task's last error that it stays dead because another task holds its unique key. Returns `None` if that
/// is already recorded.
fn annotate_key_conflict(before: &Arc<Task>, holder: Uuid) -> Option<Change> {
    const NOTE: &str = " (not brought back: ";
    let last_error = &before.extras.last_error;
    // This note replaces an earlier one.
    let error = last_error.split(NOTE).next().unwrap_or_default();
    let why = format!("{error}{NOTE}task {holder} has its unique key)");
    if **last_error == *why {
        return None;
    }
    Some(amend(before.clone(), |extras| {
        extras.last_error = why.into();
    }))
}

fn to_updated(view: &impl View, now: Now, change: &durable::Change, before: &Task) -> Task {
    let known = [&before.current_state, &before.auto_target_state];
    let state = |name: &str, kept: &Name| match name {
        "" => kept.clone(),
        name => interned_names::state(view.counts(), &before.queue, &known, name),
    };
    let current_state = state(&change.new_state, &before.current_state);
    let auto_target_state = state(&change.auto_target_state, &before.auto_target_state);
    let is_held = before.is_in_flight() && current_state == before.current_state;
    let is_ended = before.is_in_flight() && !is_held;
    let runs = is_held || timeout::runs_while_waiting(view, &current_state, &auto_target_state);
    let is_retargeted =
        auto_target_state != before.auto_target_state && view.has(version::LEASE_ONLY_TIMEOUTS);
    // The timeout is cleared if the task moves to a state that it can leave only by being claimed.
    let is_moved = !runs && (current_state != before.current_state || is_retargeted);
    let (timeout_s, given_timeout_s) = match change.timeout_s.map(|number| number.value) {
        None if is_ended || is_moved => (0, before.given_timeout_s),
        None => (before.timeout_s, before.given_timeout_s),
        Some(timeout_s) if timeout_s > 0 => (if runs { timeout_s } else { 0 }, timeout_s),
        Some(_) => (0, before.given_timeout_s),
    };
    let (is_delayed, not_before_ns) = delayed::delay_after_move(view, before, &current_state);
    Task {
        is_delayed,
        not_before_ns,
        current_state,
        auto_target_state,
        timeout_s,
        given_timeout_s,
        // It takes precedence in every claim, so the new timeout would have no effect.
        claim_timeout_s: match change.timeout_s.map_or(0, |number| number.value) {
            new @ 1.. if before.claim_timeout_s > 0 && view.has(version::BULK_CLAIM_TIMEOUTS) => {
                new
            }
            _ => before.claim_timeout_s,
        },
        priority: change
            .priority
            .map_or(before.priority, |number| number.value),
        update_time_ns: now.wall_ns,
        timed_from: match change.timeout_s {
            None => before.timed_from,
            Some(_) => before.timeout_start(now),
        },
        claimed_ns: if is_held { before.claimed_ns } else { 0 },
        queue: before.queue.clone(),
        history: transition::append(before, TransitionKind::Updated, now.wall_ns),
        extras: before.extras.clone(),
        payload: match &change.payload {
            None => before.payload.clone(),
            Some(payload) => payload.clone().into(),
        },
        worker: before.worker.clone(),
        known_hash: CachedHash::default(),
        ..*before
    }
}
