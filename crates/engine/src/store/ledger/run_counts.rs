//! The numbers of live tasks of each run, by queue and state.

use std::collections::BTreeSet;

use super::cow_map::CowMap;
use super::group_counts::subtract_count;
use crate::store::rows::{CountKey, DEAD, LaneCount, Name, Task, lane_name, split_lane};

/// The number of lanes that [`RunCounts::lane_batch`] returns.
const BATCH_LANES: usize = 100;

/// A queue, a state, and their counts.
pub type RunLane<'a> = (&'a str, &'a str, LaneCount);

/// The counts of all runs that have live tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LiveRuns(CowMap<RunCounts>);

/// The counts of one run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunCounts {
    /// Its live tasks.
    pub live: u64,
    /// Live tasks that are not dead, or that a worker holds.
    pub unfinished: u64,
    /// Live tasks that a worker holds.
    pub in_flight: u64,
    /// Live tasks that are not dead, and can't be claimed yet.
    delayed: u64,
    lanes: CowMap<LaneCount>,
}

impl RunCounts {
    /// Live tasks that are not dead, and that a claim may take.
    pub fn claimable(&self) -> u64 {
        self.unfinished
            .saturating_sub(self.in_flight + self.delayed)
    }

    /// The counts by queue and state.
    pub fn lanes(&self) -> impl Iterator<Item = (&str, &str, LaneCount)> {
        let lanes = self.lanes.iter();
        lanes.filter_map(|(lane, count)| {
            let (queue, state) = split_lane(lane)?;
            Some((queue, state, *count))
        })
    }

    /// A bounded number of lanes, and where the next batch starts. The first one starts at the empty name.
    pub fn lane_batch(&self, start: &str) -> (Vec<RunLane<'_>>, Option<Name>) {
        let mut batch = Vec::new();
        for (lane, count) in self.lanes.iter_from(start) {
            if batch.len() == BATCH_LANES {
                return (batch, Some(lane.clone()));
            }
            batch.extend(split_lane(lane).map(|(queue, state)| (queue, state, *count)));
        }
        (batch, None)
    }
}

fn delayed(lane: &str, count: LaneCount) -> u64 {
    let reported = split_lane(lane).map_or(count, |(_, state)| count.reported(state));
    reported.delayed
}

fn unfinished(lane: &str, count: LaneCount) -> u64 {
    split_lane(lane).map_or(count.live, |(_, state)| unfinished_in(state, count))
}

/// How many tasks of a state may still be worked on.
pub fn unfinished_in(state: &str, count: LaneCount) -> u64 {
    match state {
        DEAD => count.in_flight,
        _ => count.live,
    }
}

impl LiveRuns {
    /// One run, if it has live tasks.
    pub fn get(&self, run: &str) -> Option<&RunCounts> {
        match self.0.is_empty() {
            true => None,
            false => self.0.get(run).map(|(_, counts)| counts),
        }
    }

    /// Whether the task's run has no unfinished tasks, either in all queues or in the task's own queue and state. In
    /// the latter case, a caller that can see only some queues then checks whether the rest of those have finished too.
    pub fn has_finished(&self, task: &Task) -> bool {
        let run = &task.extras.run;
        let lane = lane_name(&task.queue, &task.current_state);
        let is_over = self.get(run).is_none_or(|counts| counts.unfinished == 0);
        is_over || unfinished(&lane, self.lane(run, &lane)) == 0
    }

    /// All runs that have live tasks.
    pub fn iter(&self) -> impl Iterator<Item = (&Name, &RunCounts)> {
        self.0.iter()
    }

    /// Counts one more task.
    pub fn add_task(&mut self, task: &Task) {
        if !task.extras.run.is_empty() {
            let lane = lane_name(&task.queue, &task.current_state);
            self.add(&task.extras.run, &lane, LaneCount::of(task));
        }
    }

    /// Removes one task from the counts; returns whether it was counted.
    #[must_use]
    pub fn remove_task(&mut self, task: &Task) -> bool {
        let run = &task.extras.run;
        if run.is_empty() {
            return true;
        }
        let (lane, less) = (
            lane_name(&task.queue, &task.current_state),
            LaneCount::of(task),
        );
        let Some(counts) = self.0.get_mut(run) else {
            return false;
        };
        if !subtract_count(&mut counts.lanes, &lane, less) {
            return false;
        }
        counts.live -= less.live;
        counts.in_flight -= less.in_flight;
        counts.delayed -= delayed(&lane, less);
        counts.unfinished -= unfinished(&lane, less);
        if counts.live == 0 {
            self.0.remove(run);
        }
        true
    }

    /// Adds to the counts of a lane.
    pub fn add(&mut self, run: &Name, lane: &Name, more: LaneCount) {
        let counts = self.0.get_or_default(run);
        counts.live += more.live;
        counts.in_flight += more.in_flight;
        counts.delayed += delayed(lane, more);
        counts.unfinished += unfinished(lane, more);
        counts.lanes.get_or_default(lane).increase(more);
    }

    /// The counts of a lane.
    pub fn lane(&self, run: &str, lane: &str) -> LaneCount {
        let lane = self.get(run).and_then(|counts| counts.lanes.get(lane));
        lane.map_or_else(LaneCount::default, |(_, count)| *count)
    }

    /// The keys of the rows that differ from those of an earlier copy.
    pub fn changed_since(&self, before: &Self) -> BTreeSet<(Name, Name)> {
        let (none, no_count) = (RunCounts::default(), LaneCount::default());
        let mut rows = BTreeSet::new();
        for (run, now, before) in self.0.differences(&before.0, &none) {
            let lanes = now.lanes.differences(&before.lanes, &no_count);
            rows.extend(lanes.map(|(lane, ..)| CountKey::Run(run, lane).names()));
        }
        rows
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_and_totals_cover_each_lane_once() {
        let count = LaneCount {
            live: 7,
            delayed: 2,
            in_flight: 1,
        };
        let mut runs = LiveRuns::default();
        let states = (0..2 * BATCH_LANES).map(|number| number.to_string());
        for state in states.chain([DEAD.to_owned()]) {
            runs.add(&"r".into(), &lane_name(&"q".into(), &state), count);
        }
        let counts = runs.get("r").unwrap();
        assert_eq!((counts.in_flight, counts.claimable()), (201, 800));

        let (mut batches, mut next) = (Vec::new(), Some(Name::default()));
        while let Some(start) = next {
            let (batch, rest) = counts.lane_batch(&start);
            batches.push(batch);
            next = rest;
        }
        assert_eq!(batches.len(), 3);
        assert_eq!(batches.concat(), Vec::from_iter(counts.lanes()));
    }
}
