//! Suspend: a worker releases its task until named values exist, and submits the task's children in the same step.

use std::collections::BTreeSet;

use super::submit_planner::SubmitPlanner;
use crate::now::Now;
use crate::proto::durable::{Submit, Suspend, Wait};
use crate::queue::base::lookup::{Lookup, find_target};
use crate::queue::base::payloads;
use crate::queue::base::step::{Step, reject};
use crate::queue::limits::consumption;
use crate::queue::rules::release::{Retry, to_released};
use crate::queue::steps::editor::StepEditor;
use crate::queue::steps::{children, rows};
use crate::queue::{Outcome, Rejection, TaskRow};
use crate::store::rows::{
    ChildTask, OpenWait, ParentLink, StepRow, StepSource, StepValue, Task, TransitionKind,
    group_key,
};
use crate::store::{Change, StoreError, View};

const NS_PER_S: i64 = 1_000_000_000;
/// The metadata keys that describe a single task, which its children therefore don't inherit.
const OWN_METADATA: [&str; 5] = [
    "function",
    "traceparent",
    "tracestate",
    "corndogs.schedule",
    "corndogs.tick",
];
/// The API's limits on metadata, which also hold after inheritance.
const MAX_METADATA: (usize, usize) = (64, 16 << 10);
/// The maximum number of waits that share one child through its unique key.
const MAX_PARENTS: usize = 1000;
/// The size of the steps in an outcome, which must fit into a response of the worker stream.
const MAX_OUTCOME_BYTES: usize = 512 << 10;

type Planned<T> = Result<Result<T, Rejection>, StoreError>;

pub(crate) fn step(view: &impl View, now: Now, suspend: Suspend) -> Result<Step, StoreError> {
    let before = match find_target(view, suspend.target.as_ref())? {
        Lookup::Live(task) => task,
        Lookup::Nothing => return Ok((Outcome::Task(None), Vec::new())),
        Lookup::Refused(rejection) => return Ok(reject(rejection)),
    };
    let names: BTreeSet<_> = suspend.waits.iter().map(|wait| &wait.name).collect();
    if names.is_empty() || names.len() < suspend.waits.len() {
        let reason = "it has no waits, or two with the same name";
        return Ok(reject(Rejection::Malformed { reason }));
    }
    let (mut values, mut open, mut new) = (Vec::new(), Vec::new(), Vec::new());
    for wait in suspend.waits {
        match rows::get(view, &before, &wait.name)? {
            Some(StepRow::Written(value)) => values.push(value),
            Some(StepRow::Open(wait)) => open.push(wait),
            None => new.push(wait),
        }
    }
    if before.last_attempt_suspended() {
        return Ok((outcome(&before, values), Vec::new()));
    }
    if !before.is_in_flight() {
        return Ok(reject(Rejection::lease_ended(&before)));
    }
    let mut editor = StepEditor::new(now, before.clone());
    let (timed_out, open) = editor.time_out_due(open)?;
    values.extend(timed_out);
    let missing = match suspend.wait_for_all {
        true => open.len() + new.len(),
        false => values.is_empty().into(),
    };
    let mut submits = Vec::new();
    if missing > 0 {
        if let Err(rejection) = editor.check_capacity(new.len(), 0) {
            return Ok(reject(rejection));
        }
        let opened;
        (opened, submits) = match open_waits(view, now, &editor, new)? {
            Ok(planned) => planned,
            Err(rejection) => return Ok(reject(rejection)),
        };
        editor.totals.missing = missing as u32;
        editor.task.extras = consumption::with_used_costs(&editor.task.extras, suspend.used);
        release(view, now, &mut editor, open, opened)?;
    }
    let (after, mut changes) = editor.finish();
    changes.extend(submits);
    Ok((outcome(&after, values), changes))
}

