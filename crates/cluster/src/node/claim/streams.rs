//! The claims and leases of worker streams.

use std::ops::ControlFlow::{self, Break, Continue};
use std::pin::{Pin, pin};

use futures::future::FutureExt;

use super::reserve;
use crate::node::wait::{Delegations, DeliveryPermit, Ticket, Turn, WaitTime, release_delay};
use crate::node::{Node, NodeError};
use crate::proto::durable::{self, command::Kind};
use crate::queue::Outcome;
use crate::raft::network::wait_stream::FollowerClaims;
use crate::read::claims;
use crate::store::rows::Task;

impl Node {
    /// Claims up to the number of tasks in `batch` for a worker stream, or waits until one is available. The stream
    /// receives the tasks through its session's lease feed, and must not deliver them before this call returns. Returns
    /// early if `stop` completes while the claim is waiting. The result is the memory that was reserved for the tasks.
    ///
    /// Each call queues behind all earlier claims, so a stream that has received a task moves to the end of the wait
    /// list.
    ///
    /// # Errors
    /// As [`Node::execute`]. If the outcome is unknown, the session may still get tasks.
    pub async fn claim_for_stream(
        &self,
        batch: durable::ClaimTasks,
        stream: u64,
        stop: impl Future<Output = ()>,
    ) -> Result<Option<DeliveryPermit>, NodeError> {
        let mut stop = pin!(stop);
        if stop.as_mut().now_or_never().is_some() {
            return Ok(None);
        }
        let empty = durable::Claim::default();
        let ticket = self
            .waits
            .tickets
            .issue(batch.next.as_ref().unwrap_or(&empty));
        // The local state may be stale, but the leader then wakes the claim at once.
        let now = self.clock.now();
        if self.tries_first(&ticket)?
            && !self.read_local(|view| claims::would_find_nothing(view, ticket.claim(), now))?
            && let Break(memory) = self
                .attempt_for_stream(batch.clone(), &ticket, stop.as_mut())
                .await?
        {
            return Ok(memory);
        }
        let delegations = self.delegations();
        while let Some(turn) =
            Box::pin(delegations.wait(&ticket, (&batch, stream), stop.as_mut())).await?
        {
            self.waits.turns.increment(1);
            match turn {
                Turn::Granted(0) => {}
                Turn::Granted(_) => break,
                Turn::Woken(tasks) => {
                    let share = durable::ClaimTasks {
                        max_tasks: batch.max_tasks.min(tasks),
                        ..batch.clone()
                    };
                    if let Break(memory) = self
                        .attempt_for_stream(share, &ticket, stop.as_mut())
                        .await?
                    {
                        return Ok(memory);
                    }
                }
            }
            self.waits.empty_turns.increment(1);
        }
        Ok(None)
    }

    /// Approximately how many tasks a claim can take without overtaking the claims that wait on this node, and whether any do.
    pub fn spare_tasks(&self, claim: &durable::Claim) -> (u64, bool) {
        let now = self.clock.now();
        // A waiting claim encounters an error itself.
        let (tasks, is_limited) = self
            .read_local(|view| claims::backlog(view, claim, now))
            .unwrap_or_default();
        match self.waits.tickets.count_ahead_of(claim) {
            0 => (tasks, false),
            // The claim would take the capacity that its worker's completion has just freed.
            _ if is_limited => (0, true),
            waiting => (tasks.saturating_sub(waiting), true),
        }
    }

    /// Proposes a stream's claim, without waiting for tasks or memory.
    ///
    /// # Errors
    /// As [`Node::execute`].
    pub fn claim_batch(
        &self,
        mut batch: durable::ClaimTasks,
    ) -> impl Future<Output = Result<Outcome, NodeError>> + use<> {
        batch
            .next
            .iter_mut()
            .for_each(|next| self.waits.tickets.name_rivals(next));
        self.execute(Kind::ClaimTasks(batch), None)
    }

    /// Proposes a stream's claim once there is memory for it. The claim continues unless it finds tasks or is stopped.
    async fn attempt_for_stream(
        &self,
        mut batch: durable::ClaimTasks,
        ticket: &Ticket,
        stop: Pin<&mut impl Future<Output = ()>>,
    ) -> Result<ControlFlow<Option<DeliveryPermit>>, NodeError> {
        let (demand, waited) = (
            self.deliveries.stream_demand(&mut batch),
            WaitTime::default(),
        );
        let memory = tokio::select! {
            biased;
            memory = reserve(demand, Some(ticket), &waited) => memory,
            () = stop => return Ok(Break(None)),
        };
        let outcome = self.claim_batch(batch).await?;
        Ok(match outcome.is_empty() {
            true => Continue(()),
            false => Break(Some(memory)),
        })
    }

    /// Releases the tasks that a stream claimed just as it ended, unless its worker reconnects soon.
    pub async fn release_undelivered(&self, session: &str, stream: u64, tasks: Vec<&Task>) {
        let _pending = self.claim_watcher.releases.begin();
        tokio::time::sleep(release_delay(&tasks)).await;
        let delegations = self.delegations();
        if let Some(fence) = delegations.fence(session, stream) {
            delegations.release(session, fence, tasks).await;
        }
    }

    fn delegations(&self) -> Delegations {
        Delegations {
            proposer: self.proposer.clone(),
            store: self.store.clone(),
            health: self.health.clone(),
            deliveries: self.deliveries.clone(),
            releases: self.claim_watcher.releases.clone(),
        }
    }

    /// Keeps a follower's claims in this node's wait lists.
    pub(in crate::node) fn serve_waiting_claims(
        &self,
        follower: FollowerClaims,
    ) -> Result<(), String> {
        self.delegations().serve(&self.waits.leader, follower)
    }
}
