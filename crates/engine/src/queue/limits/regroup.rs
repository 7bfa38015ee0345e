//! Regroup: moves tasks to their new groups, a limited number per step, after a queue's `group_by` or `order_by` or
//! a stage's `releases_key` has changed, or a limit was added.
//!
//! Progress is stored in the queue's settings or in the limit, so any leader can continue the work. Another change to
//! the settings restarts it from the first task. Tasks that are submitted in the meantime get their new group
//! immediately.
//!
//! The same scan gives waiting tasks their deadlines after a stage's `max_wait` has changed.

use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use super::set_queue::settings_change;
use super::{grouping, max_wait, ordering, set_limit};
use crate::proto::durable::{Regroup, Regrouping};
use crate::queue::Outcome;
use crate::queue::base::payloads::PayloadBudget;
use crate::queue::base::step::{Step, limit_or_default};
use crate::store::rows::Task;
use crate::store::{Change, StoreError, View};

pub(crate) fn step(view: &impl View, regroup: Regroup) -> Result<Step, StoreError> {
    let most = limit_or_default(regroup.limit);
    if !regroup.prepared.is_empty() {
        let limit = view.controls().limits().get(&regroup.prepared);
        let Some((limit, cursor)) =
            limit.and_then(|limit| Some((limit, limit.kept.preparing.as_ref()?)))
        else {
            return Ok(empty_step());
        };
        let (tasks, rest, mut changes) = scan_batch(
            view,
            cursor,
            most,
            |queue| limit.covers(queue),
            move_to_group,
        )?;
        let more = rest.is_some();
        changes.push(set_limit::save_regroup_progress(view, limit, rest));
        return Ok((Outcome::Regrouped { tasks, more }, changes));
    }
    let control = view.controls().get(&regroup.queue);
    let Some(mut settings) = control.map(|control| control.settings.clone()) else {
        return Ok(empty_step());
    };
    let is_meant = |queue: &str| *queue == *regroup.queue;
    let (tasks, mut changes);
    if let Some(cursor) = settings.regrouping.take() {
        (tasks, settings.regrouping, changes) =
            scan_batch(view, &cursor, most, is_meant, move_to_group)?;
    } else if let Some(cursor) = settings.wait_review.take() {
        (tasks, settings.wait_review, changes) =
            scan_batch(view, &cursor, most, is_meant, max_wait::review)?;
    } else {
        return Ok(empty_step());
    }
    let more = settings.regrouping.is_some() || settings.wait_review.is_some();
    changes.extend(settings_change(view, &regroup.queue, &settings));
    Ok((Outcome::Regrouped { tasks, more }, changes))
}

fn empty_step() -> Step {
    let (tasks, more) = (0, false);
    (Outcome::Regrouped { tasks, more }, Vec::new())
}

fn move_to_group(view: &impl View, before: Arc<Task>) -> Option<Change> {
    // Recording the unchanged row makes it take or release its ordering key.
    let unchanged = || ordering::is_outdated(view, &before).then(|| Task::clone(&before));
    let after = Arc::new(grouping::reassign_group(view, &before).or_else(unchanged)?);
    Some(match before.group() == after.group() {
        false => Change::Replace { before, after },
        // `Amend` doesn't count as activity of the task's worker.
        true => Change::Amend { before, after },
    })
}

/// Plans the changes for the next batch of tasks in the selected queues. Returns the number of changed tasks, the cursor
/// for the next step, and the changes.
fn scan_batch<V: View>(
    view: &V,
    cursor: &Regrouping,
    most: usize,
    is_meant: impl Fn(&str) -> bool,
    plan: impl Fn(&V, Arc<Task>) -> Option<Change>,
) -> Result<(u64, Option<Regrouping>, Vec<Change>), StoreError> {
    let mut after = Uuid::from_slice(&cursor.after).ok();
    let mut changes = Vec::new();
    let mut more = true;
    let mut budget = PayloadBudget::for_step(view);
    for _ in 0..most {
        if budget.is_spent() {
            break;
        }

        let Some(before) = view.next_live(after)? else {
            more = false;
            break;
        };
        after = Some(before.uuid);
        budget.charge(&before);
        if is_meant(&before.queue) {
            changes.extend(plan(view, before));
        }
    }
    let after = after.map(|uuid| Bytes::copy_from_slice(uuid.as_bytes()));
    let rest = more.then(|| Regrouping {
        after: after.unwrap_or_default(),
    });
    Ok((changes.len() as u64, rest, changes))
}
