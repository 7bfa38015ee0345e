//! The index of running timers. It has a lane for each queue and kind of timer, so that one queue's timers never wait
//! behind another's.
//!
//! To find due timers without visiting every queue, a lower bound for the first timer of each lane is kept in memory.
//! Removing a timer leaves the bound unchanged, which keeps completions cheap; a search corrects the bounds that it
//! encounters. Results are exact even if the bounds are stale. A log entry that leaves too many stale bounds corrects
//! them all, so that no search has to visit every queue.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;

use foldhash::fast::RandomState;
use uuid::Uuid;

use super::index::Index;
use crate::store::checkpoint::database::Checkpoint;
use crate::store::checkpoint::frozen::FrozenTable;
use crate::store::error::Result;
use crate::store::rows::{Deadline, Name, Table, Timer};
use crate::store::view::TimerRange;

/// The maximum number of stale bounds of each kind between log entries. Correcting one costs a lookup.
pub const MAX_STALE_BOUNDS: usize = 256;

/// The running timers of all tasks.
#[derive(Debug, Default)]
pub struct Timers {
    index: Index<Deadline>,
    /// By kind of timer.
    bounds: [RefCell<LowerBounds>; Timer::ALL.len()],
}

/// No timer of a queue is due before its bound. A queue without a bound has no timer.
#[derive(Debug, Default)]
struct LowerBounds {
    by_queue: HashMap<Name, Deadline, RandomState>,
    /// Two queues have the same bound after a task has moved between them.
    in_order: BTreeSet<(Deadline, Name)>,
    /// The queues whose bound may be earlier than their first timer.
    stale: BTreeSet<Name>,
}

impl LowerBounds {
    /// Records a queue's first timer.
    fn set(&mut self, queue: &Name, bound: Option<Deadline>) {
        self.stale.remove(queue);
        let before = match bound {
            Some(bound) => self.by_queue.insert(queue.clone(), bound),
            None => self.by_queue.remove(queue),
        };
        if let Some(before) = before {
            self.in_order.remove(&(before, queue.clone()));
        }
        self.in_order
            .extend(bound.map(|bound| (bound, queue.clone())));
    }
}

impl Timers {
    /// Finds the first timer of each lane of a checkpoint.
    pub fn open(disk: &Checkpoint) -> Result<Self> {
        let mut timers = Self::default();
        for (queue, lane) in disk.prefixes::<(Name, Name)>(Table::Deadlines)? {
            if let Some(timer) = Timer::ALL.into_iter().find(|timer| *timer.lane() == lane) {
                let first = timers.index.next(&queue, &lane, None, disk)?;
                let bounds = timers.bounds[timer as usize].get_mut();
                bounds.set(&queue, first.map(|(due, _)| due));
            }
        }
        Ok(timers)
    }

    /// Adds a task's timer; without a `uuid`, removes it.
    pub fn set(&mut self, queue: &Name, timer: Timer, due: Deadline, uuid: Option<Uuid>) {
        self.index.set(queue, timer.lane(), due, uuid);
        let bounds = self.bounds[timer as usize].get_mut();
        let bound = bounds.by_queue.get(queue).copied();
        if uuid.is_some() && bound.is_none_or(|bound| due < bound) {
            bounds.set(queue, Some(due));
        } else if uuid.is_none() && bound == Some(due) {
            bounds.stale.insert(queue.clone());
        }
    }

    /// The task that has exactly this timer.
    pub fn get(
        &self,
        queue: &str,
        timer: Timer,
        due: &Deadline,
        disk: &Checkpoint,
    ) -> Result<Option<Uuid>> {
        self.index.get(queue, timer.lane(), due, disk)
    }

