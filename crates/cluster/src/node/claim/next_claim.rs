//! A claim in the same log entry as an update or a completion.

use super::{ClaimCall, Claimed};
use crate::node::wait::DeliveryPermit;
use crate::node::{Envelope, Node, NodeError};
use crate::proto::durable::{self, RequestKey, command::Kind};
use crate::queue::Outcome;
use crate::read::claims;

/// A claim that accompanies another command.
pub struct NextClaim<'a> {
    /// What to claim.
    pub claim: durable::Claim,
    /// The claim's own idempotency key.
    pub key: Option<RequestKey>,
    /// Counts a claim against the caller's limits, and returns whether they allow it.
    pub count: &'a (dyn Fn() -> bool + Sync),
}

impl Node {
    /// Executes a command and, if it returns a task, a claim in the same log entry. The claim is skipped if it would delay
    /// that command, or could overtake a waiting claim. Like any other, it is undone unless `call` delivers its task.
    ///
    /// # Errors
    /// As [`Node::execute`].
    pub async fn execute_and_claim(
        &self,
        (kind, envelope): (Kind, Envelope),
        next: NextClaim<'_>,
        call: &ClaimCall,
    ) -> Result<(Outcome, Claimed), NodeError> {
        let first = envelope.wrap(kind);
        self.store_progress_before(&first);
        let first = self.accept(first).await?;
        let Some((claim, memory)) = self.plan_next_claim(next) else {
            let outcome = self.proposer.propose(&first).await?;
            return Ok((outcome, (Outcome::Task(None), None)));
        };
        let new_watch = || self.claim_watcher.watch(claim.key.clone());
        let watch = Some(call.watch.get_or_init(new_watch).clone());
        let outcomes = self.proposer.propose_all_watched(&[first, claim], watch);
        let [outcome, claimed] = <[Outcome; 2]>::try_from(outcomes.await?)
            .map_err(|_| NodeError::unexpected_outcome())?;
        Ok((outcome, (claimed, memory)))
    }

    /// A skipped claim with a key is still proposed, because the call may be the retry of one that has claimed a task.
    fn plan_next_claim(
        &self,
        next: NextClaim<'_>,
    ) -> Option<(durable::Command, Option<DeliveryPermit>)> {
        // The claim would always take the slot that its worker has just freed, and starve other states, queues and nodes.
        let found = self.read_local(|view| {
            let task_bytes = claims::next_task_bytes(view, &next.claim).unwrap_or(0);
            Ok((claims::has_concurrency_limit(view, &next.claim), task_bytes))
        });
        let (is_limited, task_bytes) = found.unwrap_or((true, 0));
        let may_claim = !is_limited
            && !self.delays_claims()
            && self.waits.tickets.count_ahead_of(&next.claim) == 0
            && (next.count)();
        let demand = may_claim.then(|| self.deliveries.demand(task_bytes, 1, u64::MAX));
        let memory = demand.and_then(|demand| demand.pool.try_reserve(demand.bytes));
        let mut claim = durable::Claim {
            needs_previous: true,
            only_replays: memory.is_none(),
            ..next.claim
        };
        self.waits.tickets.name_rivals(&mut claim);
        (memory.is_some() || next.key.is_some())
            .then(|| (Envelope::from(next.key).wrap(Kind::Claim(claim)), memory))
    }
}
