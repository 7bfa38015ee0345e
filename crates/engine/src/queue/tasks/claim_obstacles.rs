//! Tasks that a claim must not get, although they are first in their queue.

use super::claim::{candidate_in, requested_queues};
use crate::now::Now;
use crate::proto::durable::Claim;
use crate::queue::limits::oversized;
use crate::queue::rules::skipped;
use crate::store::{StoreError, ViewMut};

/// Moves oversized, paused and skipped tasks out of a claim's way. Precedes [`step`](super::claim::step), which must see the result.
pub(crate) fn set_aside(
    store: &mut impl ViewMut,
    now: Now,
    claim: &Claim,
) -> Result<(), StoreError> {
    let mut budget = oversized::MoveBudget::new(store);
    let mut skips = match store.controls().holds().is_empty() {
        true => 0,
        false => skipped::MAX_SKIPPED,
    };
    for queue in requested_queues(claim) {
        oversized::set_aside(store, (queue, &claim.current_state), now, &mut budget)?;
        while skips > 0
            && let Some(task) = candidate_in(store, now, claim, queue)?
            && !skipped::admits(store, claim, &task)?
        {
            skips -= 1;
            store.record(skipped::set_aside(store, now, claim, task))?;
        }
    }
    Ok(())
}
