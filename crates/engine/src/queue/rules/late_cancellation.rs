//! Applies a bulk cancellation of waiting tasks to those that a worker had only prefetched.
//!
//! The server cannot tell such a task from one that has just started, which the operation must spare. It marks both, and
//! cancels the task if its worker releases it unstarted, or is lost before it has reported a start.

use std::sync::Arc;

use super::cancellation::{self, CancelOptions};
use super::unstarted_leases::to_unstarted;
use crate::proto::durable::{Bulk, Filter, bulk::Act};
use crate::queue::base::filter;
use crate::queue::base::payloads::PayloadBudget;
use crate::queue::base::step::amend;
use crate::store::rows::{Direction, HandlerStage, Task, TaskList};
use crate::store::{Change, StoreError, View};
use crate::version;

/// The claimed tasks that one step examines.
const MAX_EXAMINED: usize = 4000;

/// Marks the claimed tasks of the operation's queue that it would cancel if they were waiting.
pub(crate) fn mark(
    view: &impl View,
    bulk: &Bulk,
    before_seq: u64,
) -> Result<Vec<Change>, StoreError> {
    let mut changes = Vec::new();
    let Some(filter) = bulk
        .filter
        .as_ref()
        .filter(|filter| applies(view, bulk, filter))
    else {
        return Ok(changes);
    };
    let (mut left, mut budget) = (MAX_EXAMINED, PayloadBudget::for_step(view));
    let lanes = view
        .counts()
        .queue(&filter.queue)
        .into_iter()
        .flat_map(|queue| queue.states.iter());
    for (state, _) in lanes.filter(|(_, lane)| lane.in_flight > 0) {
        let list = TaskList::State {
            queue: &filter.queue,
            state,
        };
        let mut next = Some(None);
        while let Some(after) = next {
            // Prefetched tasks are usually the newest claimed ones.
            let page = view.list_page(list, after, Direction::Backward, left)?;
            next = page.resume.map(Some);
            for task in page
                .uuids
                .into_iter()
                .filter_map(|uuid| view.live(uuid).transpose())
            {
                let task = task?;
                budget.charge(&task);
                if task.seq < before_seq && needs_mark(view, filter, &task) {
                    let mark = Box::new((task.attempt, bulk.operator.as_str().into()));
                    changes.push(amend(task, |extras| extras.skipped_by_cancel = Some(mark)));
                }
                left -= 1;
                if left == 0 || budget.is_spent() {
                    return Ok(changes);
                }
            }
        }
    }
    Ok(changes)
}

fn applies(view: &impl View, bulk: &Bulk, filter: &Filter) -> bool {
    matches!(bulk.act, Some(Act::Cancel(_)))
        && !bulk.include_in_flight
        && filter.checked_queue.is_empty()
        && view.has(version::AUTOMATIC_PREFETCH)
}

fn needs_mark(view: &impl View, filter: &Filter, task: &Task) -> bool {
    task.is_in_flight()
        && task.extras.handler.stage == HandlerStage::Unreported
        && operator_of(task).is_none()
        && filter::matches(filter, &to_unstarted(view, view.header().now, task), false)
}

fn operator_of(task: &Task) -> Option<&str> {
    let (attempt, operator) = task.extras.skipped_by_cancel.as_deref()?;
    (*attempt == task.attempt).then_some(operator)
}

/// Cancels a task that has been released unstarted, if it is marked.
pub(crate) fn cancel(view: &impl View, task: &Arc<Task>) -> Option<Change> {
    let options = CancelOptions {
        operator: operator_of(task)?,
        ..CancelOptions::default()
    };
    cancellation::cancel(view, task.clone(), options)
}

/// Like [`cancel`], for a task whose lease has expired.
pub(crate) fn cancel_after_expiry(view: &impl View, task: &Arc<Task>) -> Option<Change> {
    let may_be_unstarted = task.extras.handler.stage != HandlerStage::Running;
    (may_be_unstarted && view.has(version::UNREPORTED_EXPIRIES)).then(|| cancel(view, task))?
}
