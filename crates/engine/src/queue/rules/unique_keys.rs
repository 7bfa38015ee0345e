//! Unique keys: within a queue, at most one live task holds each key.
//!
//! A submit whose key is already held returns the holder, or replaces the holder's payload if it is still waiting. If
//! the holder is in flight, the newer task is still created, but is delayed until the holder has ended. The latest
//! submit therefore runs last, and at most one task per key is claimable or in flight.
//!
//! A task is not retried while a newer one waits behind it: its first failure cancels it.
//!
//! A submit never replaces the payload of another function's task: it cancels that task.
//!
//! No submit merges into a canceled task that is still compensating: it waits behind that task.
//!
//! A dead task doesn't block its key: the next submit with that key takes it over. If the dead
//! task is requeued, it reclaims its key, or stays dead if another task holds the key by then.

use std::collections::BTreeMap;
use std::sync::Arc;

use uuid::Uuid;

use super::archive::to_archived;
use super::release::with_error;
use super::{declined, transition};
use crate::now::Now;
use crate::proto::durable::{Submit, UniqueMode};
use crate::queue::base::step::amend;
use crate::queue::base::{interned_names, lookup, payloads};
use crate::queue::limits::grouping;
use crate::store::rows::{
    Costs, DEAD, Name, Predecessor, StepSource, Task, TaskCondition, TransitionKind,
};
use crate::store::{Change, StoreError, View};
use crate::version;

/// The maximum length of a superseded task's error.
const MAX_ERROR_BYTES: usize = 1000;
/// The metadata key that lists the functions with which a task shares its unique key, separated by commas, or `*` for all.
pub const SHARED_KEY: &str = "corndogs.shared_key";

/// Returns the live task that holds the submit's unique key, unless that task is `ending`.
pub(crate) fn find_holder(
    view: &impl View,
    submit: &Submit,
    ending: Option<&Task>,
) -> Result<Option<Arc<Task>>, StoreError> {
    if submit.unique_key.is_empty() {
        return Ok(None);
    }
    match (
        view.unique_key_holder(&submit.queue, &submit.unique_key)?,
        ending,
    ) {
        (None, _) => Ok(None),
        // The key passes to the task that waits behind the ending one.
        (Some(uuid), Some(ending)) if uuid == ending.uuid => find_follower(view, ending),
        (Some(uuid), _) => lookup::load_indexed(view, "unique keys", uuid).map(Some),
    }
}

/// Takes the unique key away from its holder if the holder is dead. A dead task that was about to get the key stops waiting for it.
pub(crate) fn take_key_from_dead(view: &impl View, holder: &Arc<Task>) -> Option<Change> {
    if !holder.is_dead() || !view.has(version::DEAD_TASKS_LOSE_KEYS) {
        return None;
    }
    if holder.extras.behind.is_some() {
        let (before, after) = (holder.clone(), Arc::new(unblocked(view, holder)));
        return Some(Change::Replace { before, after });
    }
    Some(amend(holder.clone(), |extras| {
        extras.lost_key = std::mem::take(&mut extras.unique_key);
    }))
}

/// Restores the unique key of a task that leaves the state `dead`. `taken` lists the keys that other tasks have
/// reclaimed in the same step.
///
/// # Errors
/// The inner error is the uuid of the task that now holds the key.
pub(crate) fn reclaim_key(
    view: &impl View,
    mut after: Task,
    taken: &mut Vec<(Name, Name, Uuid)>,
) -> Result<Result<Task, Uuid>, StoreError> {
    let key = after.extras.lost_key.clone();
    let waits_for_key = after.extras.behind.is_some();
    if key.is_empty() || *after.current_state == *DEAD || waits_for_key {
        return Ok(Ok(after));
    }
    let mut planned = taken.iter();
    let planned = planned.find(|(queue, other, _)| *queue == after.queue && *other == key);
    let holder = match planned {
        Some((_, _, holder)) => Some(*holder),
        None => view.unique_key_holder(&after.queue, &key)?,
    };
    if let Some(holder) = holder {
        return Ok(Err(holder));
    }
    taken.push((after.queue.clone(), key, after.uuid));
    after.extras = after
        .extras
        .with(|extras| extras.unique_key = std::mem::take(&mut extras.lost_key));
    Ok(Ok(after))
}

