//! Explains why a task is waiting.

use std::collections::BTreeSet;
use std::sync::Arc;

use uuid::Uuid;

use super::limit_usage::LimitUsage;
use super::list::{self, Order, Scope, Search};
use super::{held_keys, joins, limit_usage as limits_by_key};
use crate::now::Now;
use crate::proto::durable::{Filter, Hold};
use crate::queue::TaskRow;
use crate::queue::handlers::holds;
use crate::queue::limits::queue_limits;
use crate::store::controls::UsageScope;
use crate::store::rows::{Direction, Status, Statuses, Task, TaskCondition, group_key};
use crate::store::{StoreError, View, limit_capacity, usage};

/// The maximum number of tasks that are counted ahead of a task.
pub const MAX_COUNTED_AHEAD: u64 = 1000;

/// The maximum number of unfinished parts that are listed.
const MAX_LISTED_PARTS: usize = 3;
/// How much is searched for a running or delayed holder of an ordering key, which has no index.
const HOLDER_PAGES: usize = 16;
const HOLDER_PAGE_TASKS: usize = 64;
/// The maximum number of holds that are searched for the one that blocks a task.
const MAX_EXAMINED_HOLDS: usize = 10_000;

/// The reasons why a waiting task is not claimed. Once none applies, the next claim of its queue and state gets the
/// task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WaitReasons {
    /// When its delay ends, nanoseconds since 1970; 0 if it is not delayed, or suspended without a deadline.
    pub delayed_until_ns: i64,
    /// The names of the queue settings that currently prevent it from being claimed.
    pub limits: Vec<&'static str>,
    /// How many tasks will be claimed before it, at most 1,000. Excludes tasks that are paused or blocked by their own keys, and
    /// those of other groups that alternate with its group in a fair queue.
    pub ahead: u64,
    /// How many of them have a higher priority.
    pub ahead_by_priority: u64,
    /// Claims of its queue and state within the last hour.
    pub claims_in_last_hour: u64,
    /// The task with the same unique key that must end first.
    pub behind: Option<Uuid>,
    /// How many of its parts are unfinished.
    pub parts_left: u64,
    /// A few of the unfinished parts.
    pub unfinished: Vec<Uuid>,
    /// The limits that have no capacity for it, or for an earlier task with the same key.
    pub blocked_by: Vec<LimitUsage>,
    /// Another function, which is paused and has an earlier task with the same ordering key.
    pub earlier_paused_function: Option<String>,
    /// A handler that has outlived its attempt, and holds a key or limit that blocks this task.
    pub hung_handler: Option<HungHandler>,
}

/// The task of a handler that has a hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HungHandler {
    /// The task may have finished, or been purged.
    pub uuid: String,
    /// Its queue, which may share a limit with the waiting task's.
    pub queue: String,
}

/// Determines why a live task that is not in flight has not been claimed.
///
/// # Errors
/// If the view can't be read.
pub fn explain(view: &dyn View, task: &Task, now: Now) -> Result<WaitReasons, StoreError> {
    let now = now.at_least(view.header().now);
    // Only a log entry ends a delay, based on the entry's timestamp. This node's clock may be ahead of that.
    let applied = view.header().now;
    let until_ns = |left_ns: i64| applied.wall_ns.saturating_add(left_ns.max(0));
    let mut waits = WaitReasons {
        limits: queue_limits::blocking_settings(view, task, now),
        claims_in_last_hour: held_keys::claims_in_last_hour(
            view,
            &task.queue,
            &task.current_state,
            now.wall_ns,
        ),
        blocked_by: limits_by_key::blocking_task(view, task, now)?,
        ..WaitReasons::default()
    };
    match task.condition() {
        TaskCondition::Delayed(_) => {
            let timer = task
                .delay_timer()
                .filter(|(_, due)| due.at_ns < i64::MAX || !task.is_suspended());
            waits.delayed_until_ns = timer.map_or(0, |(timer, due)| {
                until_ns(due.at_ns.saturating_sub(timer.now_ns(applied)))
            });
        }
        TaskCondition::Behind => {
            waits.behind = task.extras.behind.as_ref().map(|behind| behind.uuid);
        }
        TaskCondition::HeldBack => {
            waits.parts_left = task.blocked_join().map_or(0, |join| join.left);
            waits.unfinished = joins::unfinished_parts(view, task, MAX_LISTED_PARTS)?;
        }
        TaskCondition::Claimable | TaskCondition::InFlight(_) | TaskCondition::Dead { .. } => {}
    }
    count_ahead(view, task, now, &mut waits)?;
    waits.hung_handler = find_hung_handler(view, task, &waits);
    Ok(waits)
}

