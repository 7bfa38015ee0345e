//! Queries for the usage of limits and the tasks that wait for them.

use std::cmp::Reverse;
use std::sync::Arc;

use uuid::Uuid;

use crate::now::Now;
use crate::queue::limits::consumption::applicable_limits;
use crate::store::controls::UsageScope;
use crate::store::counts::Counts;
use crate::store::keyed_limits::Limit;
use crate::store::limit_capacity::{self, INDEFINITELY, MAX_SEARCHED_LANES};
use crate::store::rows::{DEAD, ExpiringKey, Name, Status, Task, group_key, is_custom_state};
use crate::store::stats::{Event, Resolution};
use crate::store::{OversizedHeads, StoreError, View};

/// One key's usage of a limit, and the tasks that wait for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitUsage {
    /// The limit.
    pub limit: Arc<Limit>,
    /// The key, in the form stored in rows.
    pub key: Name,
    /// The key's total amount; 0 means that no amount is set.
    pub amount: u64,
    /// The units reserved by in-flight tasks.
    pub reserved: u64,
    /// The units that were spent and have not been released yet.
    pub spent: u64,
    /// How many tasks with this key would be claimable without the limit.
    pub waiting: u64,
    /// When the pause ends, in nanoseconds since 1970, and its reason.
    pub pause: Option<(i64, String)>,
    /// When spent units are next released, in nanoseconds since 1970, if any are pending.
    pub next_back_ns: Option<i64>,
    /// The first waiting task and its cost, or `None` if there is capacity for it.
    pub first: Option<(Uuid, u64)>,
    /// A waiting task that costs more than the whole amount, and its cost.
    pub oversized: Option<(Uuid, u64)>,
}

/// Returns one key's usage of a limit.
///
/// # Errors
/// If the view can't be read.
pub fn key_usage(
    view: &dyn View,
    limit: &Arc<Limit>,
    key: &str,
    now: Now,
) -> Result<LimitUsage, StoreError> {
    let is_searched = |queue: &str, state: &str| is_in_line(view, limit, queue, state);
    let first = view.first_at_key(limit, key, &is_searched)?;
    usage_with_first(view, limit, key, first.as_deref(), now)
}

/// Whether a lane's tasks wait for a limit. Those in a custom state don't if workers claim only from the queue's other states.
fn is_in_line(view: &dyn View, limit: &Limit, queue: &str, state: &str) -> bool {
    if limit.has_stage() || !is_custom_state(state) {
        return true;
    }
    let (stats, now_ns) = (view.stats(), view.header().now.wall_ns);
    let window = stats.window(0, now_ns, now_ns, Some(Resolution::Day));
    let rows = stats.lane_rows(window, queue).into_iter();
    let mut claimed = rows
        .filter(|(_, _, cell)| cell.count(Event::Claimed) > 0)
        .peekable();
    claimed.peek().is_none() || claimed.any(|(_, lane, _)| *lane.state == *state)
}

fn usage_with_first(
    view: &dyn View,
    limit: &Arc<Limit>,
    key: &str,
    first: Option<&Task>,
    now: Now,
) -> Result<LimitUsage, StoreError> {
    let now = now.at_least(view.header().now);
    let now_ns = now.steady_ns;
    let kept = limit_capacity::load_key_state(view, limit, key)?;
    let shown = |at_ns: i64| match at_ns {
        INDEFINITELY => INDEFINITELY,
        at_ns => now.wall_at(at_ns),
    };
    let mut smoothed_ns = None;
    let pause = limit_capacity::active_pause(limit, &kept, now_ns);
    let first = match first {
        None => None,
        Some(task) => {
            let room = limit_capacity::of_limit(view, limit, key, task.costs(), now_ns)?;
            smoothed_ns = room
                .changes_ns
                .filter(|_| limit.kept.is_smooth && !room.is_available());
            let needs = limit.cost_of(task.costs());
            (!room.is_available()).then_some((task.uuid, needs))
        }
    };
    let back = kept
        .spent
        .iter()
        .map(|slot| limit.release_time_ns(slot.begin_ns));
    Ok(LimitUsage {
        amount: limit.amount_of(key),
        reserved: limit_capacity::reserved(view, limit, key),
        spent: limit_capacity::spent(limit, &kept, now_ns),
        waiting: view
            .ledger()
            .usage()
            .get(&UsageScope::Limit(limit.kept.number), key)
            .waiting,
        pause: pause.map(|pause| (shown(pause.until_ns), pause.reason.clone())),
        next_back_ns: smoothed_ns
            .or(back.filter(|at_ns| *at_ns > now_ns).min())
            .map(shown),
        oversized: find_oversized(view, limit, key)?,
        first,
        limit: limit.clone(),
        key: key.into(),
    })
}