/// How a submit treats the live task that holds its unique key.
pub(crate) enum HolderDecision {
    /// The submit returns this task and creates none.
    Keeps(Arc<Task>),
    /// The submit replaces the payload of this waiting task.
    Replaces(Arc<Task>),
    /// The submit creates a task that waits until this one has ended.
    Follows(Arc<Task>),
}

/// Decides how a submit treats the holder of its unique key. `ending` is the task that ends in the same step.
pub(crate) fn decide(
    view: &impl View,
    submit: &Submit,
    holder: Arc<Task>,
    ending: Option<&Task>,
) -> Result<HolderDecision, StoreError> {
    let keeps = submit.unique_mode() == UniqueMode::Keep;
    let is_canceled = is_canceled(view, &holder);
    if keeps && !is_canceled {
        return Ok(HolderDecision::Keeps(holder));
    }
    let stays = |task: &Arc<Task>| ending.is_none_or(|ending| ending.uuid != task.uuid);
    let follower = find_follower(view, &holder)?.filter(stays);
    if keeps {
        return Ok(follower.map_or(HolderDecision::Follows(holder), HolderDecision::Keeps));
    }
    let newest = follower.as_ref().unwrap_or(&holder);
    if is_of_other_function(view, newest, submit) && view.has(version::FUNCTION_KEYS) {
        // `Overtaken` cancels that task once the step's submits are recorded, because later ones may refer to it.
        return Ok(HolderDecision::Follows(holder));
    }
    Ok(match follower {
        Some(follower) => HolderDecision::Replaces(follower),
        None if holder.is_in_flight() || is_canceled => HolderDecision::Follows(holder),
        // Its steps belong to its current payload.
        None if holder.attempt > 0 && holder.extras.steps.is_some() => {
            HolderDecision::Follows(holder)
        }
        None => HolderDecision::Replaces(holder),
    })
}

/// Whether a task is live only to finish its cancellation, so that work given to it would be lost.
pub(crate) fn is_canceled(view: &(impl View + ?Sized), task: &Task) -> bool {
    task.extras.cancellation.is_requested && view.has(version::CANCELED_HOLDERS)
}

/// Returns the task that a unique key names while `holder` has it: a canceled holder yields to its follower.
///
/// # Errors
/// If the view can't be read.
pub fn named_task(view: &(impl View + ?Sized), holder: Uuid) -> Result<Uuid, StoreError> {
    let follower = match view.live(holder)? {
        Some(task) if is_canceled(view, &task) => find_follower(view, &task)?,
        _ => None,
    };
    Ok(follower.map_or(holder, |task| task.uuid))
}

/// Whether a submit and a task name different functions, of which neither lists the other by name, as after a rename.
fn is_of_other_function(view: &impl View, task: &Task, submit: &Submit) -> bool {
    let functions = function_of(submit).zip(task.extras.function());
    functions.is_some_and(|(function, other)| {
        let is_alias = lists(submit.metadata.get(SHARED_KEY), other)
            || lists(task.extras.metadata.get(SHARED_KEY), function);
        function != other && !(is_alias && view.has(version::ALIASED_KEYS))
    })
}

fn lists(names: Option<&String>, function: &str) -> bool {
    names.is_some_and(|names| names.split(',').any(|name| name == function))
}

