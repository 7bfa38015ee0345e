//! The current usage of limits, by key. It is never stored, but summed from rows and counts, so capacity cannot leak.

use std::collections::HashMap;

use super::controls::{Controls, UsageScope};
use super::counts::{Counts, LOST_PAYLOAD_UNIT, SUSPENDED_UNIT};
use super::keyed_limits::Limit;
use crate::proto::durable::Hold;
use crate::store::rows::{DEAD, LaneCount, Name, Task, TaskCondition, group_key};

/// The usage of one key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyUsage {
    /// Tasks that workers hold, and handlers that have outlived their attempts.
    pub in_flight: u64,
    /// The amount that in-flight tasks have reserved, in the limit's unit.
    pub reserved: u64,
    /// Claimable tasks.
    pub waiting: u64,
    /// Tasks that can't be claimed yet.
    pub delayed: u64,
    /// The delayed tasks that are suspended. Only grouped tasks are counted.
    pub suspended: u64,
    /// Tasks awaiting a retry. Only ordered tasks are counted.
    pub retries: u64,
    /// The claimable tasks that hold their ordering key.
    pub holders: u64,
    /// Dead tasks.
    pub dead: u64,
}

impl KeyUsage {
    fn of_task(task: &Task, limit: Option<&Limit>) -> Self {
        let condition = task.condition();
        let is_held = task.is_in_flight();
        Self {
            in_flight: is_held.into(),
            reserved: match limit {
                Some(limit) if is_held => limit.cost_of(task.costs()),
                _ => is_held.into(),
            },
            waiting: (condition == TaskCondition::Claimable).into(),
            delayed: task.has_delay().into(),
            suspended: (task.is_suspended() && task.group().is_some()).into(),
            retries: task.waits_for_retry().into(),
            holders: (condition == TaskCondition::Claimable && task.is_in_holder_lane()).into(),
            dead: matches!(condition, TaskCondition::Dead { .. }).into(),
        }
    }

    fn of_hold(hold: &Hold, limit: Option<&Limit>) -> Self {
        Self {
            in_flight: 1,
            reserved: limit.map_or(1, |limit| limit.cost_of_hold(hold)),
            ..Self::default()
        }
    }

    fn of_lane(state: &str, lane: LaneCount) -> Self {
        let is_dead = *state == *DEAD;
        Self {
            in_flight: lane.in_flight,
            reserved: lane.in_flight,
            waiting: if is_dead { 0 } else { lane.claimable() },
            delayed: lane.delayed,
            suspended: 0,
            retries: 0,
            holders: 0,
            dead: if is_dead { lane.claimable() } else { 0 },
        }
    }

    fn fields_mut(&mut self) -> [&mut u64; 8] {
        let Self {
            in_flight,
            reserved,
            waiting,
            delayed,
            suspended,
            retries,
            holders,
            dead,
        } = self;
        [
            in_flight, reserved, waiting, delayed, suspended, retries, holders, dead,
        ]
    }

    fn add(&mut self, mut more: Self) {
        let fields = self.fields_mut().into_iter().zip(more.fields_mut());
        fields.for_each(|(field, more)| *field += *more);
    }

    fn subtract(&mut self, mut less: Self) {
        let fields = self.fields_mut().into_iter().zip(less.fields_mut());
        fields.for_each(|(field, less)| *field = field.saturating_sub(*less));
    }
}

/// The usage of all keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Usage(HashMap<UsageScope, HashMap<Name, KeyUsage>>);

impl Usage {
    /// Computes all usage from the counts.
    pub fn new(controls: &Controls, counts: &Counts) -> Self {
        let mut taken = Self::default();
        if !controls.is_empty() {
            for (queue, _) in counts.queues().iter() {
                for (measure, depth, limit) in controls.measures(queue) {
                    taken.add_queue(counts, queue, (measure, depth, limit));
                }
            }
        }
        taken.add_holds(controls, |_| true);
        taken
    }

