//! Task groups. Each has its own lane and counts, in addition to those of its queue and state.

use super::cow_map::CowMap;
use crate::store::reserved::SEPARATOR;
use crate::store::rows::{CountKey, LaneCount, Name};

/// The counts of all groups that hold live tasks, by queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupCounts {
    queues: CowMap<QueueGroups>,
}

/// The groups of one queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueGroups {
    groups: CowMap<GroupLanes>,
    /// The counts of each state, over all groups.
    states: CowMap<LaneCount>,
    /// The number of lanes: pairs of a group and a state that hold live tasks.
    lanes: usize,
}

/// The counts of one group in each state that holds its tasks.
#[derive(Clone, Debug, PartialEq, Eq)]
enum GroupLanes {
    /// The usual case with a key per task, which needs no allocation. A third variant would need eight more bytes, so
    /// this one also stands for a group without tasks.
    One(Name, LaneCount),
    /// The sum, and at least two states.
    Many(Box<(LaneCount, CowMap<LaneCount>)>),
}

const NO_TASKS: LaneCount = LaneCount {
    live: 0,
    delayed: 0,
    in_flight: 0,
};

impl Default for GroupLanes {
    fn default() -> Self {
        Self::One(Name::default(), NO_TASKS)
    }
}

impl GroupLanes {
    fn total(&self) -> &LaneCount {
        match self {
            Self::One(_, count) => count,
            Self::Many(many) => &many.0,
        }
    }

    fn get(&self, state: &str) -> LaneCount {
        match self {
            Self::One(only, count) if **only == *state => *count,
            Self::One(..) => NO_TASKS,
            Self::Many(many) => many.1.get(state).map_or(NO_TASKS, |(_, count)| *count),
        }
    }

    fn iter(&self) -> impl Iterator<Item = (&Name, &LaneCount)> {
        let (one, many) = match self {
            Self::One(state, count) => ((count.live > 0).then_some((state, count)), None),
            Self::Many(many) => (None, Some(&many.1)),
        };
        one.into_iter()
            .chain(many.into_iter().flat_map(CowMap::iter))
    }

    /// The states whose counts differ from those in an earlier copy.
    fn changed_since<'a>(&'a self, before: &'a Self) -> Vec<&'a Name> {
        if let (Self::Many(now), Self::Many(before)) = (self, before) {
            let states = now.1.differences(&before.1, &NO_TASKS);
            return states.map(|(state, ..)| state).collect();
        }
        let states = self.iter().chain(before.iter()).map(|(state, _)| state);
        states
            .filter(|state| self.get(state) != before.get(state))
            .collect()
    }

    /// Adds to the counts of a state. Returns whether the state is new.
    fn add(&mut self, state: &Name, more: LaneCount) -> bool {
        match self {
            Self::One(_, count) if count.live == 0 => *self = Self::One(state.clone(), more),
            Self::One(only, count) if only == state => {
                count.increase(more);
                return false;
            }
            Self::One(only, count) => {
                let mut states = CowMap::default();
                *states.get_or_default(only) = *count;
                *self = Self::Many(Box::new((*count, states)));
                return self.add(state, more);
            }
            Self::Many(many) => {
                many.0.increase(more);
                let count = many.1.get_or_default(state);
                count.increase(more);
                return *count == more;
            }
        }
        true
    }

    /// Subtracts from the counts of a state. Returns the rest; none if they were too low.
    fn subtract(&mut self, state: &str, less: LaneCount) -> Option<LaneCount> {
        let left = self.get(state).checked_sub(less)?;
        match self {
            Self::One(_, count) => *count = left,
            Self::Many(many) => {
                many.0 = many.0.checked_sub(less)?;
                subtract_count(&mut many.1, state, less);
                if left.live == 0 && many.1.iter().nth(1).is_none() {
                    let only = many.1.iter().next()?.0.clone();
                    *self = Self::One(only, many.0);
                }
            }
        }
        Some(left)
    }
}

