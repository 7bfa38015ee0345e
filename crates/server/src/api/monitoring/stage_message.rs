//! The part of a delay's message that describes a pipeline's stages, each with its own workers and run time.

use corndogs_clock::durations;
use uuid::Uuid;

use super::late_stages::LateStage;
use super::worker_messages::{IDLE_PUSH, describe_load, describe_overdue, describe_slowdown};
use crate::api::convert::formatting::{format_count, format_list};
use crate::diagnostics::worker_roster::{QueueWorkers, Roster};
use crate::read::intended_waits::StalledHolder;
use crate::read::stage_waits::Intent;

/// The maximum number of a queue's stages that its message describes.
const MAX_DESCRIBED: usize = 3;

pub fn describe_task(uuid: Uuid, is_named: bool) -> String {
    match is_named {
        true => format!("task {uuid}"),
        false => "a task".to_owned(),
    }
}

fn describe_holder(holder: &StalledHolder) -> String {
    let behind = "behind a task with the same ordering key";
    match holder {
        StalledHolder::Dead => format!("{behind} that is dead"),
        StalledHolder::Paused(stage) => format!("{behind}, because the stage {stage} is paused"),
        StalledHolder::Resting(stage) => format!("{behind} that rests in the stage {stage}"),
    }
}

/// Describes the stages of one queue.
pub struct StageMessage<'a> {
    pub queue: &'a str,
    pub roster: &'a Roster,
    /// Whether a limit blocks the queue, so that idle workers explain nothing.
    pub is_limited: bool,
    /// The stages that a limit of their own blocks.
    pub limited_stages: &'a [&'a str],
    /// Whether the caller may learn the uuids of the queue's tasks.
    pub names_tasks: bool,
    pub now_ns: i64,
}

impl StageMessage<'_> {
    /// One fact for each late stage, and for the stage that uses most of a limit.
    pub fn describe(&self, late: &[&LateStage]) -> Vec<String> {
        let (named, others) = late.split_at(late.len().min(MAX_DESCRIBED));
        let mut facts = Vec::new();
        let stages = self.roster.queues.get(self.queue).into_iter();
        let busiest = stages
            .flat_map(|it| &it.stages)
            .max_by_key(|(_, it)| it.tasks);
        if let Some((state, workers)) = busiest.filter(|(_, it)| self.is_limited && it.tasks > 0) {
            let running = format_count(workers.tasks, "task");
            facts.push(format!("the stage {state} runs {running}"));
            if named.iter().all(|stage| *stage.state != **state) {
                facts.extend(self.overdue(workers));
            }
        }
        facts.extend(named.iter().map(|stage| self.describe_stage(stage)));
        if !others.is_empty() {
            let states = format_list(others.iter().map(|stage| &*stage.state), "stage");
            facts.push(format!("tasks also wait in {states}"));
        }
        facts
    }

    fn describe_stage(&self, stage: &LateStage) -> String {
        let (state, tasks) = (&stage.state, format_count(stage.tasks, "task"));
        if let Some(other) = &stage.instead_of {
            return format!(
                "{tasks} went to the state {state} instead of {other}, and no worker claims from {state}"
            );
        }
        let workers = self.roster.stage(self.queue, state);
        let mut facts = match (stage.intent, workers) {
            (Some(Intent::Paused), _) => vec!["it is paused".to_owned()],
            (Some(Intent::Resting), None) => return self.describe_resting(state),
            (Some(Intent::Batch), None) => vec!["its workers run periodically".to_owned()],
            (_, None) if self.roster.is_attended(self.queue, state) => {
                vec!["its workers sleep between claims".to_owned()]
            }
            (_, None) if self.roster.is_complete() => {
                vec!["no worker is connected to it".to_owned()]
            }
            (_, None) => vec!["no worker is known (not all nodes have reported)".to_owned()],
            (_, Some(workers)) => self.describe_work(stage, workers),
        };
        if let Some(holder) = &stage.behind {
            facts.insert(0, describe_holder(holder));
        }
        facts.extend(stage.looping.map(|(uuid, returns)| {
            let task = describe_task(uuid, self.names_tasks);
            format!("{task} has returned to the stage {state} {returns} times, which may be an endless loop")
        }));
        let waited = durations::approximate(self.now_ns - stage.since_ns);
        let verb = if stage.tasks == 1 {
            "waits for"
        } else {
            "wait for up to"
        };
        facts.insert(0, format!("in the stage {state}, {tasks} {verb} {waited}"));
        facts.join(", ")
    }

    fn describe_resting(&self, state: &str) -> String {
        let Some(workers) = self.roster.queues.get(self.queue) else {
            return format!("its tasks wait in the state {state}, from which no worker claims");
        };
        let claimed = format_list(workers.states.keys().map(String::as_str), "state");
        format!("its tasks wait in the state {state}, but its workers claim from {claimed}")
    }

    fn describe_work(&self, stage: &LateStage, workers: &QueueWorkers) -> Vec<String> {
        if let Some(overdue) = self.overdue(workers) {
            return vec![overdue];
        }
        if stage.behind.is_some() && workers.busy < workers.connected {
            return Vec::new();
        }
        let is_limited = self.is_limited || self.limited_stages.contains(&&*stage.state);
        if !is_limited && workers.idle_push == workers.connected {
            return vec![IDLE_PUSH.to_owned()];
        }
        let load =
            (!is_limited || workers.busy == workers.connected).then(|| describe_load(workers));
        let slower = stage
            .analysis
            .slower
            .map(|it| describe_slowdown(it, self.now_ns));
        let usual = stage.median_run_us.map(|us| {
            let ns = i64::try_from(us.saturating_mul(1000)).unwrap_or(i64::MAX);
            format!("a task takes {}", durations::approximate(ns))
        });
        load.into_iter().chain(slower.or(usual)).collect()
    }

    fn overdue(&self, workers: &QueueWorkers) -> Option<String> {
        Some(describe_overdue(
            workers.overdue.as_ref()?,
            self.roster.read_at,
        ))
    }
}