/// Why a parent must not wait for this submit: it would return another function's task, and the key isn't shared on
/// purpose. `ending` is the task that ends in the same step.
pub(crate) fn foreign_result(
    view: &impl View,
    submit: &Submit,
    ending: Option<&Task>,
) -> Result<Option<String>, StoreError> {
    if submit.unique_mode() == UniqueMode::Keep
        && let Some(function) = function_of(submit)
        && view.has(version::FUNCTION_KEYS)
        && let Some(holder) = find_holder(view, submit, ending)?
        && !holder.is_dead()
        && let HolderDecision::Keeps(holder) = decide(view, submit, holder, ending)?
        && collides(&holder, function, submit.metadata.get(SHARED_KEY))
        && let Some(other) = holder.extras.function()
    {
        return Ok(Some(format!(
            "has the unique key of a task of the function {other:?}, whose result it would get; give each function its own keys"
        )));
    }
    Ok(None)
}

/// The function that a submit names.
pub fn function_of(submit: &Submit) -> Option<&str> {
    let name = submit.metadata.get("function")?;
    (!name.is_empty()).then_some(name)
}

/// Whether a task belongs to another function, and neither has declared that they share a unique key. `declared` is the
/// function's [`SHARED_KEY`].
pub fn collides(task: &Task, function: &str, declared: Option<&String>) -> bool {
    let shares = |names, function| lists(names, "*") || lists(names, function);
    task.extras.function().is_some_and(|other| {
        other != function
            && !shares(declared, other)
            && !shares(task.extras.metadata.get(SHARED_KEY), function)
    })
}

/// Returns the task with the same unique key that waits until `ahead` has ended.
pub(crate) fn find_follower(
    view: &(impl View + ?Sized),
    ahead: &Task,
) -> Result<Option<Arc<Task>>, StoreError> {
    let Some(uuid) = ahead.extras.follower else {
        return Ok(None);
    };
    // The follower may have been canceled, and its uuid reused by another submit.
    let is_it = |task: &Arc<Task>| waits_for(task, ahead.uuid);
    Ok(view.live(uuid)?.filter(is_it))
}

pub(crate) fn waits_for(task: &Task, ahead: Uuid) -> bool {
    let behind = task.extras.behind.as_ref();
    behind.is_some_and(|behind| behind.uuid == ahead)
}

/// Converts the costs of a submit to the form stored in the task's row.
pub(crate) fn to_costs(most: BTreeMap<String, u64>) -> Option<Box<Costs>> {
    let used = BTreeMap::new();
    (!most.is_empty()).then(|| Box::new(Costs { most, used }))
}

/// Replaces a waiting task's payload, and also its delay if the submit requests that. Failures
/// with the previous payload no longer count and no longer delay the task.
pub(crate) fn replace_payload(
    view: &impl View,
    now: Now,
    submit: Submit,
    before: Arc<Task>,
) -> (Arc<Task>, Change) {
    let mut after = Task::clone(&before);
    let has_failed = before.extras.failures > 0 && view.has(version::SUPERSEDED_FAILURES);
    if has_failed {
        after.reset_failures();
    }
    if submit.unique_mode() == UniqueMode::Debounce || (has_failed && before.is_delayed) {
        match before.condition() {
            // The task's delay takes effect once it is no longer blocked by other tasks.
            TaskCondition::Behind | TaskCondition::HeldBack => {
                after.extras = after.extras.with(|extras| {
                    let behind = extras.behind.as_mut();
                    let behind = behind.map(|behind| &mut behind.not_before_ns);
                    let join = extras.join.as_mut().map(|join| &mut join.not_before_ns);
                    for not_before_ns in behind.into_iter().chain(join) {
                        *not_before_ns = submit.not_before_ns;
                    }
                });
            }
            TaskCondition::Claimable
            | TaskCondition::Delayed(_)
            | TaskCondition::InFlight(_)
            | TaskCondition::Dead { .. } => after.delay(now, submit.not_before_ns),
        }
    }
    if view.has(version::ALIASED_KEYS) {
        after = with_function_of(view, after, &submit);
    }
    let costs = to_costs(submit.costs);
    if costs != after.extras.costs {
        after.extras = after.extras.with(|extras| extras.costs = costs);
    }
    after.payload = payloads::detach(&submit.payload);
    after.update_time_ns = now.wall_ns;
    after.history = transition::append(&before, TransitionKind::Updated, now.wall_ns);
    let after = Arc::new(declined::reset_if_corrected(&before, after, now));
    let change = Change::Replace {
        before,
        after: after.clone(),
    };
    (after, change)
}

