//! Delegated claims: the leader proposes the waiting claim of a follower's worker stream, which saves a round trip.
//!
//! ```text
//!  follower ── enter, with the claim ──▶ leader
//!           ◀─ claiming ───────────────  proposes the claim
//!           ── accept ─────────────────▶ (overlaps the commit)
//!           ◀─ granted ────────────────  has applied the claim
//! ```
//!
//! The leader releases the tasks of a follower that does not accept in time. The stream therefore delivers them only after
//! the grant, or after it has withdrawn the delegation through the log. The session's fence orders the claim, the
//! release, the withdrawal and any takeover, so no delivered task is ever released. If the leader fails too, the tasks
//! stay with the session, until its worker reconnects or their leases expire.
//!
//! A delegated claim reserves memory only on the leader. While either node is short of it, the follower proposes its
//! claims itself, so that they wait for its own memory.

use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::FusedFuture;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout, timeout_at};

use super::delivery_budget::DeliveryBudget;
use super::delivery_pool::DeliveryPermit;
use super::dispatcher::Dispatcher;
use super::notice::WaitNotice;
use super::rivals::Rivals;
use super::tickets::{Ticket, Turn};
use crate::background;
use crate::node::error::NodeError;
use crate::node::health::HealthState;
use crate::node::propose::{PendingReleases, Proposer};
use crate::proto::durable::{
    ClaimTasks, Command, Fence, Fenced, Release, Target, command::Kind, fenced::Action,
};
use crate::proto::peer::{WaitWake, wait_wake::Stage};
use crate::queue::{Outcome, fence_key, fence_of};
use crate::raft::Leadership;
use crate::raft::network::wait_stream::{FollowerClaims, WakeSender};
use crate::store::Store;
use crate::store::rows::Task;

/// How long a follower waits for the grant of a claim that it has applied.
const GRANT_TIMEOUT: Duration = Duration::from_millis(200);
const RELEASE_TRIES: usize = 5;
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Both sides of delegated claims.
#[derive(Clone)]
pub struct Delegations {
    pub proposer: Proposer,
    pub store: Store,
    pub health: Arc<HealthState>,
    pub deliveries: Arc<DeliveryBudget>,
    pub releases: PendingReleases,
}

impl Delegations {
    /// Waits until a stream's claim is woken or granted. `None` if the wait has ended otherwise, with or without tasks.
    ///
    /// # Errors
    /// If the node rejects waiting claims.
    pub async fn wait(
        &self,
        ticket: &Ticket,
        (batch, stream): (&ClaimTasks, u64),
        stop: Pin<&mut impl Future<Output = ()>>,
    ) -> Result<Option<Turn>, NodeError> {
        let session = &ticket.claim().session;
        let is_leader = matches!(self.proposer.raft().leadership(), Leadership::Mine { .. });
        let (overdraft, mut batch) = (self.deliveries.next_overdraft(), batch.clone());
        let delegates = !is_leader
            && self.health.accepts_all_writes()
            && !self.deliveries.is_overdrawn()
            && !self.deliveries.stream_demand(&mut batch).is_contended;
        let Some(fence) = delegates.then(|| self.fence(session, stream)).flatten() else {
            let turn = ticket.enter(None)?;
            return tokio::select! {
                biased;
                () = stop => Ok(None),
                turn = turn => turn.ok().transpose(),
            };
        };

        let applied = self.store.lock().await_row(&fence_key(session));
        let mut applied = pin!(applied.notified().fuse());
        let claim = fenced(session, fence, Action::Claim(batch));
        let mut turn = ticket.enter(Some(Box::new(claim)))?;
        let turn = tokio::select! {
            biased;
            turn = &mut turn => turn.ok(),
            () = &mut applied => timeout(GRANT_TIMEOUT, turn).await.ok().and_then(Result::ok),
            () = stop => None,
            () = overdraft => None,
        };
        if let Some(Ok(Turn::Granted(_))) = turn {
            if !applied.is_terminated() {
                applied.await;
            }
            // The fence is written before the tasks are claimed, but the node's thread holds this lock for the whole entry.
            drop(self.store.lock());
            return turn.transpose();
        }

        // This bypasses admission, because a node that is shutting down must withdraw too.
        let withdrawal = command(fenced(session, fence, Action::Withdraw(true)));
        while self.proposer.propose(&withdrawal).await.is_err() {
            sleep(RETRY_DELAY).await;
        }
        let number = self.fence(session, stream).map(|fence| fence.number);
        let was_unused = number == Some(fence.number + 2);
        Ok(turn.transpose()?.filter(|_| was_unused))
    }

    /// A session's fence, if `stream` is its latest stream. The next log entry encounters a store error itself.
    pub fn fence(&self, session: &str, stream: u64) -> Option<Fence> {
        fence_of(&*self.store.lock(), session, stream).ok()?
    }

