//! Unary claims that wait for a task.

use std::pin::pin;
use std::time::Duration;

use futures::future::OptionFuture;

use super::{ClaimCall, Claimed, claim_of, reserve};
use crate::node::wait::Ticket;
use crate::node::{Node, NodeError};
use crate::proto::durable::{RequestKey, command::Kind};
use crate::queue::rules::idempotency_records;
use crate::read::claims;
use crate::store::waiters::Waiter;

/// The delay before a rejected attempt is retried.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The kind of a claim attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClaimAttempt {
    /// The claim has just arrived, and will wait if it finds no task.
    First,
    /// The leader has woken the claim because a task is available for it.
    Turn,
    /// The wait has expired. This attempt's result is the response, even if it is empty.
    Last,
}

impl Node {
    /// Claims from one of the lanes, and waits if no task is available.
    pub(super) async fn claim_from_lanes(
        &self,
        ticket: Ticket,
        kind: Kind,
        key: Option<RequestKey>,
        wait: Duration,
        call: &ClaimCall,
    ) -> Result<Claimed, NodeError> {
        let waited = &call.waited;
        let answered = key.as_ref().map(|key| {
            let mut state = self.store.lock();
            let name = idempotency_records::record_key(&*state, key);
            state.await_row(&name)
        });
        if self.has_idempotency_record(key.as_ref()).await? {
            return self.claim_now(kind, key, call).await;
        }
        // Another request with this key may complete in the meantime. Its response then applies to this one too.
        let answered = OptionFuture::from(answered.map(Waiter::notified));
        let over = async {
            tokio::select! {
                () = tokio::time::sleep(wait) => (),
                Some(()) = answered => (),
            }
        };
        let claimed = self
            .claim_or_wait(ticket, over, call, &kind, key.as_ref())
            .await;
        if !waited.get().is_zero() {
            self.waits.seconds.record(waited.get().as_secs_f64());
        }
        claimed
    }

    /// Whether a response is stored under this idempotency key, in which case there is no need to wait.
    async fn has_idempotency_record(&self, key: Option<&RequestKey>) -> Result<bool, NodeError> {
        let Some(key) = key else {
            return Ok(false);
        };
        let now = self.clock.now();
        self.read(|view| Ok(idempotency_records::find(view, now, key)?.is_some()))
            .await
    }

    /// Retries until the claim gets a task from one of the lanes, or `over` completes.
    async fn claim_or_wait(
        &self,
        ticket: Ticket,
        over: impl Future<Output = ()>,
        call: &ClaimCall,
        kind: &Kind,
        key: Option<&RequestKey>,
    ) -> Result<Claimed, NodeError> {
        let (mut over, waited) = (pin!(over), &call.waited);
        let key = |attempt| key_for_attempt(key, attempt);
        if self.tries_first(&ticket)? {
            let claimed = self
                .claim_now(kind.clone(), key(ClaimAttempt::First), call)
                .await?;
            if !claimed.0.is_empty() {
                return Ok(claimed);
            }
        }
        loop {
            let turn = ticket.enter(None)?;
            let waits = waited.begin();
            tokio::select! {
                biased;
                () = &mut over => break,
                turn = turn => turn.unwrap_or_else(|_| Err(shutdown_error()))?,
            };
            drop(waits);
            self.waits.turns.increment(1);
            let task_bytes = self.deliveries.next_task_bytes(claim_of(kind));
            let memory = reserve(self.demand_of(kind, task_bytes), Some(&ticket), waited).await;
            // Skip the check of the local state, because the task may not have reached this node yet.
            match self
                .execute_claim(kind.clone(), key(ClaimAttempt::Turn), call)
                .await
            {
                Ok(outcome) if outcome.is_empty() => self.waits.empty_turns.increment(1),
                // Nothing was done, and the wait has not expired. The claim keeps its wakeup during the delay, since
                // other claims would be rejected too.
                Err(NodeError::Unavailable(why) | NodeError::AwaitsSpace(why)) => {
                    tracing::debug!("claim continues to wait: {why}");
                    let _waits = waited.begin();
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                answer => return Ok((answer?, Some(memory))),
            }
        }
        drop(ticket);
        self.claim_now(kind.clone(), key(ClaimAttempt::Last), call)
            .await
    }

    /// A claim queues behind other waiting claims without an attempt, unless they may have declined a task that it can take.
    pub(super) fn tries_first(&self, ticket: &Ticket) -> Result<bool, NodeError> {
        if !ticket.is_behind_others() {
            return Ok(true);
        }
        let now = self.clock.now();
        self.read_local(|view| claims::finds_declined(view, ticket.claim(), now))
    }
}

/// The idempotency key for one attempt. An empty response is stored only for the last attempt, since the claim keeps
/// waiting after earlier ones.
fn key_for_attempt(key: Option<&RequestKey>, turn: ClaimAttempt) -> Option<RequestKey> {
    key.map(|key| RequestKey {
        skips_empty: turn != ClaimAttempt::Last,
        ..key.clone()
    })
}

fn shutdown_error() -> NodeError {
    NodeError::Unavailable("the node is shutting down".into())
}
