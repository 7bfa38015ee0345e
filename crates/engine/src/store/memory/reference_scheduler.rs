//! The reference specification of which task a claim gets. It scans all tasks and recomputes the usage of each limit.
//! The real store's offer trees must produce the same results.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::MemoryStore;
use crate::proto::durable::QueueSettings;
use crate::store::error::Result;
use crate::store::keyed_limits::Limit;
use crate::store::limit_capacity;
use crate::store::reserved::SEPARATOR;
use crate::store::rows::{ClaimOrder, DEAD, Task, TaskCondition, VirtualClock, group_key};
use crate::store::view::{AdmissibleCount, LaneFilter, OversizedHeads, View};
use crate::store::virtual_time::shared_quota;
use crate::version;

/// The next task to be claimed from a queue and state, ignoring limits without a key.
pub fn first_ready(store: &MemoryStore, queue: &str, state: &str) -> Result<Option<Arc<Task>>> {
    let tasks: Vec<&Arc<Task>> = unexpired(store, queue, state).collect();
    let rules = Rules {
        store,
        queue,
        state,
    };
    match rules.is_unrestricted() {
        true => Ok(tasks.first().map(|task| (*task).clone())),
        false => Ok(rules.best("", &tasks)?.cloned()),
    }
}

/// The number of admissible tasks. If a limit counts units, this is only 0 or 1, for whether any task fits.
pub fn admissible(store: &MemoryStore, queue: &str, state: &str) -> AdmissibleCount {
    let tasks: Vec<&Arc<Task>> = unexpired(store, queue, state).collect();
    let rules = Rules {
        store,
        queue,
        state,
    };
    if rules.is_unrestricted() {
        return (tasks.len() as u64).into();
    }
    let has_units = rules.limits().any(|limit| !limit.kept.unit.is_empty());
    match rules.best("", &tasks) {
        Ok(Some(_)) if has_units => 1.into(),
        Ok(Some(_)) => rules.count_admissible("", &tasks).unwrap_or(1).into(),
        _ => 0.into(),
    }
}

/// The first task at a limit's key, whether or not the key has capacity for it.
pub fn first_at_key(
    store: &MemoryStore,
    limit: &Limit,
    key: &str,
    is_searched: LaneFilter<'_>,
) -> Result<Option<Arc<Task>>> {
    let mut found: Vec<Arc<Task>> = Vec::new();
    for (queue, counts) in store.counts().queues().iter() {
        let states = counts.states.iter().filter(|(state, _)| ***state != *DEAD);
        let states = states.filter(|(state, _)| !store.controls().is_state_paused(queue, state));
        let states = states.filter(|(state, _)| limit.covers(queue) && limit.covers_stage(state));
        for (state, _) in states.filter(|(state, _)| is_searched(queue, state)) {
            let rules = Rules {
                store,
                queue,
                state,
            };
            let tasks = unexpired(store, queue, state).filter(|task| has_key_prefix(task, key));
            let (here, inside) = partition_by_key(key, &tasks.collect::<Vec<_>>());
            found.extend(
                heads(here)
                    .filter(|head| {
                        !group_key::is_side_lane(&head.extras.group) || rules.is_offered(head)
                    })
                    .cloned(),
            );
            for (key, tasks) in inside {
                found.extend(rules.best(&key, &tasks)?.cloned());
            }
        }
    }
    Ok(found
        .into_iter()
        .min_by_key(|task| order_within(store, key, task)))
}

/// The order of the tasks of one key. Within an ordering key, the task that holds it comes first.
fn order_within(store: &MemoryStore, key: &str, task: &Task) -> (bool, ClaimOrder) {
    let control = store.controls().get(&task.queue);
    let is_ordered = control.is_some_and(|control| control.is_ordered(key));
    (
        !(is_ordered && task.is_in_holder_lane()),
        task.claim_order(),
    )
}

