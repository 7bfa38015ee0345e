//! The statistics of a queue's lanes, by minute and by hour.

use std::collections::BTreeMap;

use crate::read::delay_analysis::{self, DelayAnalysis};
use crate::store::View;
use crate::store::rows::Name;
use crate::store::stats::{Event, Resolution, SlotKey, StatsCell};

const HOUR_NS: i64 = 3_600_000_000_000;

pub(super) type Row<'a> = (SlotKey, &'a StatsCell);

/// The retained hours and then the retained minutes of each lane, oldest first.
pub struct QueueHistory<'a> {
    pub(super) queue: &'a str,
    pub(super) lanes: BTreeMap<&'a Name, Vec<Row<'a>>>,
    /// The start of the first hour whose minutes are all retained.
    pub(super) minutes_since_ns: i64,
    pub(super) now_ns: i64,
}

impl<'a> QueueHistory<'a> {
    /// Reads the history of one queue.
    pub fn read(view: &'a dyn View, queue: &'a str, now_ns: i64) -> Self {
        let windows = [Resolution::Hour, Resolution::Minute]
            .map(|resolution| view.stats().window(0, now_ns, now_ns, Some(resolution)));
        let mut lanes: BTreeMap<&'a Name, Vec<Row<'a>>> = BTreeMap::new();
        for window in windows {
            for (slot, lane, cell) in view.stats().lane_rows(window, queue) {
                lanes.entry(&lane.state).or_default().push((slot, cell));
            }
        }
        Self {
            queue,
            lanes,
            minutes_since_ns: Resolution::Hour.slot_of(windows[1].begin_ns()).end_ns(),
            now_ns,
        }
    }

    pub(super) fn rows(&self, state: &Name) -> impl Iterator<Item = Row<'a>> {
        self.lanes.get(state).into_iter().flatten().copied()
    }

    /// The rows that cover each moment once: minutes where they are retained, and hours before that.
    pub(super) fn timeline(&self, state: &Name) -> impl Iterator<Item = Row<'a>> {
        self.rows(state).filter(|(slot, _)| {
            (slot.resolution == Resolution::Minute) == (slot.begin_ns() >= self.minutes_since_ns)
        })
    }

    /// The states from which workers have claimed.
    pub fn claimed_states(&self) -> impl Iterator<Item = &'a Name> {
        let has_claims = |rows: &[Row]| rows.iter().any(|(_, it)| it.count(Event::Claimed) > 0);
        let lanes = self.lanes.iter().filter(move |(_, rows)| has_claims(rows));
        lanes.map(|(state, _)| *state)
    }

    /// The state to which most of a stage's latest claims have moved their tasks.
    pub fn working_state(&self, stage: &'a Name) -> Option<&'a Name> {
        let claims = self.timeline(stage).map(|(_, cell)| cell);
        let cell = claims
            .filter(|cell| cell.count(Event::Claimed) > 0)
            .last()?;
        // Cancellations and bulk moves also leave the stage, but rarely as often as it is claimed.
        let flows = cell.flows().iter();
        let closest = flows.min_by_key(|flow| flow.count.abs_diff(cell.count(Event::Claimed)));
        Some(closest.map_or(stage, |flow| &flow.state))
    }

    /// The sum of a lane's minutes that begin in a period.
    pub fn sum(&self, state: &Name, period_ns: &std::ops::Range<i64>) -> StatsCell {
        let mut sum = StatsCell::default();
        let rows = self.timeline(state);
        rows.filter(|(slot, _)| period_ns.contains(&slot.begin_ns()))
            .for_each(|(_, cell)| sum.merge(cell));
        sum
    }

    /// The analysis of a late stage, and its median run time of the last hour in microseconds.
    pub fn analyze(&self, stage: &'a Name, since_ns: i64) -> (DelayAnalysis, Option<u64>) {
        let (working, hour_ns) = (self.working_state(stage), self.now_ns - HOUR_NS..i64::MAX);
        let attempts = working.into_iter().flat_map(|state| self.timeline(state));
        let attempts = attempts.filter(|(slot, _)| hour_ns.contains(&slot.begin_ns()));
        let attempts = attempts.map(|(slot, cell)| (slot, cell.work_times().clone()));
        let waits = self.timeline(stage).filter_map(|(slot, cell)| {
            delay_analysis::long_wait(slot, cell, slot.end_ns().min(self.now_ns))
        });
        let analysis = DelayAnalysis {
            began_ns: delay_analysis::start_of_delay(since_ns, &waits.collect::<Vec<_>>()),
            slower: delay_analysis::detect_slowdown(&attempts.collect()),
        };
        let worked = working.map(|state| self.sum(state, &hour_ns));
        let worked = worked.filter(|cell| cell.work_times().count() > 0);
        (analysis, worked.map(|it| it.work_times().quantile_us(50)))
    }
}