/// Ends the lease, and suspends the task on its earlier and new waits.
fn release(
    view: &impl View,
    now: Now,
    editor: &mut StepEditor,
    earlier: Vec<OpenWait>,
    new: Vec<OpenWait>,
) -> Result<(), StoreError> {
    let attempt = editor.task.attempt;
    editor.task = to_released(
        now,
        &editor.task,
        TransitionKind::Suspended,
        &Retry::Untried(0),
    );
    editor.totals.suspended_attempt = attempt;
    editor.delay_until_first_deadline(&[&earlier[..], &new[..]].concat());
    if !new.is_empty() {
        editor.reset_failures();
    }
    for wait in earlier {
        editor.put(
            Some(wait.clone()),
            &StepRow::Open(OpenWait { attempt, ..wait }),
        )?;
    }
    for wait in new {
        editor.put(None, &StepRow::Open(wait))?;
    }
    set_aside_paid_costs(view, editor);
    Ok(())
}

/// The end of this attempt charges the declared costs to quotas, so the resumed task doesn't declare them again. A unit
/// that a concurrency limit counts stays declared, because the resumed task occupies it again.
fn set_aside_paid_costs(view: &impl View, editor: &mut StepEditor) {
    let task = &editor.task;
    let Some(mut costs) = task.extras.costs.clone() else {
        return;
    };
    let is_paid = |unit: &String| {
        let limits = consumption::applicable_limits(view, task).map(|(limit, _)| limit);
        let mut limits = limits.filter(|limit| limit.kept.unit == *unit).peekable();
        limits.peek().is_some() && limits.all(|limit| limit.charges_on_end())
    };
    for (unit, cost) in &mut costs.most {
        if *cost > 0 && is_paid(unit) {
            editor
                .totals
                .paid_costs
                .insert(unit.clone(), std::mem::take(cost));
        }
    }
    editor.task.extras = editor.task.extras.with(|extras| extras.costs = Some(costs));
}

/// Plans new waits, and the changes that submit their children: all of them or none.
fn open_waits(
    view: &impl View,
    now: Now,
    editor: &StepEditor,
    waits: Vec<Wait>,
) -> Planned<(Vec<OpenWait>, Vec<Change>)> {
    let mut planner = SubmitPlanner::new(view);
    Ok(match plan_waits(&mut planner, now, editor, &waits)? {
        Ok(opened) => Ok((opened, planner.into_changes())),
        Err(full @ Rejection::QueueFull { .. }) => {
            let mut planner = SubmitPlanner::with_empty_queues(view);
            let other = plan_waits(&mut planner, now, editor, &waits)?.err();
            Err(other
                .or_else(|| planner.find_overfull_queue())
                .unwrap_or(full))
        }
        Err(rejection) => Err(rejection),
    })
}

fn plan_waits(
    planner: &mut SubmitPlanner<'_, impl View>,
    now: Now,
    editor: &StepEditor,
    waits: &[Wait],
) -> Planned<Vec<OpenWait>> {
    let mut opened = Vec::with_capacity(waits.len());
    for wait in waits {
        let child = wait.child.clone();
        let child = child.map(|child| submit_child(planner, now, &editor.task, &wait.name, child));
        let child = match child.transpose()?.transpose() {
            Ok(child) => child,
            Err(rejection) => return Ok(Err(rejection)),
        };
        let timeout_ns = wait.timeout_s.saturating_mul(NS_PER_S);
        opened.push(OpenWait {
            name: wait.name.as_str().into(),
            since_ns: now.wall_ns,
            values_before: editor.totals.values,
            deadline: (timeout_ns > 0).then(|| Now {
                wall_ns: now.wall_ns.saturating_add(timeout_ns),
                steady_ns: now.steady_ns.saturating_add(timeout_ns),
            }),
            is_sleep: wait.is_sleep,
            child,
            attempt: editor.task.attempt,
        });
    }
    Ok(Ok(opened))
}

