//! An oracle that records only each claim, its end and its actual cost. It computes what limits may admit, independently of their
//! own counters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use uuid::Uuid;

use crate::store::keyed_limits::{Limit, NS_PER_S};
use crate::store::leaky_bucket::TOLERANCE_NS;
use crate::store::rows::{Costs, DEAD, HandlerStage, Task, TaskCondition, group_key};
use crate::store::{MemoryStore, View};

/// One attempt at a task.
struct Attempt {
    task: Arc<Task>,
    begin_ns: i64,
    /// The attempt's end time and actual cost.
    end: Option<(i64, Costs)>,
    /// The number of the command that began or ended it.
    begun_by: u64,
    ended_by: u64,
    is_unstarted: bool,
}

struct OrderedClaim {
    task: Arc<Task>,
    order_by: Vec<String>,
    /// Whether the task has had no reason to release its key since its last claim.
    holds_key: bool,
}

#[derive(Default)]
pub struct Oracle {
    version: u32,
    attempts: Vec<Attempt>,
    held: BTreeMap<Uuid, usize>,
    /// The live tasks that were claimed under their queue's current `order_by`.
    ordered: BTreeMap<Uuid, OrderedClaim>,
    /// By limit number: the command that created the limit, and the one since which it is enforced.
    limits: BTreeMap<u64, (u64, Option<u64>)>,
}

/// Selects the lower or upper bound of a limit's usage. They differ because units are released slightly late, and a limit that is
/// not prepared yet counts only some claims.
#[derive(Clone, Copy, PartialEq)]
pub enum Bound {
    Least,
    Most,
}

impl Oracle {
    /// Records the attempts that a command ended, the current limits, and the new claims, which must have had capacity.
    pub fn follow(&mut self, store: &MemoryStore, claimed: &[Arc<Task>]) {
        let (now_ns, command) = (store.header().now.steady_ns, store.header().position.index);
        self.version = store.header().version;
        let held: Vec<(Uuid, usize)> = self.held.iter().map(|(uuid, at)| (*uuid, *at)).collect();
        for (uuid, at) in held {
            let is_it = |task: &Arc<Task>| task.attempt == self.attempts[at].task.attempt;
            let row = store.live(uuid).unwrap();
            if row
                .as_ref()
                .is_some_and(|task| task.is_in_flight() && is_it(task))
            {
                continue;
            }
            let row = row.or_else(|| store.archived(uuid).unwrap()).unwrap();
            let costs = row.costs().cloned().unwrap_or_default();
            self.attempts[at].end = Some((now_ns, costs));
            self.attempts[at].ended_by = command;
            self.attempts[at].is_unstarted = row.extras.handler.stage == HandlerStage::Unstarted;
            self.held.remove(&uuid);
        }
        self.follow_releases(store);
        for task in claimed {
            self.check_claim(store, task);
            self.take_key(store, task);
            self.held.insert(task.uuid, self.attempts.len());
            self.attempts.push(Attempt {
                task: task.clone(),
                begin_ns: now_ns,
                end: None,
                begun_by: command,
                ended_by: 0,
                is_unstarted: false,
            });
        }
        for limit in store.controls().limits().iter() {
            let since = self
                .limits
                .entry(limit.kept.number)
                .or_insert((command, None));
            if limit.is_enforced() {
                since.1 = since.1.or(Some(command));
            }
        }
    }

    fn follow_releases(&mut self, store: &MemoryStore) {
        self.ordered.retain(|uuid, claim| {
            let Some(task) = store.live(*uuid).unwrap() else {
                return false;
            };
            let is_blocked = task.blocked_join().is_some() || task.extras.behind.is_some();
            let releases = releases_key(store, &task.queue, &task.current_state);
            claim.holds_key &= task.is_in_flight() || !(is_blocked || releases);
            task.queue == claim.task.queue && order_of(store, &task) == claim.order_by
        });
    }

