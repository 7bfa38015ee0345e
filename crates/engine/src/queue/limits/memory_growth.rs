//! Predicts whether a command adds names, which need [memory](crate::store::name_memory). A node that is short of memory
//! asks this before it proposes the command, so none of it is a rule of the state machine.
//!
//! Names come and go in every healthy queue, as it runs empty and fills again. A name therefore counts only among many
//! of its kind, and ordinary queues keep working while another one has used up the memory.

use std::collections::HashSet;

use uuid::Uuid;

use super::{grouping, regroup};
use crate::proto::durable::{
    Complete, Effects, Regroup, SetLimit, Submit, Target, Update, bulk, command::Kind,
};
use crate::store::cow_map::CowMap;
use crate::store::name_memory::cost;
use crate::store::rows::{Direction, Extras, Name, Task, TaskList, group_key};
use crate::store::{Change, View};

/// More states or keys than this in one queue are many.
const FEW_PER_QUEUE: usize = 64;
/// More queues or runs than this are many.
const FEW: usize = 1000;
/// How many of a queue's tasks show whether each one has its own key.
const SAMPLE_TASKS: usize = 1000;
/// Stands for a run that is named after its first task.
const OWN_RUN: &str = "00000000-0000-0000-0000-000000000000";

/// Whether a command adds names other than by advancing an accepted task.
pub fn work_adds_names(view: &impl View, kind: &Kind) -> bool {
    let adds = |submit: &Submit| new_names(view, submit) > 0;
    match kind {
        Kind::Submit(submit) => adds(submit),
        Kind::SubmitTasks(batch) => batch.tasks.iter().any(adds),
        Kind::SendMessage(send) => send.submit.iter().any(adds),
        Kind::Regroup(step) => regroup_adds_keys(view, step),
        Kind::Bulk(step) => matches!(&step.act, Some(bulk::Act::Change(change))
            if has_many_keys(view, &change.new_queue)
                && !view.controls().group_keys(&change.new_queue).is_empty()),
        _ => false,
    }
}

/// Whether a command advances a task, and adds more names than that frees. `effects` are those of the command.
pub fn task_adds_names(view: &impl View, kind: &Kind, effects: Option<&Effects>) -> bool {
    let adds = |submit: &Submit| new_names(view, submit) > 0;
    match kind {
        Kind::Update(update) => move_adds_names(view, update),
        Kind::Complete(complete) => completion_adds_names(view, complete),
        Kind::CompleteTasks(batch) => batch.tasks.iter().any(|it| completion_adds_names(view, it)),
        Kind::Suspend(suspend) => suspend.waits.iter().flat_map(|wait| &wait.child).any(adds),
        _ => effects.is_some_and(|effects| effects.tasks.iter().any(adds)),
    }
}

/// The memory that a new setting or limit is expected to need, if that exceeds `free_bytes`.
pub fn oversized_setting(view: &impl View, kind: &Kind, free_bytes: u64) -> Option<u64> {
    let too_much = |bytes: u64| (bytes > free_bytes).then_some(bytes);
    match kind {
        // Claims wait for the regrouping of an ordered queue, so it should not have to pause.
        Kind::SetQueue(set) => {
            let keys = &set.order_by.as_ref()?.keys;
            let tasks = view.counts().queue(&set.queue)?.total;
            let bytes = too_much(tasks * (cost::KEY + cost::KEY_USAGE))?;
            let is_new = !view.controls().group_keys(&set.queue).starts_with(keys);
            (is_new && has_key_per_task(view, &set.queue, keys)).then_some(bytes)
        }
        Kind::SetLimit(set) if !set.remove => {
            let keys = newly_limited_keys(view, set);
            too_much(keys as u64 * cost::KEY_USAGE).filter(|_| keys > FEW_PER_QUEUE)
        }
        _ => None,
    }
}

/// The existing keys that a limit would start to count. It does so immediately, without a regrouping that could pause.
fn newly_limited_keys(view: &impl View, set: &SetLimit) -> usize {
    let known = view.controls().limits().get(&set.name);
    let by = known.map_or(&set.by, |limit| &limit.kept.by);
    let is_added = |queue: &str| {
        let is_named = set.queues.iter().any(|name| name == queue);
        match known {
            Some(limit) => is_named && !limit.covers(queue),
            None => is_named || set.queues.is_empty(),
        }
    };
    let queues = view.counts().groups().queues();
    queues
        .filter(|(queue, _)| is_added(queue) && view.controls().group_keys(queue) == by.as_slice())
        .map(|(_, groups)| groups.lane_count())
        .sum()
}

/// Whether no two tasks of a sample share their values for these keys. Counting all values would take too long.
fn has_key_per_task(view: &impl View, queue: &str, keys: &[String]) -> bool {
    let sample = sample_tasks(view, queue).unwrap_or_default();
    let mut seen = HashSet::new();
    let mut tasks = sample.iter().filter_map(|uuid| view.live(*uuid).ok()?);
    tasks.all(|task| seen.insert(grouping::join_values(keys, &task.extras, true)))
        && seen.len() > FEW_PER_QUEUE
}

/// A page of a queue's list reads every state, so a queue with many is sampled among the oldest and newest of all tasks.
fn sample_tasks(view: &impl View, queue: &str) -> Option<HashSet<Uuid>> {
    if !has_many_states(view, queue) {
        let list = TaskList::Queue { queue };
        let page = view
            .list_page(list, None, Direction::Forward, SAMPLE_TASKS)
            .ok()?;
        return Some(page.uuids.into_iter().collect());
    }
    let mut sample = HashSet::new();
    for direction in [Direction::Forward, Direction::Backward] {
        let page = view.live_after(None, direction, SAMPLE_TASKS).ok()?;
        let ours = page.tasks.iter().filter(|task| *task.queue == *queue);
        sample.extend(ours.map(|task| task.uuid));
    }
    Some(sample)
}

