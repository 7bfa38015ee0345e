//! Task claims. A claim that finds no task waits for one, if the caller asks for that (long polling).
//!
//! A claim that finds no task is a read, so idle workers cost no log entries. With an idempotency key it is a log
//! entry, since its response must be stored.

use std::ops::ControlFlow::{self, Break, Continue};
use std::pin::{Pin, pin};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt, OptionFuture};

use super::propose::{ClaimWatch, PendingReleases};
use super::wait::{Delegations, DeliveryPermit, Demand, Ticket, Turn, WaitTime, release_delay};
use super::{Envelope, Node, NodeError};
use crate::background::pin_in_place;
use crate::proto::durable::{self, RequestKey, command::Kind};
use crate::queue::Outcome;
use crate::queue::rules::idempotency_records;
use crate::raft::network::wait_stream::FollowerClaims;
use crate::read::claims;
use crate::store::View;
use crate::store::rows::Task;
use crate::store::waiters::Waiter;
use corndogs_protocol::version;

/// The delay before a rejected attempt is retried.
const RETRY_DELAY: Duration = Duration::from_millis(100);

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

/// A claim that accompanies another command.
pub struct NextClaim<'a> {
    /// What to claim.
    pub claim: durable::Claim,
    /// The claim's own idempotency key.
    pub key: Option<RequestKey>,
    /// Counts a claim against the caller's limits, and returns whether they allow it.
    pub count: &'a (dyn Fn() -> bool + Sync),
}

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
        if !self.has(version::CLAIM_NEXT) {
            return None;
        }
        // The claim would always take the slot that its worker has just freed, and starve other states, queues and nodes.
        let is_limited =
            self.read_local(|view| Ok(claims::has_concurrency_limit(view, &next.claim)));
        let may_claim = matches!(is_limited, Ok(false))
            && !self.delays_claims()
            && self.waits.tickets.count_ahead_of(&next.claim) == 0
            && (next.count)();
        let demand = may_claim.then(|| self.deliveries.demand(Some(&next.claim), 1, u64::MAX));
        let memory = demand.and_then(|demand| demand.pool.try_reserve(demand.bytes));
        let mut claim = durable::Claim {
            needs_previous: true,
            only_replays: memory.is_none(),
            ..next.claim
        };
        self.name_rivals(&mut claim);
        (memory.is_some() || next.key.is_some())
            .then(|| (Envelope::from(next.key).wrap(Kind::Claim(claim)), memory))
    }

    /// Claims from one of the lanes, and waits if no task is available.
    async fn claim_from_lanes(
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
            let memory = reserve(self.demand_of(kind), Some(&ticket), waited).await;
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
            .for_each(|next| self.name_rivals(next));
        self.execute(Kind::ClaimTasks(batch), None)
    }

    /// Lets a claim that is about to be proposed yield to the waiting claims of other stages.
    fn name_rivals(&self, claim: &mut durable::Claim) {
        self.waits.tickets.name_rivals(claim);
        if !claim.rivals.is_empty() && !self.has(version::STAGE_ORDER) {
            claim.rivals.clear();
        }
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

    fn demand_of(&self, kind: &Kind) -> Demand<'_> {
        let (max_tasks, max_bytes) = match kind {
            Kind::ClaimTasks(batch) => (batch.max_tasks, batch.max_bytes),
            _ => (1, u64::MAX),
        };
        self.deliveries.demand(claim_of(kind), max_tasks, max_bytes)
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

    /// The releases of claims that no worker has received, which a graceful shutdown finishes first.
    pub fn pending_releases(&self) -> &PendingReleases {
        &self.claim_watcher.releases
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

    /// A claim queues behind other waiting claims without an attempt, unless they may have declined a task that it can take.
    fn tries_first(&self, ticket: &Ticket) -> Result<bool, NodeError> {
        if !ticket.is_behind_others() {
            return Ok(true);
        }
        let now = self.clock.now();
        self.read_local(|view| claims::finds_declined(view, ticket.claim(), now))
    }

    /// Keeps a follower's claims in this node's wait lists.
    pub(super) fn serve_waiting_claims(&self, follower: FollowerClaims) -> Result<(), String> {
        self.delegations().serve(&self.waits.leader, follower)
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
        if let Some(claim) = claim_of(&kind)
            && key.is_none()
            && self.finds_nothing(claim).await?
        {
            return Ok(match kind {
                Kind::ClaimTasks(_) => (Outcome::Tasks(Vec::new()), None),
                _ => (Outcome::Task(None), None),
            });
        }
        let memory = reserve(self.demand_of(&kind), None, &call.waited).await;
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
            self.name_rivals(claim);
        }
        let new_watch = || self.claim_watcher.watch(key.clone());
        let watch = self
            .has(version::UNRECEIVED_CLAIMS)
            .then(|| call.watch.get_or_init(new_watch).clone());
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

    async fn finds_nothing(&self, claim: &durable::Claim) -> Result<bool, NodeError> {
        let now = self.clock.now();
        let nothing = |view: &dyn View| claims::would_find_nothing(view, claim, now);
        Ok(self.read_local(nothing)? && self.read(nothing).await?)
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
