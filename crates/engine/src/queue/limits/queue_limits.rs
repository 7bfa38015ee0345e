//! Enforces the limits in a queue's settings: concurrency, claims per second, and the number of waiting tasks.

use crate::now::Now;
use crate::proto::durable::{Pace, QueueSettings};
use crate::queue::base::{document, interned_names};
use crate::queue::{Outcome, Rejection};
use crate::store::controls::QueueControl;
use crate::store::controls::UsageScope;
use crate::store::limit_capacity::{self, Capacity};
use crate::store::reserved::PACES;
use crate::store::rows::{Costs, Task, TaskCondition, group_key};
use crate::store::usage::KeyUsage;
use crate::store::{Change, StoreError, View};
use crate::version;

const NS_PER_S: u64 = 1_000_000_000;

/// How many claims a queue allows now; `u64::MAX` if it has no limit.
pub fn claims_left(view: &(impl View + ?Sized), queue: &str, now: Now) -> u64 {
    if super::group_review::blocks_claims(view, queue) {
        return 0;
    }
    match view.controls().get(queue) {
        Some(control) => {
            remaining_concurrency(view, queue, control).min(available_tokens(view, control, now))
        }
        None => u64::MAX,
    }
}

/// Whether a queue's settings allow a claim from one of its states now.
pub(crate) fn allows_claim(
    view: &(impl View + ?Sized),
    queue: &str,
    state: &str,
    now: Now,
) -> bool {
    claims_left(view, queue, now) > 0 && !view.controls().is_state_paused(queue, state)
}

/// Whether a queue has limits without a key.
pub(crate) fn has_keyless_limits(view: &(impl View + ?Sized), queue: &str) -> bool {
    let mut limits = view.controls().limits().for_queue(queue);
    limits.any(|limit| limit.depth() == 0)
}

/// Returns the capacity that limits without a key have left for tasks like this one. [`View::first_ready`] has already
/// checked all other limits.
pub(crate) fn keyless_capacity(
    view: &(impl View + ?Sized),
    task: &Task,
    now: Now,
) -> Result<Capacity, StoreError> {
    if view.controls().limits().is_empty() {
        return Ok(Capacity::UNLIMITED);
    }
    let now_ns = view.header().now.steady_ns.max(now.steady_ns);
    let lane = (&task.queue, &*task.current_state);
    limit_capacity::at_key(view, lane, "", task.costs(), now_ns)
}

/// How many more of a queue's tasks workers could claim within a second; `u64::MAX` if it has no limit. Unlike
/// [`claims_left`], this doesn't depend on the claims of the last second.
pub(crate) fn worker_capacity(view: &(impl View + ?Sized), queue: &str) -> u64 {
    let Some(control) = view.controls().get(queue) else {
        return u64::MAX;
    };
    let in_a_second = match control.settings.max_claims_per_s {
        0 => u64::MAX,
        limit => limit,
    };
    remaining_concurrency(view, queue, control).min(in_a_second)
}

/// How many more of a queue's tasks may be in flight.
fn remaining_concurrency(view: &(impl View + ?Sized), queue: &str, control: &QueueControl) -> u64 {
    let settings = &control.settings;
    if settings.is_paused || is_regrouping(view, queue, control) {
        return 0;
    }
    match settings.max_in_flight {
        0 => u64::MAX,
        limit => limit.saturating_sub(used_concurrency(view, queue)),
    }
}

fn used_concurrency(view: &(impl View + ?Sized), queue: &str) -> u64 {
    view.counts().in_flight(queue) + view.controls().holds().count(queue)
}

/// Whether a task's attempts keep other tasks from running: by a concurrency limit, or by an ordering key.
pub(crate) fn has_concurrency_limit(view: &impl View, task: &Task) -> bool {
    let is_limited = |control: &QueueControl| {
        control.settings.max_in_flight > 0
            || (control.group_limit() < u64::MAX && task.group().is_some())
    };
    task.extras.is_in_order
        || view.controls().get(&task.queue).is_some_and(is_limited)
        || super::consumption::applicable_limits(view, task).any(|(limit, _)| limit.kept.per_s == 0)
}