    /// The timers in a range. For all queues, this merges their lanes.
    pub fn range(
        &self,
        timer: Timer,
        range: TimerRange<'_>,
        disk: &Checkpoint,
    ) -> Result<Vec<(Deadline, Uuid)>> {
        let next = |queue: &str, after: Option<Deadline>| -> Result<_> {
            let next = self.index.next(queue, timer.lane(), after.as_ref(), disk)?;
            Ok(next.filter(|(due, _)| due.at_ns <= range.until_ns))
        };
        let mut found: Vec<(Deadline, Uuid)> = Vec::new();
        if let Some(queue) = range.queue {
            let may_have_timers = self.bounds[timer as usize]
                .borrow()
                .by_queue
                .contains_key(queue);
            while may_have_timers
                && found.len() < range.limit
                && let Some(timer) = next(queue, found.last().map(|last| last.0).or(range.after))?
            {
                found.push(timer);
            }
            return Ok(found);
        }
        // The next timer of each lane that has joined the merge so far.
        let mut merged: BTreeMap<Deadline, (Uuid, Name)> = BTreeMap::new();
        let mut lane = self.next_lane(timer, None, range.until_ns, disk)?;
        while found.len() < range.limit {
            let is_earlier = |(first, ..): &mut LaneHead| {
                merged.keys().next().is_none_or(|least| *first < *least)
            };
            if let Some((first, uuid, queue)) = lane.take_if(is_earlier) {
                let next = match Some(first) > range.after {
                    true => Some((first, uuid)),
                    false => next(&queue, range.after)?,
                };
                merged.extend(next.map(|(due, uuid)| (due, (uuid, queue.clone()))));
                lane = self.next_lane(timer, Some((first, queue)), range.until_ns, disk)?;
                continue;
            }
            let Some((due, (uuid, queue))) = merged.pop_first() else {
                break;
            };
            found.push((due, uuid));
            if found.len() < range.limit {
                let next = next(&queue, Some(due))?;
                merged.extend(next.map(|(due, uuid)| (due, (uuid, queue))));
            }
        }
        Ok(found)
    }

    /// The lane whose first timer comes next after that of another lane, if it is due by `until_ns`.
    pub fn next_lane(
        &self,
        timer: Timer,
        after: Option<(Deadline, Name)>,
        until_ns: i64,
        disk: &Checkpoint,
    ) -> Result<Option<LaneHead>> {
        let mut bounds = self.bounds[timer as usize].borrow_mut();
        let later = (
            after.as_ref().map_or(Bound::Unbounded, Bound::Excluded),
            Bound::Unbounded,
        );
        while let Some(&(bound, ref queue)) = bounds.in_order.range(later).next()
            && bound.at_ns <= until_ns
        {
            let queue = queue.clone();
            match self.index.next(&queue, timer.lane(), None, disk)? {
                Some((first, uuid)) if first == bound => return Ok(Some((first, uuid, queue))),
                first => bounds.set(&queue, first.map(|(due, _)| due)),
            }
        }
        Ok(None)
    }

    /// Corrects the stale bounds if there are too many. This also drops those of queues that no longer exist.
    pub fn limit_stale_bounds(&self, disk: &Checkpoint) -> Result<()> {
        for timer in Timer::ALL {
            let mut bounds = self.bounds[timer as usize].borrow_mut();
            if bounds.stale.len() <= MAX_STALE_BOUNDS {
                continue;
            }
            while let Some(queue) = bounds.stale.first().cloned() {
                let first = self.index.next(&queue, timer.lane(), None, disk)?;
                bounds.set(&queue, first.map(|(due, _)| due));
            }
        }
        Ok(())
    }

    /// The number of queues with a bound.
    #[cfg(test)]
    pub fn bound_count(&self, timer: Timer) -> usize {
        self.bounds[timer as usize].borrow().in_order.len()
    }

    /// As [`Index::check`].
    pub fn check(&self, disk: &Checkpoint) -> Result<u64> {
        self.index.check(disk)
    }

    /// As [`Index::active_keys`].
    pub fn active_keys(&self) -> usize {
        self.index.active_keys()
    }

    /// As [`Index::freeze`].
    pub fn freeze(&mut self) -> Box<dyn FrozenTable> {
        self.index.freeze()
    }

    /// As [`Index::drop_frozen`].
    pub fn drop_frozen(&mut self) {
        self.index.drop_frozen();
    }
}

/// The first timer of a lane, its task, and its queue.
type LaneHead = (Deadline, Uuid, Name);
