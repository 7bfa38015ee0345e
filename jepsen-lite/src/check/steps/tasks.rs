//! Each name has one child, and a task is suspended only until its condition holds.

use std::collections::{BTreeSet, HashMap};

use super::values::check_source;
use super::workflow::{Workflow, final_list, workflows};
use crate::check::finding::Findings;
use crate::check::history_index::HistoryIndex;
use crate::history::StepCall;

/// The final list has exactly one child for each acknowledged name, and that child wrote the name's value.
pub fn check_children(view: &HistoryIndex, findings: &mut Findings) {
    let workflows = workflows(view);
    for (uuid, workflow) in &workflows {
        check_source(uuid, workflow, "child", findings);
    }
    let Some(list) = final_list(view) else { return };
    let mut children = HashMap::new();
    for task in list.tasks() {
        let Some((parent, name)) = &task.parent else {
            continue;
        };
        findings.count_checked();
        if let Some(other) = children.insert((parent.as_str(), name), &task.uuid) {
            let says = format!("{parent} has two children named {name}");
            findings.report_violation(&[parent, other, &task.uuid], says, &[&list.op]);
        }
    }
    for (uuid, workflow) in &workflows {
        let spawns = workflow
            .suspensions()
            .filter(|(one, wait)| one.is_accepted() && wait.has_children);
        for (one, wait) in spawns {
            if let Some(name) = wait
                .names
                .iter()
                .find(|name| !children.contains_key(&(*uuid, *name)))
            {
                let says = format!("{uuid} has no child named {name}");
                findings.report_violation(&[uuid], says, &[&one.op, &list.op]);
            }
        }
        for (shown, step) in workflow.values.values() {
            if children
                .get(&(*uuid, &step.name))
                .is_some_and(|child| **child != step.child)
            {
                let says = format!("{uuid} has {step:?}, which is not from its child");
                findings.report_violation(&[uuid], says, &[shown, &list.op]);
            }
        }
    }
}

/// A task resumes when its condition holds and not before, and every task that was started finishes.
pub fn check_wake_ups(view: &HistoryIndex, findings: &mut Findings) {
    let workflows = workflows(view);
    for (uuid, workflow) in &workflows {
        check_suspensions(uuid, workflow, findings);
    }
    let Some(list) = final_list(view) else { return };
    for task in list.tasks() {
        findings.count_checked();
        if !task.is_archived {
            let says = format!("{} never resumed: {task:?}", task.uuid);
            findings.report_violation(&[&task.uuid], says, &[&list.op]);
        }
    }
    let listed: BTreeSet<&str> = list.tasks().iter().map(|task| task.uuid.as_str()).collect();
    for (uuid, workflow) in workflows.iter().filter(|(uuid, _)| !listed.contains(*uuid)) {
        if let Some(start) = workflow.answered(StepCall::Start).next() {
            let says = format!("{uuid} was submitted, but is lost");
            findings.report_violation(&[uuid], says, &[&start.op, &list.op]);
        }
    }
}

fn check_suspensions(uuid: &str, workflow: &Workflow, findings: &mut Findings) {
    for (suspend, wait) in workflow.suspensions().filter(|(one, _)| one.is_accepted()) {
        let attempt = suspend.request.attempt;
        let asleep = workflow.answered(StepCall::Inspect).filter(|read| {
            read.tasks()
                .iter()
                .any(|task| task.is_suspended && task.attempt == attempt)
        });
        // A repeated call reports the suspension even if the task has resumed since.
        let is_only_try = workflow
            .ops
            .iter()
            .filter(|one| one.request == suspend.request)
            .count()
            == 1;
        for one in asleep.chain(is_only_try.then_some(suspend)) {
            findings.count_checked();
            if wait.is_satisfied(|name| workflow.shown_before(name, &one.op).is_some()) {
                let shown = wait
                    .names
                    .iter()
                    .filter_map(|name| workflow.shown_before(name, &one.op));
                let ops: Vec<_> = shown.chain([&suspend.op, &one.op]).collect();
                let says = format!(
                    "{uuid} is suspended although its wait for {:?} has ended",
                    wait.names
                );
                findings.report_violation(&[uuid], says, &ops);
            }
        }
        for read in workflow
            .answered(StepCall::Read)
            .filter(|read| read.request.attempt > attempt)
        {
            if !wait.is_satisfied(|name| read.steps().iter().any(|step| step.name == name)) {
                let says = format!(
                    "{uuid} resumed before its wait for {:?} had ended",
                    wait.names
                );
                findings.report_violation(&[uuid], says, &[&suspend.op, &read.op]);
            }
        }
    }
}
