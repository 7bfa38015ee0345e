//! `GetPipeline`: the stages of a queue and the routes between them, which are derived from its traffic.

mod lanes;
mod order;
mod sample;
mod stages;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tonic::Status;

use super::connected_workers;
use super::stats::{RequestedWindow, age_ms, histogram_to_proto};
use crate::access::{Caller, RoleScope};
use crate::api::convert::responses::saturating_i64;
use crate::api::convert::validate::{self, invalid};
use crate::api::request::authorization::MONITOR;
use crate::api::request::backend::Backend;
use crate::api::wire::status::to_status;
use crate::diagnostics::worker_roster::Roster;
use crate::proto::v1alpha1::*;
use crate::read::acceptable_wait::AcceptableWait;
use crate::read::intended_waits::IntendedWaits;
use crate::store::rows::{Name, is_custom_state};
use crate::store::stats::{SubjectKind, Window};
use crate::store::{StoreError, View};
use lanes::Lanes;
use sample::{Sample, Sampler};
use stages::Stage;

const MAX_STAGES: usize = 50;
const MAX_QUEUES: usize = 8;
/// Shorter waits are normal, and would make the mark jump between the stages of a healthy pipeline.
const MIN_BOTTLENECK_WAIT_MS: i64 = 5000;

/// Handles `GetPipeline`.
///
/// # Errors
/// If a field is invalid, or the node cannot serve the read.
pub async fn get(
    backend: &Backend,
    request: GetPipelineRequest,
    caller: Arc<Caller>,
) -> Result<GetPipelineResponse, Status> {
    validate::name("queue", &request.queue)?;
    if request.queue.is_empty() {
        return Ok(invalid("queue", "must not be empty")?);
    }
    let now_ns = backend.node.clock().now().wall_ns;
    let requested = RequestedWindow::parse(request.since, request.until, now_ns)?;
    let roster = connected_workers::roster(backend).await?;
    let query = |view: &dyn View| {
        let (window, now_ns) = requested.resolve(view);
        let query = Query {
            view,
            window,
            now_ns,
            roster: &roster,
            caller: &caller,
            intended: IntendedWaits::new(view),
        };
        query.run(&request.queue.as_str().into())
    };
    backend.node.read(query).await.map_err(to_status)
}

struct Query<'a> {
    view: &'a dyn View,
    window: Window,
    now_ns: i64,
    roster: &'a Roster,
    caller: &'a Caller,
    intended: IntendedWaits<'a>,
}

impl Query<'_> {
    fn run(&self, queue: &Name) -> Result<GetPipelineResponse, StoreError> {
        let mut sampler = Sampler::new(self.view);
        let completion_time = histogram_to_proto(&sampler.completion_times(queue)?);
        let (mut stages, has_more) = self.collect_stages(queue, &mut sampler)?;
        for stage in &mut stages {
            self.add_current_status(stage)?;
        }
        let mut stages = link(order::sort(stages, queue));
        let acceptable = |stage: &PipelineStage| self.acceptable_wait(&stage.queue, &stage.state);
        let includes_now = self.window.end_ns() > self.now_ns;
        let bottleneck = find_bottleneck(&self.with_own_waits(&stages)?, &acceptable, includes_now);
        if let Some(at) = bottleneck {
            stages[at].is_bottleneck = true;
        }
        Ok(GetPipelineResponse {
            stages,
            has_more,
            completion_time: Some(completion_time),
            window_start: self.window.begin_ns(),
            window_end: self.window.end_ns(),
            is_complete: (self.view.stats()).is_complete(self.window, SubjectKind::Lane),
        })
    }

    /// The stages of a queue and of those that its next tasks lead to, and whether some were omitted.
    fn collect_stages(
        &self,
        first: &Name,
        sampler: &mut Sampler,
    ) -> Result<(Vec<Stage>, bool), StoreError> {
        let (mut all, mut has_more) = (Vec::<Stage>::new(), false);
        let mut visited = BTreeSet::new();
        let mut next = Some(first.clone());
        while let Some(queue) = next {
            if visited.len() == MAX_QUEUES || all.len() == MAX_STAGES {
                return Ok((all, true));
            }
            let lanes = Lanes::read(self.view, &queue, self.window, self.now_ns, self.roster);
            let (states, is_truncated) = lanes.stages(MAX_STAGES - all.len());
            let sample = match lanes.has_shared_working_state() {
                true => sampler.sample(&queue, &lanes, &states)?,
                false => Sample::default(),
            };
            let stages = states.iter();
            all.extend(stages.map(|state| Stage::new(&lanes, state, &sample)));
            has_more |= is_truncated;
            visited.insert(queue);
            next = (all.iter().flat_map(|stage| stage.destinations.keys()))
                .map(|(queue, _)| queue)
                .find(|queue| !visited.contains(*queue) && self.may_read(queue))
                .cloned();
        }
        Ok((all, has_more))
    }

    /// Omits the waits for ordering keys that are stalled elsewhere, which no worker of the stage could shorten.
    fn with_own_waits(&self, stages: &[PipelineStage]) -> Result<Vec<PipelineStage>, StoreError> {
        let mut stages = stages.to_vec();
        for stage in &mut stages {
            let (queue, state) = (stage.queue.as_str(), stage.state.as_str());
            if self.intended.stalled_holder(queue, state)?.is_some() {
                let since_ns = self.intended.longest_unblocked(queue, state)?;
                stage.longest_wait_ms = stage.longest_wait_ms.min(age_ms(since_ns, self.now_ns));
            }
        }
        Ok(stages)
    }

    fn may_read(&self, queue: &str) -> bool {
        !queue.is_empty() && self.caller.has_role(MONITOR, RoleScope::Queue(queue))
    }

    fn acceptable_wait(&self, queue: &str, state: &str) -> AcceptableWait {
        let control = self.view.controls().get(queue);
        AcceptableWait::of(control.map(|it| &it.settings), state)
    }

    fn add_current_status(&self, stage: &mut Stage) -> Result<(), StoreError> {
        let ((queue, state), facts) = (&stage.key, &mut stage.facts);
        let since_ns = (self.intended).longest_other(queue, std::slice::from_ref(state))?;
        let has_workers = facts.workers != Some(0);
        facts.longest_wait_ms = age_ms(since_ns, self.now_ns);
        facts.is_resting = !has_workers
            && facts.running == 0
            && match facts.waiting {
                0 => !stage.is_claimed && is_custom_state(state),
                _ => since_ns.is_none(),
            };
        let acceptable = self.acceptable_wait(queue, state);
        if since_ns.is_none() && acceptable.is_declared() {
            facts.longest_wait_ms = age_ms(self.intended.longest(queue, state)?, self.now_ns);
            facts.is_resting &= is_exceeded(acceptable, facts.longest_wait_ms) != Some(true);
        }
        facts.workers = (facts.workers).filter(|_| has_workers || self.roster.is_complete());
        let controls = self.view.controls();
        facts.is_paused = controls.is_state_paused(queue, state)
            || controls.get(queue).is_some_and(|it| it.settings.is_paused);
        Ok(())
    }
}