impl GroupCounts {
    /// The lanes whose counts differ from those in an earlier copy. A lane may be listed twice.
    pub fn changed_since(&self, before: &Self) -> Vec<(Name, Name)> {
        let mut lanes = Vec::new();
        let (no_queue, no_group) = (QueueGroups::default(), GroupLanes::default());
        for (queue, now, before) in self.queues.differences(&before.queues, &no_queue) {
            for (group, now, before) in now.groups.differences(&before.groups, &no_group) {
                let states = now.changed_since(before).into_iter();
                lanes.extend(states.map(|state| CountKey::Group(queue, state, group).names()));
            }
        }
        lanes
    }

    /// One queue, if it holds tasks of groups.
    pub fn queue(&self, queue: &str) -> Option<&QueueGroups> {
        match self.queues.is_empty() {
            true => None,
            false => self.queues.get(queue).map(|(_, groups)| groups),
        }
    }

    /// All queues that hold tasks of groups, by name.
    pub fn queues(&self) -> impl Iterator<Item = (&Name, &QueueGroups)> {
        self.queues.iter()
    }

    /// The counts of a queue, state and group.
    pub fn lane(&self, queue: &str, state: &str, group: &str) -> LaneCount {
        let lane = self.queue(queue).and_then(|queue| queue.lane(state, group));
        lane.map_or(NO_TASKS, |(_, count)| count)
    }

    /// Tasks of groups in a queue and state that can be claimed. Ignores limits.
    pub fn claimable(&self, queue: &str, state: &str) -> u64 {
        let state = self.queue(queue).and_then(|queue| queue.states.get(state));
        state.map_or(0, |(_, count)| count.claimable())
    }

    /// Adds to the counts of a group.
    pub fn add(&mut self, queue: &Name, state: &Name, group: &Name, more: LaneCount) {
        let counts = self.queues.get_or_default(queue);
        counts.states.get_or_default(state).increase(more);
        // A task that was read from the checkpoint has its own copy of the name.
        let state = counts.states.get(state).map_or(state, |(name, _)| name);
        let is_new = counts.groups.get_or_default(group).add(state, more);
        counts.lanes += usize::from(is_new);
    }

    /// Subtracts from the counts of a group. Returns whether they were high enough.
    #[must_use]
    pub fn subtract(&mut self, queue: &str, state: &str, group: &str, less: LaneCount) -> bool {
        let Some(counts) = self.queues.get_mut(queue) else {
            return false;
        };
        let Some(lanes) = counts.groups.get_mut(group) else {
            return false;
        };
        let Some(left) = lanes.subtract(state, less) else {
            return false;
        };
        if lanes.total().live == 0 {
            counts.groups.remove(group);
        }
        counts.lanes -= usize::from(left.live == 0);
        let was_counted = subtract_count(&mut counts.states, state, less);
        if counts.groups.is_empty() {
            self.queues.remove(queue);
        }
        was_counted
    }
}

/// Subtracts from the counts of a group, and removes it if it has no tasks left.
pub fn subtract_count(groups: &mut CowMap<LaneCount>, group: &str, less: LaneCount) -> bool {
    let Some(count) = groups.get_mut(group) else {
        return false;
    };
    let Some(left) = count.checked_sub(less) else {
        return false;
    };
    *count = left;
    if left.live == 0 {
        groups.remove(group);
    }
    true
}

impl QueueGroups {
    /// The groups whose names come after `name`, and their counts over all states.
    pub fn iter_after(&self, name: &str) -> impl Iterator<Item = (&Name, &LaneCount)> {
        let from = self.groups.iter_from(name);
        let after = from.filter(move |(group, _)| ***group > *name);
        after.map(|(group, lanes)| (group, lanes.total()))
    }

    /// The counts of a group in a state, and its [`Self::interned_name`]; none if it has no tasks in any state.
    pub fn lane(&self, state: &str, group: &str) -> Option<(&Name, LaneCount)> {
        let (name, lanes) = self.groups.get(group)?;
        Some((name, lanes.get(state)))
    }

    /// The counts of the grouped tasks in a state.
    pub fn in_state(&self, state: &str) -> LaneCount {
        self.states.get(state).map_or(NO_TASKS, |(_, count)| *count)
    }

