//! Moves tasks that are not running to another queue.
//!
//! Steps, messages and links refer to a task by its uuid or sequence number, so only its row changes. It keeps its
//! submit time, which gives it its place in the target's order.

use std::collections::BTreeMap;

use uuid::Uuid;

use crate::now::Now;
use crate::proto::durable::SkipReason;
use crate::queue::base::interned_names;
use crate::queue::limits::{consumption, grouping, queue_limits};
use crate::queue::rules::{retry_policy, unique_keys};
use crate::queue::workflows::{cancel_run, runs};
use crate::store::controls::UsageScope;
use crate::store::queue_sizes::StoredBytes;
use crate::store::rows::{Name, Task, group_key};
use crate::store::usage::KeyUsage;
use crate::store::{StoreError, View};

/// What one step has moved to its target so far, which the view doesn't show yet.
#[derive(Default)]
pub(super) struct Arrivals {
    waiting: u64,
    bytes: u64,
    waiting_by_group: BTreeMap<Name, u64>,
    /// Their ordering keys, and whether one of the tasks holds the key.
    ordering_keys: BTreeMap<Name, bool>,
}

impl Arrivals {
    /// Returns the task's row in `queue`. `taken_keys` is as in [`unique_keys::reclaim_key`].
    pub fn add(
        &mut self,
        view: &impl View,
        now: Now,
        task: &Task,
        queue: &str,
        taken_keys: &mut Vec<(Name, Name, Uuid)>,
    ) -> Result<Result<Task, SkipReason>, StoreError> {
        if let Some(reason) = reason_to_stay(view, task, queue)? {
            return Ok(Err(reason));
        }
        let moved = to_moved(view, now, task, queue);
        let key = match moved.unique_key() {
            None if !moved.is_dead() => &moved.extras.lost_key,
            _ => &moved.extras.unique_key,
        };
        if !key.is_empty()
            && (view.unique_key_holder(queue, key)?.is_some()
                || taken_keys.iter().any(|(_, taken, _)| taken == key))
        {
            return Ok(Err(SkipReason::UniqueKeyHeld));
        }
        if queue_limits::check_costs(view, &moved, moved.costs()).is_err() {
            return Ok(Err(SkipReason::CostTooHigh));
        }
        let holds_key = moved.waits_for_retry() || task.is_in_holder_lane();
        if self.breaks_order(view, &moved, holds_key) {
            return Ok(Err(SkipReason::OrderingKeyInUse));
        }
        if !self.reserve_capacity(view, &moved) {
            return Ok(Err(SkipReason::QueueFull));
        }

        if let Some((key, _)) = ordering_key(view, &moved, holds_key) {
            *self.ordering_keys.entry(key.into()).or_default() |= holds_key;
        }
        if let Some(key) = moved.unique_key() {
            taken_keys.push((moved.queue.clone(), key.clone(), moved.uuid));
        }
        Ok(Ok(moved))
    }

    /// Whether a key would get two holders, or a parent could hold the key that its child waits for.
    fn breaks_order(&self, view: &impl View, moved: &Task, holds_key: bool) -> bool {
        let Some((key, usage)) = ordering_key(view, moved, holds_key) else {
            return false;
        };
        let arrived = self.ordering_keys.get(key);
        let is_held = usage.in_flight + usage.retries + usage.holders > 0 || arrived == Some(&true);
        let is_used = is_held || usage.waiting + usage.delayed > 0 || arrived.is_some();
        let may_be_parent = moved.attempt > 0 && moved.extras.steps.is_some();
        match may_be_parent || !moved.extras.parents.is_empty() {
            true => is_used,
            false => holds_key && is_held,
        }
    }

