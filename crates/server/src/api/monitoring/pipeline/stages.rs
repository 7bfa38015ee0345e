//! Combines a waiting state and its working states into one stage.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::lanes::{Lane, Lanes};
use super::sample::{Position, Sample};
use crate::api::convert::responses::saturating_i64;
use crate::api::monitoring::stats::histogram_to_proto;
use crate::proto::v1alpha1::PipelineStage;
use crate::store::rows::{DEAD, EXPIRED, Name};
use crate::store::stats::{Event, StatsCell};

/// Flows to these states lead to no stage.
const FINAL_STATES: [&str; 4] = ["completed", "canceled", EXPIRED, DEAD];

/// A queue and a state.
pub type StageKey = (Name, Name);

#[derive(Default)]
pub struct Stage {
    pub key: StageKey,
    pub facts: PipelineStage,
    /// The number of tasks that went to each stage in the window; 0 if they did only in the last week.
    pub destinations: BTreeMap<StageKey, u64>,
    /// The submits of the last week.
    pub submitted: u64,
    pub is_claimed: bool,
}

impl Stage {
    pub fn new(lanes: &Lanes, state: &Name, sample: &Sample) -> Self {
        let waiting = &lanes.by_state[state];
        let mut stage = Self {
            key: (lanes.queue.clone(), state.clone()),
            facts: PipelineStage {
                queue: lanes.queue.to_string(),
                state: state.to_string(),
                waiting: saturating_i64(waiting.count.claimable()),
                delayed: saturating_i64(waiting.count.delayed),
                workers: Some(waiting.workers),
                waited: Some(histogram_to_proto(waiting.period.wait_times())),
                ..PipelineStage::default()
            },
            destinations: BTreeMap::new(),
            submitted: waiting.week.count(Event::Submitted),
            is_claimed: waiting.is_claimed(),
        };
        // Tasks also leave a stage without a claim, for example with an approval.
        if waiting.owners.is_empty() {
            stage.add_departures(lanes, (state, waiting), sample);
        }
        let mut work = StatsCell::default();
        for (name, lane) in &lanes.by_state {
            if lane.owners.contains(state) {
                let running = Position::Running(name.clone());
                let running = sample.share(state, &lane.owners, &running, lane.count.in_flight);
                stage.facts.running += saturating_i64(running.unwrap_or(0));
                stage.facts.working_states.push(name.to_string());
                stage.facts.shares_working_state |= lane.owners.len() > 1;
                stage.add_departures(lanes, (name, lane), sample);
                work.merge(&lane.period);
            }
        }
        let succeeded = work.count(Event::Completed) + work.count(Event::Moved);
        stage.facts.succeeded = saturating_i64(succeeded);
        stage.facts.failed = saturating_i64(work.failures());
        stage.facts.dead = saturating_i64(work.count(Event::Dead));
        stage.facts.worked = Some(histogram_to_proto(work.work_times()));
        stage
    }

    /// Adds this stage's share of the tasks that have left a lane, except for claims and retries.
    fn add_departures(&mut self, lanes: &Lanes, (name, lane): (&Name, &Lane), sample: &Sample) {
        let state = &self.key.1;
        let share = |to: &Position, count| sample.share(state, &lane.owners, to, count);
        let completed = share(&Position::Finished, lane.period.count(Event::Completed));
        self.facts.completed += saturating_i64(completed.unwrap_or(0));
        let remembered = lane.week.flows().iter().map(|flow| (flow, 0));
        let recent = lane.period.flows().iter().map(|flow| (flow, flow.count));
        for (flow, count) in remembered.chain(recent) {
            let to = if flow.queue == lanes.queue {
                let target = lanes.by_state.get(&flow.state);
                let is_claim = target.is_some_and(|target| target.owners.contains(name));
                if is_claim || flow.state == *state || FINAL_STATES.contains(&&*flow.state) {
                    continue;
                }
                Position::Waiting(flow.state.clone())
            } else {
                Position::Finished
            };
            if let Some(count) = share(&to, count) {
                let key = (flow.queue.clone(), flow.state.clone());
                *self.destinations.entry(key).or_default() += count;
            }
        }
    }

    pub fn busiest_destinations(&self) -> Vec<(&StageKey, u64)> {
        let destinations = self.destinations.iter();
        let mut all: Vec<_> = destinations.map(|(key, count)| (key, *count)).collect();
        all.sort_by_key(|(_, count)| Reverse(*count));
        all
    }
}
