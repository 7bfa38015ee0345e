//! Warnings for workers about costs and pauses that had no effect, usually because of a misspelled name.
//!
//! Workers log each text once, so a text never contains a uuid or a metadata value.

use std::collections::BTreeSet;

use crate::node::Node;
use crate::queue::limits::uncounted::{lacks_cost, lacks_key};
use crate::queue::{Outcome, TaskRow};
use crate::store::keyed_limits::{Limit, Limits};
use crate::store::rows::Task;

/// The total size of a batch's warnings, which mostly repeat. Later ones are dropped.
const MAX_BATCH_BYTES: usize = 256 << 10;

/// The warnings for a completion or failure that asked to pause `paused`.
pub fn limit_warnings(node: &Node, outcome: &Outcome, paused: &[String]) -> Vec<String> {
    let (Outcome::Task(Some(task))
    | Outcome::Completed {
        task: Some(task), ..
    }) = outcome
    else {
        return Vec::new();
    };
    task_warnings(node, task, paused)
}

/// The warnings for each completion of a batch.
pub fn batch_warnings(node: &Node, outcome: &Outcome) -> Vec<Vec<String>> {
    let Outcome::Completions(completions) = outcome else {
        return Vec::new();
    };
    let tasks = completions
        .iter()
        .map(|one| one.as_ref().ok()?.task.as_ref());
    let mut bytes = 0;
    let within_limit = |task: Option<&TaskRow>| {
        let task = task.filter(|_| bytes < MAX_BATCH_BYTES);
        let warnings = task.map_or_else(Vec::new, |task| task_warnings(node, task, &[]));
        bytes += warnings.iter().map(String::len).sum::<usize>();
        warnings
    };
    tasks.map(within_limit).collect()
}

fn task_warnings(node: &Node, task: &TaskRow, paused: &[String]) -> Vec<String> {
    // Most completions don't need the state's lock.
    if task.costs().is_none() && paused.is_empty() {
        return Vec::new();
    }
    // The operation has succeeded, and must not fail for the sake of a warning.
    let warnings = node.read_local(|view| Ok(describe(view.controls().limits(), task, paused)));
    warnings.unwrap_or_default()
}

fn describe(limits: &Limits, row: &TaskRow, paused: &[String]) -> Vec<String> {
    let task: &Task = row;
    let (queue, stage) = (&*task.queue, &**task.row_stage(row.is_archived()));
    let mut warnings = Vec::new();
    let missing_key = |limit: &Limit| {
        format!(
            "a task in queue {queue:?} lacks the metadata {:?}",
            limit.kept.by.join("/")
        )
    };
    for name in paused {
        let reason = match limits.get(name).filter(|limit| limit.covers(queue)) {
            None => format!("no limit with this name applies to queue {queue:?}"),
            Some(limit) if !limit.covers_stage(stage) => {
                format!("it applies only to stage {:?}", limit.kept.stage)
            }
            Some(limit) if lacks_key(limit, task) => missing_key(limit),
            Some(_) => continue,
        };
        warnings.push(format!("limit {name:?} was not paused: {reason}"));
    }
    let costs = task.costs().into_iter();
    let units: BTreeSet<&String> = costs
        .flat_map(|costs| costs.most.keys().chain(costs.used.keys()))
        .collect();
    for unit in units {
        let mut counting = limits
            .for_queue(queue)
            .filter(|limit| limit.kept.unit == *unit)
            .peekable();
        if counting.peek().is_none() {
            warnings.push(format!(
                "no limit of queue {queue:?} counts the unit {unit:?}"
            ));
        }
        for limit in counting.filter(|limit| limit.is_enforced() && limit.covers_stage(stage)) {
            let name = &*limit.name;
            if lacks_key(limit, task) {
                warnings.push(format!(
                    "limit {name:?} was not applied: {}",
                    missing_key(limit)
                ));
            } else if lacks_cost(limit, task) {
                warnings.push(format!("limit {name:?} can be exceeded: a task in queue {queue:?} used {unit:?} without declaring it in its costs"));
            }
        }
    }
    warnings
}