    /// Asserts that no other task has held the key of a claimed task since an earlier claim.
    fn take_key(&mut self, store: &MemoryStore, task: &Arc<Task>) {
        let order_by = order_of(store, task);
        let key = values(order_by, task).filter(|_| !order_by.is_empty() && self.version >= 11);
        let Some(key) = key else {
            return;
        };
        // A task that was claimed under another `order_by` may share a key that has been merged.
        let own = self.ordered.get(&task.uuid);
        if own.map_or(task.attempt == 1, |own| !own.holds_key) {
            for other in self.ordered.values().filter(|other| other.holds_key) {
                let is_same = other.task.queue == task.queue
                    && values(order_by, &other.task).as_ref() == Some(&key);
                assert!(!is_same, "{} overtook {}", task.uuid, other.task.uuid);
            }
        }
        let claim = OrderedClaim {
            task: task.clone(),
            order_by: order_by.to_vec(),
            holds_key: true,
        };
        self.ordered.insert(task.uuid, claim);
    }

    fn taken(&self, limit: &Limit, key: &[&str], bound: Bound, now_ns: i64) -> u64 {
        let (made, holds) = self
            .limits
            .get(&limit.kept.number)
            .copied()
            .unwrap_or_default();
        let since = match bound {
            Bound::Least => holds.unwrap_or(u64::MAX),
            Bound::Most => made,
        };
        let per_ns = limit.kept.per_s * NS_PER_S;
        let late_ns = if bound == Bound::Most { per_ns / 60 } else { 0 };
        let back_ns = |at_ns: i64| at_ns + per_ns + late_ns;
        let mut taken = 0;
        for attempt in &self.attempts {
            if attempt.is_unstarted
                || key_of(self.version, limit, &attempt.task).as_deref() != Some(key)
            {
                continue;
            }
            taken += match (&attempt.end, limit.kept.unit.as_str(), per_ns) {
                (None, _, 0) => limit.cost_of(attempt.task.costs()),
                (Some(_), _, 0) => 0,
                (None, "", _) if limit.kept.counts_from_end => 1,
                (Some((end_ns, _)), "", _) if limit.kept.counts_from_end => {
                    u64::from(attempt.ended_by > since && now_ns < back_ns(*end_ns))
                }
                (_, "", _) if attempt.begun_by <= since || now_ns >= back_ns(attempt.begin_ns) => 0,
                (_, "", _) => 1,
                (None, ..) => limit.cost_of(attempt.task.costs()),
                (Some((end_ns, _)), ..)
                    if attempt.ended_by <= since || now_ns >= back_ns(*end_ns) =>
                {
                    0
                }
                (Some((_, costs)), unit, _) => {
                    let used = costs.used.get(unit).or(costs.most.get(unit));
                    used.copied().unwrap_or(0)
                }
            };
        }
        taken
    }

    /// Whether a limit has too little remaining capacity for a task.
    fn lacks_room(&self, store: &MemoryStore, limit: &Limit, task: &Task, bound: Bound) -> bool {
        let Some(key) = key_of(self.version, limit, task).filter(|_| limit.is_enforced()) else {
            return false;
        };
        let now_ns = store.header().now.steady_ns;
        if is_paused(store, limit, &key, now_ns) {
            return true;
        }
        let (amount, cost) = (amount_of(limit, &key), limit.cost_of(task.costs()));
        let is_smoothed = || bound == Bound::Most && self.may_be_smoothing(limit, &key, now_ns);
        amount > 0
            && cost > 0
            && (self.taken(limit, &key, bound, now_ns) + cost > amount || is_smoothed())
    }

    /// Smoothing may delay a key only within a period of its last activity.
    fn may_be_smoothing(&self, limit: &Limit, key: &[&str], now_ns: i64) -> bool {
        let ours = self
            .attempts
            .iter()
            .filter(|attempt| key_of(self.version, limit, &attempt.task).as_deref() == Some(key));
        let last_ns = ours
            .map(|attempt| attempt.end.as_ref().map_or(attempt.begin_ns, |end| end.0))
            .max();
        limit.kept.is_smooth
            && last_ns.is_some_and(|last_ns| {
                now_ns + TOLERANCE_NS < last_ns + limit.kept.per_s * NS_PER_S * 61 / 60
            })
    }

    /// Whether a task may have to leave a shared limit's last capacity to another fair queue.
    fn may_yield(&self, store: &MemoryStore, limit: &Limit, task: &Task) -> bool {
        let fair = store.controls().fair_queues();
        if store.header().version < 5 || !limit.is_shared() || !fair.contains(&task.queue) {
            return false;
        }
        let taken = self.taken(limit, &[], Bound::Most, store.header().now.steady_ns)
            + limit.cost_of(task.costs());
        let others = fair
            .iter()
            .filter(|queue| **queue != task.queue && limit.covers(queue));
        let mut others = others.flat_map(|queue| store.ready_tasks(queue, &task.current_state));
        others.any(|other| {
            limit.kept.is_smooth || taken + limit.cost_of(other.costs()) > limit.kept.amount
        })
    }

