//! Update: sets a live task's states, priority and timeout, and its payload if one is given.

use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::now::Now;
use crate::proto::durable::Update;
use crate::queue::base::lookup::{Lookup, find_unsuspended};
use crate::queue::base::step::{Step, reject};
use crate::queue::base::{fencing, interned_names, payloads};
use crate::queue::handlers::reports;
use crate::queue::limits::consumption;
use crate::queue::maintenance::{delayed, lost_values};
use crate::queue::rules::cancellation::{self, CancelOptions};
use crate::queue::rules::{declined, return_state, stage, transition, unique_keys};
use crate::queue::steps::{clear, handover};
use crate::queue::{Outcome, Rejection, TaskRow};
use crate::store::rows::{CachedHash, Task, TransitionKind};
use crate::store::{Change, StoreError, View};
use crate::version;

pub(crate) fn step(view: &impl View, now: Now, mut update: Update) -> Result<Step, StoreError> {
    if !view.has(version::KEPT_FIELDS) {
        (update.keeps_state, update.keeps_priority) = (false, false);
    }
    let before = match find(view, &update)? {
        Lookup::Live(task) => task,
        Lookup::Nothing => return Ok((Outcome::Task(None), Vec::new())),
        Lookup::Refused(refusal) => return reject_unless_repeated(view, &update, refusal),
    };
    let target = update.target.clone().unwrap_or_default();
    let mut after =
        declined::reset_if_corrected(&before, to_updated(view, now, &update, &before), now);
    reports::end_attempt(&mut after, before.reports_handler().then_some(&target));
    let mut after = lost_values::keep_dead_without_payload(&before, after);
    stage::record_death(view, &before, &mut after);
    if !update.as_original {
        let selected = (&*target.current_state, target.attempt);
        if return_state::apply_to_update(view, &before, &mut after, selected).is_err() {
            let (uuid, state) = (after.uuid, after.current_state);
            return Ok(reject(Rejection::LateCheckpoint { uuid, state }));
        }
        after = stage::apply_to_update(view, now, &before, after);
    }
    if !after.is_in_flight() && fencing::needs_lease(view, Some(&target)) {
        after
            .extras
            .edit(|extras| extras.last_move = digest(&update));
    }
    let (uuid, unique_key) = (after.uuid, after.extras.lost_key.clone());
    match unique_keys::reclaim_key(view, after, &mut Vec::new())? {
        Ok(after) => hand_over(view, update, before, after),
        Err(holder) => Ok(reject(Rejection::KeyTaken {
            uuid,
            unique_key,
            holder,
        })),
    }
}

fn find(view: &impl View, update: &Update) -> Result<Lookup, StoreError> {
    let target = update.target.as_ref();
    let found = fencing::require_lease(view, target, find_unsuspended(view, target)?);
    if matches!(found, Lookup::Live(_)) || !view.has(version::STAGES) {
        return Ok(found);
    }
    // A checkpoint's handler is still running, and must learn that it has lost its lease.
    let is_move = |task: &Task| {
        let working_state = task.last_working_state();
        !update.keeps_state && working_state.is_none_or(|it| **it != *update.new_state)
    };
    Ok(match reports::find_finishable(view, target)? {
        Lookup::Live(task) if is_move(&task) => Lookup::Live(task),
        _ => found,
    })
}

/// The retry of a move finds its lease ended by that move, and succeeds without a change.
fn reject_unless_repeated(
    view: &impl View,
    update: &Update,
    rejection: Rejection,
) -> Result<Step, StoreError> {
    if let Rejection::LeaseEnded { uuid, .. } = rejection
        && let Some(task) = view.live(uuid)?
        && task.extras.last_move == digest(update)
    {
        return Ok((Outcome::Task(Some(TaskRow::Live(task))), Vec::new()));
    }
    Ok(reject(rejection))
}