/// Turns the destinations of ordered stages into routes.
fn link(stages: Vec<Stage>) -> Vec<PipelineStage> {
    let keys = stages.iter().map(|stage| stage.key.clone());
    let positions: BTreeMap<_, i32> = keys.zip(0..).collect();
    let link_stage = |stage: Stage| {
        let mut facts = stage.facts.clone();
        for (key, count) in stage.busiest_destinations() {
            let count = saturating_i64(count);
            match positions.get(key) {
                Some(&stage) => facts.routes.push(PipelineRoute { stage, count }),
                None => facts.routed_elsewhere += count,
            }
        }
        facts
    };
    stages.into_iter().map(link_stage).collect()
}

fn is_exceeded(acceptable: AcceptableWait, waited_ms: i64) -> Option<bool> {
    acceptable.is_exceeded_by(waited_ms.saturating_mul(1_000_000))
}

fn find_bottleneck(
    stages: &[PipelineStage],
    acceptable: &dyn Fn(&PipelineStage) -> AcceptableWait,
    includes_now: bool,
) -> Option<usize> {
    let longest = |wait_ms: fn(&PipelineStage) -> i64| {
        let candidates = stages.iter().enumerate();
        candidates
            .filter(|(_, stage)| !stage.is_resting && !stage.is_paused)
            .filter(|(_, stage)| wait_ms(stage) >= MIN_BOTTLENECK_WAIT_MS)
            .filter(|(_, stage)| is_exceeded(acceptable(stage), wait_ms(stage)) != Some(false))
            .max_by_key(|(_, stage)| wait_ms(stage))
            .map(|(at, _)| at)
    };
    let current = longest(|stage| stage.longest_wait_ms).filter(|_| includes_now);
    current.or_else(|| longest(|stage| stage.waited.unwrap_or_default().p50_us / 1000))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stage_is_the_bottleneck_only_beyond_its_acceptable_wait() {
        let acceptable = |stage: &PipelineStage| match &*stage.state {
            "review" => AcceptableWait::UpTo(100_000_000_000),
            _ => AcceptableWait::Undeclared,
        };
        for (waits_s, expected) in [([0, 99], None), ([10, 99], Some(0)), ([10, 101], Some(1))] {
            let stage = |state: &str, wait_s: i64| PipelineStage {
                state: state.to_owned(),
                longest_wait_ms: wait_s * 1000,
                ..PipelineStage::default()
            };
            let stages = [stage("scan", waits_s[0]), stage("review", waits_s[1])];
            assert_eq!(find_bottleneck(&stages, &acceptable, true), expected);
        }
    }
}