/// The heads of lanes that cost more than a limit's whole amount.
pub fn oversized_heads(
    store: &MemoryStore,
    queue: &str,
    state: &str,
    which: OversizedHeads<'_>,
) -> Vec<Arc<Task>> {
    let rules = Rules {
        store,
        queue,
        state,
    };
    let control = store.controls().get(queue);
    let heads = heads(unexpired(store, queue, state).collect());
    let heads = heads.filter(|head| match which {
        OversizedHeads::Under(key) => rules.is_too_large(head) && has_key_prefix(head, key),
        OversizedHeads::Movable => {
            let key = &head.extras.group;
            !rules.is_offered(head)
                && group_key::is_mixed_lane(key, rules.is_paused(head))
                && !control.is_some_and(|control| control.is_ordered(key))
        }
    });
    heads.take(OversizedHeads::MAX).cloned().collect()
}

/// The first task of each lane, ordered by key. `tasks` must be in claim order.
fn heads(tasks: Vec<&Arc<Task>>) -> impl Iterator<Item = &Arc<Task>> {
    let mut heads = BTreeMap::new();
    for task in tasks {
        heads.entry(&task.extras.group).or_insert(task);
    }
    heads.into_values()
}

fn unexpired<'a>(
    store: &'a MemoryStore,
    queue: &'a str,
    state: &'a str,
) -> impl Iterator<Item = &'a Arc<Task>> {
    let tasks = store.ready_tasks(queue, state);
    tasks.filter(|task| task.claim_order().expires_ns > store.expired_upto_ns())
}

struct Rules<'a> {
    store: &'a MemoryStore,
    queue: &'a str,
    state: &'a str,
}

/// The order between the groups of a queue.
type Rank = (i64, u64, u64, ClaimOrder);

