//! Claim tasks: claims tasks one by one, as long as tasks are available and the limits allow it.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::claim;
use crate::now::Now;
use crate::proto::durable::{Claim, ClaimTasks};
use crate::queue::base::response_size::counted_bytes;
use crate::queue::limits::queue_weights::QueueWeights;
use crate::queue::limits::{fair_queues, oversized};
use crate::queue::rules::{prefetch, skipped};
use crate::queue::{Outcome, Rejection, TaskRow};
use crate::store::rows::Task;
use crate::store::{StoreError, ViewMut};

pub(crate) fn apply(
    store: &mut impl ViewMut,
    now: Now,
    batch: ClaimTasks,
) -> Result<Outcome, StoreError> {
    let Some(claim) = &batch.next else {
        return Ok(Outcome::Refused(Rejection::Malformed {
            reason: "it contains no claim",
        }));
    };
    let max_tasks = usize::try_from(batch.max_tasks).unwrap_or(usize::MAX);
    let mut next = Candidates::new(store, now, claim)?;
    let weights = QueueWeights::of(claim, claim::requested_queues(claim));
    let mut rows = Vec::new();
    let (mut bytes, mut skipped) = (0, 0);
    let version = store.header().version;
    let free_slots = batch.max_tasks.saturating_sub(batch.prefetch) as usize;
    let mut may_prefetch = batch.prefetch > 0;
    while rows.len() < max_tasks && skipped < skipped::MAX_SKIPPED {
        let candidates = next.firsts.values().cloned().collect();
        let selection = fair_queues::select(store, now, candidates, weights.as_ref())?;
        let Some(before) = selection.task else {
            selection
                .changes
                .into_iter()
                .try_for_each(|change| store.record(change))?;
            break;
        };
        if !skipped::admits(store, claim, &before)? {
            skipped += 1;
            store.record(skipped::set_aside(store, now, claim, before.clone()))?;
            next.advance(&before, store, now)?;
            continue;
        }
        let lease = claim::Lease::new(store, now, claim, before.clone());
        may_prefetch = may_prefetch && prefetch::admits(store, &batch, &lease.after);
        if rows.len() >= free_slots && !may_prefetch {
            break;
        }
        bytes += counted_bytes(version, &lease.after);
        if bytes > batch.max_bytes && !rows.is_empty() {
            break;
        }
        rows.push(TaskRow::Live(lease.after.clone()));
        for change in lease.charge(store, now, claim)?.chain(selection.changes) {
            store.record(change)?;
        }
        next.advance(&before, store, now)?;
    }
    Ok(Outcome::Tasks(rows))
}

/// The next task to claim in each queue that allows a claim.
struct Candidates<'a> {
    claim: &'a Claim,
    firsts: BTreeMap<&'a str, Arc<Task>>,
    movable: oversized::MoveBudget,
}

impl<'a> Candidates<'a> {
    fn new(store: &mut impl ViewMut, now: Now, claim: &'a Claim) -> Result<Self, StoreError> {
        let mut next = Self {
            claim,
            firsts: BTreeMap::new(),
            movable: oversized::MoveBudget::new(store),
        };
        claim::requested_queues(claim).try_for_each(|queue| next.refresh(queue, store, now))?;
        Ok(next)
    }

    fn refresh(
        &mut self,
        queue: &'a str,
        store: &mut impl ViewMut,
        now: Now,
    ) -> Result<(), StoreError> {
        oversized::set_aside(
            store,
            (queue, &self.claim.current_state),
            now,
            &mut self.movable,
        )?;
        match claim::candidate_in(store, now, self.claim, queue)? {
            Some(task) => drop(self.firsts.insert(queue, task)),
            None => drop(self.firsts.remove(queue)),
        }
        Ok(())
    }

    /// Refreshes the candidates after a claim. The first task may also have changed in queues that share a limit with
    /// the claimed task's queue.
    fn advance(
        &mut self,
        claimed: &Task,
        store: &mut impl ViewMut,
        now: Now,
    ) -> Result<(), StoreError> {
        let limits = store.controls().limits();
        let shares = |queue: &&str| {
            *claimed.queue == **queue
                || limits
                    .for_queue(&claimed.queue)
                    .any(|limit| limit.covers(queue))
        };
        let queues: Vec<&'a str> = self.firsts.keys().copied().filter(shares).collect();
        queues
            .into_iter()
            .try_for_each(|queue| self.refresh(queue, store, now))
    }
}