    /// Asserts that all limits had capacity for a claimed task and, in an ordered queue, that no other task of its key was in
    /// flight.
    fn check_claim(&self, store: &MemoryStore, task: &Task) {
        assert_eq!(store.controls().function_pause(task), None, "{task:?}");
        for limit in store.controls().limits().for_queue(&task.queue) {
            let lacks_room = self.lacks_room(store, limit, task, Bound::Least);
            assert!(!lacks_room, "{} exceeds limit {}", task.uuid, limit.name);
        }
        let Some(control) = store.controls().get(&task.queue) else {
            return;
        };
        let order_by = &control.settings.order_by;
        let Some(key) = values(order_by, task).filter(|_| !order_by.is_empty()) else {
            return;
        };
        let held = self.held.values().map(|at| &self.attempts[*at].task);
        let mut others = held.filter(|other| other.queue == task.queue);
        let other = others.find(|other| values(order_by, other).as_ref() == Some(&key));
        assert!(other.is_none(), "{} was claimed out of order", task.uuid);
    }

    /// Asserts that an empty claim was correct: each waiting task lacks capacity, or is queued behind a task of its key that
    /// does.
    pub fn check_empty(&self, store: &MemoryStore, queue: &str, state: &str) {
        let control = store.controls().get(queue);
        let settings = control
            .map(|control| control.settings.clone())
            .unwrap_or_default();
        if settings.is_paused || settings.regrouping.is_some() {
            return;
        }
        let mut stops: BTreeSet<Vec<&str>> = BTreeSet::new();
        let path = store.controls().group_keys(queue);
        let mut waiting: Vec<&Arc<Task>> = store.ready_tasks(queue, state).collect();
        if store.header().version >= 5 {
            // An oversized task is no reason for others to wait, unless they are ordered.
            waiting.retain(|task| task.extras.is_in_order || !is_too_large(store, task));
        }
        let is_paused = |task: &Task| store.controls().function_pause(task).is_some();
        waiting.retain(|task| task.extras.is_in_order || !is_paused(task));
        let is_blocked = |task: &Task| {
            let mut limits = store.controls().limits().for_queue(queue);
            limits.any(|limit| self.lacks_room(store, limit, task, Bound::Most))
        };
        for task in &waiting {
            for limit in store.controls().limits().for_queue(queue) {
                if self.lacks_room(store, limit, task, Bound::Most)
                    || self.may_yield(store, limit, task)
                {
                    stops.extend(key_of(self.version, limit, task));
                }
            }
            if is_too_large(store, task) {
                stops.insert(longest(path, task));
            }
            let others = || store.live_tasks().filter(|other| *other.queue == *queue);
            let of_order = values(&settings.order_by, task).filter(|key| !key.is_empty());
            if let Some(key) = of_order {
                let mut others = others()
                    .filter(|other| values(&settings.order_by, other).as_ref() == Some(&key));
                let blocks = |other: &Arc<Task>| {
                    let is_elsewhere = *other.current_state != *state || other.is_delayed;
                    (other.is_in_holder_lane() && (is_elsewhere || is_blocked(other)))
                        || holds_back(store, other, state, settings.dead_stops_order)
                };
                if is_paused(task) || others.any(blocks) {
                    stops.insert(key);
                }
            }
            let group_by = std::slice::from_ref(&settings.group_by);
            let group = match self.version >= 11 && !settings.group_by.is_empty() {
                true => Some(padded(group_by, task)),
                false => values(group_by, task),
            };
            if let Some(key) = group.filter(|_| settings.max_in_flight_per_group > 0) {
                let held =
                    others().filter(|other| other.is_in_flight() && padded(group_by, other) == key);
                if held.count() as u64 >= settings.max_in_flight_per_group {
                    stops.insert(key);
                }
            }
        }
        for task in &waiting {
            let key = padded(path, task);
            let is_stopped = (0..=key.len()).any(|depth| stops.contains(&key[..depth]));
            assert!(
                is_stopped,
                "{} of {queue} is waiting without a reason",
                task.uuid
            );
        }
    }
}

