//! Checks durable steps: a name keeps its first value, and a task is suspended only while it lacks one. The check of
//! task names in the final state finds a name with two children.

use std::collections::BTreeMap;

use corndogs_protocol::proto::v1alpha1::{GetStepsResponse, ListedTask, Step, Task};

use crate::world::with_world;

/// How long after its start a one-second wait must have timed out, in a cluster without faults.
const TIMEOUT_PATIENCE_MS: u64 = 2_000;

/// The values that clients have seen.
#[derive(Default)]
pub struct StepHistory {
    /// The parents that are not known to be completed.
    pub parents: Vec<String>,
    /// By task and name: the value, and when a client first saw it.
    values: BTreeMap<String, BTreeMap<String, (Step, u64)>>,
}

fn report(what: String) {
    with_world(|world| world.record_violation(what));
}

impl StepHistory {
    /// Checks that the values in a response equal those in all other responses.
    pub fn record(&mut self, uuid: &str, steps: &[Step]) {
        let known = self.values.entry(uuid.to_owned()).or_default();
        for step in steps.iter().filter(|step| step.source != "pending") {
            let (first, _) = known.entry(step.name.clone()).or_insert_with(|| {
                let event = match step.source.as_str() {
                    "worker" => "step saved",
                    "signal" => "signal won",
                    "timeout" => "timeout won",
                    "message" => "message received",
                    "failure" => "step failed",
                    "canceled" => "cancellation delivered",
                    _ => "child ended",
                };
                with_world(|world| {
                    world.record_event(event, uuid);
                    (step.clone(), world.now_ms)
                })
            });
            // An archived task has no values.
            let is_same_value =
                first.value == step.value || first.value.is_empty() || step.value.is_empty();
            let origin = |step: &Step| (step.source.clone(), step.attempt, step.child_uuid.clone());
            if !is_same_value || origin(first) != origin(step) {
                report(format!("{uuid} has both {first:?} and {step:?}"));
            }
        }
    }

    /// The names whose values a client saw before this time.
    pub fn known_before(&self, uuid: &str, asked_ms: u64) -> Vec<String> {
        let values = self.values.get(uuid).into_iter().flatten();
        values
            .filter(|(_, (_, seen_ms))| *seen_ms < asked_ms)
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// A worker reads no steps if its claim counts none, and would run them again.
    pub fn check_claim(&self, task: &Task, asked_ms: u64) {
        let known = self.known_before(&task.uuid, asked_ms);
        if task.step_count < known.len() as i64 {
            report(format!(
                "{} was claimed with {} steps, but has {known:?}",
                task.uuid, task.step_count
            ));
        }
    }

    /// Checks that a read of all steps includes every acknowledged one.
    pub fn check_read(&mut self, uuid: &str, steps: &[Step], asked_ms: u64) {
        for name in self.known_before(uuid, asked_ms) {
            if !steps.iter().any(|step| step.name == name) {
                report(format!("{uuid} has lost the value of {name}"));
            }
        }
        self.record(uuid, steps);
    }
}

/// Checks that a task that is still suspended, `quiet_ms` after the last fault and call, has a reason to be.
pub fn check_still_suspended(
    uuid: &str,
    read: &GetStepsResponse,
    tasks: &[ListedTask],
    quiet_ms: u64,
) {
    let live = tasks
        .iter()
        .filter(|listed| !listed.is_archived)
        .filter_map(|listed| listed.task.as_ref());
    let awaited: Vec<_> = read.waits.iter().filter(|wait| wait.is_awaited).collect();
    let is_justified = awaited.iter().all(|wait| match wait.child_uuid.as_str() {
        "" => quiet_ms < TIMEOUT_PATIENCE_MS,
        child => live.clone().any(|task| task.uuid == child),
    });
    if awaited.is_empty() || !is_justified {
        report(format!("{uuid} stays suspended: {read:?}"));
    }
}
