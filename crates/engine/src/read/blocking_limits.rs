//! Finds the limits that block a queue, meaning those that its first task waits for. Used to explain why a queue is
//! late, and for metrics.
//!
//! Finding them costs a few lookups for each given state, regardless of how many tasks and keys are waiting.

use std::sync::Arc;

use uuid::Uuid;

use crate::now::Now;
use crate::store::controls::UsageScope;
use crate::store::keyed_limits::Limit;
use crate::store::rows::{DEAD, Name, Status, Task, group_key};
use crate::store::{StoreError, View, limit_capacity};

/// With more groups than this in a queue, the tasks that a limit blocks are estimated.
const MAX_COUNTED_GROUPS: usize = 10_000;

/// A limit that blocks a queue.
#[derive(Clone, Debug)]
pub struct BlockingLimit {
    /// The limit.
    pub limit: Arc<Limit>,
    /// The first task's key in that limit; empty if all its keys are paused.
    pub key: Name,
    /// Whether the limit is paused for that key.
    pub is_paused: bool,
    /// When the pause ends, or else when the task will fit, in nanoseconds since 1970, if that is known.
    pub until_ns: Option<i64>,
    /// The first task.
    pub first: Uuid,
    /// The task, if it costs more than the key's whole amount.
    pub oversized: Option<Uuid>,
    /// When the task started waiting, in nanoseconds since 1970.
    pub since_ns: i64,
}

/// Returns the limits that have no capacity for a queue's first waiting task. The list is empty if the task waits for
/// another reason. `states` are those in which its tasks wait.
///
/// # Errors
/// If the view can't be read.
pub fn for_queue(
    view: &dyn View,
    queue: &str,
    states: &[Name],
    now: Now,
) -> Result<Vec<BlockingLimit>, StoreError> {
    let controls = view.controls();
    let is_paused = controls
        .get(queue)
        .is_some_and(|control| control.settings.is_paused);
    let now = now.at_least(view.header().now);
    let now_ns = now.steady_ns;
    let mut found = Vec::new();
    if is_paused || controls.limits().for_queue(queue).next().is_none() {
        return Ok(found);
    }
    for state in unpaused(view, queue, states) {
        let Some(first) = first_waiting(view, queue, state)? else {
            continue;
        };
        for limit in controls
            .limits()
            .for_stage(queue, state)
            .filter(|limit| limit.is_enforced())
        {
            let Some(key) = group_key::prefix(&first.extras.group, limit.depth()) else {
                continue;
            };
            let capacity = limit_capacity::of_limit(view, limit, key, first.costs(), now_ns)?;
            if !capacity.is_available() {
                let kept = limit_capacity::load_key_state(view, limit, key)?;
                let pause = limit_capacity::active_pause(limit, &kept, now_ns);
                let is_whole = limit.kept.pause.iter().any(|it| it.until_ns > now_ns);
                let until_ns = pause.map(|pause| pause.until_ns).or(capacity.changes_ns);
                found.push(BlockingLimit {
                    limit: limit.clone(),
                    key: if is_whole { "" } else { key }.into(),
                    is_paused: pause.is_some(),
                    until_ns: until_ns
                        .filter(|at_ns| *at_ns != limit_capacity::INDEFINITELY)
                        .map(|at_ns| now.wall_at(at_ns)),
                    first: first.uuid,
                    oversized: first
                        .costs()
                        .filter(|costs| limit_capacity::exceeds_amount(limit, key, costs))
                        .map(|_| first.uuid),
                    since_ns: first.waiting_since_ns(),
                });
            }
        }
    }
    Ok(found)
}

/// Whether limits or ordering leave no task in these states of a queue for a claim.
///
/// # Errors
/// If the view can't be read.
pub fn blocks_all_tasks(
    view: &dyn View,
    queue: &Name,
    states: &[Name],
    now: Now,
) -> Result<bool, StoreError> {
    let now_ns = now.at_least(view.header().now).steady_ns;
    for state in unpaused(view, queue, states) {
        if let Some(task) = view.first_ready(queue, state)?
            && limit_capacity::at_key(view, (queue, state), "", task.costs(), now_ns)?
                .is_available()
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The number of a queue's waiting tasks to which the limit applies with its key.
pub fn count_blocked(view: &dyn View, queue: &str, blocking: &BlockingLimit) -> u64 {
    let BlockingLimit { limit, key, .. } = blocking;
    let counts = view.counts().queue(queue);
    let control = view.controls().get(queue).into_iter();
    let paused = control.flat_map(|control| control.settings.paused_states.keys());
    let paused = paused.filter(|state| *state != DEAD);
    let paused: u64 = paused.map(|state| view.claimable(queue, state)).sum();
    let waiting = counts.map_or(0, |counts| counts.with_status(Status::Waiting));
    let waiting = match limit.has_stage() {
        true => view.claimable(queue, &limit.kept.stage),
        false => waiting.saturating_sub(paused),
    };
    if limit.depth() == 0 {
        return waiting;
    }
    let groups = view.counts().groups().queue(queue);
    let mut lanes = groups.into_iter().flat_map(|groups| groups.lanes());
    let blocked = lanes
        .by_ref()
        .take(MAX_COUNTED_GROUPS)
        .filter(|(state, group, _)| {
            let own = group_key::prefix(group, limit.depth());
            ***state != *DEAD
                && limit.covers_stage(state)
                && own.is_some_and(|own| key.is_empty() || *own == **key)
        });
    let blocked = blocked.map(|(.., lane)| lane.claimable()).sum();
    let in_all_queues = view
        .ledger()
        .usage()
        .get(&UsageScope::Limit(limit.kept.number), key);
    match lanes.next() {
        None => blocked,
        Some(_) if key.is_empty() => waiting,
        Some(_) => waiting.min(in_all_queues.waiting),
    }
}

fn unpaused<'a>(
    view: &'a dyn View,
    queue: &'a str,
    states: &'a [Name],
) -> impl Iterator<Item = &'a str> {
    let states = states.iter().map(|state| &**state);
    states.filter(move |state| !view.controls().is_state_paused(queue, state))
}

fn first_waiting(
    view: &dyn View,
    queue: &str,
    state: &str,
) -> Result<Option<Arc<Task>>, StoreError> {
    match view.has_many_groups(queue, state) {
        true => view.next_group_head(queue, state, None),
        false => view.next_waiting(queue, state, None),
    }
}
