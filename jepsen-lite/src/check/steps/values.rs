//! Each name is written once, by a call that was made, and every later read returns that value.

use super::workflow::{StepOp, Workflow, workflows};
use crate::check::finding::Findings;
use crate::check::history_index::HistoryIndex;
use crate::history::{ObservedStep, StepCall};

/// Allows for the different rates of the nodes' clocks.
const CLOCK_TOLERANCE_US: u64 = 100_000;

/// A handler skips the steps that it reads after its claim, and reads them only if the claim counts any. A saved step
/// therefore runs again if a claim or a read omits it, or if it is saved after the next attempt has begun.
pub fn check_saved_steps(view: &HistoryIndex, findings: &mut Findings) {
    for (uuid, workflow) in workflows(view) {
        check_source(uuid, &workflow, "worker", findings);
        for claim in workflow.answered(StepCall::Claim) {
            let Some(task) = claim.tasks().first() else {
                continue;
            };
            let names = workflow.values.keys();
            let mut ops: Vec<_> = names
                .filter_map(|name| workflow.shown_before(name, &claim.op))
                .collect();
            if task.step_count < ops.len() as i64 {
                let says = format!(
                    "{uuid} was claimed with {} steps, but has {}",
                    task.step_count,
                    ops.len()
                );
                ops.push(&claim.op);
                findings.report_violation(&[uuid], says, &ops);
            }
            for save in &workflow.ops {
                let is_saved =
                    matches!(save.request.call, StepCall::Save(..)) && !save.steps().is_empty();
                if is_saved && save.request.attempt < task.attempt && claim.op.is_before(&save.op) {
                    let says = format!(
                        "an earlier attempt of {uuid} saved a step after attempt {} began",
                        task.attempt
                    );
                    findings.report_violation(&[uuid], says, &[&claim.op, &save.op]);
                }
            }
        }
    }
}

/// An accepted signal stays the name's value, and its sender is told whether it won.
pub fn check_signals(view: &HistoryIndex, findings: &mut Findings) {
    for (uuid, workflow) in workflows(view) {
        check_source(uuid, &workflow, "signal", findings);
        for one in &workflow.ops {
            if let StepCall::Signal(name, value) = &one.request.call
                && one.is_accepted() != one.steps().iter().any(|step| step.value == *value)
            {
                let says = format!(
                    "the signal {name} of {uuid} returned accepted={} with {:?}",
                    one.is_accepted(),
                    one.steps()
                );
                findings.report_violation(&[uuid], says, &[&one.op]);
            }
        }
    }
}

/// A timeout is final, never replaces a signal, and doesn't happen before its deadline.
pub fn check_timeouts(view: &HistoryIndex, findings: &mut Findings) {
    for (uuid, workflow) in workflows(view) {
        check_source(uuid, &workflow, "timeout", findings);
        for (name, (shown, step)) in &workflow.values {
            let mut waits = workflow.suspensions();
            let Some((first, wait)) = waits.find(|(_, wait)| wait.names.contains(&step.name))
            else {
                continue;
            };
            findings.count_checked();
            let deadline_us = first.op.at_us + wait.timeout_s.unsigned_abs() * 1_000_000;
            if step.source == "timeout"
                && (wait.timeout_s == 0 || shown.end_us + CLOCK_TOLERANCE_US < deadline_us)
            {
                let says = format!("{name} of {uuid} timed out before its deadline");
                findings.report_violation(&[uuid], says, &[&first.op, shown]);
            }
        }
    }
}

/// Checks that the values from one source are genuine, durable and immutable.
pub fn check_source(uuid: &str, workflow: &Workflow, source: &str, findings: &mut Findings) {
    for (name, (first_op, first)) in &workflow.values {
        for one in &workflow.ops {
            let shown = one.steps().iter().find(|step| step.name == *name);
            if first.source != source && shown.is_none_or(|step| step.source != source) {
                continue;
            }
            let is_read = one.request.call == StepCall::Read && one.response.is_some();
            findings.looked_at += u64::from(shown.is_some());
            let says = match shown {
                None if is_read && first_op.is_before(&one.op) => {
                    format!("{uuid} has lost {first:?}")
                }
                Some(step) if !is_same(first, step) => {
                    format!("{uuid} has both {first:?} and {step:?}")
                }
                Some(step) if !is_genuine(workflow, one, step) => {
                    format!("{uuid} has {step:?}, which nothing wrote")
                }
                _ => continue,
            };
            findings.report_violation(&[uuid], says, &[first_op, &one.op]);
        }
    }
}

/// [`is_genuine`] decides whether a value may be empty.
fn is_same(one: &ObservedStep, other: &ObservedStep) -> bool {
    let has_same_value = one.value == other.value || one.value.is_empty() || other.value.is_empty();
    has_same_value && one.source == other.source && one.child == other.child
}

fn is_genuine(workflow: &Workflow, shown: &StepOp, step: &ObservedStep) -> bool {
    let mut earlier = workflow
        .ops
        .iter()
        .filter(|one| !one.op.had_no_effect() && !shown.op.is_before(&one.op));
    earlier.any(|one| match (&one.request.call, step.source.as_str()) {
        (StepCall::Save(name, value), "worker") | (StepCall::Signal(name, value), "signal") => {
            *name == step.name && *value == step.value
        }
        (StepCall::Suspend(wait), "timeout" | "child") => {
            wait.names.contains(&step.name) && step.value == step.child
        }
        // `messages` checks the sender.
        (StepCall::Suspend(wait), "message") => {
            wait.names.contains(&step.name) && !step.value.is_empty()
        }
        // An archived task has no values.
        (StepCall::Complete | StepCall::Continue(_), _) => step.value.is_empty(),
        _ => false,
    })
}
