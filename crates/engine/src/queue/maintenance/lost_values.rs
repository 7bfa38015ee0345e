//! Gives up values of which no node has an intact copy.
//!
//! A task that loses its payload, a step or an unread message moves to the dead-letter queue. A lost step becomes a
//! failed one, so a handler never sees a wrong value. Any other row is deleted, as if it had expired.

use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use crate::proto::durable::{DataLoss, DiscardValues, EndedSteps, LostValue};
use crate::queue::base::expiry_index::find_footprint;
use crate::queue::base::step::amend;
use crate::queue::base::{document, interned_names};
use crate::queue::rules::release::with_error;
use crate::queue::rules::{stage, transition};
use crate::queue::workflows::results;
use crate::queue::{Outcome, cascade, steps};
use crate::store::reserved::{DATA_LOSS, ENDED_STEPS, SEPARATOR};
use crate::store::rows::{
    ExpiringKey, Expiry, HashedBytes, Name, StepRow, StepValue, Task, TransitionKind, ValueDetails,
};
use crate::store::{Change, StoreError, View, ViewMut};

const LOST: &str = "was lost to disk corruption";
/// A period of losses ends after this long without one. Changing this requires a new cluster version.
const QUIET_NS: u64 = 3_600_000_000_000;

/// The last period in which values were lost, and whether it is ongoing at this time.
///
/// # Errors
/// If its document is malformed.
pub fn last_period(view: &dyn View, wall_ns: i64) -> Result<Option<(DataLoss, bool)>, StoreError> {
    let period: Option<DataLoss> = document::read(view, DATA_LOSS, "")?;
    Ok(period.map(|period| {
        let is_ongoing = wall_ns.abs_diff(period.last_ns) < QUIET_NS;
        (period, is_ongoing)
    }))
}

fn count(view: &impl View, lost: &[&LostValue]) -> Result<Change, StoreError> {
    let now_ns = view.header().now.wall_ns;
    let mut period = match last_period(view, now_ns)? {
        Some((period, true)) => period,
        _ => DataLoss {
            since_ns: now_ns,
            example: lost.first().copied().cloned(),
            ..DataLoss::default()
        },
    };
    period.last_ns = now_ns;
    period.values += lost.len() as u64;
    Ok(document::write(view, DATA_LOSS, "", &period))
}

/// Names a value for operators.
pub fn describe(value: &LostValue) -> String {
    match Uuid::from_slice(&value.task) {
        Ok(task) => format!("{} of task {task}", subject(value)),
        Err(_) => subject(value),
    }
}

fn subject(value: &LostValue) -> String {
    match ExpiringKey::parse(&value.key) {
        _ if value.key.is_empty() => "the payload".to_owned(),
        Some(ExpiringKey::Step(_, name)) => format!("step {name:?}"),
        Some(ExpiringKey::Message(_, position)) => {
            format!("an unread message on topic {:?}", topic_of(position))
        }
        Some(ExpiringKey::Result(task)) if !task.contains(SEPARATOR) => {
            format!("the result of task {task}")
        }
        Some(ExpiringKey::Result(_)) => "a published value or reply".to_owned(),
        Some(ExpiringKey::Kept(queue, _)) => {
            format!("a kept payload or step of a finished task in queue {queue:?}")
        }
        Some(ExpiringKey::Record(namespace, key, _)) => {
            format!("a value of record {key:?} in namespace {namespace:?}")
        }
        Some(ExpiringKey::Response(_, key) | ExpiringKey::GlobalResponse(key)) => {
            format!("the response for idempotency key {key:?}")
        }
        _ => format!("the internal row {:?}", value.key),
    }
}

fn topic_of(position: &str) -> &str {
    position
        .rsplit_once(SEPARATOR)
        .map_or(position, |(topic, _)| topic)
}

/// The outcome counts the values that were still in use.
pub(crate) fn apply(
    store: &mut impl ViewMut,
    discard: &DiscardValues,
) -> Result<Outcome, StoreError> {
    // The death of a task can read the rows of its parent, so all lost rows are removed first.
    let mut lost = Vec::new();
    for value in &discard.values {
        let is_lost = match value.key.is_empty() {
            true => task_of(store, value)?.is_some_and(|task| task.payload.hash() == value.hash),
            false => value.is_removed || remove_row(store, value)?,
        };
        lost.extend(is_lost.then_some(value));
    }
    for value in &lost {
        if let Some(before) = task_of(store, value)? {
            let after = Arc::new(to_dead(store, &before, value));
            cascade::record_all(store, vec![Change::Amend { before, after }])?;
        }
    }
    if !lost.is_empty() {
        store.record(count(store, &lost)?)?;
    }
    Ok(Outcome::Forgotten {
        answers: lost.len() as u64,
        more: false,
    })
}

/// Removes lost rows between two log entries, so that a single node can apply the following ones. Their tasks stay
/// alive, because those entries may finish them.
///
/// # Errors
/// If the store can't read its rows.
pub fn remove_rows(store: &mut impl ViewMut, values: &mut [LostValue]) -> Result<(), StoreError> {
    let header = store.header().clone();
    store.begin_entry(header.now);
    for value in values.iter_mut().filter(|value| !value.key.is_empty()) {
        value.is_removed = remove_row(store, value)?;
    }
    store.end_entry(header.position)
}

fn task_of(view: &impl View, value: &LostValue) -> Result<Option<Arc<Task>>, StoreError> {
    Uuid::from_slice(&value.task).map_or(Ok(None), |task| view.live(task))
}

