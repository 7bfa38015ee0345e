//! The head of each group: its first claimable task. A claim examines only heads, however many tasks the groups have.
//!
//! This module keeps the heads in claim order, ignoring limits. [`offers`](super::offers) tracks the ones that limits
//! admit.

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;

use uuid::Uuid;

use super::ready_index::ReadyIndex;
use crate::store::checkpoint::database::Checkpoint;
use crate::store::error::Result;
use crate::store::ledger::group_counts::GroupCounts;
use crate::store::rows::{ClaimOrder, Deadline, Name, lane_name};

/// The heads of all groups, by queue and state.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct GroupHeads {
    queues: HashMap<Name, HashMap<Name, StateHeads>>,
    /// The heads that expire, with their queue, state and group.
    expiring: BTreeMap<Deadline, GroupLane>,
}

/// A queue, a state and a group.
pub type GroupLane = (Name, Name, Name);

/// The data from which heads are computed.
pub struct HeadSource<'a> {
    /// The claimable tasks.
    pub ready: &'a ReadyIndex,
    /// Their number in each group.
    pub counts: &'a GroupCounts,
    /// The checkpoint below the index.
    pub disk: &'a Checkpoint,
    /// Tasks that expired at this steady time or earlier are skipped.
    pub expired_upto_ns: i64,
}

/// The heads of the groups in one state.
#[derive(Debug, Default, PartialEq, Eq)]
struct StateHeads {
    groups: HashMap<Name, Head>,
    in_order: BTreeMap<ClaimOrder, (Uuid, Name)>,
}

/// The first task of a group that can be claimed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    /// Its position in the claim order.
    pub place: ClaimOrder,
    /// The task's uuid.
    pub uuid: Uuid,
    /// How many tasks of its group can be claimed.
    pub claimable: u64,
}

impl GroupHeads {
    fn state(&self, queue: &str, state: &str) -> Option<&StateHeads> {
        self.queues.get(queue)?.get(state)
    }

    /// The head of a group.
    pub fn get(&self, queue: &str, state: &str, group: &str) -> Option<Head> {
        self.state(queue, state)?.groups.get(group).copied()
    }

    /// The first head, or the first one after a position.
    pub fn next(
        &self,
        queue: &str,
        state: &str,
        after: Option<ClaimOrder>,
    ) -> Option<(ClaimOrder, Uuid)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let heads = &self.state(queue, state)?.in_order;
        let (place, (uuid, _)) = heads.range((from, Bound::Unbounded)).next()?;
        Some((*place, *uuid))
    }

    /// How many groups have claimable tasks.
    pub fn count(&self, queue: &str, state: &str) -> usize {
        self.state(queue, state)
            .map_or(0, |heads| heads.groups.len())
    }

    /// The groups whose head is at or before a position.
    pub fn groups_upto(
        &self,
        queue: &str,
        state: &str,
        upto: ClaimOrder,
    ) -> impl Iterator<Item = &Name> {
        let heads = self.state(queue, state).into_iter();
        heads.flat_map(move |heads| heads.in_order.range(..=upto).map(|(_, (_, group))| group))
    }

    /// All queues, states and groups that have heads.
    pub fn iter(&self) -> impl Iterator<Item = (&Name, &Name, &Name)> {
        let states = |(queue, states)| {
            let states: std::collections::hash_map::Iter<'_, Name, StateHeads> = states;
            states.map(move |(state, heads)| (queue, state, heads))
        };
        let lanes = self
            .queues
            .iter()
            .map(|(queue, states)| (queue, states.iter()));
        lanes.flat_map(states).flat_map(|(queue, state, heads)| {
            let groups = heads.groups.keys();
            groups.map(move |group| (queue, state, group))
        })
    }

    /// A group whose head expired at this steady time or earlier.
    pub fn expired(&self, upto_ns: i64) -> Option<GroupLane> {
        let (due, lane) = self.expiring.first_key_value()?;
        (due.at_ns <= upto_ns).then(|| lane.clone())
    }

    fn insert(&mut self, queue: &Name, state: &Name, group: &Name, head: Head) {
        let states = self.queues.entry(queue.clone()).or_default();
        let heads = states.entry(state.clone()).or_default();
        if let Some(due) = heads.remove(group).and_then(Head::expiry) {
            self.expiring.remove(&due);
        }
        heads
            .in_order
            .insert(head.place, (head.uuid, group.clone()));
        heads.groups.insert(group.clone(), head);
        if let Some(due) = head.expiry() {
            let lane = (queue.clone(), state.clone(), group.clone());
            self.expiring.insert(due, lane);
        }
    }

    fn remove(&mut self, queue: &str, state: &str, group: &str) {
        let Some(states) = self.queues.get_mut(queue) else {
            return;
        };
        let Some(heads) = states.get_mut(state) else {
            return;
        };
        if let Some(due) = heads.remove(group).and_then(Head::expiry) {
            self.expiring.remove(&due);
        }
        if heads.groups.is_empty() {
            states.remove(state);
        }
        if states.is_empty() {
            self.queues.remove(queue);
        }
    }
}

impl StateHeads {
    fn remove(&mut self, group: &str) -> Option<Head> {
        let head = self.groups.remove(group)?;
        self.in_order.remove(&head.place);
        Some(head)
    }
}

impl Head {
    fn expiry(self) -> Option<Deadline> {
        let (at_ns, seq) = (self.place.expires_ns, self.place.seq);
        (at_ns < i64::MAX).then_some(Deadline { at_ns, seq })
    }
}

impl GroupHeads {
    /// Finds the heads of all groups: reads one entry of the ready index for each.
    pub fn build(source: &HeadSource<'_>) -> Result<Self> {
        let mut heads = Self::default();
        for (queue, groups) in source.counts.queues() {
            for (state, group, _) in groups.lanes() {
                heads.update((queue, state, group), source)?;
            }
        }
        Ok(heads)
    }

    /// Updates the head of a group, after one of its tasks has changed or expired.
    pub fn update(
        &mut self,
        (queue, state, group): (&Name, &Name, &Name),
        source: &HeadSource<'_>,
    ) -> Result<()> {
        let claimable = source.counts.lane(queue, state, group).claimable();
        let first = match claimable {
            0 => None,
            _ => {
                let lane = lane_name(state, group);
                source
                    .ready
                    .first_unexpired(queue, &lane, source.expired_upto_ns, source.disk)?
            }
        };
        match first {
            Some((place, uuid)) => self.insert(
                queue,
                state,
                group,
                Head {
                    place,
                    uuid,
                    claimable,
                },
            ),
            None => self.remove(queue, state, group),
        }
        Ok(())
    }
}