    /// Counts a task, unless it would exceed `max_waiting`, `max_waiting_per_group` or `max_bytes`.
    fn reserve_capacity(&mut self, view: &impl View, moved: &Task) -> bool {
        let queue = &moved.queue;
        let Some(control) = view.controls().get(queue) else {
            return true;
        };
        let exceeds = |amount: u64, limit: u64| limit > 0 && amount > limit;
        let bytes = self.bytes + StoredBytes::of_task(moved).live();
        let stored = view.ledger().queue_sizes().get(queue).live();
        if exceeds(stored + bytes, control.settings.max_bytes) {
            return false;
        }
        if queue_limits::counts_as_waiting(view, moved) && !moved.is_suspended() {
            if exceeds(
                view.waiting(queue) + self.waiting + 1,
                control.settings.max_waiting,
            ) {
                return false;
            }
            if let Some((group, limit)) = queue_limits::capped_group(view, moved) {
                let arrived = self.waiting_by_group.entry(group.into()).or_default();
                if exceeds(view.waiting_in_group(queue, group) + *arrived + 1, limit) {
                    return false;
                }
                *arrived += 1;
            }
            self.waiting += 1;
        }
        self.bytes = bytes;
        true
    }
}

/// Keys exclude each other only within a queue, so a task must not leave while a handler has one of its keys.
fn reason_to_stay(
    view: &impl View,
    task: &Task,
    target: &str,
) -> Result<Option<SkipReason>, StoreError> {
    let holds = view.controls().holds();
    if holds.of_task(task.uuid).any(|(_, hold)| !hold.is_keyless)
        || holds.has_unique_key(&task.queue, &task.extras.unique_key)
    {
        return Ok(Some(SkipReason::HandlerRunning));
    }
    if task.extras.behind.is_some() || unique_keys::find_follower(view, task)?.is_some() {
        return Ok(Some(SkipReason::UniqueKeyShared));
    }
    let usage = ordering_key(view, task, task.is_in_holder_lane());
    if usage.is_some_and(|(_, usage)| usage.in_flight > 0) {
        return Ok(Some(SkipReason::OrderingKeyInUse));
    }
    let run = match &*task.extras.run {
        "" => None,
        run => runs::get(view, run)?,
    };
    let is_canceled = run.is_some_and(|run| {
        cancel_run::is_canceled_in(&run, &task.queue) || cancel_run::is_canceled_in(&run, target)
    });
    Ok(is_canceled.then_some(SkipReason::RunCanceled))
}

/// The ordering key of a task, and its usage. A dead task has one only if it holds it.
fn ordering_key<'a>(
    view: &impl View,
    task: &'a Task,
    holds_key: bool,
) -> Option<(&'a str, KeyUsage)> {
    let depth = view.controls().get(&task.queue)?.settings.order_by.len();
    let key = group_key::known_prefix(&task.extras.group, depth)
        .filter(|_| depth > 0 && (holds_key || !task.is_dead()))?;
    let scope = UsageScope::Order(task.queue.clone());
    Some((key, view.ledger().usage().get(&scope, key)))
}

fn to_moved(view: &impl View, now: Now, task: &Task, queue: &str) -> Task {
    let moved = Task {
        queue: interned_names::queue(view.counts(), queue),
        ..task.clone()
    };
    let mut moved = grouping::reassign_group(view, &moved).unwrap_or(moved);
    // The target's workers have not declined it.
    if moved.declined_place().is_some() {
        moved.delay(now, now.wall_ns);
    }
    // A suspension's estimate must not be refunded to a quota that it was not charged to.
    let has_new_quota = consumption::limits_in_stage(view, &moved, &task.extras.limited_stage)
        .any(|(limit, _)| limit.charges_on_end() && !limit.covers(&task.queue));
    moved.extras.edit(|extras| {
        extras.declined = None;
        extras.first_queue.get_or_insert_with(|| task.queue.clone());
        if let Some(charged) = extras.charged_costs.as_mut().filter(|_| has_new_quota) {
            charged.estimated.clear();
        }
    });
    retry_policy::resolve(view, moved)
}