/// A payload belongs to the function that submitted it, even if the task had another name of that function.
fn with_function_of(view: &impl View, mut task: Task, submit: &Submit) -> Task {
    let functions = function_of(submit).zip(task.extras.function());
    if functions.is_none_or(|(function, other)| function == other) {
        return task;
    }
    task.extras.edit(|extras| {
        for key in ["function", SHARED_KEY] {
            extras.metadata.remove(key);
            let given = submit.metadata.get(key).cloned();
            extras
                .metadata
                .extend(given.map(|value| (key.to_owned(), value)));
        }
    });
    let regrouped = grouping::reassign_group(view, &task);
    regrouped
        .filter(|_| !task.is_in_holder_lane())
        .unwrap_or(task)
}

/// Blocks a new task until `ahead`, which holds its unique key, has ended. Returns the change to `ahead`.
pub(crate) fn enqueue_behind(task: &mut Task, ahead: Arc<Task>) -> Change {
    let behind = Predecessor {
        uuid: ahead.uuid,
        not_before_ns: task.requested_not_before_ns(),
    };
    task.extras = task.extras.with(|extras| {
        extras.behind = Some(behind);
        extras.lost_key = std::mem::take(&mut extras.unique_key);
    });
    task.block();
    amend(ahead, |extras| extras.follower = Some(task.uuid))
}

/// Makes the task that waits behind an ending one wait behind its continuation instead. Returns the change to `follower`.
pub(crate) fn take_follower(continuation: &mut Task, follower: Arc<Task>) -> Change {
    continuation
        .extras
        .edit(|extras| extras.follower = Some(follower.uuid));
    amend(follower, |extras| {
        extras
            .behind
            .iter_mut()
            .for_each(|behind| behind.uuid = continuation.uuid);
    })
}

/// The holder of a unique key that has ended, died or failed, and the task that waits behind it.
pub(crate) struct EndedHolder {
    uuid: Uuid,
    follower: Uuid,
    is_over: bool,
    /// Whether the holder's worker reported a failure, or its lease timed out. A holder that handles cancellation or has
    /// unread messages is retried instead of superseded, which would skip its compensation or drop them.
    has_failed: bool,
}

/// Returns the holder that a change ends or fails, if another task waits behind it.
pub(crate) fn ended_holder(change: &Change) -> Option<EndedHolder> {
    let (before, after) = change.live_rows();
    let before = before?;
    let follower = before.extras.follower?;
    let is_failure = matches!(change, Change::Fail { .. } | Change::TimeOut { .. });
    let mut state = before.extras.step_state.iter();
    let is_replaceable =
        !before.extras.cancellation.is_handled && state.all(|state| state.inbox.topics.is_empty());
    let holder = EndedHolder {
        uuid: before.uuid,
        follower,
        is_over: after.is_none_or(|after| after.is_dead()),
        has_failed: is_failure && before.is_in_flight() && is_replaceable,
    };
    (holder.is_over || holder.has_failed).then_some(holder)
}

/// Whether a task has names other than signals. Its steps may have taken work that a newer task would not find.
fn has_begun_steps(task: &Task) -> bool {
    task.extras.steps.as_ref().is_some_and(|steps| {
        let signals = steps
            .timeline
            .iter()
            .filter(|step| matches!(step.source, StepSource::Signal { .. }));
        steps.names as usize > signals.count()
    })
}