/// Finds a task at the head of a lane that exceeds a key's whole amount, and returns it with its cost.
fn find_oversized(
    view: &dyn View,
    limit: &Limit,
    key: &str,
) -> Result<Option<(Uuid, u64)>, StoreError> {
    let usage = view
        .ledger()
        .usage()
        .get(&UsageScope::Limit(limit.kept.number), key);
    if limit.kept.unit.is_empty() || usage.waiting == 0 {
        return Ok(None);
    }
    let counts = view.counts();
    let lanes: Vec<(&Name, &Name)> = match limit.kept.queues.is_empty() && !key.is_empty() {
        true => {
            let queues = counts.groups().queues();
            let queues = queues.filter_map(|(queue, _)| counts.queues().get(queue));
            let lanes = queues.flat_map(|(queue, counts)| {
                let states = counts.states.iter();
                states.map(move |(state, _)| (queue, state))
            });
            lanes.take(MAX_SEARCHED_LANES).collect()
        }
        false => limit_capacity::lanes(counts, limit)
            .take(MAX_SEARCHED_LANES)
            .collect(),
    };
    let exceeds = |task: &Arc<Task>| {
        task.costs()
            .is_some_and(|costs| limit_capacity::exceeds_amount(limit, key, costs))
    };
    for (queue, state) in lanes.into_iter().filter(|(_, state)| ***state != *DEAD) {
        let heads = view.oversized_heads(queue, state, OversizedHeads::Under(key))?;
        if let Some(task) = heads.into_iter().find(exceeds) {
            return Ok(Some((task.uuid, limit.cost_of(task.costs()))));
        }
    }
    Ok(None)
}

/// Returns the `most` queues that use a limit without keys most, each with its reserved units and its number of waiting
/// tasks. This compares all queues, so call it on a copy of the counts, without the lock.
pub fn busiest_queues(counts: &Counts, limit: &Limit, most: usize) -> Vec<(Name, u64, u64)> {
    let queues = limit_capacity::limit_queues(counts, limit).map(|(queue, own)| {
        let stage = limit.kept.stage.as_str();
        let reserved: u64 = match limit.kept.unit.as_str() {
            "" if limit.charges_on_claim() => 0,
            unit if limit.has_stage() => {
                let groups = counts.running_in_stage(queue, stage, unit);
                groups.map(|(_, units)| units).sum()
            }
            "" => own.in_flight,
            unit => {
                let units = counts.units(queue).filter(|(other, ..)| *other == unit);
                units.map(|(_, _, count)| count.in_flight).sum()
            }
        };
        let waiting = match limit.has_stage() {
            true => counts.claimable(queue, stage),
            false => own.with_status(Status::Waiting),
        };
        (Reverse((reserved, waiting)), queue)
    });
    let mut queues: Vec<_> = queues.filter(|(usage, _)| usage.0 != (0, 0)).collect();
    if queues.len() > most {
        queues.select_nth_unstable(most);
        queues.truncate(most);
    }
    queues.sort_unstable();
    let queues = queues.into_iter();
    queues
        .map(|(Reverse((reserved, waiting)), queue)| (queue.clone(), reserved, waiting))
        .collect()
}

/// Returns a key's reserved units and its number of waiting tasks.
pub fn live_usage(view: &dyn View, limit: &Limit, key: &str) -> (u64, u64) {
    let usage = view.ledger().usage();
    let sum = usage.get(&UsageScope::Limit(limit.kept.number), key);
    let reserved = if limit.charges_on_claim() {
        0
    } else {
        sum.reserved
    };
    (reserved, sum.waiting)
}

/// Visits a limit's keys in up to `most` groups of a queue, after a given group. Returns the queue and group at which to
/// continue. Unlike [`active_keys`], this can be resumed, but it may visit a key repeatedly.
pub fn visit_keys(
    view: &dyn View,
    limit: &Limit,
    (queue, after): &(Name, Name),
    most: usize,
    mut visit: impl FnMut(&str),
) -> Option<(Name, Name)> {
    let (counts, mut last) = (view.counts(), None);
    if let Some(groups) = counts.groups().queue(queue).filter(|_| limit.covers(queue)) {
        for (group, _) in groups.iter_after(after).take(most) {
            if let Some(key) = group_key::prefix(group, limit.depth()) {
                visit(key);
            }
            last = Some(group);
        }
    }
    if let Some(last) = last {
        return Some((queue.clone(), last.clone()));
    }
    let is_later = |name: &&str| **name > **queue;
    let next = match limit.kept.queues.as_slice() {
        [] => counts
            .queues()
            .iter_from(queue)
            .map(|(name, _)| &**name)
            .find(is_later),
        named => named.iter().map(String::as_str).filter(is_later).min(),
    };
    Some((next?.into(), Name::default()))
}

