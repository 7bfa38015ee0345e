//! Claim: gives a worker the first claimable task in a state of one or several queues.

mod optional_fields;

use std::sync::Arc;

use self::optional_fields::claimed_extras;
use crate::now::Now;
use crate::proto::durable::Claim;
use crate::queue::base::interned_names;
use crate::queue::base::step::Step;
use crate::queue::limits::fair_queues::{self, Selection};
use crate::queue::limits::queue_weights::QueueWeights;
use crate::queue::limits::{consumption, queue_limits, stage_order};
use crate::queue::rules::{
    declined, retry_policy, return_state, skipped, stage, suspects, transition,
};
use crate::queue::{Outcome, TaskRow};
use crate::store::rows::{CachedHash, Name, Task};
use crate::store::{Change, StoreError, View};

pub(crate) fn step(view: &impl View, now: Now, claim: Claim) -> Result<Step, StoreError> {
    let selection = select(view, now, &claim)?;
    let Some(before) = selection.task else {
        return Ok((Outcome::Task(None), selection.changes));
    };
    if !skipped::admits(view, &claim, &before)? {
        return Ok((Outcome::Task(None), Vec::new()));
    }
    let lease = Lease::new(view, now, &claim, before);
    let outcome = Outcome::Task(Some(TaskRow::Live(lease.after.clone())));
    let changes = lease.charge(view, now, &claim)?.chain(selection.changes);
    Ok((outcome, changes.collect()))
}

/// The lease that a claim would get on a task.
pub(super) struct Lease {
    before: Arc<Task>,
    pub after: Arc<Task>,
    end_of_delay: Option<Change>,
}

impl Lease {
    pub fn new(view: &impl View, now: Now, claim: &Claim, task: Arc<Task>) -> Self {
        let (before, end_of_delay) = declined::end_delay(task);
        let resolved = retry_policy::resolved(view, &before);
        let mut after = to_claimed(view, now, claim, resolved.as_ref().unwrap_or(&*before));
        return_state::keep(view, &before, &mut after);
        stage::record_claim(view, &before, &mut after);
        Self {
            before,
            after: Arc::new(after),
            end_of_delay,
        }
    }

    /// Returns the changes that begin the lease, and charge it to its worker, its queue and its limits.
    pub fn charge<V: View>(
        self,
        view: &V,
        now: Now,
        claim: &Claim,
    ) -> Result<impl Iterator<Item = Change> + use<V>, StoreError> {
        let Self {
            before,
            after,
            end_of_delay,
        } = self;
        let by_worker = suspects::register(view, claim, &after)?;
        let by_queue = queue_limits::consume_token(view, &before.queue, now);
        let by_limits = consumption::charge_claim(view, &before)?;
        Ok(by_worker
            .into_iter()
            .chain(end_of_delay)
            .chain([Change::Replace { before, after }])
            .chain(by_queue)
            .chain(by_limits))
    }
}

/// Returns the queues that a claim requests, possibly with duplicates.
pub(crate) fn requested_queues(claim: &Claim) -> impl Iterator<Item = &str> {
    let is_given = claim.queues.is_empty() || !claim.queue.is_empty();
    let queue = is_given.then_some(claim.queue.as_str());
    queue
        .into_iter()
        .chain(claim.queues.iter().map(String::as_str))
}

/// Selects the next task across all requested queues that currently allow a claim.
fn select(view: &impl View, now: Now, claim: &Claim) -> Result<Selection, StoreError> {
    let mut candidates = Vec::new();
    for queue in requested_queues(claim) {
        candidates.extend(candidate_in(view, now, claim, queue)?);
    }
    let weights = QueueWeights::of(claim, requested_queues(claim));
    fair_queues::select(view, now, candidates, weights.as_ref())
}

/// Returns a queue's next task for this claim: a claimable one, or one that only other workers have declined.
pub(crate) fn candidate_in(
    view: &impl View,
    now: Now,
    claim: &Claim,
    queue: &str,
) -> Result<Option<Arc<Task>>, StoreError> {
    let mut claimable = next_claimable_in(view, now, queue, &claim.current_state)?;
    if let Some(task) = &claimable
        && stage_order::must_yield(view, now, task, stage_order::rivals_in(claim, queue))?
    {
        claimable = None;
    }
    let Some(declined) = declined::find_for(view, now, claim, queue)? else {
        return Ok(claimable);
    };
    let comes_first = |task: &Arc<Task>| match fair_queues::is_fair(view, queue) {
        // By age, one group's declined backlog would take every claim.
        true => task.priority >= declined.priority,
        false => task.claim_order() <= declined.claim_order(),
    };
    Ok(claimable.filter(comes_first).or(Some(declined)))
}

/// Returns the task that a claim of this queue and state would get now, if the queue's limits allow a claim.
pub(crate) fn next_claimable_in(
    view: &impl View,
    now: Now,
    queue: &str,
    state: &str,
) -> Result<Option<Arc<Task>>, StoreError> {
    if !queue_limits::allows_claim(view, queue, state, now) {
        return Ok(None);
    }
    let first = view.first_ready(queue, state)?;
    let first = first.filter(|task| !task.is_expired(now));
    Ok(match first {
        Some(task) if queue_limits::keyless_capacity(view, &task, now)?.is_available() => {
            Some(task)
        }
        _ => None,
    })
}

/// The row after the claim: states swapped first, then overridden.
fn to_claimed(view: &impl View, now: Now, claim: &Claim, before: &Task) -> Task {
    let overridden = |swapped: &Name, name: &str| match name.is_empty() {
        true => swapped.clone(),
        false => {
            let known = [&before.current_state, &before.auto_target_state];
            interned_names::state(view.counts(), &before.queue, &known, name)
        }
    };
    let worker = interned_names::worker(&before.worker, &claim.worker);
    let attempt = before.attempt.saturating_add(1);
    Task {
        current_state: overridden(&before.auto_target_state, &claim.override_current_state),
        auto_target_state: overridden(&before.current_state, &claim.override_auto_target_state),
        history: transition::append_claim(before, now.wall_ns, &worker, attempt),
        attempt,
        worker,
        timeout_s: lease_s(view, claim, before),
        update_time_ns: now.wall_ns,
        timed_from: now,
        claimed_ns: now.wall_ns.max(1),
        queue: before.queue.clone(),
        extras: claimed_extras(view, claim, before),
        payload: before.payload.clone(),
        known_hash: CachedHash::default(),
        ..*before
    }
}

/// Returns the lease duration in seconds; 0 means that the lease never expires. The first of these that sets a duration
/// takes precedence: the claim, the stage, the task, its queue, the server.
fn lease_s(view: &impl View, claim: &Claim, before: &Task) -> i64 {
    let control = view.controls().get(&before.queue);
    let stage = control.and_then(|control| control.settings.stages.get(&*before.current_state));
    let said = [
        claim.override_timeout_s,
        stage.map_or(0, |stage| stage.claim_timeout_s),
        before.claim_timeout_s,
        before.given_timeout_s,
        control.map_or(0, |control| control.settings.default_claim_timeout_s),
        claim.default_timeout_s,
    ];
    let first = said.into_iter().find(|timeout_s| *timeout_s != 0);
    first.unwrap_or(0).max(0)
}
