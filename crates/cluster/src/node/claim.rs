//! Task claims. A claim that finds no task waits for one, if the caller asks for that (long polling).
//!
//! A claim that finds no task is a read, so idle workers cost no log entries. With an idempotency key it is a log
//! entry, since its response must be stored.

mod long_polling;
mod next_claim;
mod sessions;
mod streams;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;

use super::propose::{ClaimWatch, PendingReleases};
use super::wait::{DeliveryPermit, Demand, Ticket, WaitTime};
use super::{Envelope, Node, NodeError};
use crate::background::pin_in_place;
use crate::proto::durable::{self, RequestKey, command::Kind};
use crate::queue::Outcome;
use crate::read::claims;
use crate::store::{StoreError, View};
pub use next_claim::NextClaim;

/// The outcome of a claim, and the memory that was reserved for its tasks.
type Claimed = (Outcome, Option<DeliveryPermit>);

/// The state of a unary call that claims tasks.
#[derive(Default)]
pub struct ClaimCall {
    /// The time that it has waited for a task or for memory.
    pub waited: WaitTime,
    watch: OnceLock<Arc<ClaimWatch>>,
}

impl ClaimCall {
    /// Reports that the response is complete. Otherwise, the claim is undone once the call is dropped.
    pub fn mark_delivered(&self) {
        self.watch.get().inspect(|watch| watch.mark_delivered());
    }
}

/// The claim in a command that claims one task or several.
pub fn claim_of(kind: &Kind) -> Option<&durable::Claim> {
    match kind {
        Kind::Claim(claim) => Some(claim),
        Kind::ClaimTasks(batch) => batch.next.as_ref(),
        _ => None,
    }
}

/// The claim in a command that claims one task or several, for changing it.
pub fn claim_in(kind: &mut Kind) -> Option<&mut durable::Claim> {
    match kind {
        Kind::Claim(claim) => Some(claim),
        Kind::ClaimTasks(batch) => batch.next.as_mut(),
        _ => None,
    }
}

impl Node {
    /// Claims one or several tasks, and waits up to `wait` for the first one.
    ///
    /// Waiting claims are served in arrival order. Dropping the future cancels the claim, unless it is already in the
    /// log. It is then undone, unless [`ClaimCall::mark_delivered`] was called.
    ///
    /// # Errors
    /// As [`Node::execute`]; unavailable as soon as the node rejects claims.
    pub fn claim<'a>(
        &'a self,
        kind: Kind,
        key: Option<RequestKey>,
        wait: Duration,
        call: &'a ClaimCall,
    ) -> BoxFuture<'a, Result<Claimed, NodeError>> {
        pin_in_place(|| async move {
            match claim_of(&kind).filter(|_| !wait.is_zero()) {
                None => self.claim_now(kind, key, call).await,
                // Boxed, to keep the future small for claims that don't wait.
                Some(claim) => {
                    let ticket = self.waits.tickets.issue(claim);
                    Box::pin(self.claim_from_lanes(ticket, kind, key, wait, call)).await
                }
            }
        })
    }

    fn demand_of(&self, kind: &Kind, task_bytes: u64) -> Demand<'_> {
        let (max_tasks, max_bytes) = match kind {
            Kind::ClaimTasks(batch) => (batch.max_tasks, batch.max_bytes),
            _ => (1, u64::MAX),
        };
        self.deliveries.demand(task_bytes, max_tasks, max_bytes)
    }

    /// The releases of claims that no worker has received, which a graceful shutdown finishes first.
    pub fn pending_releases(&self) -> &PendingReleases {
        &self.claim_watcher.releases
    }

    /// Claims one or several tasks. A claim that finds no task costs no log entry, since a linearizable read can show
    /// that.
    ///
    /// A claim with an idempotency key is always proposed: an empty response must be stored too, and only the log's
    /// order determines whether the key already has a response.
    ///
    /// # Errors
    /// As [`Node::execute`].
    async fn claim_now(
        &self,
        kind: Kind,
        key: Option<durable::RequestKey>,
        call: &ClaimCall,
    ) -> Result<Claimed, NodeError> {
        let task_bytes = match claim_of(&kind) {
            Some(claim) if key.is_none() => self.find_next_task_bytes(claim).await?,
            claim => Some(self.deliveries.next_task_bytes(claim)),
        };
        let Some(task_bytes) = task_bytes else {
            return Ok(match kind {
                Kind::ClaimTasks(_) => (Outcome::Tasks(Vec::new()), None),
                _ => (Outcome::Task(None), None),
            });
        };
        let memory = reserve(self.demand_of(&kind, task_bytes), None, &call.waited).await;
        Ok((self.execute_claim(kind, key, call).await?, Some(memory)))
    }

    /// Like [`Node::execute`], and undoes the claim unless the call delivers its tasks.
    async fn execute_claim(
        &self,
        mut kind: Kind,
        key: Option<RequestKey>,
        call: &ClaimCall,
    ) -> Result<Outcome, NodeError> {
        if let Some(claim) = claim_in(&mut kind) {
            self.waits.tickets.name_rivals(claim);
        }
        let new_watch = || self.claim_watcher.watch(key.clone());
        let watch = Some(call.watch.get_or_init(new_watch).clone());
        let command = self.accept(Envelope::from(key).wrap(kind)).await?;
        self.proposer.propose_watched(&command, watch).await
    }

    /// Returns a command once it may be proposed.
    async fn accept(&self, command: durable::Command) -> Result<durable::Command, NodeError> {
        match self.check_writes(std::slice::from_ref(&command)) {
            Ok(()) => Ok(command),
            Err(refusal) => Ok(self.when_accepted(vec![command], refusal).await?.remove(0)),
        }
    }

    /// The predicted size of a claim's next task, or `None` if a linearizable read shows that it would find none.
    async fn find_next_task_bytes(&self, claim: &durable::Claim) -> Result<Option<u64>, NodeError> {
        let now = self.clock.now();
        let find = |view: &dyn View| -> Result<Option<u64>, StoreError> {
            let may_find = !claims::would_find_nothing(view, claim, now)?;
            Ok(may_find.then(|| claims::next_task_bytes(view, claim).unwrap_or(0)))
        };
        let local = self.read_local(find)?;
        if local.is_some() {
            return Ok(local);
        }
        self.read(find).await
    }
}

/// A claim that must wait for memory gives up its wakeup, because the leader would conclude that this node hangs.
async fn reserve(demand: Demand<'_>, ticket: Option<&Ticket>, waited: &WaitTime) -> DeliveryPermit {
    if let Some(memory) = demand.pool.try_reserve(demand.bytes) {
        return memory;
    }
    if let Some(ticket) = ticket {
        ticket.leave();
    }
    let _waits = waited.begin();
    demand.pool.reserve(demand.bytes).await
}