fn find_hung_handler(view: &dyn View, task: &Task, waits: &WaitReasons) -> Option<HungHandler> {
    let group = group_key::prefix(&task.extras.group, 1).unwrap_or_default();
    let of_settings = waits.limits.iter().filter_map(|name| match *name {
        "order_by" => Some((
            UsageScope::Order(task.queue.clone()),
            ordering_key(view, task),
        )),
        "max_in_flight_per_group" => Some((UsageScope::Groups(task.queue.clone()), group)),
        _ => None,
    });
    let of_limits = waits
        .blocked_by
        .iter()
        .filter(|it| it.limit.kept.per_s == 0 && it.pause.is_none())
        .map(|it| (UsageScope::Limit(it.limit.kept.number), &*it.key));
    let exhausted: Vec<_> = of_settings.chain(of_limits).collect();

    let blocks_task = |hold: &Hold| {
        let shares_key = task.unique_key().is_some() && *hold.unique_key == *task.extras.unique_key;
        *hold.queue == *task.queue && (shares_key || waits.limits.contains(&"max_in_flight"))
            || exhausted
                .iter()
                .any(|(scope, key)| usage::is_used_by_hold(view.controls(), hold, scope, key))
    };
    let mut all = view.controls().holds().iter().take(MAX_EXAMINED_HOLDS);
    let (name, hold) = all.find(|(_, hold)| !hold.is_keyless && blocks_task(hold))?;
    Some(HungHandler {
        uuid: holds::task_of(name).to_owned(),
        queue: hold.queue.clone(),
    })
}

/// A task's values for its queue's `order_by`; empty if it is not ordered.
pub fn ordering_key<'a>(view: &dyn View, task: &'a Task) -> &'a str {
    let control = view.controls().get(&task.queue);
    let depth = control.map_or(0, |control| control.settings.order_by.len());
    group_key::known_prefix(&task.extras.group, depth).unwrap_or_default()
}

/// Finds the task that blocks `task`'s ordering key. One that is running or delayed is found only among the oldest.
///
/// # Errors
/// If the view can't be read.
pub fn find_order_holder(view: &dyn View, task: &Task) -> Result<Option<Arc<Task>>, StoreError> {
    let key = ordering_key(view, task);
    let usage = view
        .ledger()
        .usage()
        .get(&UsageScope::Order(task.queue.clone()), key);
    let statuses = if usage.in_flight > 0 {
        Statuses::of(&[Status::Running])
    } else if usage.retries > u64::from(task.waits_for_retry()) {
        Statuses::DELAYED
    } else if let Some(blocker) = held_keys::find_blocker(view, &task.queue, key)? {
        return Ok(Some(blocker));
    } else {
        Statuses::of(&[Status::Dead])
    };
    let filter = Filter {
        queue: task.queue.to_string(),
        statuses: statuses.0,
        ..Filter::default()
    };
    let search = Search {
        filter: &filter,
        scope: Scope::Live,
        order: Order::Uuid,
        direction: Direction::Forward,
    };
    let is_holder = |row: &TaskRow| {
        row.uuid != task.uuid
            && ordering_key(view, row) == key
            && (row.is_in_flight()
                || row.is_in_holder_lane()
                || row.waits_for_retry()
                || row.is_dead())
    };
    let mut after = None;
    for _ in 0..HOLDER_PAGES {
        let page = list::read_page(view, search, after, HOLDER_PAGE_TASKS)?;
        let holder = page.rows.into_iter().find(is_holder);
        if holder.is_some() || page.resume.is_none() {
            return holder.map_or(Ok(None), |row| view.live(row.uuid));
        }
        after = page.resume;
    }
    Ok(None)
}

