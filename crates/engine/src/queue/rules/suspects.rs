//! Runs tasks apart that may be crashing their workers, so that only the culprit uses up its attempts.
//!
//! A claim skips a suspect if its worker runs too many others.

use std::sync::Arc;

use uuid::Uuid;

use crate::proto::durable::{Claim, Suspect, Suspects};
use crate::store::keyed_limits::NS_PER_S;
use crate::store::rows::{ExpiringKey, Task};
use crate::store::{Change, StoreError, View, limit_capacity};

/// Each crash from the second on divides the number of suspects in a worker by this. Running all of them alone would
/// reduce a large worker to one slot.
const SPLIT: u32 = 8;
/// Bounds the rows that a claim reads.
const MAX_TOGETHER: u32 = 32;
const RETENTION_NS: i64 = 86_400 * NS_PER_S;

/// The most suspects that a worker may run while it runs this one; `None` if the task is no suspect.
fn allowance(task: &Task, claim: &Claim) -> Option<usize> {
    let lost = task
        .extras
        .lost_leases
        .filter(|_| claim.reporting_slots > 0)?;
    match lost.crashes {
        0 => None,
        _ if task.is_on_last_attempt() => Some(1),
        // It only stays away from the tasks that one more crash would make dead.
        1 => Some(usize::MAX),
        crashes => Some(
            (claim.reporting_slots / SPLIT.saturating_pow(crashes - 1)).clamp(1, MAX_TOGETHER)
                as usize,
        ),
    }
}

fn running(view: &(impl View + ?Sized), claim: &Claim) -> Result<Vec<Arc<Task>>, StoreError> {
    let claimed: Suspects =
        limit_capacity::load_row(view, &ExpiringKey::Suspects(claim.worker_id).name())?;
    let mut tasks = Vec::new();
    for suspect in claimed.tasks {
        let task = view.live(Uuid::from_slice(&suspect.uuid).unwrap_or_default())?;
        tasks.extend(task.filter(|task| task.is_in_flight() && task.attempt == suspect.attempt));
    }
    Ok(tasks)
}

/// Whether a claim may take this task. Costs nothing unless it is a suspect.
pub(crate) fn admits(
    view: &(impl View + ?Sized),
    claim: &Claim,
    task: &Task,
) -> Result<bool, StoreError> {
    let Some(own) = allowance(task, claim) else {
        return Ok(true);
    };
    let others = running(view, claim)?;
    let allowances = others.iter().filter_map(|other| allowance(other, claim));
    Ok(others.len() < allowances.fold(own, usize::min))
}

/// Returns the changes that record the worker of a suspect that it has just claimed.
pub(crate) fn register(
    view: &impl View,
    claim: &Claim,
    task: &Arc<Task>,
) -> Result<Vec<Change>, StoreError> {
    if allowance(task, claim).is_none() {
        return Ok(Vec::new());
    }
    let tasks = running(view, claim)?
        .into_iter()
        .take(MAX_TOGETHER as usize)
        .chain([task.clone()])
        .map(|task| Suspect {
            uuid: task.uuid.as_bytes().to_vec().into(),
            attempt: task.attempt,
        });
    let name = ExpiringKey::Suspects(claim.worker_id).name();
    let expires_ns = view.header().now.steady_ns.saturating_add(RETENTION_NS);
    limit_capacity::replace_row(
        view,
        name,
        expires_ns,
        &Suspects {
            tasks: tasks.collect(),
        },
    )
}