impl Rules<'_> {
    fn limits(&self) -> impl Iterator<Item = &Arc<Limit>> {
        self.store
            .controls()
            .limits()
            .for_stage(self.queue, self.state)
    }

    fn settings(&self) -> Option<&QueueSettings> {
        let control = self.store.controls().get(self.queue);
        control.map(|control| &control.settings)
    }

    fn is_unrestricted(&self) -> bool {
        // The limits of other stages also divide this one's tasks into groups.
        self.store
            .controls()
            .limits()
            .for_queue(self.queue)
            .next()
            .is_none()
            && !self.store.controls().pauses_functions(self.queue)
            && self
                .settings()
                .is_none_or(|settings| settings.group_by.is_empty() && settings.order_by.is_empty())
    }

    /// The first of the given tasks, whose keys begin with `key`; `None` if `key` has no capacity for it, in which case
    /// the tasks behind it also wait. Each child key has its own best task, so a child without capacity does not block
    /// its siblings.
    fn best<'t>(&self, key: &str, tasks: &[&'t Arc<Task>]) -> Result<Option<&'t Arc<Task>>> {
        let (here, inside) = partition_by_key(key, tasks);
        let mut found = Vec::new();
        for tasks in inside {
            found.extend(self.best(&tasks.0, &tasks.1)?);
        }
        found.extend(heads(here).filter(|head| self.is_offered(head)));
        let best = match key {
            "" => {
                let mut ranked = Vec::new();
                for task in found {
                    ranked.push((self.rank(task)?, task));
                }
                let best = ranked.into_iter().min_by_key(|(rank, _)| *rank);
                return Ok(best.map(|(_, task)| task));
            }
            _ => found
                .into_iter()
                .min_by_key(|task| order_within(self.store, key, task)),
        };
        match best {
            Some(best) if self.capacity(key, best)? > 0 => Ok(Some(best)),
            _ => Ok(None),
        }
    }

    /// The number of tasks that fit at or below a key, assuming that each costs one unit of every limit.
    fn count_admissible(&self, key: &str, tasks: &[&Arc<Task>]) -> Result<u64> {
        let (here, inside) = partition_by_key(key, tasks);
        let mut count = here.iter().filter(|task| self.is_offered(task)).count() as u64;
        for (key, tasks) in inside {
            count += self.count_admissible(&key, &tasks)?;
        }
        match (key, self.best(key, tasks)?) {
            ("", _) => Ok(count),
            (_, None) => Ok(0),
            (_, Some(task)) => Ok(count.min(self.capacity(key, task)?)),
        }
    }

    fn is_paused(&self, task: &Task) -> bool {
        self.store.controls().function_pause(task).is_some()
    }

    /// A paused task that is ordered keeps its place, and its ordering key has no capacity for it.
    fn is_offered(&self, task: &Task) -> bool {
        let control = self.store.controls().get(self.queue);
        let is_ordered = control.is_some_and(|control| control.is_ordered(&task.extras.group));
        !self.is_too_large(task) && (is_ordered || !self.is_paused(task))
    }

    fn is_too_large(&self, task: &Task) -> bool {
        let mut limits = self.limits().filter(|limit| limit.is_enforced());
        limits.any(|limit| {
            let key = group_key::prefix(&task.extras.group, limit.depth());
            key.is_some_and(|key| {
                let amount = limit.amount_of(key);
                amount > 0 && amount < limit.cost_of(task.costs())
            })
        })
    }

    /// The number of tasks like this one that fit at a key.
    fn capacity(&self, key: &str, task: &Task) -> Result<u64> {
        let depth = group_key::depth(key);
        let mut room = u64::MAX;
        for limit in self.limits() {
            if limit.depth() == depth && limit.is_enforced() {
                room = room.min(self.remaining(limit, key, task)?);
            }
        }
        let Some(settings) = self.settings() else {
            return Ok(room);
        };
        let ours = || {
            self.live_matching(|other| *other.queue == *self.queue && has_key_prefix(other, key))
        };
        let holds = self
            .holds_at(depth, key)
            .filter(|hold| *hold.queue == *self.queue)
            .count() as u64;
        if depth == 1 && !settings.group_by.is_empty() && settings.max_in_flight_per_group > 0 {
            let held = ours().filter(|other| other.is_in_flight()).count() as u64 + holds;
            room = room.min(settings.max_in_flight_per_group.saturating_sub(held));
        }
        let is_ordering_key = depth == settings.order_by.len() && !group_key::is_padded(key);
        if is_ordering_key
            && (holds > 0
                || self.is_paused(task)
                || ours().any(|other| waits_for(task, other))
                || self.is_stopped_by_dead(task, &ours().collect::<Vec<_>>()))
        {
            return Ok(0);
        }
        match is_ordering_key {
            true => Ok(room.min(1)),
            false => Ok(room),
        }
    }

    fn remaining(&self, limit: &Limit, key: &str, task: &Task) -> Result<u64> {
        let now_ns = self.store.header().now.steady_ns;
        let kept = limit_capacity::load_key_state(self.store, limit, key)?;
        if limit_capacity::active_pause(limit, &kept, now_ns).is_some() {
            return Ok(0);
        }
        let (amount, cost) = (limit.amount_of(key), limit.cost_of(task.costs()));
        if amount == 0 || cost == 0 {
            return Ok(u64::MAX);
        }
        let held = self.live_matching(|other| {
            other.is_in_flight()
                && limit.covers(&other.queue)
                && limit.covers_stage(other.limited_stage())
                && has_key_prefix(other, key)
        });
        let reserved: u64 = match limit.charges_on_claim() {
            true => 0,
            false => held.map(|other| limit.cost_of(other.costs())).sum(),
        };
        let holds = self
            .holds_at(limit.depth(), key)
            .filter(|hold| limit.covers(&hold.queue) && limit.covers_stage(&hold.stage));
        let reserved = reserved + holds.map(|hold| limit.cost_of_hold(hold)).sum::<u64>();
        let taken = reserved.saturating_add(limit_capacity::spent(limit, &kept, now_ns));
        let smoothed = limit_capacity::smoothed_capacity(limit, key, cost, (&kept, now_ns));
        Ok(smoothed.tasks.min(amount.saturating_sub(taken) / cost))
    }

    /// Whether `dead_stops_order` blocks a task, given all tasks of its ordering key.
    fn is_stopped_by_dead(&self, task: &Task, all: &[&Arc<Task>]) -> bool {
        let dead_stage = self.store.controls().stage(self.queue, DEAD);
        let is_exempt = task.is_in_holder_lane() && self.store.has(version::KEYS_UNTIL_FINISHED);
        let is_dead = |other: &&Arc<Task>| matches!(other.condition(), TaskCondition::Dead { .. });
        self.settings().is_some_and(|it| it.dead_stops_order)
            && !dead_stage.is_some_and(|stage| stage.releases_key)
            && *task.current_state != *DEAD
            && !is_exempt
            && all.iter().any(is_dead)
    }

    fn holds_at(
        &self,
        depth: usize,
        key: &str,
    ) -> impl Iterator<Item = &crate::proto::durable::Hold> {
        let holds = self.store.controls().holds().iter().map(|(_, hold)| hold);
        holds.filter(move |hold| {
            !hold.is_keyless && group_key::prefix(&hold.group, depth).unwrap_or_default() == key
        })
    }

    fn live_matching(&self, is_meant: impl Fn(&Task) -> bool) -> impl Iterator<Item = &Arc<Task>> {
        self.store.live_tasks().filter(move |task| is_meant(task))
    }

    fn rank(&self, task: &Task) -> Result<Rank> {
        let place = task.claim_order();
        let Some(settings) = self.settings().filter(|settings| settings.is_fair) else {
            return Ok((place.inverted_priority, 0, 0, place));
        };
        let group = |task: &Task| {
            group_key::prefix(&task.extras.group, 1)
                .unwrap_or_default()
                .to_owned()
        };
        let ours = group(task);
        let lane = &task.extras.group;
        if ours.is_empty()
            && group_key::is_side_lane(lane)
            && group_key::function_of(lane).is_none()
        {
            return Ok((place.inverted_priority, 0, 0, place));
        }
        let held = self.live_matching(|other| {
            other.is_in_flight() && *other.queue == *self.queue && group(other) == ours
        });
        let holds = self
            .holds_at(1, &ours)
            .filter(|hold| *hold.queue == *self.queue);
        let weight = settings.weights.get(&ours).copied().unwrap_or(1);
        let load = match shared_quota(self.store, self.queue, self.state) {
            Some(_) => 0,
            None => (held.count() + holds.count()) as u64 / weight,
        };
        let turn = VirtualClock::Group(self.queue, &ours)
            .load(self.store)?
            .turn;
        Ok((place.inverted_priority, load, turn, place))
    }
}