    /// Releases tasks that were never delivered, unless the fence has moved.
    pub async fn release(&self, session: &str, fence: Fence, tasks: Vec<&Task>) {
        let release = |task: &Task| {
            let target = Some(Target {
                uuid: task.uuid.as_bytes().to_vec().into(),
                attempt: task.attempt,
                ..Target::default()
            });
            let release = Release {
                target,
                is_undelivered: true,
                ..Release::default()
            };
            command(fenced(session, fence, Action::Release(release)))
        };
        let commands: Vec<_> = tasks.into_iter().map(release).collect();
        for _ in 0..RELEASE_TRIES {
            if commands.is_empty() || self.proposer.propose_all(&commands).await.is_ok() {
                return;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Serves a follower's waiting claims until its stream or this leadership ends.
    ///
    /// # Errors
    /// If this node is not the leader.
    pub fn serve(self, leader: &Dispatcher, follower: FollowerClaims) -> Result<(), String> {
        let no_leader = || "this node is not the leader".to_owned();
        let Leadership::Mine { term } = self.proposer.raft().leadership() else {
            return Err(no_leader());
        };
        let FollowerClaims {
            id,
            wakes,
            mut steps,
        } = follower;
        let (wake, mut woken) = mpsc::unbounded_channel();
        let wake = Box::new(move |message| _ = wake.send(message));
        let session = leader
            .begin_session(term, id.id(), wake)
            .ok_or_else(no_leader)?;
        let rivals = leader.rivals().clone();
        background::spawn(async move {
            let (mut claims, mut unaccepted) = (BTreeMap::new(), BTreeMap::new());
            loop {
                tokio::select! {
                    biased;
                    wakeup = woken.recv() => {
                        let Some(wake) = wakeup else { return };
                        let WaitWake { ticket, tasks, .. } = wake;
                        match claims.remove(&ticket).flatten().and_then(|claim: Box<Fenced>| self.admit(*claim, tasks, &rivals)) {
                            Some(claim) => {
                                unaccepted.insert(ticket, self.claim(claim, wake, wakes.clone()));
                            }
                            None => wakes.wake(wake),
                        }
                    }
                    step = steps.next() => {
                        let Some(mut step) = step.and_then(WaitNotice::from_message) else { return };
                        match &mut step {
                            WaitNotice::Enter { ticket, delegated, .. } => {
                                claims.insert(*ticket, delegated.take());
                            }
                            WaitNotice::Accept { ticket } => {
                                unaccepted.remove(ticket).map(|accept| accept.send(()));
                            }
                            WaitNotice::Leave { ticket } => {
                                claims.remove(ticket);
                                unaccepted.remove(ticket);
                            }
                        }
                        session.handle_notice(step);
                    }
                }
            }
        });
        Ok(())
    }

    /// Reduces a delegated claim to its share of the tasks, and reserves its memory. `None` leaves it to the follower.
    fn admit(
        &self,
        mut claim: Fenced,
        tasks: u32,
        rivals: &Rivals,
    ) -> Option<(Fenced, DeliveryPermit)> {
        let Some(Action::Claim(batch)) = &mut claim.action else {
            return None;
        };
        batch.max_tasks = batch.max_tasks.min(tasks);
        batch.next.iter_mut().for_each(|next| rivals.name_in(next));
        let demand = self.deliveries.stream_demand(batch);
        if demand.is_contended || !self.health.accepts_all_writes() {
            return None;
        }
        Some((claim, demand.pool.try_reserve(demand.bytes)?))
    }

    /// Proposes a delegated claim, and then either grants or releases its tasks. Returns the sender for the acceptance.
    fn claim(
        &self,
        (claim, memory): (Fenced, DeliveryPermit),
        WaitWake {
            ticket,
            tasks: share,
            ..
        }: WaitWake,
        wakes: WakeSender,
    ) -> oneshot::Sender<()> {
        let this = self.clone();
        let (session, fence) = (claim.session.clone(), claim.fence.unwrap_or_default());
        let outcome = self.proposer.propose(&command(claim));
        let send = move |stage: Stage, tasks| {
            wakes.wake(WaitWake {
                stage: stage.into(),
                tasks,
                number: fence.number,
                ticket,
                awaited: None,
            });
        };
        send(Stage::Claiming, 0);
        let (accept, accepted) = oneshot::channel();
        let pending = self.releases.begin();
        background::spawn(async move {
            let _pending = pending;
            let Ok(Outcome::Tasks(tasks)) = outcome.await else {
                return send(Stage::Woken, share);
            };
            let tasks = Vec::from_iter(tasks.iter().map(|task| -> &Task { task }));
            let _memory = this.deliveries.settle(Some(memory), tasks.iter().copied());
            let overdue = sleep(release_delay(&tasks));
            if let Ok(Ok(())) = timeout_at(overdue.deadline(), accepted).await {
                return send(Stage::Granted, tasks.len() as u32);
            }
            // A worker that reconnects in the meantime keeps the tasks.
            overdue.await;
            let number = fence.number + 1;
            this.release(&session, Fence { number, ..fence }, tasks)
                .await;
        });
        accept
    }
}

/// How long undelivered tasks wait for their worker. It ends before any of their leases.
pub fn release_delay(tasks: &[&Task]) -> Duration {
    match tasks.iter().any(|task| task.timeout_s == 1) {
        true => Duration::from_millis(500),
        false => Duration::from_secs(1),
    }
}

fn fenced(session: &str, fence: Fence, action: Action) -> Fenced {
    Fenced {
        session: session.to_owned(),
        fence: Some(fence),
        action: Some(action),
    }
}

fn command(fenced: Fenced) -> Command {
    Command {
        kind: Some(Kind::Fenced(fenced)),
        ..Command::default()
    }
}