/// Whether regrouping blocks claims. While tasks are being moved between groups, a group's in-flight count and its
/// first task are unknown.
fn is_regrouping(view: &(impl View + ?Sized), queue: &str, control: &QueueControl) -> bool {
    let counts_groups = || {
        let mut limits = view.controls().limits().for_queue(queue);
        control.group_limit() < u64::MAX
            || !control.settings.order_by.is_empty()
            || limits.any(|limit| limit.depth() > 0)
    };
    control.settings.regrouping.is_some() && counts_groups()
}

/// Returns the names of the queue settings that currently prevent this task from being claimed.
pub(crate) fn blocking_settings(view: &dyn View, task: &Task, now: Now) -> Vec<&'static str> {
    let Some(control) = view.controls().get(&task.queue) else {
        return Vec::new();
    };
    let settings = &control.settings;
    let in_flight = used_concurrency(view, &task.queue);
    let taken = |measure, depth| {
        let key = group_key::prefix(&task.extras.group, depth).filter(|_| depth > 0);
        key.map(|key| view.ledger().usage().get(&measure, key))
    };
    let of_group = taken(UsageScope::Groups(task.queue.clone()), 1);
    let in_order = taken(
        UsageScope::Order(task.queue.clone()),
        settings.order_by.len(),
    );
    let waits_for_order = |others: KeyUsage| {
        others.in_flight + others.retries > u64::from(task.waits_for_retry())
            || (others.holders > 0 && !task.is_in_holder_lane())
            || limit_capacity::is_stopped_by_dead(view, settings, others)
    };
    let all = [
        ("paused", settings.is_paused),
        ("regrouping", is_regrouping(view, &task.queue, control)),
        (
            "max_in_flight",
            settings.max_in_flight > 0 && in_flight >= settings.max_in_flight,
        ),
        (
            "max_claims_per_s",
            available_tokens(view, control, now) == 0,
        ),
        (
            "max_in_flight_per_group",
            of_group.is_some_and(|group| group.in_flight >= control.group_limit()),
        ),
        (
            "order_by",
            control.is_ordered(&task.extras.group) && in_order.is_some_and(waits_for_order),
        ),
    ];
    let in_the_way = all.into_iter().filter(|(_, is_in_the_way)| *is_in_the_way);
    in_the_way.map(|(name, _)| name).collect()
}

/// How many claims `max_claims_per_s` allows now.
fn available_tokens(view: &(impl View + ?Sized), control: &QueueControl, now: Now) -> u64 {
    let limit = control.settings.max_claims_per_s;
    match limit {
        0 => u64::MAX,
        _ => limit.saturating_sub(used_tokens(control, now.at_least(view.header().now))),
    }
}

/// How many tokens of a rate-limited queue are currently used. The burst size is `max_claims_per_s`.
fn used_tokens(control: &QueueControl, now: Now) -> u64 {
    let rests_ns = control.rested_ns.saturating_sub(now.steady_ns).max(0);
    rests_ns
        .unsigned_abs()
        .div_ceil(interval_ns(&control.settings))
}

/// How much of a queue's `max_claims_per_s` is currently used; 0 if the queue has no rate limit.
pub fn claims_used(view: &(impl View + ?Sized), queue: &str, now: Now) -> u64 {
    match view.controls().get(queue) {
        Some(control) if control.settings.max_claims_per_s > 0 => {
            used_tokens(control, now.at_least(view.header().now))
        }
        _ => 0,
    }
}

/// The time it takes to refill one token, rounded up so that the limit is never exceeded.
fn interval_ns(settings: &QueueSettings) -> u64 {
    NS_PER_S.div_ceil(settings.max_claims_per_s.max(1))
}

/// The steady time at which `max_claims_per_s` allows the next claim, or `None` if it allows one now or isn't set.
pub fn next_claim_ns(view: &(impl View + ?Sized), queue: &str, now: Now) -> Option<i64> {
    let control = view.controls().get(queue)?;
    if control.settings.max_claims_per_s == 0 || available_tokens(view, control, now) > 0 {
        return None;
    }
    let interval_ns = interval_ns(&control.settings);
    let full_ns = interval_ns.saturating_mul(control.settings.max_claims_per_s - 1);
    let full_ns = i64::try_from(full_ns).unwrap_or(i64::MAX);
    Some(control.rested_ns.saturating_sub(full_ns))
}

