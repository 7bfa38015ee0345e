//! Complete tasks: applies each completion independently, in order.

use std::collections::BTreeSet;

use super::complete::decide;
use crate::now::Now;
use crate::proto::durable::{Complete, CompleteTasks};
use crate::queue::base::lookup;
use crate::queue::base::payloads::PayloadBudget;
use crate::queue::base::step::parse_uuid;
use crate::queue::cascade::record_within;
use crate::queue::handlers::holds;
use crate::queue::{Outcome, Rejection};
use crate::store::{StoreError, ViewMut};
use crate::version;

/// A rejected completion doesn't affect the others, but a malformed one causes the whole batch to be rejected.
pub(crate) fn apply(
    store: &mut impl ViewMut,
    now: Now,
    batch: CompleteTasks,
) -> Result<Outcome, StoreError> {
    if let Err(refusal) = batch.tasks.iter().try_for_each(validate) {
        return Ok(Outcome::Refused(refusal));
    }
    let knows_made = store.has(version::BATCH_REFERENCES);
    let mut results = Vec::with_capacity(batch.tasks.len());
    // The next tasks submitted by this batch. Later items may refer to them, since the caller was authorized to submit
    // them.
    let mut made = BTreeSet::new();
    let mut budget = PayloadBudget::for_step(store);
    for mut complete in batch.tasks {
        if let Some(change) = holds::reported_in(store, complete.target.as_ref(), 0) {
            store.record(change)?;
        }
        // The API doesn't accept further tasks in a batch.
        complete.further_tasks.clear();
        let next = complete.next_task.as_mut().filter(|_| knows_made);
        let next = next.map(|next| {
            next.unseen.retain(|uuid| !made.contains(uuid));
            next.uuid.clone()
        });
        results.push(match decide(store, now, complete)? {
            Ok((completion, changes)) => {
                let submitted = completion.next_task.as_ref().map(|next| next.uuid);
                made.extend(
                    next.filter(|next| submitted.is_some_and(|uuid| *next == uuid.as_bytes()[..])),
                );
                record_within(store, changes, &mut budget)?;
                Ok(completion)
            }
            Err(refusal) => Err(refusal),
        });
    }
    Ok(Outcome::Completions(results))
}

fn validate(complete: &Complete) -> Result<(), Rejection> {
    lookup::parse_target(complete.target.as_ref())?;
    match &complete.next_task {
        Some(next) => parse_uuid(&next.uuid).map(drop),
        None => Ok(()),
    }
}
