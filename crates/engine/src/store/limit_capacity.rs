//! The remaining capacity of limits for each key.
//!
//! In-flight usage is summed in memory (`ledger::usage`). Spent units and pauses are stored in one row for each key of
//! a limit, which expires once it no longer has any effect.

use bytes::Bytes;
use prost::Message;

use crate::proto::durable::{LimitKey, LimitPause, QueueSettings};
use crate::store::error::{Result, StoreError};
use crate::store::leaky_bucket::{DrainRate, TOLERANCE_NS};
use crate::store::ledger::controls::{UsageScope, stops_order_when_dead};
use crate::store::ledger::counts::{Counts, QueueCounts};
use crate::store::ledger::keyed_limits::{Limit, NS_PER_S};
use crate::store::ledger::usage::KeyUsage;
use crate::store::rows::{Costs, DEAD, ExpiringKey, ExpiringRow, Name, Task, group_key};
use crate::store::{Change, View};
use crate::version;

/// When deciding how many workers to start, limits with at most this `per` count as unspent: their capacity is released
/// before the workers are up.
const FORECAST_HORIZON_S: i64 = 60;
/// The end time of an indefinite pause.
pub const INDEFINITELY: i64 = i64::MAX;
/// The maximum number of a limit's lanes that a read searches for a waiting task.
pub const MAX_SEARCHED_LANES: usize = 1000;

/// The queues and states to which a limit applies, and that have live tasks.
pub fn lanes<'a>(
    counts: &'a Counts,
    limit: &'a Limit,
) -> impl Iterator<Item = (&'a Name, &'a Name)> {
    limit_queues(counts, limit).flat_map(move |(queue, counts)| {
        let all = (!limit.has_stage()).then(|| counts.states.iter());
        let own = limit
            .has_stage()
            .then(|| counts.states.get(&limit.kept.stage));
        let states = all.into_iter().flatten().chain(own.flatten());
        states.map(move |(state, _)| (queue, state))
    })
}

/// The queues to which a limit applies, and that have live tasks.
pub fn limit_queues<'a>(
    counts: &'a Counts,
    limit: &'a Limit,
) -> impl Iterator<Item = (&'a Name, &'a QueueCounts)> {
    let named = limit.kept.queues.iter();
    let named = named.filter_map(move |queue| counts.queues().get(queue));
    let all = limit.kept.queues.is_empty().then(|| counts.queues().iter());
    named.chain(all.into_iter().flatten())
}

/// The remaining capacity, in tasks that cost as much as the first waiting one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    /// The number of such tasks that fit now.
    pub tasks: u64,
    /// The number that fit within a minute.
    pub soon: u64,
    /// The steady time at which capacity next increases with time alone. If no task fits now, the time at which one
    /// fits.
    pub changes_ns: Option<i64>,
}

impl Capacity {
    /// Without any limit.
    pub const UNLIMITED: Self = Self {
        tasks: u64::MAX,
        soon: u64::MAX,
        changes_ns: None,
    };

    /// No capacity until an attempt ends.
    pub const EXHAUSTED: Self = Self {
        tasks: 0,
        soon: 0,
        changes_ns: None,
    };

    fn for_tasks(tasks: u64) -> Self {
        Self {
            tasks,
            soon: tasks,
            changes_ns: None,
        }
    }

    /// Whether a task fits.
    pub fn is_available(self) -> bool {
        self.tasks > 0
    }

    /// This capacity under a pause: no task fits until the pause ends.
    fn paused_until(self, until_ns: i64) -> Self {
        let changes_ns = match self.is_available() {
            true => Some(until_ns),
            false => self.changes_ns.map(|changes_ns| changes_ns.max(until_ns)),
        };
        Self {
            changes_ns: changes_ns.filter(|_| until_ns != INDEFINITELY),
            ..Self::EXHAUSTED
        }
    }

    /// The capacity that remains when both restrictions apply.
    #[must_use]
    pub fn intersect(self, other: Self) -> Self {
        Self {
            tasks: self.tasks.min(other.tasks),
            soon: self.soon.min(other.soon),
            changes_ns: match (self.is_available(), other.is_available()) {
                (true, true) => self.changes_ns.into_iter().chain(other.changes_ns).min(),
                (true, false) => other.changes_ns,
                (false, true) => self.changes_ns,
                (false, false) => {
                    let both = self.changes_ns.zip(other.changes_ns);
                    both.map(|(a, b)| a.max(b))
                }
            },
        }
    }
}