    /// The usage of one key.
    pub fn get(&self, measure: &UsageScope, key: &str) -> KeyUsage {
        let keys = self.0.get(measure);
        let found = keys.and_then(|keys| keys.get(key));
        found.copied().unwrap_or_default()
    }

    /// All keys with nonzero usage, in arbitrary order.
    pub fn keys<'a>(
        &'a self,
        measure: &UsageScope,
    ) -> impl Iterator<Item = (&'a Name, &'a KeyUsage)> + use<'a> {
        self.0.get(measure).into_iter().flatten()
    }

    /// The number of keys with nonzero usage, summed over all scopes.
    pub fn key_count(&self) -> usize {
        self.0.values().map(|keys| keys.len()).sum()
    }

    /// Counts one more task.
    pub fn add_task(&mut self, controls: &Controls, task: &Task) {
        if controls.is_empty() {
            return;
        }
        for (measure, depth, limit) in controls.measures(&task.queue) {
            if let Some(key) = key_at(&measure, &task.extras.group, depth) {
                let more = KeyUsage::of_task(task, limit);
                self.add(measure, key, more);
            }
        }
    }

    /// Removes one task from the sums.
    pub fn remove_task(&mut self, controls: &Controls, task: &Task) {
        if controls.is_empty() {
            return;
        }
        for (measure, depth, limit) in controls.measures(&task.queue) {
            if let Some(key) = key_at(&measure, &task.extras.group, depth) {
                self.subtract(&measure, key, KeyUsage::of_task(task, limit));
            }
        }
    }

    /// Adds or removes a hold.
    pub fn count_hold(&mut self, controls: &Controls, hold: &Hold, is_new: bool) {
        for (measure, key, usage) in usage_of_hold(controls, hold) {
            match is_new {
                true => self.add(measure, key, usage),
                false => self.subtract(&measure, key, usage),
            }
        }
    }

    fn add_holds(&mut self, controls: &Controls, is_selected: impl Fn(&UsageScope) -> bool) {
        let all = controls
            .holds()
            .iter()
            .flat_map(|(_, hold)| usage_of_hold(controls, hold));
        for (measure, key, usage) in all.filter(|(measure, ..)| is_selected(measure)) {
            self.add(measure, key, usage);
        }
    }

    fn subtract(&mut self, measure: &UsageScope, key: &str, less: KeyUsage) {
        let Some(keys) = self.0.get_mut(measure) else {
            return;
        };
        if let Some(sum) = keys.get_mut(key) {
            sum.subtract(less);
            if *sum == KeyUsage::default() {
                keys.remove(key);
            }
        }
        if keys.is_empty() {
            self.0.remove(measure);
        }
    }

    /// Recomputes the usage that depends on a queue's settings.
    pub fn recompute_queue(&mut self, controls: &Controls, counts: &Counts, queue: &Name) {
        self.0.remove(&UsageScope::Groups(queue.clone()));
        self.0.remove(&UsageScope::Order(queue.clone()));
        self.add_holds(controls, |scope| {
            matches!(scope, UsageScope::Groups(name) | UsageScope::Order(name) if name == queue)
        });
        for (measure, depth, limit) in controls.measures(queue) {
            if limit.is_none() {
                self.add_queue(counts, queue, (measure, depth, limit));
            }
        }
    }

    /// Computes the usage of a new limit.
    pub fn add_limit(&mut self, controls: &Controls, counts: &Counts, limit: &Limit) {
        self.add_holds(controls, |scope| {
            *scope == UsageScope::Limit(limit.kept.number)
        });
        for (queue, _) in counts.queues().iter() {
            if limit.covers(queue) {
                let measure = UsageScope::Limit(limit.kept.number);
                self.add_queue(counts, queue, (measure, limit.depth(), Some(limit)));
            }
        }
    }

    /// Removes the usage of a limit.
    pub fn remove_limit(&mut self, limit: &Limit) {
        self.0.remove(&UsageScope::Limit(limit.kept.number));
    }

    fn add(&mut self, measure: UsageScope, key: &str, more: KeyUsage) {
        if more == KeyUsage::default() {
            return;
        }
        let keys = self.0.entry(measure).or_default();
        match keys.get_mut(key) {
            Some(sum) => sum.add(more),
            None => drop(keys.insert(key.into(), more)),
        }
    }

    /// Adds the usage of a queue's tasks.
    fn add_queue(
        &mut self,
        counts: &Counts,
        queue: &Name,
        (measure, depth, limit): (UsageScope, usize, Option<&Limit>),
    ) {
        let unit = limit.map_or("", |limit| &limit.kept.unit);
        // A limit on units counts the cost of its tasks, not their number.
        let plain = |sum: KeyUsage| match unit {
            "" => sum,
            _ => KeyUsage { reserved: 0, ..sum },
        };
        let groups = counts.groups().queue(queue);
        let lanes = groups.into_iter().flat_map(|groups| groups.lanes());
        let mut in_groups: HashMap<&Name, KeyUsage> = HashMap::new();
        for (state, group, lane) in lanes {
            let mut sum = plain(KeyUsage::of_lane(state, lane));
            if group_key::is_holder_lane(group) {
                sum.holders = sum.waiting;
            }
            in_groups.entry(state).or_default().add(sum);
            if let Some(key) = key_at(&measure, group, depth) {
                self.add(measure.clone(), key, sum);
            }
        }
        // The remaining tasks have no group.
        if depth == 0 || matches!(measure, UsageScope::Groups(_)) {
            let states = counts.queue(queue).into_iter();
            for (state, lane) in states.flat_map(|queue| queue.states.iter()) {
                let mut sum = plain(KeyUsage::of_lane(state, *lane));
                sum.subtract(in_groups.get(state).copied().unwrap_or_default());
                self.add(measure.clone(), "", sum);
            }
        }
        for (of_unit, group, count) in counts.units(queue) {
            let Some(key) = key_at(&measure, group, depth) else {
                continue;
            };
            let sum = match of_unit {
                "" => KeyUsage {
                    retries: count.live,
                    ..KeyUsage::default()
                },
                SUSPENDED_UNIT => KeyUsage {
                    suspended: count.live,
                    ..KeyUsage::default()
                },
                LOST_PAYLOAD_UNIT => {
                    if let Some(sum) = self.0.get_mut(&measure).and_then(|keys| keys.get_mut(key)) {
                        sum.delayed = sum.delayed.saturating_sub(count.live);
                        sum.dead += count.live;
                    }
                    continue;
                }
                _ if of_unit == unit => KeyUsage {
                    reserved: count.in_flight,
                    ..KeyUsage::default()
                },
                _ => continue,
            };
            self.add(measure.clone(), key, sum);
        }
    }
}

/// Whether a hold counts towards this key.
pub fn is_used_by_hold(controls: &Controls, hold: &Hold, scope: &UsageScope, key: &str) -> bool {
    let used = usage_of_hold(controls, hold);
    used.iter().any(|used| used.0 == *scope && used.1 == key)
}

fn usage_of_hold<'a>(controls: &Controls, hold: &'a Hold) -> Vec<(UsageScope, &'a str, KeyUsage)> {
    if hold.is_keyless {
        return Vec::new();
    }
    let queue = Name::from(hold.queue.as_str());
    let counted = controls
        .measures(&queue)
        .filter_map(|(measure, depth, limit)| {
            let key = key_at(&measure, &hold.group, depth)?;
            Some((measure, key, KeyUsage::of_hold(hold, limit)))
        });
    counted.collect()
}

/// The key under which a usage scope counts a group.
fn key_at<'a>(measure: &UsageScope, group: &'a str, depth: usize) -> Option<&'a str> {
    match measure {
        UsageScope::Groups(_) => Some(group_key::prefix(group, depth).unwrap_or_default()),
        _ => group_key::prefix(group, depth),
    }
}