/// Returns the change that charges a claim to the queue's `max_claims_per_s`, or `None` if that isn't set.
pub(crate) fn consume_token(view: &impl View, queue: &str, now: Now) -> Option<Change> {
    let control = view.controls().get(queue)?;
    if control.settings.max_claims_per_s == 0 {
        return None;
    }
    let interval_ns = i64::try_from(interval_ns(&control.settings)).unwrap_or(i64::MAX);
    let pace = Pace {
        rested_ns: control
            .rested_ns
            .max(now.steady_ns)
            .saturating_add(interval_ns),
    };
    Some(document::write(view, PACES, queue, &pace))
}

/// Rejects a task whose cost exceeds the total amount of one of its limits.
pub(crate) fn check_costs(
    view: &impl View,
    task: &Task,
    costs: Option<&Costs>,
) -> Result<(), Rejection> {
    let key = &task.extras.group;
    let never_has = costs.and_then(|costs| {
        limit_capacity::find_exceeded_limit(view, (&*task.queue, &**task.stage()), key, costs)
    });
    let Some((limit, amount)) = never_has else {
        return Ok(());
    };
    let key = group_key::prefix(key, limit.depth()).unwrap_or_default();
    Err(Rejection::NeverHas {
        limit: limit.name.clone(),
        key: group_key::to_text(key).into(),
        unit: limit.kept.unit.as_str().into(),
        cost: limit.cost_of(costs),
        amount,
    })
}

/// Whether a task counts towards `max_waiting`. [`View::waiting`] returns the number of such tasks in a queue.
pub(crate) fn counts_as_waiting(view: &impl View, task: &Task) -> bool {
    match task.condition() {
        TaskCondition::InFlight(_) | TaskCondition::HeldBack => false,
        TaskCondition::Dead { .. } => !view.has(version::EXACT_WAITING_COUNTS),
        TaskCondition::Claimable | TaskCondition::Delayed(_) | TaskCondition::Behind => true,
    }
}

/// Whether a task that ends in the same step frees a `max_waiting` slot.
fn frees_waiting_slot(view: &impl View, ending: &Task) -> bool {
    if !view.has(version::EXACT_WAITING_COUNTS) {
        return !ending.is_in_flight();
    }
    counts_as_waiting(view, ending)
}

/// Counts the tasks that a full queue rejected.
pub(crate) fn count_rejected(view: &impl View, outcome: &Outcome, tasks: usize) -> Option<Change> {
    let Outcome::Refused(
        Rejection::QueueFull { queue, .. }
        | Rejection::GroupFull { queue, .. }
        | Rejection::QueueBytesFull { queue, .. },
    ) = outcome
    else {
        return None;
    };
    let counts = view.has(version::REJECTION_COUNTS);
    counts.then(|| Change::Refuse {
        queue: queue.clone(),
        state: interned_names::submitted(),
        tasks,
    })
}

/// Rejects a submit if the queue has `max_waiting` waiting tasks. `ending` is the task that ends in the same step.
pub(crate) fn check_max_waiting(
    view: &impl View,
    queue: &str,
    ending: Option<&Task>,
) -> Result<(), Rejection> {
    let Some(control) = view.controls().get(queue) else {
        return Ok(());
    };
    let max_waiting = control.settings.max_waiting;
    let ending = ending.filter(|task| *task.queue == *queue && frees_waiting_slot(view, task));
    let leaves = u64::from(ending.is_some());
    if max_waiting == 0 || view.waiting(queue).saturating_sub(leaves) < max_waiting {
        return Ok(());
    }
    Err(Rejection::QueueFull {
        queue: queue.into(),
        max_waiting,
    })
}

/// A task's group and the queue's `max_waiting_per_group`, if that applies to the task.
pub(crate) fn capped_group<'a>(view: &impl View, task: &'a Task) -> Option<(&'a str, u64)> {
    let max_waiting = view
        .controls()
        .get(&task.queue)?
        .settings
        .max_waiting_per_group;
    let group = (max_waiting > 0).then(|| group_key::known_prefix(&task.extras.group, 1))??;
    Some((group, max_waiting))
}

/// Rejects a submit if the task's group has `max_waiting_per_group` waiting tasks.
pub(crate) fn check_group_size(view: &impl View, task: &Task) -> Result<(), Rejection> {
    match capped_group(view, task) {
        Some((group, max_waiting)) if view.waiting_in_group(&task.queue, group) >= max_waiting => {
            Err(Rejection::GroupFull {
                queue: task.queue.clone(),
                group: group.into(),
                max_waiting,
            })
        }
        _ => Ok(()),
    }
}