/// The capacity at a key for a task with this queue, state and costs. Combines the limits on exactly this key, the
/// concurrency limit per group, and the queue's ordering.
///
/// # Errors
/// If reading the view fails.
pub fn at_key(
    view: &(impl View + ?Sized),
    lane: (&Name, &str),
    key: &str,
    costs: Option<&Costs>,
    now_ns: i64,
) -> Result<Capacity> {
    let shared = shared_at_key(view, lane, key, costs, now_ns)?;
    Ok(shared.intersect(of_stage(view, lane, key, costs, now_ns)?))
}

/// The part of [`at_key`] that all stages of the queue share.
///
/// # Errors
/// If reading the view fails.
pub fn shared_at_key(
    view: &(impl View + ?Sized),
    lane: (&Name, &str),
    key: &str,
    costs: Option<&Costs>,
    now_ns: i64,
) -> Result<Capacity> {
    at_key_except(view, lane, key, costs, now_ns, 0)
}

/// The part of [`at_key`] that the stage's own limits determine.
///
/// # Errors
/// If reading the view fails.
pub fn of_stage(
    view: &(impl View + ?Sized),
    (queue, stage): (&Name, &str),
    key: &str,
    costs: Option<&Costs>,
    now_ns: i64,
) -> Result<Capacity> {
    let mut room = Capacity::UNLIMITED;
    for limit in view.controls().limits().only_for_stage(queue, stage) {
        if limit.depth() == group_key::depth(key) && limit.is_enforced() {
            room = room.intersect(of_limit(view, limit, key, costs, now_ns)?);
        }
    }
    Ok(room)
}

