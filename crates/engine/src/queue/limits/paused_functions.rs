//! Pauses of single functions within a queue.
//!
//! A paused task stays claimable, but the scheduler doesn't offer it. New tasks enter their function's side lane, and
//! claims move older ones there as they reach them (see `oversized`), so pausing and resuming change no task. An
//! ordered task stays in its lane, and blocks its key.

use std::collections::BTreeMap;

use crate::queue::base::payloads::PayloadBudget;
use crate::store::rows::{DEAD, group_key};
use crate::store::{StoreError, View};

/// How many lanes of an ordered queue are examined for a count.
const MAX_EXAMINED: usize = 1000;
/// How many lanes are counted without reading their tasks.
const MAX_COUNTED: usize = 10_000;

/// The number of waiting tasks that each paused function of a queue blocks. This is a lower bound, because a task from
/// before the pause counts only once a claim has passed it, and only the first lanes of a queue with very many count.
///
/// # Errors
/// If the view can't be read.
pub fn waiting<'a>(view: &'a dyn View, queue: &str) -> Result<BTreeMap<&'a str, u64>, StoreError> {
    let control = view.controls().get(queue);
    let Some(control) = control.filter(|it| !it.settings.paused_functions.is_empty()) else {
        return Ok(BTreeMap::new());
    };
    let mut by_lane = match control.settings.order_by.is_empty() {
        true => BTreeMap::new(),
        false => waiting_in_order(view, queue)?,
    };
    let groups = view.counts().groups().queue(queue);
    let lanes = groups.into_iter().flat_map(|groups| groups.lanes());
    for (state, group, count) in lanes.take(MAX_COUNTED) {
        if let Some(function) = group_key::function_of(group).filter(|_| **state != *DEAD) {
            *by_lane.entry(function).or_default() += count.claimable();
        }
    }
    let counts = control.settings.paused_functions.keys().map(|function| {
        let tasks = by_lane.get(&group_key::function_digest(function));
        (function.as_str(), tasks.copied().unwrap_or(0))
    });
    Ok(counts.collect())
}

/// The tasks of ordered lanes, by the digest of their first task's function.
fn waiting_in_order(view: &dyn View, queue: &str) -> Result<BTreeMap<u128, u64>, StoreError> {
    let (mut tasks, mut budget) = (BTreeMap::new(), PayloadBudget::for_read());
    let mut left = MAX_EXAMINED;
    let states = view.counts().queue(queue).into_iter();
    for (state, _) in states.flat_map(|counts| counts.states.iter().take(MAX_EXAMINED)) {
        let mut after = None;
        while left > 0
            && **state != *DEAD
            && !budget.is_spent()
            && let Some(head) = view.next_group_head(queue, state, after)?
        {
            (left, after) = (left - 1, Some(head.claim_order()));
            budget.charge(&head);
            if let Some(function) = head.extras.function().filter(|_| head.extras.is_in_order) {
                let lane = view
                    .counts()
                    .groups()
                    .lane(queue, state, &head.extras.group);
                *tasks
                    .entry(group_key::function_digest(function))
                    .or_default() += lane.claimable();
            }
        }
    }
    Ok(tasks)
}
