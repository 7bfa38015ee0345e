//! Charges a task with durable steps to quotas once, however often it is suspended.
//!
//! Every claim reserves the declared cost. Until the task reports usage in a unit, each suspension charges that cost as an
//! estimate, because the work may already have happened. The estimate is refunded when the task resumes, and so
//! reserves the cost again. After the first report, only reported usage and failed attempts are charged.

mod replay;

use std::mem::take;
use std::sync::Arc;

use uuid::Uuid;

use super::consumption::limits_in_stage;
use crate::store::rows::{StepTotals, Task, TaskCondition};
use crate::store::{Change, StoreError, View, limit_capacity};
use crate::version;

/// Records what a suspension charges. `task` must have the attempt's reported usage.
pub(crate) fn set_aside(view: &impl View, task: &mut Task, totals: &mut StepTotals) {
    if !view.has(version::RESUMED_COSTS) {
        return replay::set_aside(view, task, totals);
    }
    let Some(mut costs) = task.extras.costs.clone() else {
        return;
    };
    let mut charged = task.extras.charged_costs.clone().unwrap_or_default();
    let used = costs.used.keys();
    let reported = used.filter(|unit| costs.most.contains_key(*unit));
    charged.reported.extend(reported.cloned());
    charged.estimated = costs.most.clone();
    charged
        .estimated
        .retain(|unit, _| !charged.reported.contains(unit));
    charged.at_ns = view.header().now.steady_ns;
    costs.most.append(&mut totals.paid_costs);

    task.extras = task.extras.with(|extras| {
        extras.costs = Some(costs);
        extras.charged_costs = Some(charged);
    });
}

/// Ends the reports of a handler whose steps are deleted, so that the next handler is charged like a new task's.
pub(crate) fn settle(task: &mut Task) {
    task.extras.edit(|extras| {
        if let (Some(costs), Some(charged)) = (&mut extras.costs, &mut extras.charged_costs) {
            for unit in take(&mut charged.reported) {
                costs.used.entry(unit).or_default();
            }
        }
    });
}

fn is_refund_due(task: &Task) -> bool {
    let charged = task.extras.charged_costs.as_ref();
    charged.is_some_and(|charged| !charged.estimated.is_empty())
        && task.condition() == TaskCondition::Claimable
}

/// The task that a change resumes, if its suspension charged an estimate.
pub(crate) fn resumed_by(change: &Change) -> Option<Uuid> {
    let after = change.live_rows().1?;
    is_refund_due(after).then_some(after.uuid)
}

/// Returns the changes that refund a resumed task's estimate, unless its period has ended.
pub(crate) fn refund(view: &impl View, uuid: Uuid) -> Result<Vec<Change>, StoreError> {
    let Some(before) = view.live(uuid)?.filter(|task| is_refund_due(task)) else {
        return Ok(Vec::new());
    };
    let mut charged = before.extras.charged_costs.clone().unwrap_or_default();
    let estimated = take(&mut charged.estimated);

    let mut changes = Vec::new();
    // The task may have been moved since its estimate was charged.
    for (limit, key) in limits_in_stage(view, &before, &before.extras.limited_stage) {
        let Some(units) = estimated.get(&limit.kept.unit) else {
            continue;
        };
        let mut state = limit_capacity::load_key_state(view, limit, key)?;
        let mut slots = state.spent.iter_mut();
        if let Some(slot) = slots.rfind(|slot| slot.begin_ns <= charged.at_ns) {
            slot.units = slot.units.saturating_sub(*units);
            state.spent.retain(|slot| slot.units > 0);
            changes.extend(limit_capacity::save_key_state(view, limit, key, &state)?);
        }
    }

    let after = Arc::new(Task {
        extras: before
            .extras
            .with(|extras| extras.charged_costs = Some(charged)),
        ..Task::clone(&before)
    });
    changes.push(Change::Amend { before, after });
    Ok(changes)
}
