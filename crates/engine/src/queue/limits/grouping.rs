//! Assigns tasks to groups within their queue. A task's group consists of its metadata values for the queue's grouping
//! keys.

use std::collections::BTreeMap;

use bytes::Bytes;
use uuid::Uuid;

use super::queue_limits;
use crate::proto::durable::Submit;
use crate::queue::Rejection;
use crate::store::View;
use crate::store::rows::{Extras, Name, Task, group_key};
use crate::version;

/// Whether a task needs a run so that a limit by `run` counts it.
pub(super) fn needs_run(
    view: &impl View,
    queue: &str,
    metadata: &BTreeMap<String, String>,
) -> bool {
    let mut limits = view.controls().limits().for_queue(queue);
    limits.any(|limit| limit.kept.by.iter().any(|key| key == "run"))
        && metadata.get("run").is_none_or(String::is_empty)
        && view.has(version::DEFAULT_RUNS)
}

/// The runs for parts that are submitted together with their join, should they need one: the join's run, or one that is
/// named after the first part.
pub(crate) fn default_runs(view: &impl View, batch: &[Submit]) -> BTreeMap<Bytes, Name> {
    let mut runs = BTreeMap::new();
    if view.controls().limits().is_empty() {
        return runs;
    }
    for join in batch {
        if let Some(Ok(first)) = join.after.first().map(|part| Uuid::from_slice(part)) {
            let run = Name::from(if join.run.is_empty() {
                first.to_string()
            } else {
                join.run.clone()
            });
            runs.extend(join.after.iter().map(|part| (part.clone(), run.clone())));
        }
    }
    runs
}

/// Groups a new task, and checks it against its limits.
///
/// A task that would escape a limit by `run` joins `default_run`, or starts a run that is named after its predecessor or
/// itself.
pub(crate) fn admit(
    view: &impl View,
    task: &mut Task,
    predecessor: Option<&Task>,
    default_run: Option<&Name>,
) -> Result<(), Rejection> {
    if task.extras.run.is_empty() && needs_run(view, &task.queue, &task.extras.metadata) {
        let first = predecessor.map_or(task.uuid, |before| before.uuid);
        let run = default_run
            .cloned()
            .unwrap_or_else(|| first.to_string().into());
        task.extras = task.extras.with(|extras| extras.run = run);
    }
    assign_group(view, task);
    queue_limits::check_costs(view, task, task.costs())?;
    // A worker whose next task is rejected keeps its slot, which would let one group block all others.
    match predecessor.is_none() && queue_limits::counts_as_waiting(view, task) {
        true => queue_limits::check_group_size(view, task),
        false => Ok(()),
    }
}

/// Assigns a new task to its group. The task's run must already be set.
fn assign_group(view: &impl View, task: &mut Task) {
    if view.controls().is_empty() {
        return;
    }
    let (group, is_in_order) = compute_group(view, &task.queue, &task.extras);
    if !group.is_empty() {
        task.extras = task.extras.with(|extras| {
            extras.group = group;
            extras.is_in_order = is_in_order;
        });
    }
}

/// Returns the task moved to the group that the current settings require, or `None` if it is already in that group.
pub(crate) fn reassign_group(view: &impl View, task: &Task) -> Option<Task> {
    let (group, is_in_order) = compute_group(view, &task.queue, &task.extras);
    let is_there = group == task.extras.group && is_in_order == task.extras.is_in_order;
    (!is_there).then(|| Task {
        extras: task.extras.with(|extras| {
            extras.group = group;
            extras.is_in_order = is_in_order;
        }),
        ..task.clone()
    })
}

/// Whether a queue's tasks must be regrouped before one of its own limits with this many keys can count all of them.
pub(super) fn needs_padding(view: &impl View, queue: &str, depth: usize) -> bool {
    let controls = view.controls();
    let is_preparing = controls
        .limits()
        .for_queue(queue)
        .any(|it| !it.is_enforced());
    let padded = if is_preparing {
        0
    } else {
        controls.padded_depth(queue)
    };
    depth > padded && view.has(version::SHARED_MISSING_KEYS)
}

/// Joins a task's values for these keys, up to the first that it lacks.
pub(super) fn join_values(keys: &[String], extras: &Extras, groups_by_run: bool) -> String {
    let run = match groups_by_run {
        true => &*extras.run,
        false => "",
    };
    let values = keys.iter().map(|key| {
        let value = extras.metadata.get(key).map(String::as_str);
        let value = value.filter(|value| !value.is_empty());
        value.unwrap_or(if key == "run" { run } else { "" })
    });
    group_key::join(values.take_while(|value| !value.is_empty()))
}

/// Returns the group of a task with these fields, and whether the queue's `order_by` applies to the task.
pub(crate) fn compute_group(view: &impl View, queue: &str, extras: &Extras) -> (Name, bool) {
    let keys = view.controls().group_keys(queue);
    let mut name = join_values(keys, extras, view.has(version::GROUPS_BY_RUN));
    let control = view.controls().get(queue);
    let order = control.map_or(0, |control| control.settings.order_by.len());
    let is_in_order = order > 0 && group_key::depth(&name) >= order;
    if view.has(version::SHARED_MISSING_KEYS) {
        group_key::pad(&mut name, view.controls().padded_depth(queue));
    }
    if let Some(function) = extras.function()
        && !is_in_order
        && view.controls().is_function_paused(queue, function)
    {
        name = group_key::function_lane(&name, function).to_string();
    }
    let groups = view.counts().groups().queue(queue);
    let shared = groups
        .and_then(|groups| groups.interned_name(&name))
        .cloned();
    let group = match name.is_empty() {
        true => Name::default(),
        false => shared.unwrap_or_else(|| name.into()),
    };
    (group, is_in_order)
}
