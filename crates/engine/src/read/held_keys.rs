//! Finds the tasks that block an ordering key while they are not running, and the keys that don't move on by themselves.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::queue::base::payloads;
use crate::store::controls::{UsageScope, stops_order_when_dead};
use crate::store::rows::{DEAD, LaneCount, Name, Task, group_key};
use crate::store::stats::Event;
use crate::store::usage::KeyUsage;
use crate::store::{StoreError, View};
use crate::version;

const HOUR_NS: i64 = 3_600_000_000_000;
/// The maximum number of lanes that are examined for one key.
const MAX_LANES: usize = 1000;
/// The maximum number of keys that one step passes.
const KEYS_PER_STEP: usize = 1000;
/// The maximum number of a queue's states in which holders are examined, besides `dead`.
const MAX_STATES: usize = 64;
/// How many holders of each state are read to find the one that has waited longest.
const MAX_READ_HOLDERS: u64 = 20;

/// The claims from a queue and state within the last hour.
pub fn claims_in_last_hour(view: &dyn View, queue: &Name, state: &str, now_ns: i64) -> u64 {
    let stats = view.stats();
    let window = stats.window(now_ns.saturating_sub(HOUR_NS), now_ns, now_ns, None);
    let lines = stats.lane_rows(window, queue).into_iter();
    let ours = lines.filter(|(_, subject, _)| *subject.state == *state);
    ours.map(|(_, _, cell)| cell.count(Event::Claimed)).sum()
}

/// The task that blocks an ordering key while it is claimable or dead. `None` also if its payload is lost.
///
/// # Errors
/// If the view can't be read.
pub fn find_blocker(
    view: &dyn View,
    queue: &str,
    key: &str,
) -> Result<Option<Arc<Task>>, StoreError> {
    let lanes = lanes_of(view, queue, key);
    let Some((state, group)) = blocking_lane(view, queue, &lanes) else {
        return Ok(None);
    };
    let Some(any) = view.next_waiting(queue, state, None)? else {
        return Ok(None);
    };
    let member = Task {
        extras: any.extras.with(|extras| extras.group = group.clone()),
        ..Task::clone(&any)
    };
    view.next_in_group(&member, None)
}

/// The state of the task that blocks an ordering key while it is not running.
pub(super) fn holder_state(view: &dyn View, queue: &str, key: &str) -> Option<Name> {
    let lanes = lanes_of(view, queue, key);
    let mut holders = lanes.iter().filter(|it| group_key::is_holder_lane(it.1));
    let holder = holders.find(|it| it.2.live > it.2.in_flight);
    let state = holder.map(|it| it.0);
    let state = state.or_else(|| blocking_lane(view, queue, &lanes).map(|it| it.0));
    state.cloned()
}

/// A state, a group and their counts.
type Lane<'a> = (&'a Name, &'a Name, LaneCount);

fn lanes_of<'a>(view: &'a dyn View, queue: &str, key: &'a str) -> Vec<Lane<'a>> {
    let groups = view.counts().groups().queue(queue).into_iter();
    let lanes = groups.flat_map(|groups| groups.lanes_under(key));
    lanes.take(MAX_LANES).collect()
}

fn blocking_lane<'a>(
    view: &dyn View,
    queue: &str,
    lanes: &[Lane<'a>],
) -> Option<(&'a Name, &'a Name)> {
    let is_dead = |(state, _, count): &Lane<'_>| ***state == *DEAD && count.live > count.in_flight;
    let mut holders = lanes.iter().filter(|it| group_key::is_holder_lane(it.1));
    let holder = holders.find(|it| it.2.claimable() > 0 || is_dead(it));
    let stops = dead_tasks_stop(view, queue);
    let lane = holder.or_else(|| lanes.iter().find(|it| stops && is_dead(it)))?;
    Some((lane.0, lane.1))
}

fn dead_tasks_stop(view: &dyn View, queue: &str) -> bool {
    let control = view.controls().get(queue);
    control.is_some_and(|control| stops_order_when_dead(&control.settings))
}

