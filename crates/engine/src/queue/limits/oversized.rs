//! Moves tasks that cost more than a limit's whole amount out of the way of other tasks.
//!
//! Submits reject such tasks, so they exist only after a limit was lowered or created. When one becomes the head of its
//! lane, the next claim moves it to a side lane. It keeps its position in the claim order, so it is claimed as soon as
//! the amount allows. Ordered tasks are never moved. The tasks of a paused function are moved in the same way.

use std::sync::Arc;

use super::queue_limits;
use crate::now::Now;
use crate::queue::base::payloads::PayloadBudget;
use crate::store::rows::digest::digest;
use crate::store::rows::{Task, group_key};
use crate::store::{Change, OversizedHeads, StoreError, View, ViewMut};
use crate::version;

/// The maximum number of tasks that one claim command moves.
const MAX_MOVED: usize = 1000;

/// How much more a claim command may move.
pub(crate) struct MoveBudget {
    tasks: usize,
    payloads: PayloadBudget,
}

impl MoveBudget {
    pub fn new(view: &impl View) -> Self {
        Self {
            tasks: MAX_MOVED,
            payloads: PayloadBudget::for_step(view),
        }
    }
}

/// The next tasks to move in a queue and state.
pub(crate) fn movable(
    view: &(impl View + ?Sized),
    (queue, state): (&str, &str),
    now: Now,
) -> Result<Vec<Arc<Task>>, StoreError> {
    let mut limits = view.controls().limits().for_stage(queue, state);
    // While a review blocks claims, the offer trees of the nodes may differ.
    let applies = (limits.any(|limit| !limit.kept.unit.is_empty())
        || view.controls().pauses_functions(queue))
        && view.has(version::OVERSIZED_TASKS_YIELD)
        && queue_limits::allows_claim(view, queue, state, now);
    match applies {
        true => view.oversized_heads(queue, state, OversizedHeads::Movable),
        false => Ok(Vec::new()),
    }
}

/// Moves tasks of a queue and state until the budget is spent.
pub(crate) fn set_aside(
    store: &mut impl ViewMut,
    lane: (&str, &str),
    now: Now,
    budget: &mut MoveBudget,
) -> Result<(), StoreError> {
    while !budget.payloads.is_spent() {
        // A paused backlog can meet many claims in one entry. Each still moves a task, which wakes the next claim.
        if store.ledger().entry_paused_tasks() >= MAX_MOVED {
            budget.tasks = budget.tasks.min(1);
        }
        let mut heads = movable(&*store, lane, now)?;
        heads.truncate(budget.tasks);
        if heads.is_empty() {
            break;
        }
        budget.tasks -= heads.len();
        for before in heads {
            budget.payloads.charge(&before);
            let after = Arc::new(in_side_lane(&*store, &before));
            store.record(Change::Replace { before, after })?;
        }
    }
    Ok(())
}

fn in_side_lane(view: &impl View, task: &Task) -> Task {
    let costs = task.costs().into_iter().flat_map(|costs| &costs.most);
    let costs: Vec<String> = costs.map(|(unit, cost)| format!("{unit}={cost}")).collect();
    let group = match view
        .controls()
        .function_pause(task)
        .and(task.extras.function())
    {
        Some(function) => group_key::function_lane(&task.extras.group, function),
        None => group_key::side_lane(&task.extras.group, digest(costs.join("\n").as_bytes())),
    };
    Task {
        extras: task.extras.with(|extras| extras.group = group),
        ..task.clone()
    }
}