/// Cancels a task that is superseded by a newer one with its unique key.
fn cancel_superseded(view: &impl View, before: Arc<Task>, newer: Uuid) -> Change {
    let now = view.header().now;
    let failed = match before.history.newest_first().next() {
        Some(last) if last.kind == TransitionKind::TimedOut => "its attempt timed out",
        _ => &before.extras.last_error,
    };
    let mut why = format!("outdated: the newer task {newer} has its unique key");
    if !failed.is_empty() {
        why = format!("{why}; {failed}");
        why.truncate(why.floor_char_boundary(MAX_ERROR_BYTES));
    }
    let after = to_archived(
        view,
        now,
        &before,
        TransitionKind::Canceled,
        interned_names::canceled(),
    );
    let after = Arc::new(with_error(after, &why));
    Change::Cancel { before, after }
}

/// The holder of a unique key that has a new follower.
pub(crate) struct Overtaken {
    holder: Uuid,
    earlier_follower: Option<Uuid>,
    follower: Uuid,
}

pub(crate) fn overtaken_by(view: &impl View, change: &Change) -> Option<Overtaken> {
    let Change::Amend { before, after } = change else {
        return None;
    };
    let earlier_follower = before.extras.follower;
    let follower = after.extras.follower?;
    (earlier_follower != Some(follower) && view.has(version::FUNCTION_KEYS)).then_some(Overtaken {
        holder: after.uuid,
        earlier_follower,
        follower,
    })
}

impl Overtaken {
    /// Cancels the task whose payload the follower would have replaced if it had the same function.
    pub fn plan(self, view: &impl View) -> Result<Option<Change>, StoreError> {
        let earlier = self.earlier_follower.map(|uuid| view.live(uuid));
        let earlier = earlier.transpose()?.flatten();
        let outdated = match earlier.filter(|task| waits_for(task, self.holder)) {
            Some(earlier) => Some(earlier),
            None => view
                .live(self.holder)?
                .filter(|task| !task.is_in_flight() && task.extras.steps.is_none())
                .filter(|task| !is_canceled(view, task)),
        };
        Ok(outdated.map(|task| cancel_superseded(view, task, self.follower)))
    }
}

/// Returns the changes that pass the unique key of an ended task to the task that waits behind it. They must be
/// recorded after the change that ended it.
pub(crate) fn release_key(view: &impl View, ended: EndedHolder) -> Result<Vec<Change>, StoreError> {
    let follower = view.live(ended.follower)?;
    let Some(before) = follower.filter(|task| waits_for(task, ended.uuid)) else {
        return Ok(Vec::new());
    };
    if ended.has_failed && view.has(version::SUPERSEDED_FAILURES) {
        // Canceling the failed task releases the newer one in turn.
        if let Some(failed) = view.live(ended.uuid)?
            && !(has_begun_steps(&failed) && view.has(version::STEP_HANDOVERS))
        {
            return Ok(vec![cancel_superseded(view, failed, before.uuid)]);
        }
    }
    if !ended.is_over {
        return Ok(Vec::new());
    }
    let dead = view.live(ended.uuid)?;
    let dead = dead.filter(|dead| dead.unique_key().is_some());
    let freed = dead.and_then(|dead| take_key_from_dead(view, &dead));
    let mut after = unblocked(view, &before);
    after
        .extras
        .edit(|extras| extras.unique_key = std::mem::take(&mut extras.lost_key));
    let after = Arc::new(after);
    let changes = freed.into_iter().chain([Change::Replace { before, after }]);
    Ok(changes.collect())
}

/// The row of a task that no longer waits behind another. It does not have the key yet.
fn unblocked(view: &impl View, before: &Task) -> Task {
    let now = view.header().now;
    let mut after = before.clone();
    let behind = before.extras.behind.as_ref();
    let planned_ns = behind.map_or(0, |behind| behind.not_before_ns);
    if before.blocked_join().is_none() {
        // Time spent waiting for the key doesn't count as waiting for a worker.
        after.delay(now, planned_ns.max(now.wall_ns));
    }
    after.extras.edit(|extras| extras.behind = None);
    after
}
