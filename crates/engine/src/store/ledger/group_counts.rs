//! Task groups. Each has its own lane and counts, in addition to those of its queue and state.

use super::cow_map::CowMap;
use crate::store::rows::{CountKey, LaneCount, Name};

/// The counts of all groups that hold live tasks, by queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupCounts {
    queues: CowMap<QueueGroups>,
}

/// The groups of one queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueGroups {
    /// The counts of each group, over all states.
    groups: CowMap<LaneCount>,
    states: CowMap<StateGroups>,
}

/// The groups in one state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StateGroups {
    groups: CowMap<LaneCount>,
    /// The live tasks of all these groups that can be claimed.
    claimable: u64,
}

impl GroupCounts {
    /// The lanes whose counts differ from those in an earlier copy.
    pub fn changed_since(&self, before: &Self) -> Vec<(Name, Name)> {
        let mut lanes = Vec::new();
        let (no_queue, no_state) = (QueueGroups::default(), StateGroups::default());
        let no_count = LaneCount::default();
        for (queue, now, before) in self.queues.differences(&before.queues, &no_queue) {
            for (state, now, before) in now.states.differences(&before.states, &no_state) {
                let groups = now.groups.differences(&before.groups, &no_count);
                lanes
                    .extend(groups.map(|(group, ..)| CountKey::Group(queue, state, group).names()));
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
        let state = self.queue(queue).and_then(|queue| queue.states.get(state));
        let lane = state.and_then(|(_, state)| state.groups.get(group));
        lane.map(|(_, lane)| *lane).unwrap_or_default()
    }

    /// Tasks of groups in a queue and state that can be claimed. Ignores limits.
    pub fn claimable(&self, queue: &str, state: &str) -> u64 {
        let state = self.queue(queue).and_then(|queue| queue.states.get(state));
        state.map_or(0, |(_, state)| state.claimable)
    }

    /// Adds to the counts of a group.
    pub fn add(&mut self, queue: &Name, state: &Name, group: &Name, more: LaneCount) {
        let counts = self.queues.get_or_default(queue);
        counts.groups.get_or_default(group).increase(more);
        let state = counts.states.get_or_default(state);
        state.groups.get_or_default(group).increase(more);
        state.claimable += more.claimable();
    }

    /// Subtracts from the counts of a group. Returns whether they were high enough.
    #[must_use]
    pub fn subtract(&mut self, queue: &str, state: &str, group: &str, less: LaneCount) -> bool {
        let Some(counts) = self.queues.get_mut(queue) else {
            return false;
        };
        let Some(in_state) = counts.states.get_mut(state) else {
            return false;
        };
        let claimable = less.claimable();
        let was_counted = subtract_count(&mut in_state.groups, group, less)
            && subtract_count(&mut counts.groups, group, less)
            && in_state.claimable >= claimable;
        if !was_counted {
            return false;
        }
        in_state.claimable -= claimable;
        if in_state.groups.is_empty() {
            counts.states.remove(state);
        }
        if counts.groups.is_empty() {
            self.queues.remove(queue);
        }
        true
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
        from.filter(move |(group, _)| ***group > *name)
    }

    /// Tasks of a group that workers hold.
    pub fn in_flight(&self, group: &str) -> u64 {
        let count = self.groups.get(group);
        count.map_or(0, |(_, count)| count.in_flight)
    }

    /// The group's name, sharing memory with its live tasks.
    pub fn interned_name(&self, group: &str) -> Option<&Name> {
        self.groups.get(group).map(|(name, _)| name)
    }

    /// All lanes: state, group and counts.
    pub fn lanes(&self) -> impl Iterator<Item = (&Name, &Name, LaneCount)> {
        let states = self.states.iter();
        states.flat_map(|(state, groups)| {
            let groups = groups.groups.iter();
            groups.map(move |(group, count)| (state, group, *count))
        })
    }
}

#[cfg(test)]
mod tests {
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
        let groups = counts.queue("q");
        assert_eq!(groups.map(|groups| groups.in_flight("g")), Some(1));
        counts.add(&queue, &state, &group, count(0, 0));
        assert_eq!(counts.claimable("q", "s"), 1);
        assert_eq!(counts.claimable("q", "t"), 0);
        assert!(counts.subtract("q", "s", "g", count(0, 0)));
        assert!(!counts.subtract("q", "s", "h", count(0, 0)));
        assert!(counts.subtract("q", "s", "g", count(1, 0)));
        assert!(counts.subtract("q", "t", "g", count(0, 1)));
        assert_eq!(counts, GroupCounts::default());
    }
}