fn order_of<'a>(store: &'a MemoryStore, task: &Task) -> &'a [String] {
    let control = store.controls().get(&task.queue);
    control.map_or(&[], |control| control.settings.order_by.as_slice())
}

fn releases_key(store: &MemoryStore, queue: &str, stage: &str) -> bool {
    let stage = store.controls().stage(queue, stage);
    stage.is_some_and(|stage| stage.releases_key)
}

/// Whether a task blocks other tasks of the same key in an ordered queue.
fn holds_back(store: &MemoryStore, other: &Task, state: &str, dead_stops_order: bool) -> bool {
    match other.condition() {
        TaskCondition::InFlight(_) => true,
        _ if releases_key(store, &other.queue, &other.current_state) => false,
        TaskCondition::Delayed(_) => other.attempt > 0,
        TaskCondition::Dead { .. } => dead_stops_order && state != DEAD,
        _ => false,
    }
}

fn is_too_large(store: &MemoryStore, task: &Task) -> bool {
    let mut limits = store.controls().limits().for_queue(&task.queue);
    limits.any(|limit| {
        let amount =
            key_of(store.header().version, limit, task).map_or(0, |key| amount_of(limit, &key));
        limit.is_enforced() && amount > 0 && amount < limit.cost_of(task.costs())
    })
}

fn is_paused(store: &MemoryStore, limit: &Limit, key: &[&str], now_ns: i64) -> bool {
    let name = crate::store::limit_capacity::key_row_name(limit, &stored_key(key));
    let row = store.expiring_row(&name).unwrap();
    let of_key = row.and_then(|row| {
        crate::store::limit_capacity::decode_key_state(row)
            .unwrap()
            .pause
    });
    // Resuming all keys ends their earlier pauses.
    let of_key = of_key.filter(|pause| pause.resumed == limit.kept.resumed);
    let pauses = [&limit.kept.pause, &of_key];
    pauses
        .into_iter()
        .flatten()
        .any(|pause| pause.until_ns > now_ns)
}

fn amount_of(limit: &Limit, key: &[&str]) -> u64 {
    let text = group_key::to_text(&stored_key(key));
    let patterns = text
        .split_once('/')
        .map(|(outer, inner)| [format!("{outer}/*"), format!("*/{inner}")]);
    let tier = patterns
        .into_iter()
        .flatten()
        .find_map(|pattern| limit.kept.tiers.get(&pattern));
    *limit
        .kept
        .amounts
        .get(&text)
        .or(tier)
        .unwrap_or(&limit.kept.amount)
}

/// The task's key for a limit; `None` if the limit doesn't apply to the task.
fn key_of<'a>(version: u32, limit: &Limit, task: &'a Task) -> Option<Vec<&'a str>> {
    let key = match version >= 11 && !limit.kept.queues.is_empty() {
        true => Some(padded(&limit.kept.by, task)),
        false => values(&limit.kept.by, task),
    };
    let stage = limit.kept.stage.as_str();
    let is_in_stage = stage.is_empty() || **task.last_wait().1 == *stage;
    key.filter(|_| limit.covers(&task.queue) && is_in_stage)
}

/// The task's values, of which the missing ones are empty.
fn padded<'a>(by: &[String], task: &'a Task) -> Vec<&'a str> {
    let mut key = longest(by, task);
    key.resize(by.len(), "");
    key
}

fn stored_key(key: &[&str]) -> String {
    let mut stored = group_key::join(key.iter().copied().filter(|value| !value.is_empty()));
    group_key::pad(&mut stored, key.len());
    stored
}

fn values<'a>(by: &[String], task: &'a Task) -> Option<Vec<&'a str>> {
    let key = longest(by, task);
    (key.len() == by.len()).then_some(key)
}

/// The task's values up to the first one that is missing.
fn longest<'a>(path: &[String], task: &'a Task) -> Vec<&'a str> {
    let values = path.iter().map(|key| {
        let value = task.extras.metadata.get(key).map_or("", String::as_str);
        match value {
            "" if key == "run" => &*task.extras.run,
            value => value,
        }
    });
    values.take_while(|value| !value.is_empty()).collect()
}