/// Identifies an attempt's move by all that it requests for the task, and is never 0.
fn digest(update: &Update) -> u64 {
    let numbers = [
        update.target.as_ref().map_or(0, |target| target.attempt),
        if update.keeps_priority {
            0
        } else {
            update.priority
        },
        update.timeout_s,
    ];
    let flags = [
        update.keeps_state,
        update.keeps_priority,
        update.clear_steps,
    ];
    let numbers = numbers.map(i64::to_le_bytes);
    let parts = [
        numbers.as_flattened(),
        &flags.map(u8::from),
        update.new_state.as_bytes(),
        update.auto_target_state.as_bytes(),
        &update.payload,
    ];
    let chain = |seed, part| xxh3_64_with_seed(part, seed);
    parts.into_iter().fold(0, chain).max(1)
}

/// Records the update, with the costs and the steps of an attempt that it ends.
fn hand_over(
    view: &impl View,
    update: Update,
    before: Arc<Task>,
    mut after: Task,
) -> Result<Step, StoreError> {
    let ends_lease = before.is_in_flight() && !after.is_in_flight() && view.has(version::STAGES);
    let ends_stage = ends_lease && !after.is_dead() || stage::is_move(view, &before, &after);
    let clears_steps = update.clear_steps && ends_stage && after.extras.steps.is_some();
    if ends_lease {
        after.extras = consumption::with_used_costs(&after.extras, update.used);
    }
    let mut changes = Vec::new();
    // The handler for which the cancellation was postponed has ended, and later stages must not run.
    let is_canceled = clears_steps && after.extras.cancellation.is_requested;
    if is_canceled {
        after
            .extras
            .edit(|extras| extras.cancellation.is_handled = false);
    } else if clears_steps {
        (after, changes) = clear::clear(view, after, update.read_signals.as_ref())?;
    } else if ends_stage && (ends_lease || update.read_signals.is_some()) {
        (after, changes) = handover::mark_read(view, after, update.read_signals.as_ref())?;
    }

    let after = Arc::new(after);
    let cancel = || cancellation::cancel(view, after.clone(), CancelOptions::default());
    let end = is_canceled.then(cancel).flatten();
    let row = match &end {
        Some(Change::Cancel { after, .. }) => TaskRow::Archived(after.clone()),
        _ => TaskRow::Live(after.clone()),
    };
    changes.push(Change::Replace { before, after });
    changes.extend(end);
    Ok((Outcome::Task(Some(row)), changes))
}

fn to_updated(view: &impl View, now: Now, update: &Update, before: &Task) -> Task {
    let known = [&before.current_state, &before.auto_target_state];
    let state = |name: &str| interned_names::state(view.counts(), &before.queue, &known, name);
    let payload = match update.payload.is_empty() {
        true => before.payload.clone(),
        false => payloads::detach(&update.payload),
    };
    let current_state = match update.keeps_state {
        true => before.current_state.clone(),
        false => state(&update.new_state),
    };
    let keeps_target = update.keeps_state
        && interned_names::is_default_target_state(&update.new_state, &update.auto_target_state);
    let is_held = before.is_in_flight() && before.current_state == current_state;
    let timeout_s = match update.timeout_s {
        0 if is_held || keeps_target => before.timeout_s,
        given if is_held || update.times_out_waiting => given.max(0),
        _ => 0,
    };
    let (is_delayed, not_before_ns) = delayed::delay_after_move(view, before, &current_state);
    Task {
        is_delayed,
        not_before_ns,
        current_state,
        auto_target_state: match keeps_target {
            true => before.auto_target_state.clone(),
            false => state(&update.auto_target_state),
        },
        timeout_s,
        given_timeout_s: match update.timeout_s {
            given if given > 0 => given,
            _ => before.given_timeout_s,
        },
        priority: match update.keeps_priority {
            true => before.priority,
            false => update.priority,
        },
        payload,
        update_time_ns: now.wall_ns,
        timed_from: before.timeout_start(now),
        claimed_ns: if is_held { before.claimed_ns } else { 0 },
        queue: before.queue.clone(),
        history: transition::append(before, TransitionKind::Updated, now.wall_ns),
        extras: before.extras.clone(),
        worker: before.worker.clone(),
        known_hash: CachedHash::default(),
        ..*before
    }
}
