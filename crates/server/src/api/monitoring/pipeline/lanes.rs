//! The lanes of one queue, and their roles: tasks wait in some of them, and run in others.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::api::convert::responses::saturating_i64;
use crate::diagnostics::worker_roster::Roster;
use crate::store::View;
use crate::store::rows::{DEAD, LaneCount, Name};
use crate::store::stats::{Event, Resolution, StatsCell, SubjectKind, Window};

/// How long a stage and its routes are remembered without traffic.
const MEMORY_NS: i64 = 7 * 86_400_000_000_000;
/// The maximum number of states that are found by their live tasks. Statistics have a limit of their own.
const MAX_LIVE_STATES: usize = 1000;

#[derive(Default)]
pub struct Lane {
    pub count: LaneCount,
    pub workers: i64,
    /// The events in the requested window.
    pub period: StatsCell,
    /// The events of that window and of the last week, which show the structure of an idle pipeline too.
    pub week: StatsCell,
    /// The stages whose tasks run in this state.
    pub owners: Vec<Name>,
}

impl Lane {
    pub fn is_claimed(&self) -> bool {
        self.week.count(Event::Claimed) > 0
    }

    fn is_working(&self) -> bool {
        let expired_leases = self.week.failures();
        self.count.in_flight + self.week.work_times().count() + expired_leases > 0
    }

    fn is_active(&self) -> bool {
        self.count.live > 0 || self.period != StatsCell::default()
    }

    fn is_stage(&self, state: &Name) -> bool {
        self.is_claimed()
            || self.workers > 0
            || self.count.live > self.count.in_flight
            || self.is_active() && (self.owners.is_empty() || self.owners.contains(state))
    }
}

pub struct Lanes {
    pub queue: Name,
    pub by_state: BTreeMap<Name, Lane>,
    is_truncated: bool,
}

impl Lanes {
    pub fn read(
        view: &dyn View,
        queue: &Name,
        window: Window,
        now_ns: i64,
        roster: &Roster,
    ) -> Self {
        let (stats, counts) = (view.stats(), view.counts());
        let since_ns = window.begin_ns().min(now_ns - MEMORY_NS);
        let week = stats.window(since_ns, now_ns, now_ns, Some(Resolution::Day));
        let mut by_state: BTreeMap<Name, Lane> = BTreeMap::new();
        for (lane, cell) in stats.totals(week, SubjectKind::Lane, Some(queue)) {
            by_state.entry(lane.state.clone()).or_default().week = cell;
        }
        // A day's rows can overflow before those of a minute, so the week may lack some of these.
        for (lane, cell) in stats.totals(window, SubjectKind::Lane, Some(queue)) {
            let lane = by_state.entry(lane.state.clone()).or_default();
            lane.week.merge(&cell);
            lane.period = cell;
        }
        let mut live = (counts.queue(queue).into_iter()).flat_map(|counts| counts.states.iter());
        for (state, _) in live.by_ref().take(MAX_LIVE_STATES) {
            by_state.entry(state.clone()).or_default();
        }
        add_workers(&mut by_state, queue, roster);
        by_state.remove(DEAD);
        for (state, lane) in &mut by_state {
            lane.count = counts.lane(queue, state);
        }
        let mut lanes = Self {
            queue: queue.clone(),
            by_state,
            is_truncated: live.next().is_some(),
        };
        lanes.assign_owners();
        lanes
    }

    /// A flow from a state with claims to a working state consists of claims. The exception is a move between two
    /// stages whose tasks run in the state in which they have waited.
    fn assign_owners(&mut self) {
        let mut owners: BTreeMap<Name, Vec<Name>> = BTreeMap::new();
        for (state, lane) in self.by_state.iter().filter(|(_, lane)| lane.is_claimed()) {
            for flow in lane.week.flows().iter() {
                if flow.queue == self.queue
                    && let Some(target) = self.by_state.get(&flow.state)
                    && target.is_working()
                    && !(lane.is_working() && target.is_claimed())
                {
                    let owners = owners.entry(flow.state.clone()).or_default();
                    owners.push(state.clone());
                }
            }
        }
        for (state, lane) in &mut self.by_state {
            if lane.is_working() {
                lane.owners = owners.remove(state).unwrap_or_else(|| vec![state.clone()]);
            }
        }
    }

    /// The states of the `limit` busiest stages, and whether there are more.
    pub fn stages(&self, limit: usize) -> (Vec<Name>, bool) {
        let lanes = self.by_state.iter();
        let mut stages: Vec<_> = lanes.filter(|(state, lane)| lane.is_stage(state)).collect();
        stages.sort_by_key(|(_, lane)| {
            let tasks = lane.period.count(Event::Claimed) + lane.count.live;
            Reverse((tasks, lane.is_claimed()))
        });
        let states = stages.iter().take(limit).map(|(state, _)| (*state).clone());
        (states.collect(), self.is_truncated || stages.len() > limit)
    }

    pub fn has_shared_working_state(&self) -> bool {
        self.by_state.values().any(|lane| lane.owners.len() > 1)
    }
}

fn add_workers(lanes: &mut BTreeMap<Name, Lane>, queue: &str, roster: &Roster) {
    let Some(workers) = roster.queues.get(queue) else {
        return;
    };
    for (state, workers) in workers.states.iter().take(MAX_LIVE_STATES) {
        if workers.is_certain {
            lanes.entry(state.as_str().into()).or_default();
        }
    }
    for (state, lane) in lanes {
        let workers = workers.states.get(&**state);
        lane.workers = saturating_i64(workers.map_or(0, |it| it.connected));
    }
}