/// Whether a step adds more keys than it frees. One that only shortens keys, as after the removal of a setting, doesn't.
fn regroup_adds_keys(view: &impl View, step: &Regroup) -> bool {
    let Ok((_, changes)) = regroup::step(view, step.clone()) else {
        return false;
    };
    let (mut added, mut freed) = (HashSet::new(), 0.0);
    for change in &changes {
        let Change::Replace { before, after } = change else {
            continue;
        };
        let (queue, state) = (&*after.queue, &*after.current_state);
        let (earlier, key) = (&*before.extras.group, &*after.extras.group);
        // The other tasks of the earlier key may come in later steps, so each one frees its share.
        if let tasks @ 1.. = tasks_with_key(view, queue, state, earlier) {
            freed += 1.0 / tasks as f64;
        }
        if !earlier.starts_with(group_key::without_side_lane(key))
            && is_new_key(view, queue, state, key)
        {
            added.insert((queue, state, key));
        }
    }
    added.len() as f64 > freed
}

fn move_adds_names(view: &impl View, update: &Update) -> bool {
    let state = update.new_state.as_str();
    let moves = !update.keeps_state && !state.is_empty();
    moves
        && with_task(view, update.target.as_ref(), |task| {
            new_lanes(view, &task.queue, state, &task.extras.group) > freed_names(view, task)
        })
}

fn completion_adds_names(view: &impl View, complete: &Complete) -> bool {
    let effects = complete.effects.iter().flat_map(|effects| &effects.tasks);
    let next = complete.next_task.iter().chain(&complete.further_tasks);
    let added: usize = next.chain(effects).map(|it| new_names(view, it)).sum();
    let target = complete.target.as_ref();
    added > 0 && with_task(view, target, |task| added > freed_names(view, task))
}

/// False if the task doesn't exist, because the command then changes nothing.
fn with_task(view: &impl View, target: Option<&Target>, test: impl Fn(&Task) -> bool) -> bool {
    let uuid = target.and_then(|target| Uuid::from_slice(&target.uuid).ok());
    let task = uuid.and_then(|uuid| view.live(uuid).ok().flatten());
    task.is_some_and(|task| test(&task))
}

fn new_names(view: &impl View, submit: &Submit) -> usize {
    let (counts, queue) = (view.counts(), submit.queue.as_str());
    let archive = view.ledger().history().archive();
    let is_new_queue = counts.queue(queue).is_none()
        && archive.get(queue).is_none()
        && (has_many(counts.queues()) || has_many(archive));
    let is_new_run = !submit.run.is_empty()
        && counts.runs().get(&submit.run).is_none()
        && counts.runs().iter().nth(FEW).is_some();
    let key = key_of(view, submit);
    let lanes = new_lanes(view, queue, &submit.current_state, &key);
    usize::from(is_new_queue) + usize::from(is_new_run) + lanes
}

/// The key of a submit's task; empty in a queue with few keys, where it doesn't matter.
fn key_of(view: &impl View, submit: &Submit) -> Name {
    let queue = submit.queue.as_str();
    if !has_many_keys(view, queue) {
        return Name::default();
    }
    // A limit by `run` gives a task without a run its own.
    let run = match submit.run.is_empty() && grouping::needs_run(view, queue, &submit.metadata) {
        true => OWN_RUN,
        false => submit.run.as_str(),
    };
    let extras = Extras {
        metadata: submit.metadata.clone(),
        run: run.into(),
        ..Extras::default()
    };
    grouping::compute_group(view, queue, &extras).0
}

/// How many of a state and a key in that state are new.
fn new_lanes(view: &impl View, queue: &str, state: &str, key: &str) -> usize {
    let is_new_state = view.counts().live(queue, state) == 0 && has_many_states(view, queue);
    usize::from(is_new_state) + usize::from(is_new_key(view, queue, state, key))
}

fn is_new_key(view: &impl View, queue: &str, state: &str, key: &str) -> bool {
    !key.is_empty() && tasks_with_key(view, queue, state, key) == 0 && has_many_keys(view, queue)
}

/// How many of its state and key a task frees. Its claim has added them unless it emptied the state that it came from.
fn freed_names(view: &impl View, task: &Task) -> usize {
    let (queue, key) = (&*task.queue, &*task.extras.group);
    let is_last = |tasks: &dyn Fn(&str) -> u64| {
        tasks(&task.current_state) == 1
            && (!task.is_in_flight() || tasks(&task.auto_target_state) == 0)
    };
    let state = is_last(&|state| view.counts().live(queue, state)) && has_many_states(view, queue);
    let key =
        is_last(&|state| tasks_with_key(view, queue, state, key)) && has_many_keys(view, queue);
    usize::from(state) + usize::from(key)
}

fn tasks_with_key(view: &impl View, queue: &str, state: &str, key: &str) -> u64 {
    view.counts().groups().lane(queue, state, key).live
}

fn has_many<V>(names: &CowMap<V>) -> bool {
    names.iter().nth(FEW).is_some()
}

fn has_many_states(view: &impl View, queue: &str) -> bool {
    let counts = view.counts().queue(queue);
    counts.is_some_and(|counts| counts.states.iter().nth(FEW_PER_QUEUE).is_some())
}

fn has_many_keys(view: &impl View, queue: &str) -> bool {
    let groups = view.counts().groups().queue(queue);
    groups.is_some_and(|groups| groups.lane_count() > FEW_PER_QUEUE)
}