/// Returns whether the row was removed.
fn remove_row(store: &mut impl ViewMut, value: &LostValue) -> Result<bool, StoreError> {
    let expiry = Expiry {
        expires_ns: value.expires_ns,
        key: value.key.as_str().into(),
    };
    let Some(footprint) = find_footprint(store, &expiry)?.filter(|found| found.hash == value.hash)
    else {
        return Ok(false);
    };
    let (key, task) = (expiry.key.clone(), task_of(store, value)?);
    let mut changes = vec![Change::Forget {
        expiry: expiry.clone(),
        footprint,
    }];
    match ExpiringKey::parse(&key) {
        Some(ExpiringKey::Result(_)) => changes = results::discard(store, expiry, footprint)?,
        Some(ExpiringKey::Step(_, name)) => changes.push(failed_step(&key, name, task.as_deref())?),
        Some(ExpiringKey::Kept(_, position)) => {
            let step = position
                .split_once('/')
                .map(|(_, name)| failed_step(&key, name, None));
            changes.extend(step.transpose()?);
        }
        Some(ExpiringKey::Message(inbox, position)) => {
            match task.and_then(|task| uncount_message(task, inbox, topic_of(position))) {
                Some(change) => changes.push(change),
                None if has_ended(store, inbox)? => {}
                // Another task has taken over the inbox.
                None => return Ok(false),
            }
        }
        _ => {}
    }
    changes
        .into_iter()
        .try_for_each(|change| store.record(change))?;
    Ok(true)
}

fn failed_step(key: &Name, name: &str, task: Option<&Task>) -> Result<Change, StoreError> {
    let totals = task.and_then(|task| task.extras.steps.as_ref());
    let known = totals.and_then(|totals| totals.timeline.iter().find(|step| *step.name == *name));
    let step = StepValue {
        name: name.into(),
        number: known.map_or(0, |step| step.number),
        value: Bytes::new(),
        source: steps::recovery::lost_value(),
        at_ns: known.map_or(0, |step| step.at_ns),
        attempt: known.map_or(0, |step| step.attempt),
        child: known.and_then(|step| step.child),
        details: ValueDetails::default(),
    };
    steps::rows::insert(key.clone(), &StepRow::Written(step))
}

/// The message's size is unknown, so it stays in the total while the inbox has others.
fn uncount_message(task: Arc<Task>, inbox: u64, topic: &str) -> Option<Change> {
    let mut state = task
        .extras
        .step_state
        .clone()
        .filter(|state| state.inbox.id == inbox)?;
    if let count @ 2.. = state.inbox.topics.remove(topic)? {
        state.inbox.topics.insert(topic.into(), count - 1);
    }
    if state.inbox.topics.is_empty() {
        state.inbox.bytes = 0;
    }
    Some(amend(task, |extras| extras.step_state = Some(state)))
}

/// Whether an inbox belongs to an archived task, and is about to be deleted.
fn has_ended(view: &impl View, inbox: u64) -> Result<bool, StoreError> {
    for (_, value) in view.documents().of_kind(ENDED_STEPS) {
        let ended: EndedSteps = document::decode(ENDED_STEPS, value)?;
        if ended.inbox == inbox && ended.messages > 0 {
            return Ok(true);
        }
    }
    Ok(false)
}

fn to_dead(view: &impl View, before: &Task, value: &LostValue) -> Task {
    let (now, dead) = (view.header().now, interned_names::dead());
    let has_lost_payload = value.key.is_empty() || before.extras.has_lost_payload;
    // A requeue returns the task to this state.
    let back = match before.is_in_flight() && before.auto_target_state != dead || before.is_dead() {
        true => &before.auto_target_state,
        false => &before.current_state,
    };
    let extras = before.extras.with(|extras| {
        extras.has_lost_payload = has_lost_payload;
        (extras.behind, extras.start_by) = (None, None);
        extras.join.iter_mut().for_each(|join| join.is_held = false);
        extras
            .steps
            .iter_mut()
            .for_each(|steps| (steps.suspended_attempt, steps.missing) = (0, 0));
    });
    let mut after = Task {
        current_state: dead,
        auto_target_state: back.clone(),
        timeout_s: 0,
        update_time_ns: now.wall_ns,
        timed_from: now,
        claimed_ns: 0,
        is_delayed: has_lost_payload,
        not_before_ns: 0,
        payload: if has_lost_payload {
            HashedBytes::default()
        } else {
            before.payload.clone()
        },
        history: transition::append(before, TransitionKind::Failed, now.wall_ns),
        extras,
        ..before.clone()
    };
    stage::record_death(view, before, &mut after);
    let remedy = if has_lost_payload {
        "; the task cannot be retried until it has a new payload"
    } else {
        ""
    };
    with_error(after, &format!("{} {LOST}{remedy}", subject(value)))
}

/// Adapts an update of a task that has lost its payload: it stays dead unless the update brings a new one.
pub(crate) fn keep_dead_without_payload(before: &Task, mut after: Task) -> Task {
    if !before.extras.has_lost_payload {
        return after;
    }
    if after.payload.is_empty() {
        after.current_state = before.current_state.clone();
        after.auto_target_state = before.auto_target_state.clone();
        after.timeout_s = 0;
    } else {
        after.is_delayed = false;
        after.extras = after.extras.with(|extras| extras.has_lost_payload = false);
    }
    after
}