    /// The group's name, sharing memory with its live tasks.
    pub fn interned_name(&self, group: &str) -> Option<&Name> {
        self.groups.get(group).map(|(name, _)| name)
    }

    /// All lanes, ordered by group: state, group and counts.
    pub fn lanes(&self) -> impl Iterator<Item = (&Name, &Name, LaneCount)> {
        self.groups.iter().flat_map(|(group, lanes)| {
            lanes
                .iter()
                .map(move |(state, count)| (state, group, *count))
        })
    }

    /// The [`Self::lanes`] of a key and of the groups below it. Its own and its holder lane come first.
    pub fn lanes_under<'a>(
        &'a self,
        key: &'a str,
    ) -> impl Iterator<Item = (&'a Name, &'a Name, LaneCount)> {
        // The separator sorts before every character of a value.
        let groups = self.groups.iter_from(key).take_while(move |(group, _)| {
            let rest = group.strip_prefix(key);
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(SEPARATOR))
        });
        groups.flat_map(|(group, lanes)| {
            lanes
                .iter()
                .map(move |(state, count)| (state, group, *count))
        })
    }

    /// The number of [`Self::lanes`].
    pub fn lane_count(&self) -> usize {
        self.lanes
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn what_falls_to_nothing_is_not_listed() {
        let (queue, state, group) = (Name::from("q"), Name::from("s"), Name::from("g"));
        let count = |in_flight, delayed| LaneCount {
            live: 1,
            delayed,
            in_flight,
        };
        let mut counts = GroupCounts::default();
        counts.add(&queue, &state, &group, count(1, 0));
        counts.add(&queue, &"t".into(), &group, count(0, 1));
        let groups = counts.queue("q").unwrap();
        let sums = groups
            .iter_after("")
            .map(|(_, sum)| (sum.live, sum.in_flight));
        assert_eq!(sums.collect::<Vec<_>>(), [(2, 1)]);
        assert_eq!(groups.lane_count(), 2);
        counts.add(&queue, &state, &group, count(0, 0));
        assert_eq!(counts.claimable("q", "s"), 1);
        assert_eq!(counts.claimable("q", "t"), 0);
        assert!(counts.subtract("q", "s", "g", count(0, 0)));
        assert!(!counts.subtract("q", "s", "h", count(0, 0)));
        assert!(counts.subtract("q", "s", "g", count(1, 0)));
        assert!(counts.subtract("q", "t", "g", count(0, 1)));
        assert_eq!(counts, GroupCounts::default());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(corndogs_fuzzing::case_count(50, 256)))]

        #[test]
        fn counts_and_their_changes_match_a_plain_map(
            steps in prop::collection::vec((any::<bool>(), "[a-c]", "[x-z]", any::<bool>()), 0..100),
        ) {
            let one = LaneCount { live: 1, ..NO_TASKS };
            let (mut counts, mut model) = (GroupCounts::default(), BTreeMap::new());
            let mut frozen = (counts.clone(), model.clone());
            for (is_added, state, group, freezes) in steps {
                let (queue, state, group) = (Name::from("q"), Name::from(state), Name::from(group));
                let live: &mut u64 = model.entry(CountKey::Group(&queue, &state, &group).names()).or_default();
                if is_added {
                    counts.add(&queue, &state, &group, one);
                    *live += 1;
                } else {
                    prop_assert_eq!(counts.subtract(&queue, &state, &group, one), *live > 0);
                    *live = live.saturating_sub(1);
                }
                prop_assert_eq!(counts.lane(&queue, &state, &group).live, *live);
                let lanes = counts.queue("q").map_or(0, QueueGroups::lane_count);
                prop_assert_eq!(lanes, model.values().filter(|live| **live > 0).count());
                let changed = model.iter().filter(|(key, live)| frozen.1.get(*key).unwrap_or(&0) != *live);
                let changed: BTreeSet<_> = changed.map(|(key, _)| key.clone()).collect();
                prop_assert_eq!(BTreeSet::from_iter(counts.changed_since(&frozen.0)), changed);
                if freezes {
                    frozen = (counts.clone(), model.clone());
                }
            }
        }
    }
}