/// The tasks with exactly this key, and the others by their next value.
#[expect(clippy::type_complexity, reason = "the type is used only once")]
fn partition_by_key<'t>(
    key: &str,
    tasks: &[&'t Arc<Task>],
) -> (Vec<&'t Arc<Task>>, Vec<(String, Vec<&'t Arc<Task>>)>) {
    let (here, rest): (Vec<&Arc<Task>>, Vec<&Arc<Task>>) = tasks
        .iter()
        .copied()
        .partition(|task| group_key::without_side_lane(&task.extras.group) == key);
    let depth = group_key::depth(key) + 1;
    let longer = |task: &Arc<Task>| group_key::prefix(&task.extras.group, depth).map(str::to_owned);
    let keys: BTreeSet<String> = rest.iter().filter_map(|task| longer(task)).collect();
    let inside = keys.into_iter().map(|key| {
        let tasks = rest
            .iter()
            .copied()
            .filter(|task| has_key_prefix(task, &key));
        let tasks = tasks.collect();
        (key, tasks)
    });
    (here, inside.collect())
}

/// Whether a task's key begins with the values of another one.
fn has_key_prefix(task: &Task, key: &str) -> bool {
    let rest = task.extras.group.strip_prefix(key);
    key.is_empty() || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(SEPARATOR))
}

/// Whether ordering requires a task to wait for another one with the same key.
fn waits_for(task: &Task, other: &Task) -> bool {
    let follows_holder = other.is_in_holder_lane() && !task.is_in_holder_lane();
    match other.condition() {
        TaskCondition::InFlight(_) => true,
        _ if other.is_dead() => follows_holder,
        TaskCondition::Delayed(_) => other.attempt > 0 && !other.extras.has_released_key,
        TaskCondition::Claimable => follows_holder,
        _ => false,
    }
}