fn count_ahead(
    view: &dyn View,
    task: &Task,
    now: Now,
    waits: &mut WaitReasons,
) -> Result<(), StoreError> {
    let mut skipped = 0;
    count_in_group(view, task, task, u64::MAX, &mut skipped, waits)?;
    let mut seen = BTreeSet::from([task.extras.group.clone()]);
    let mut after = None;
    for _ in 0..=MAX_COUNTED_AHEAD {
        let head = view.next_group_head(&task.queue, &task.current_state, after)?;
        let Some(head) = head.filter(|head| {
            waits.ahead < MAX_COUNTED_AHEAD && head.claim_order() < task.claim_order()
        }) else {
            break;
        };
        after = Some(head.claim_order());
        if seen.insert(head.extras.group.clone()) {
            count_in_group(
                view,
                task,
                &head,
                own_capacity(view, &head, task, now)?,
                &mut skipped,
                waits,
            )?;
        }
    }
    Ok(())
}

/// How many tasks like `head` are admitted by the keys that it doesn't share with `task`.
fn own_capacity(view: &dyn View, head: &Task, task: &Task, now: Now) -> Result<u64, StoreError> {
    let (group, lane) = (&head.extras.group, (&head.queue, &*head.current_state));
    if !limit_capacity::may_fit(view, (&*head.queue, lane.1), group, head.costs()) {
        return Ok(0);
    }
    let mut tasks = u64::MAX;
    for depth in 1..=group_key::depth(group) {
        let key = group_key::prefix(group, depth).unwrap_or_default();
        let is_shared = Some(key) == group_key::prefix(&task.extras.group, depth);
        let follows_holder =
            !head.is_in_holder_lane() && limit_capacity::awaits_holder(view, &head.queue, key);
        if follows_holder && (!is_shared || task.is_in_holder_lane()) {
            return Ok(0);
        }
        if !is_shared {
            tasks = tasks
                .min(limit_capacity::at_key(view, lane, key, head.costs(), now.steady_ns)?.tasks);
        }
    }
    Ok(tasks)
}

/// Counts up to `most` tasks of `member`'s group that precede `task`. `skipped` bounds the paused tasks that
/// are read in all groups together.
fn count_in_group(
    view: &dyn View,
    task: &Task,
    member: &Task,
    most: u64,
    skipped: &mut u64,
    waits: &mut WaitReasons,
) -> Result<(), StoreError> {
    let alternates = view.controls().fair_queues().contains(&task.queue)
        && group_key::prefix(&member.extras.group, 1) != group_key::prefix(&task.extras.group, 1);
    let mut after = None;
    for _ in 0..most.min(MAX_COUNTED_AHEAD - waits.ahead) {
        let next = view
            .next_in_group(member, after)?
            .filter(|next| match alternates {
                true => next.priority > task.priority,
                false => next.claim_order() < task.claim_order(),
            });
        let Some(next) = next else {
            break;
        };
        after = Some(next.claim_order());
        let function = next.extras.function();
        if function != task.extras.function() && view.controls().function_pause(&next).is_some() {
            let is_mixed_lane = group_key::function_of(&next.extras.group).is_none();
            if !next.extras.is_in_order && is_mixed_lane && *skipped < MAX_COUNTED_AHEAD {
                *skipped += 1;
                continue;
            }
            if !next.extras.is_in_order || ordering_key(view, &next) != ordering_key(view, task) {
                break;
            }
            waits.earlier_paused_function = function.map(str::to_owned);
        }
        if next.extras.is_in_order
            || limit_capacity::may_fit(
                view,
                (&*next.queue, &*next.current_state),
                &next.extras.group,
                next.costs(),
            )
        {
            waits.ahead += 1;
            waits.ahead_by_priority += u64::from(next.priority > task.priority);
        }
    }
    Ok(())
}