/// Whether all keys of a delayed task would have capacity for it if its delay ended now.
///
/// # Errors
/// If reading the view fails.
pub fn admits_early(view: &(impl View + ?Sized), task: &Task, now_ns: i64) -> Result<bool> {
    let lane = (&task.queue, &*task.current_state);
    let own_retries = task.waits_for_retry().into();
    for key in (0..).map_while(|depth| group_key::prefix(&task.extras.group, depth)) {
        if !at_key_except(view, lane, key, task.costs(), now_ns, own_retries)?.is_available()
            || !of_stage(view, lane, key, task.costs(), now_ns)?.is_available()
            || (task.extras.has_released_key && awaits_holder(view, &task.queue, key))
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether `dead_stops_order` blocks a key with this usage. It lets a holder finish, for which claims of the dead tasks
/// wait in turn.
pub fn is_stopped_by_dead(
    view: &(impl View + ?Sized),
    settings: &QueueSettings,
    usage: KeyUsage,
) -> bool {
    usage.dead > 0
        && stops_order_when_dead(settings)
        && (usage.holders == 0 || !view.has(version::KEYS_UNTIL_FINISHED))
}

/// Whether `key` is an ordering key that a claimable or dead task holds, so that it admits no other task.
pub fn awaits_holder(view: &(impl View + ?Sized), queue: &Name, key: &str) -> bool {
    let control = view.controls().get(queue);
    let usage = || {
        view.ledger()
            .usage()
            .get(&UsageScope::Order(queue.clone()), key)
    };
    control.is_some_and(|control| control.is_ordered(key)) && usage().holders > 0
}

/// A pending retry blocks its ordering key, but not itself: `own_retries` are not counted.
fn at_key_except(
    view: &(impl View + ?Sized),
    (queue, state): (&Name, &str),
    key: &str,
    costs: Option<&Costs>,
    now_ns: i64,
    own_retries: u64,
) -> Result<Capacity> {
    let controls = view.controls();
    let depth = group_key::depth(key);
    let mut room = Capacity::UNLIMITED;
    for limit in controls.limits().for_stage(queue, "") {
        if limit.depth() == depth && limit.is_enforced() {
            room = room.intersect(of_limit(view, limit, key, costs, now_ns)?);
        }
    }
    let Some(control) = controls.get(queue).filter(|_| depth > 0) else {
        return Ok(room);
    };
    if depth == 1 && control.group_limit() < u64::MAX {
        let held = view
            .ledger()
            .usage()
            .get(&UsageScope::Groups(queue.clone()), key);
        room = room.intersect(Capacity::for_tasks(
            control.group_limit().saturating_sub(held.in_flight),
        ));
    }
    if depth == control.settings.order_by.len() && !group_key::is_padded(key) {
        let others = view
            .ledger()
            .usage()
            .get(&UsageScope::Order(queue.clone()), key);
        let is_stopped = *state != *DEAD && is_stopped_by_dead(view, &control.settings, others);
        let is_busy = others.in_flight > 0 || others.retries > own_retries;
        room = room.intersect(match is_busy || is_stopped {
            true => Capacity::EXHAUSTED,
            false => Capacity::for_tasks(1),
        });
    }
    Ok(room)
}

/// The remaining capacity of one limit at a key.
///
/// # Errors
/// If reading the view fails.
pub fn of_limit(
    view: &(impl View + ?Sized),
    limit: &Limit,
    key: &str,
    costs: Option<&Costs>,
    now_ns: i64,
) -> Result<Capacity> {
    let kept = load_key_state(view, limit, key)?;
    let cost = limit.cost_of(costs);
    let room = remaining_capacity(view, limit, key, cost, (&kept, now_ns))
        .intersect(smoothed_capacity(limit, key, cost, (&kept, now_ns)));
    Ok(match active_pause(limit, &kept, now_ns) {
        Some(pause) => room.paused_until(pause.until_ns),
        None => room,
    })
}

/// Whether a limit without keys would admit the second cost immediately after a claim of the first.
///
/// # Errors
/// If reading the view fails.
pub fn admits_both(
    view: &(impl View + ?Sized),
    limit: &Limit,
    (first, second): (u64, u64),
    now_ns: i64,
) -> Result<bool> {
    let mut kept = load_key_state(view, limit, "")?;
    kept.bucket = DrainRate::of(limit, "").map(|rate| rate.adjust(kept.bucket, now_ns, first, 0));
    let room = remaining_capacity(
        view,
        limit,
        "",
        first.saturating_add(second),
        (&kept, now_ns),
    );
    Ok(room.is_available() && smoothed_capacity(limit, "", second, (&kept, now_ns)).is_available())
}

/// The capacity that smoothing leaves. A partly drained bucket counts as one task, so that it needs only two timers.
pub(super) fn smoothed_capacity(
    limit: &Limit,
    key: &str,
    cost: u64,
    (kept, now_ns): (&LimitKey, i64),
) -> Capacity {
    let Some(rate) = DrainRate::of(limit, key).filter(|_| cost > 0) else {
        return Capacity::UNLIMITED;
    };
    let empty_ns = kept.bucket.map_or(now_ns, |bucket| rate.empty_ns(bucket));
    let (tasks, changes_ns) = match empty_ns.saturating_sub(now_ns) {
        ..=0 => (rate.tasks_within(TOLERANCE_NS, cost), None),
        1..=TOLERANCE_NS => (1, Some(empty_ns)),
        _ => (0, Some(empty_ns - TOLERANCE_NS)),
    };
    let soon = rate.tasks_within(FORECAST_HORIZON_S * NS_PER_S, cost);
    Capacity {
        tasks,
        soon,
        changes_ns,
    }
}

fn remaining_capacity(
    view: &(impl View + ?Sized),
    limit: &Limit,
    key: &str,
    cost: u64,
    (kept, now_ns): (&LimitKey, i64),
) -> Capacity {
    let amount = limit.amount_of(key);
    if amount == 0 || cost == 0 {
        return Capacity::UNLIMITED;
    }
    let reserved = reserved(view, limit, key);
    let fit = |taken: u64| amount.saturating_sub(taken) / cost;
    let mut taken = reserved.saturating_add(spent(limit, kept, now_ns));
    let tasks = fit(taken);
    let mut changes_ns = None;
    for slot in &kept.spent {
        let returns_ns = limit.release_time_ns(slot.begin_ns);
        if returns_ns > now_ns {
            taken = taken.saturating_sub(slot.units);
            changes_ns = Some(returns_ns);
            if fit(taken) > 0 {
                break;
            }
        }
    }
    Capacity {
        tasks,
        soon: match limit.kept.per_s {
            1..=FORECAST_HORIZON_S => fit(reserved),
            _ => tasks,
        },
        changes_ns: changes_ns.filter(|_| fit(taken) > 0),
    }
}

/// The units of a limit that in-flight tasks have reserved. A limit that counts claims reserves nothing: each claim is
/// spent immediately.
pub fn reserved(view: &(impl View + ?Sized), limit: &Limit, key: &str) -> u64 {
    match limit.charges_on_claim() {
        true => 0,
        false => {
            let measure = UsageScope::Limit(limit.kept.number);
            view.ledger().usage().get(&measure, key).reserved
        }
    }
}

/// The spent units that have not been released yet.
pub fn spent(limit: &Limit, kept: &LimitKey, now_ns: i64) -> u64 {
    let spent = kept.spent.iter();
    let spent = spent.filter(|slot| now_ns < limit.release_time_ns(slot.begin_ns));
    spent.fold(0, |sum, slot| sum.saturating_add(slot.units))
}

/// The longer of the key's pause and the whole limit's pause; `None` if neither is active.
pub fn active_pause<'a>(
    limit: &'a Limit,
    kept: &'a LimitKey,
    now_ns: i64,
) -> Option<&'a LimitPause> {
    let pauses = limit.kept.pause.iter().chain(pause_of_key(limit, kept));
    let longest = pauses.max_by_key(|pause| pause.until_ns);
    longest.filter(|pause| pause.until_ns > now_ns)
}

