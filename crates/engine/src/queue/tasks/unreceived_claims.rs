//! Releases the tasks of a unary claim whose caller never received them.
//!
//! Each retry with the claim's idempotency key returns the same leases, possibly from another node. A task therefore counts
//! those retries, and is released only once none of the responses can have arrived.

use std::sync::Arc;

use super::release;
use crate::now::Now;
use crate::proto::durable::{Release, RequestKey, UndoClaim};
use crate::queue::base::lookup::{Lookup, find_target};
use crate::queue::base::step::amend;
use crate::queue::rules::{idempotency_records, stored_outcome};
use crate::queue::{Outcome, cascade};
use crate::store::rows::Task;
use crate::store::{Change, StoreError, ViewMut};
use crate::version;

/// Counts a retry that has received the stored outcome of a claim.
pub(crate) fn count_retry(store: &mut impl ViewMut, outcome: &Outcome) -> Result<(), StoreError> {
    if !store.has(version::UNRECEIVED_CLAIMS) {
        return Ok(());
    }
    for claimed in outcome.claimed_tasks() {
        let is_same_lease =
            |task: &Arc<Task>| task.is_in_flight() && task.attempt == claimed.attempt;
        if let Some(task) = store.live(claimed.uuid)?.filter(is_same_lease) {
            let change = amend(task, |extras| extras.claim_retries += 1);
            cascade::record_all(store, vec![change])?;
        }
    }
    Ok(())
}

pub(crate) fn apply(
    store: &mut impl ViewMut,
    now: Now,
    undo: UndoClaim,
) -> Result<Outcome, StoreError> {
    let mut released = None;
    for lease in undo.leases {
        let changes = match find_target(store, Some(&lease))? {
            Lookup::Live(task) if task.is_in_flight() && task.extras.claim_retries > 0 => {
                vec![amend(task, |extras| extras.claim_retries -= 1)]
            }
            Lookup::Live(task) if task.is_in_flight() => {
                released = Some(task);
                let undelivered = Release {
                    target: Some(lease),
                    is_undelivered: true,
                    ..Release::default()
                };
                release::step(store, now, undelivered)?.1
            }
            _ => continue,
        };
        cascade::record_all(store, changes)?;
    }
    if let (Some(task), Some(key)) = (released, undo.claim_key) {
        forget_response(store, &key, &task)?;
    }
    Ok(Outcome::Task(None))
}

/// Lets a later retry claim again, instead of receiving a lease that has ended.
fn forget_response(
    store: &mut impl ViewMut,
    key: &RequestKey,
    released: &Task,
) -> Result<(), StoreError> {
    let name = idempotency_records::record_key(store, key);
    let Some(row) = store.expiring_row(&name)? else {
        return Ok(());
    };
    // The key may have expired and been used again.
    let stored = stored_outcome::decode(&row, &[])?;
    let mut leases = stored.claimed_tasks().iter();
    if leases.any(|task| (task.uuid, task.attempt) == (released.uuid, released.attempt)) {
        store.record(Change::Forget {
            expiry: row.expiry(&name),
            footprint: row.footprint(&name),
        })?;
    }
    Ok(())
}
