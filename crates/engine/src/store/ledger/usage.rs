//! The current usage of limits, by key. It is never stored, but summed from rows and counts, so capacity cannot leak.

use foldhash::HashMap;

use super::controls::{Controls, UsageScope};
use super::counts::{Counts, LOST_PAYLOAD_UNIT, SUSPENDED_UNIT};
use super::cow_map::CowMap;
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
    /// The claimable and dead tasks that hold their ordering key.
    pub holders: u64,
    /// Dead tasks.
    pub dead: u64,
}

impl KeyUsage {
    fn of_task(task: &Task, limit: Option<&Limit>) -> Self {
        if let Some(limit) = limit.filter(|limit| limit.has_stage()) {
            return Self::in_stage(task, limit);
        }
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
            holders: (task.is_in_holder_lane()
                && (condition == TaskCondition::Claimable || task.is_dead()))
            .into(),
            dead: matches!(condition, TaskCondition::Dead { .. }).into(),
        }
    }

    /// The usage of a stage's limit, which has only running and claimable tasks.
    fn in_stage(task: &Task, limit: &Limit) -> Self {
        match task.condition() {
            _ if !limit.covers_stage(task.limited_stage()) => Self::default(),
            _ if task.is_in_flight() => Self {
                in_flight: 1,
                reserved: limit.cost_of(task.costs()),
                ..Self::default()
            },
            TaskCondition::Claimable => Self::claimable(1),
            _ => Self::default(),
        }
    }

    fn claimable(waiting: u64) -> Self {
        Self {
            waiting,
            ..Self::default()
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

/// A [`KeyUsage`] in a quarter of the memory if the key has only waiting tasks, as nearly all keys of a backlog do.
#[derive(Clone, Debug, PartialEq, Eq)]
enum PackedUsage {
    Waiting(u64),
    Other(Box<KeyUsage>),
}

impl Default for PackedUsage {
    fn default() -> Self {
        Self::Waiting(0)
    }
}

impl PackedUsage {
    fn get(&self) -> KeyUsage {
        match *self {
            Self::Waiting(waiting) => KeyUsage {
                waiting,
                ..KeyUsage::default()
            },
            Self::Other(ref usage) => **usage,
        }
    }

    fn update(&mut self, change: impl FnOnce(&mut KeyUsage)) {
        let mut usage = self.get();
        change(&mut usage);
        let only_waiting = Self::Waiting(usage.waiting);
        match self {
            _ if only_waiting.get() == usage => *self = only_waiting,
            Self::Other(boxed) => **boxed = usage,
            Self::Waiting(_) => *self = Self::Other(Box::new(usage)),
        }
    }
}

/// The usage of the keys in one scope.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct ScopeUsage {
    /// How many values the keys have.
    depth: usize,
    keys: CowMap<PackedUsage>,
}

/// The usage of all keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Usage(HashMap<UsageScope, ScopeUsage>);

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
        let found = self.0.get(measure).and_then(|scope| scope.keys.get(key));
        found.map(|(_, usage)| usage.get()).unwrap_or_default()
    }

    /// All keys with nonzero usage, in key order.
    pub fn keys<'a>(
        &'a self,
        measure: &UsageScope,
    ) -> impl Iterator<Item = (&'a Name, KeyUsage)> + use<'a> {
        let scope = self.0.get(measure).into_iter();
        let keys = scope.flat_map(|scope| scope.keys.iter());
        keys.map(|(key, usage)| (key, usage.get()))
    }

    /// The part of [`Self::keys`] that follows a key.
    pub fn keys_after<'a>(
        &'a self,
        measure: &UsageScope,
        after: &'a str,
    ) -> impl Iterator<Item = (&'a Name, KeyUsage)> + use<'a> {
        let scope = self.0.get(measure).into_iter();
        let keys = scope.flat_map(move |scope| scope.keys.iter_from(after));
        let later = keys.filter(move |(key, _)| ***key > *after);
        later.map(|(key, usage)| (key, usage.get()))
    }

    /// The number of keys with nonzero usage, summed over all scopes.
    pub fn key_count(&self) -> usize {
        self.0.values().map(|scope| scope.keys.len()).sum()
    }

    /// Counts one more task.
    pub fn add_task(&mut self, controls: &Controls, task: &Task) {
        if controls.is_empty() {
            return;
        }
        for (measure, depth, limit) in controls.measures(&task.queue) {
            let more = KeyUsage::of_task(task, limit);
            self.add((measure, depth), &task.extras.group, more);
        }
    }

    /// Removes one task from the sums.
    pub fn remove_task(&mut self, controls: &Controls, task: &Task) {
        if controls.is_empty() {
            return;
        }
        for (measure, depth, limit) in controls.measures(&task.queue) {
            let less = KeyUsage::of_task(task, limit);
            self.subtract((measure, depth), &task.extras.group, less);
        }
    }

    /// Adds or removes a hold.
    pub fn count_hold(&mut self, controls: &Controls, hold: &Hold, is_new: bool) {
        for (scope, usage) in usage_of_hold(controls, hold) {
            match is_new {
                true => self.add(scope, &hold.group.as_str().into(), usage),
                false => self.subtract(scope, &hold.group, usage),
            }
        }
    }

    fn add_holds(&mut self, controls: &Controls, is_selected: impl Fn(&UsageScope) -> bool) {
        for (_, hold) in controls.holds().iter() {
            for (scope, usage) in usage_of_hold(controls, hold) {
                if is_selected(&scope.0) {
                    self.add(scope, &hold.group.as_str().into(), usage);
                }
            }
        }
    }

    /// Subtracts from the usage of a group's key, if it has one at this depth.
    fn subtract(&mut self, (measure, depth): (UsageScope, usize), group: &str, less: KeyUsage) {
        let Some((scope, key)) = self.0.get_mut(&measure).zip(key_at(&measure, group, depth))
        else {
            return;
        };
        if let Some(sum) = scope.keys.get_mut(key) {
            sum.update(|sum| sum.subtract(less));
            if *sum == PackedUsage::default() {
                scope.keys.remove(key);
            }
        }
        if scope.keys.is_empty() {
            self.0.remove(&measure);
        }
    }

    /// Updates the usage that depends on a queue's settings. Only a scope whose keys have changed is computed again,
    /// since that reads all groups.
    pub fn recompute_queue(&mut self, controls: &Controls, counts: &Counts, queue: &Name) {
        for measure in [
            UsageScope::Groups(queue.clone()),
            UsageScope::Order(queue.clone()),
        ] {
            let wanted = controls
                .measures(queue)
                .find(|(other, ..)| *other == measure);
            let depth = self.0.get(&measure).map(|scope| scope.depth);
            if depth == wanted.as_ref().map(|(_, depth, _)| *depth) {
                continue;
            }
            self.0.remove(&measure);
            if let Some(wanted) = wanted {
                self.add_holds(controls, |scope| *scope == measure);
                self.add_queue(counts, queue, wanted);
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

    /// Adds to the usage of a group's key, if it has one at this depth.
    fn add(&mut self, (measure, depth): (UsageScope, usize), group: &Name, more: KeyUsage) {
        let Some(key) = key_at(&measure, group, depth).filter(|_| more != KeyUsage::default())
        else {
            return;
        };
        let scope = self.0.entry(measure).or_default();
        scope.depth = depth;
        let sum = if key.len() == group.len() {
            scope.keys.get_or_default(group)
        } else if let Some(sum) = scope.keys.get_mut(key) {
            sum
        } else {
            scope.keys.get_or_default(&key.into())
        };
        sum.update(|sum| sum.add(more));
    }

    /// Adds the usage of the tasks in a limit's stage.
    fn add_stage(&mut self, counts: &Counts, queue: &str, limit: &Limit) {
        let scope = || (UsageScope::Limit(limit.kept.number), limit.depth());
        let stage = limit.kept.stage.as_str();
        let waiting = |lane: LaneCount| KeyUsage::of_lane(stage, lane).waiting;
        let mut ungrouped = waiting(counts.lane(queue, stage));
        let groups = counts.groups().queue(queue).into_iter();
        let lanes = groups.flat_map(|groups| groups.lanes());
        for (_, group, lane) in lanes.filter(|(state, ..)| ***state == *stage) {
            ungrouped = ungrouped.saturating_sub(waiting(lane));
            self.add(scope(), group, KeyUsage::claimable(waiting(lane)));
        }
        self.add(scope(), &Name::default(), KeyUsage::claimable(ungrouped));

        for (group, in_flight) in counts.running_in_stage(queue, stage, "") {
            let sum = KeyUsage {
                in_flight,
                ..KeyUsage::default()
            };
            self.add(scope(), &group.into(), sum);
        }
        for (group, reserved) in counts.running_in_stage(queue, stage, &limit.kept.unit) {
            let sum = KeyUsage {
                reserved,
                ..KeyUsage::default()
            };
            self.add(scope(), &group.into(), sum);
        }
    }

    /// Adds the usage of a queue's tasks.
    fn add_queue(
        &mut self,
        counts: &Counts,
        queue: &Name,
        (measure, depth, limit): (UsageScope, usize, Option<&Limit>),
    ) {
        if let Some(limit) = limit.filter(|limit| limit.has_stage()) {
            return self.add_stage(counts, queue, limit);
        }
        let unit = limit.map_or("", |limit| &limit.kept.unit);
        // A limit on units counts the cost of its tasks, not their number.
        let plain = |sum: KeyUsage| match unit {
            "" => sum,
            _ => KeyUsage { reserved: 0, ..sum },
        };
        let groups = counts.groups().queue(queue);
        let scope = || (measure.clone(), depth);
        for (state, group, lane) in groups.into_iter().flat_map(|groups| groups.lanes()) {
            let mut sum = plain(KeyUsage::of_lane(state, lane));
            if group_key::is_holder_lane(group) {
                sum.holders = match **state == *DEAD {
                    true => lane.live - lane.in_flight,
                    false => sum.waiting,
                };
            }
            self.add(scope(), group, sum);
        }
        let states = counts.queue(queue).into_iter();
        for (state, lane) in states.flat_map(|queue| queue.states.iter()) {
            let grouped = groups
                .map(|groups| groups.in_state(state))
                .unwrap_or_default();
            let ungrouped = lane.checked_sub(grouped).unwrap_or_default();
            let sum = plain(KeyUsage::of_lane(state, ungrouped));
            self.add(scope(), &Name::default(), sum);
        }
        for (of_unit, group, count) in counts.units(queue) {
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
                    let delayed = KeyUsage {
                        delayed: count.live,
                        ..KeyUsage::default()
                    };
                    self.subtract(scope(), group, delayed);
                    KeyUsage {
                        dead: count.live,
                        ..KeyUsage::default()
                    }
                }
                _ if of_unit == unit => KeyUsage {
                    reserved: count.in_flight,
                    ..KeyUsage::default()
                },
                _ => continue,
            };
            self.add(scope(), &group.into(), sum);
        }
    }
}

/// Whether a hold counts towards this key.
pub fn is_used_by_hold(controls: &Controls, hold: &Hold, scope: &UsageScope, key: &str) -> bool {
    let used = usage_of_hold(controls, hold);
    used.iter().any(|((measure, depth), _)| {
        measure == scope && key_at(measure, &hold.group, *depth) == Some(key)
    })
}

/// The usage of a hold in each scope of its queue, with the depth of that scope.
fn usage_of_hold(controls: &Controls, hold: &Hold) -> Vec<((UsageScope, usize), KeyUsage)> {
    if hold.is_keyless {
        return Vec::new();
    }
    let queue = Name::from(hold.queue.as_str());
    let measures = controls
        .measures(&queue)
        .filter(|(.., limit)| limit.is_none_or(|limit| limit.covers_stage(&hold.stage)));
    let counted =
        measures.map(|(measure, depth, limit)| ((measure, depth), KeyUsage::of_hold(hold, limit)));
    counted.collect()
}

/// The key under which a usage scope counts a group.
fn key_at<'a>(measure: &UsageScope, group: &'a str, depth: usize) -> Option<&'a str> {
    match measure {
        UsageScope::Groups(_) => Some(group_key::prefix(group, depth).unwrap_or_default()),
        _ => group_key::prefix(group, depth),
    }
}