/// The pause of a single key, unless all keys were resumed since.
pub fn pause_of_key<'a>(limit: &Limit, kept: &'a LimitKey) -> Option<&'a LimitPause> {
    let pause = kept.pause.as_ref();
    pause.filter(|pause| pause.resumed == limit.kept.resumed)
}

/// Whether a task with this queue, state and key could ever be claimed. A limit that is being prepared is not enforced yet.
pub fn may_fit(
    view: &(impl View + ?Sized),
    (queue, state): (&str, &str),
    key: &str,
    costs: Option<&Costs>,
) -> bool {
    let limits = view.controls().limits().for_stage(queue, state);
    let mut limits = limits.filter(|limit| limit.is_enforced());
    costs.is_none_or(|costs| limits.all(|limit| !exceeds_amount(limit, key, costs)))
}

/// Whether a task's maximum cost exceeds the limit's entire amount.
pub fn exceeds_amount(limit: &Limit, key: &str, costs: &Costs) -> bool {
    let amount = group_key::prefix(key, limit.depth()).map_or(0, |key| limit.amount_of(key));
    amount > 0 && amount < limit.cost_of(Some(costs))
}

/// The first limit whose amount is below the maximum cost of a task with this queue, stage and key, and that amount.
pub fn find_exceeded_limit(
    view: &(impl View + ?Sized),
    (queue, stage): (&str, &str),
    key: &str,
    costs: &Costs,
) -> Option<(std::sync::Arc<Limit>, u64)> {
    let mut limits = view.controls().limits().for_stage(queue, stage);
    let limit = limits.find(|limit| exceeds_amount(limit, key, costs))?;
    let amount = limit.amount_of(group_key::prefix(key, limit.depth())?);
    Some((limit.clone(), amount))
}

/// The name of the row that stores the spent units and the pause of a limit's key.
pub fn key_row_name(limit: &Limit, key: &str) -> Name {
    ExpiringKey::LimitKey(limit.kept.number, key).name()
}

/// Loads the stored state of a limit's key.
///
/// # Errors
/// If reading the view fails.
pub fn load_key_state(view: &(impl View + ?Sized), limit: &Limit, key: &str) -> Result<LimitKey> {
    if limit.kept.per_s == 0 && !limit.kept.pauses_keys {
        return Ok(LimitKey::default());
    }
    load_row(view, &key_row_name(limit, key))
}

/// Decodes the state of a limit's key from its row.
///
/// # Errors
/// If the row is corrupt.
pub fn decode_key_state(row: ExpiringRow) -> Result<LimitKey> {
    decode(row.value)
}

/// Returns the changes that store this state for a limit's key.
///
/// # Errors
/// If reading the view fails.
pub fn save_key_state(
    view: &(impl View + ?Sized),
    limit: &Limit,
    key: &str,
    kept: &LimitKey,
) -> Result<Vec<Change>> {
    let last = kept
        .spent
        .last()
        .map(|slot| limit.release_time_ns(slot.begin_ns));
    let pause = kept.pause.as_ref().map(|pause| pause.until_ns);
    let drained = kept
        .bucket
        .map(|bucket| limit.release_time_ns(bucket.at_ns));
    let expires_ns = last.max(pause).max(drained).unwrap_or(0);
    replace_row(view, key_row_name(limit, key), expires_ns, kept)
}

/// Decodes an expiring row; the default if there is none.
pub(crate) fn load_row<M: Message + Default>(view: &(impl View + ?Sized), name: &str) -> Result<M> {
    let row = view.expiring_row(name)?;
    row.map_or_else(|| Ok(M::default()), |row| decode(row.value))
}

fn decode<M: Message + Default>(value: Bytes) -> Result<M> {
    M::decode(value).map_err(|error| StoreError::corrupt("limits", error.to_string()))
}

/// Returns the changes that create or replace an expiring row.
pub(crate) fn replace_row(
    view: &(impl View + ?Sized),
    name: Name,
    expires_ns: i64,
    message: &impl Message,
) -> Result<Vec<Change>> {
    let row = ExpiringRow {
        request_digest: 0,
        expires_ns,
        value: message.encode_to_vec().into(),
        payloads: Vec::new(),
    };
    let mut changes = Vec::with_capacity(2);
    if let Some(earlier) = view.expiring_row(&name)? {
        changes.push(Change::Forget {
            expiry: earlier.expiry(&name),
            footprint: earlier.footprint(&name),
        });
    }
    changes.push(Change::insert_expiring(name, row));
    Ok(changes)
}
