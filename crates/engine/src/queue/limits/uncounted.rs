//! Counts the claims that escape a limit, so that an operator can notice a misspelled key or unit.

use crate::proto::durable::UncountedClaims;
use crate::store::keyed_limits::{Limit, NS_PER_S};
use crate::store::limit_capacity::{load_row, replace_row};
use crate::store::rows::{ExpiringKey, Task};
use crate::store::{Change, StoreError, View};
use crate::version;

const RETENTION_NS: i64 = 86_400 * NS_PER_S;

fn row_name(limit: &Limit) -> String {
    ExpiringKey::UncountedClaims(limit.kept.number).to_string()
}

/// Returns the recent claims that a limit could not count.
///
/// # Errors
/// If the view can't be read.
pub fn load(view: &(impl View + ?Sized), limit: &Limit) -> Result<UncountedClaims, StoreError> {
    load_row(view, &row_name(limit))
}

/// Whether a task escapes a limit, because it lacks one of the limit's metadata keys.
pub fn lacks_key(limit: &Limit, task: &Task) -> bool {
    limit.key_of(&task.extras.group).is_none()
}

/// Whether a task declares no cost in a limit's unit, not even 0.
pub fn lacks_cost(limit: &Limit, task: &Task) -> bool {
    let unit = &limit.kept.unit;
    !unit.is_empty()
        && !task
            .costs()
            .is_some_and(|costs| costs.most.contains_key(unit))
}

/// Returns the changes that record a claim in the limits that can't count it.
pub(super) fn record_claim(view: &impl View, task: &Task) -> Result<Vec<Change>, StoreError> {
    let mut changes = Vec::new();
    if !view.has(version::UNCOUNTED_CLAIMS) {
        return Ok(changes);
    }
    let limits = view.controls().limits();
    for limit in limits.for_stage(&task.queue, &task.current_state) {
        let (no_key, no_cost) = (lacks_key(limit, task), lacks_cost(limit, task));
        if limit.is_enforced() && (no_key || no_cost) {
            let mut claims = load(view, limit)?;
            claims.missing_key += u64::from(no_key);
            claims.missing_cost += u64::from(no_cost);
            claims.last_uuid = task.uuid.to_string();
            let expires_ns = view.header().now.steady_ns.saturating_add(RETENTION_NS);
            changes.extend(replace_row(
                view,
                row_name(limit).into(),
                expires_ns,
                &claims,
            )?);
        }
    }
    Ok(changes)
}
