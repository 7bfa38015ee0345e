//! Charges claims and finished attempts to limits that have a period.
//!
//! The usage of in-flight tasks is never stored: the store derives it from their rows. Capacity therefore can't leak
//! when a worker crashes.

use std::collections::BTreeMap;

use super::{fair_groups, uncounted};
use crate::proto::durable::SpentUnits;
use crate::store::keyed_limits::Limit;
use crate::store::leaky_bucket::DrainRate;
use crate::store::rows::{Costs, HandlerStage, SharedExtras, Task};
use crate::store::{Change, StoreError, View, limit_capacity};
use crate::version;

/// The units that one event charges to a limit's key.
struct Charge {
    spent: u64,
    /// Added to the bucket of a smooth limit.
    added: u64,
    /// Removed from that bucket.
    refunded: u64,
}

/// Returns the limits that apply to a task, each with the task's key in that limit.
pub(crate) fn applicable_limits<'a>(
    view: &'a (impl View + ?Sized),
    task: &'a Task,
) -> impl Iterator<Item = (&'a Limit, &'a str)> {
    limits_in_stage(view, task, task.limited_stage())
}

/// Like [`applicable_limits`], as if the task were in this stage.
pub(crate) fn limits_in_stage<'a>(
    view: &'a (impl View + ?Sized),
    task: &'a Task,
    stage: &'a str,
) -> impl Iterator<Item = (&'a Limit, &'a str)> {
    let limits = view.controls().limits().for_stage(&task.queue, stage);
    limits.filter_map(|limit| Some((&**limit, limit.key_of(&task.extras.group)?)))
}

/// Returns the changes that charge a claim to limits. They must be recorded after the change to the task.
pub(crate) fn charge_claim(view: &impl View, task: &Task) -> Result<Vec<Change>, StoreError> {
    let mut changes = uncounted::record_claim(view, task)?;
    for (limit, key) in applicable_limits(view, task) {
        let charge = Charge {
            spent: limit.charges_on_claim().into(),
            added: limit.cost_of(task.costs()),
            refunded: 0,
        };
        changes.extend(consume(view, limit, key, &charge)?);
    }
    Ok(changes)
}

/// If `change` ends an attempt, returns the changes that charge the attempt's cost. They must be recorded after
/// `change`.
pub(crate) fn charge_attempt_end(
    view: &impl View,
    change: &Change,
) -> Result<Vec<Change>, StoreError> {
    if view.controls().limits().is_empty() {
        return Ok(Vec::new());
    }
    let mut changes = Vec::new();
    if let Some((before, after)) = change.ended_lease() {
        let is_finished = matches!(change, Change::Complete { .. })
            || view.has(version::STAGES) && before.is_moved_on(after);
        // The completion or move of an earlier attempt also ends a reservation.
        let is_overtaken = before.is_reserved()
            && is_finished
            && before
                .extras
                .lost_leases
                .is_some_and(|lost| lost.attempt > 0);
        let is_unstarted = is_overtaken || after.extras.handler.stage == HandlerStage::Unstarted;
        if is_unstarted {
            changes = refund_claim(view, before)?;
        }
        let has_succeeded = is_finished || after.last_attempt_suspended();
        let used = |unit: &str| match is_unstarted {
            true => Some(0),
            false => reported_usage(after, unit, has_succeeded),
        };
        for (limit, key) in
            applicable_limits(view, before).filter(|(limit, _)| limit.charges_on_end())
        {
            let declared = limit.cost_of(before.costs());
            let spent = used(&limit.kept.unit).unwrap_or(declared);
            let charge = Charge {
                spent,
                added: spent,
                refunded: declared,
            };
            changes.extend(consume(view, limit, key, &charge)?);
        }
        let declared_by = match view.has(version::RESUMED_COSTS) {
            true => before,
            false => after,
        };
        changes.extend(fair_groups::charge_usage(view, declared_by, used)?);
    }
    Ok(changes)
}

/// Returns the changes that take a claim out of the rate limits whose period still contains it.
fn refund_claim(view: &impl View, task: &Task) -> Result<Vec<Change>, StoreError> {
    let (charged_ns, mut changes) = (task.extras.charged_ns, Vec::new());
    for (limit, key) in applicable_limits(view, task).filter(|(limit, _)| limit.charges_on_claim())
    {
        let mut state = limit_capacity::load_key_state(view, limit, key)?;
        let has_claim = |slot: &&mut SpentUnits| {
            (0..limit.slot_ns()).contains(&charged_ns.saturating_sub(slot.begin_ns))
        };
        let Some(slot) = state
            .spent
            .iter_mut()
            .rfind(has_claim)
            .filter(|_| charged_ns > 0)
        else {
            continue;
        };
        slot.units = slot.units.saturating_sub(1);
        state.spent.retain(|slot| slot.units > 0);
        // After a later claim, the bucket contains that one instead.
        let bucket = state.bucket.filter(|bucket| bucket.at_ns == charged_ns);
        if let Some(rate) = bucket.and(DrainRate::of(limit, key)) {
            state.bucket = Some(rate.adjust(bucket, charged_ns, 0, 1));
        }
        changes.extend(limit_capacity::save_key_state(view, limit, key, &state)?);
    }
    Ok(changes)
}

/// The usage of a task's last attempt, if it is known. Once a suspension has reported a unit, a successful attempt
/// without a report has used none of it.
fn reported_usage(task: &Task, unit: &str, has_succeeded: bool) -> Option<u64> {
    let charged = task.extras.charged_costs.as_ref();
    let has_reported = charged.is_some_and(|charged| charged.reported.contains(unit));
    let used = task.costs()?.used.get(unit).copied();
    used.or((has_reported && has_succeeded).then_some(0))
}

fn consume(
    view: &impl View,
    limit: &Limit,
    key: &str,
    charge: &Charge,
) -> Result<Vec<Change>, StoreError> {
    let units = charge.spent;
    let rate = DrainRate::of(limit, key).filter(|_| charge.added != charge.refunded);
    if units == 0 && rate.is_none() {
        return Ok(Vec::new());
    }
    let now_ns = view.header().now.steady_ns;
    let mut kept = limit_capacity::load_key_state(view, limit, key)?;
    kept.spent
        .retain(|slot| now_ns < limit.release_time_ns(slot.begin_ns));
    if let Some(rate) = rate {
        kept.bucket = Some(rate.adjust(kept.bucket, now_ns, charge.added, charge.refunded));
    }
    match kept.spent.last_mut() {
        _ if units == 0 => {}
        Some(last) if now_ns - last.begin_ns < limit.slot_ns() => {
            last.units = last.units.saturating_add(units);
        }
        _ => kept.spent.push(SpentUnits {
            begin_ns: now_ns,
            units,
        }),
    }
    limit_capacity::save_key_state(view, limit, key, &kept)
}

/// Returns the task's optional fields with `used` as the actual cost of its attempt.
pub(crate) fn with_used_costs(extras: &SharedExtras, used: BTreeMap<String, u64>) -> SharedExtras {
    let before = extras.costs.as_ref();
    if before.map_or(used.is_empty(), |costs| costs.used == used) {
        return extras.clone();
    }
    extras.with(|extras| {
        let most = extras.costs.take().map(|costs| costs.most);
        let most = most.unwrap_or_default();
        let costs = Costs { most, used };
        extras.costs = (costs != Costs::default()).then(|| Box::new(costs));
    })
}