/// Returns the keys of a limit that have in-flight or waiting tasks, in no particular order, each with its reserved
/// units and its number of waiting tasks.
pub fn active_keys<'a>(
    view: &'a dyn View,
    limit: &Limit,
) -> impl Iterator<Item = (&'a Name, u64, u64)> {
    let measure = UsageScope::Limit(limit.kept.number);
    let counts_claims = limit.charges_on_claim();
    let keys = view.ledger().usage().keys(&measure);
    keys.map(move |(key, sum)| {
        let reserved = if counts_claims { 0 } else { sum.reserved };
        (key, reserved, sum.waiting)
    })
}

/// Returns up to `most` keys of a limit that have stored state, starting after `after`, each with its spent units and
/// whether it is paused. Also returns the cursor for the next page.
///
/// # Errors
/// If the view can't be read.
#[expect(clippy::type_complexity, reason = "the type is used only once")]
pub fn spent_keys(
    view: &dyn View,
    limit: &Limit,
    after: Option<&str>,
    most: usize,
) -> Result<(Vec<(Name, u64, bool)>, Option<Name>), StoreError> {
    let now_ns = view.header().now.steady_ns;
    let mut name = limit_capacity::key_row_name(limit, after.unwrap_or_default());
    let mut keys: Vec<(Name, u64, bool)> = Vec::new();
    if after.is_none() {
        // A limit without keys uses the empty key.
        let kept = limit_capacity::load_key_state(view, limit, "")?;
        keys.push((
            Name::default(),
            limit_capacity::spent(limit, &kept, now_ns),
            false,
        ));
    }
    while keys.len() < most {
        let Some((next, row)) = view.next_expiring_row(&name)? else {
            return Ok((keys, None));
        };
        let Some(ExpiringKey::LimitKey(number, key)) = ExpiringKey::parse(&next) else {
            return Ok((keys, None));
        };
        if number != limit.kept.number {
            return Ok((keys, None));
        }
        let kept = limit_capacity::decode_key_state(row)?;
        let pause = limit_capacity::pause_of_key(limit, &kept);
        let is_paused = pause.is_some_and(|pause| pause.until_ns > now_ns);
        keys.push((
            key.into(),
            limit_capacity::spent(limit, &kept, now_ns),
            is_paused,
        ));
        name = next;
    }
    let last = keys.last().map(|(key, ..)| key.clone());
    Ok((keys, last))
}

/// Returns the limits that have no capacity for a waiting task, or for an earlier task with the same key.
///
/// # Errors
/// If the view can't be read.
pub fn blocking_task(
    view: &dyn View,
    task: &Task,
    now: Now,
) -> Result<Vec<LimitUsage>, StoreError> {
    let limits = view.controls().limits();
    let mut found = Vec::new();
    let head = match task.extras.is_in_order {
        true => view.next_in_group(task, None)?,
        false => None,
    };
    for (limit, key) in applicable_limits(view, task).filter(|(limit, _)| limit.is_enforced()) {
        if let Some(limit) = limits.get(&limit.name) {
            let is_searched = |queue: &str, state: &str| {
                (*queue == *task.queue && *state == *task.current_state)
                    || is_in_line(view, limit, queue, state)
            };
            let first = view.first_at_key(limit, key, &is_searched)?;
            // If the search ended early without a result, the task itself shows whether there is capacity.
            let mut lanes = limit_capacity::lanes(view.counts(), limit);
            let is_partial =
                first.is_none() && limit.depth() == 0 && lanes.nth(MAX_SEARCHED_LANES).is_some();
            let first = first.as_deref().or(is_partial.then_some(task));
            let mut taken = usage_with_first(view, limit, key, first, now)?;
            let exceeds = |task: &&Task| {
                task.costs()
                    .is_some_and(|costs| limit_capacity::exceeds_amount(limit, key, costs))
            };
            let oversized = [task].into_iter().chain(head.as_deref()).find(exceeds);
            taken.oversized = oversized.map(|task| (task.uuid, limit.cost_of(task.costs())));
            // Other oversized tasks don't block this one.
            let first = taken
                .first
                .filter(|(_, needs)| taken.pause.is_some() || *needs <= taken.amount);
            taken.first = taken.oversized.or(first);
            if taken.first.is_some() {
                found.push(taken);
            }
        }
    }
    Ok(found)
}