/// The keys of a queue that are blocked by tasks in one state: `dead`, or one without claims in the last hour.
#[derive(Debug, Default)]
pub struct StalledKeys {
    /// The number of keys.
    pub keys: u64,
    /// The tasks that wait for these keys.
    pub tasks: u64,
    /// Of the first few blocking tasks, the one that has waited longest, without its payload, and its key.
    pub oldest: Option<(Arc<Task>, Name)>,
}

/// Searches the ordering keys of a queue, in bounded steps.
#[derive(Debug)]
pub struct StalledKeySearch {
    queue: Name,
    after: Name,
    is_unserved: BTreeMap<Name, bool>,
    /// The result, by the state of the blocking tasks.
    pub by_state: BTreeMap<Name, StalledKeys>,
}

impl StalledKeySearch {
    /// One search for each ordered queue whose tasks could be claimed.
    pub fn of_all_queues(view: &dyn View) -> Vec<Self> {
        let ordered = view.controls().iter().filter(|(_, control)| {
            let settings = &control.settings;
            !settings.order_by.is_empty()
                && !settings.is_paused
                && view.has(version::KEYS_UNTIL_FINISHED)
        });
        let searches = ordered.map(|(queue, _)| Self {
            queue: queue.clone(),
            after: Name::default(),
            is_unserved: BTreeMap::new(),
            by_state: BTreeMap::new(),
        });
        searches.collect()
    }

    /// The queue that is searched.
    pub fn queue(&self) -> &Name {
        &self.queue
    }

    /// Continues to the next blocked key. Returns whether keys may be left.
    ///
    /// # Errors
    /// If the view can't be read.
    pub fn step(&mut self, view: &dyn View, now_ns: i64) -> Result<bool, StoreError> {
        let stops = dead_tasks_stop(view, &self.queue);
        let is_blocked = |usage: KeyUsage| {
            usage.in_flight == 0
                && usage.waiting > 0
                && (usage.holders > 0 || (stops && usage.dead > 0))
        };
        let (scope, after) = (UsageScope::Order(self.queue.clone()), self.after.clone());
        let keys = view.ledger().usage().keys_after(&scope, &after);
        let mut last = None;
        for (key, usage) in keys.take(KEYS_PER_STEP) {
            last = Some(key);
            if is_blocked(usage) {
                self.examine(view, key, now_ns)?;
                break;
            }
        }
        self.after = last.cloned().unwrap_or_default();
        Ok(last.is_some())
    }

    fn examine(&mut self, view: &dyn View, key: &Name, now_ns: i64) -> Result<(), StoreError> {
        let lanes = lanes_of(view, &self.queue, key);
        let Some((state, _)) = blocking_lane(view, &self.queue, &lanes) else {
            return Ok(());
        };
        // Tasks that rest beside the holder, or in a stage that releases the key, may never be claimed.
        let waiting = lanes.iter().filter(|(other, ..)| {
            let stage = view.controls().stage(&self.queue, other);
            *other != state && ***other != *DEAD && !stage.is_some_and(|stage| stage.releases_key)
        });
        let tasks: u64 = waiting.map(|(.., count)| count.claimable()).sum();
        if tasks == 0 || (**state != *DEAD && !self.has_no_workers(view, state, now_ns)) {
            return Ok(());
        }
        let found = self.by_state.entry(state.clone()).or_default();
        (found.keys, found.tasks) = (found.keys + 1, found.tasks + tasks);
        if found.keys <= MAX_READ_HOLDERS
            && let Some(blocker) = find_blocker(view, &self.queue, key)?
        {
            let oldest = found.oldest.as_ref();
            if oldest.is_none_or(|(oldest, _)| blocker.update_time_ns < oldest.update_time_ns) {
                found.oldest = Some((payloads::strip(&blocker), key.clone()));
            }
        }
        Ok(())
    }

    fn has_no_workers(&mut self, view: &dyn View, state: &Name, now_ns: i64) -> bool {
        if self.is_unserved.len() < MAX_STATES && !self.is_unserved.contains_key(state) {
            let is_unserved = !view.controls().is_state_paused(&self.queue, state)
                && claims_in_last_hour(view, &self.queue, state, now_ns) == 0;
            self.is_unserved.insert(state.clone(), is_unserved);
        }
        self.is_unserved.get(state) == Some(&true)
    }
}