/// Plans a child. If another task holds its unique key, the parent waits for that task.
fn submit_child(
    planner: &mut SubmitPlanner<'_, impl View>,
    now: Now,
    parent: &Task,
    name: &str,
    mut submit: Submit,
) -> Planned<ChildTask> {
    if let Err(reason) = inherit(parent, &mut submit) {
        let (name, reason) = (name.into(), reason.into());
        return Ok(Err(Rejection::InvalidChild { name, reason }));
    }
    let next_seq = planner.header().next_seq;
    planner
        .default_runs
        .insert(submit.uuid.clone(), parent.uuid.to_string().into());
    // As with next tasks, a rejection would make one group's parents occupy all worker slots.
    planner.may_overfill_groups = true;
    let child = match planner.add(now, submit, None)? {
        Ok(TaskRow::Live(child)) if child.uuid != parent.uuid => child,
        Ok(task) => return Ok(Err(Rejection::UuidTaken { uuid: task.uuid })),
        Err(rejection) => return Ok(Err(rejection)),
    };
    if shares_ordering_key(planner, parent, &child) {
        let reason =
            "has its parent's queue and ordering key, so it could never start; use another queue"
                .into();
        return Ok(Err(Rejection::InvalidChild {
            name: name.into(),
            reason,
        }));
    }
    let (uuid, is_owned) = (child.uuid, child.seq == next_seq);
    if child.extras.parents.len() >= MAX_PARENTS {
        return Ok(Err(Rejection::TooManyLinks {
            uuid,
            limit: MAX_PARENTS as u64,
        }));
    }
    let parent = ParentLink {
        uuid: parent.uuid,
        seq: parent.seq,
        name: name.into(),
    };
    planner.add_change(children::link(child, parent));
    Ok(Ok(ChildTask { uuid, is_owned }))
}

fn shares_ordering_key(view: &impl View, parent: &Task, child: &Task) -> bool {
    let control = view.controls().get(&parent.queue);
    let depth = control.map_or(0, |control| control.settings.order_by.len());
    let [of_parent, of_child] =
        [parent, child].map(|task| group_key::prefix(&task.extras.group, depth));
    parent.extras.is_in_order && parent.queue == child.queue && of_parent == of_child
}

/// Gives a child its parent's run and labels, so that the same limits apply to it.
fn inherit(parent: &Task, child: &mut Submit) -> Result<(), &'static str> {
    if !child.after.is_empty() || !child.before.is_empty() {
        return Err("cannot have after or before");
    }
    if *parent.queue == *child.queue
        && parent
            .unique_key()
            .is_some_and(|key| **key == *child.unique_key)
    {
        return Err("has its parent's unique key, so the parent would wait for itself");
    }
    if child.run.is_empty() {
        child.run = parent.extras.run.to_string();
    }
    for (key, value) in &parent.extras.metadata {
        if !OWN_METADATA.contains(&key.as_str()) {
            child
                .metadata
                .entry(key.clone())
                .or_insert_with(|| value.clone());
        }
    }
    let bytes = child
        .metadata
        .iter()
        .map(|(key, value)| key.len() + value.len());
    match child.metadata.len() > MAX_METADATA.0 || bytes.sum::<usize>() > MAX_METADATA.1 {
        true => Err("has more than 64 entries or 16 KiB of metadata, including its parent's"),
        false => Ok(()),
    }
}

fn outcome(task: &Task, mut steps: Vec<StepValue>) -> Outcome {
    const FIXED_BYTES: usize = 100;
    steps.sort_unstable_by_key(|step| step.number);
    let mut bytes = 0;
    steps.retain(|step| {
        bytes += FIXED_BYTES + step.name.len() + step.value.len();
        if let StepSource::Signal { caller: text } | StepSource::Child { error: text, .. } =
            &step.source
        {
            bytes += text.len();
        }
        bytes <= MAX_OUTCOME_BYTES
    });
    Outcome::Suspension {
        task: TaskRow::Live(payloads::strip(task)),
        steps,
    }
}
