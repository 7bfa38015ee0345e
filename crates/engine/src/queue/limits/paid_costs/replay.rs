//! What a suspension charges in cluster version 5, for replaying its logs.

use std::mem::take;

use crate::queue::limits::consumption::applicable_limits;
use crate::store::View;
use crate::store::rows::{StepTotals, Task};

/// The resumed task declares only the units that a concurrency limit counts.
pub(super) fn set_aside(view: &impl View, task: &mut Task, totals: &mut StepTotals) {
    let Some(mut costs) = task.extras.costs.clone() else {
        return;
    };
    for (unit, cost) in &mut costs.most {
        if *cost > 0 && is_only_in_quotas(view, task, unit) {
            totals.paid_costs.insert(unit.clone(), take(cost));
        }
    }
    task.extras = task.extras.with(|extras| extras.costs = Some(costs));
}

fn is_only_in_quotas(view: &impl View, task: &Task, unit: &str) -> bool {
    let limits = applicable_limits(view, task).map(|(limit, _)| limit);
    let mut limits = limits.filter(|limit| limit.kept.unit == unit).peekable();
    limits.peek().is_some() && limits.all(|limit| limit.charges_on_end())
}
