//! The claims that wait on this node, regardless of which node is the leader.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::notice::{WaitNotice, lanes_of};
use super::rivals::Rivals;
use crate::clock::Clock;
use crate::node::error::NodeError;
use crate::node::health::HealthState;
use crate::proto::durable::{Claim, Fenced};
use crate::proto::peer::{WaitWake, wait_wake::Stage};
use crate::store::claim_wakeups::Lane;
use crate::store::rows::Name;

/// The maximum number of waiting claims on this node. Further claims are rejected.
const MAX_WAITING: usize = 100_000;
/// The maximum total number of wait list entries for these claims. A claim needs one for each of its queues.
const MAX_LIST_ENTRIES: usize = 1_000_000;

/// Sends a claim its wakeup, or an error if it can't wait any longer.
type WakeClaim = oneshot::Sender<Result<Turn, NodeError>>;

/// How a claim's wait ends.
#[derive(Clone, Copy)]
pub enum Turn {
    /// This many tasks should be available, and the claim must be proposed.
    Woken(u32),
    /// The leader has claimed this many tasks for it.
    Granted(u32),
}

/// The claims that wait here; clones share them.
#[derive(Clone)]
pub struct Tickets {
    inner: Arc<Inner>,
}

struct Inner {
    clock: Arc<Clock>,
    health: Arc<HealthState>,
    table: Mutex<TicketTable>,
    /// Signals that there is a notice for the leader.
    news: Notify,
    /// What the leader has reported in the current session.
    rivals: Rivals,
    /// Whether any claim has needed those.
    needs_rivals: AtomicBool,
}

#[derive(Default)]
struct TicketTable {
    last_ticket: u64,
    last_since_ns: i64,
    waiting: BTreeMap<u64, WaitingClaim>,
    /// The number of waiting claims for each lane.
    lanes: HashMap<Lane, usize>,
    places: usize,
    /// The claims that the leader must be notified of: they are new, are waiting again, or have left.
    news: BTreeSet<u64>,
    /// The delegated claims whose acceptance is not sent yet.
    accepted: BTreeSet<u64>,
}

struct WaitingClaim {
    since_ns: i64,
    lanes: Arc<[Lane]>,
    claim: Arc<Claim>,
    delegated: Option<Box<Fenced>>,
    /// `None` while the claim holds a wakeup.
    call: Option<WakeClaim>,
}

impl Tickets {
    /// Creates an empty table. Claims may wait while `health` allows writes.
    pub fn new(clock: Arc<Clock>, health: Arc<HealthState>) -> Self {
        Self {
            inner: Arc::new(Inner {
                clock,
                health,
                table: Mutex::default(),
                news: Notify::new(),
                rivals: Rivals::default(),
                needs_rivals: AtomicBool::new(false),
            }),
        }
    }

    /// Issues a ticket for a new claim that may have to wait, ordered after all earlier ones.
    pub fn issue(&self, claim: &Claim) -> Ticket {
        let (lanes, claim) = (lanes_of(claim), Arc::new(claim.clone()));
        let mut table = self.inner.table.lock();
        table.last_ticket += 1;
        // This node's clock may be set back a little when it follows the leader's.
        let now_ns = self.inner.clock.now().steady_ns;
        table.last_since_ns = now_ns.max(table.last_since_ns + 1);
        Ticket {
            tickets: self.clone(),
            number: table.last_ticket,
            since_ns: table.last_since_ns,
            lanes: lanes.into(),
            claim,
        }
    }

    /// How many claims wait.
    pub fn count(&self) -> usize {
        self.inner.table.lock().waiting.len()
    }

    /// Names a claim's rivals. Even a node whose claims never wait needs a session with the leader for that.
    pub fn name_rivals(&self, claim: &mut Claim) {
        if !self.inner.needs_rivals.swap(true, Ordering::Relaxed) {
            self.inner.news.notify_one();
        }
        self.inner.rivals.name_in(claim);
    }

    /// Whether this node needs a session with the leader.
    pub fn needs_session(&self) -> bool {
        self.inner.needs_rivals.load(Ordering::Relaxed) || self.count() > 0
    }

    /// Forgets what the leader has reported, because its session has ended.
    pub fn forget_rivals(&self) {
        self.inner.rivals.lock().clear();
    }

    /// How many claims wait in the lanes of this one. A claim counts once for each lane.
    pub fn count_ahead_of(&self, claim: &Claim) -> u64 {
        let table = self.inner.table.lock();
        if table.lanes.is_empty() {
            return 0;
        }
        let lanes = lanes_of(claim);
        lanes
            .iter()
            .filter_map(|lane| table.lanes.get(lane))
            .sum::<usize>() as u64
    }

    /// Up to `limit` claims after a ticket that wait for one of these queues, with their tickets.
    pub fn waiting_in(
        &self,
        queues: &HashSet<Name>,
        after: u64,
        limit: usize,
    ) -> Vec<(u64, Arc<Claim>)> {
        let table = self.inner.table.lock();
        let later = table.waiting.range(after + 1..);
        later
            .filter(|(_, waiting)| waiting.lanes.iter().any(|lane| queues.contains(&lane.0)))
            .map(|(ticket, waiting)| (*ticket, waiting.claim.clone()))
            .take(limit)
            .collect()
    }

    /// Rejects all waiting claims, because the node now rejects writes.
    pub fn reject_all(&self, why: &str) {
        let mut table = self.inner.table.lock();
        for waiting in table.waiting.values_mut() {
            if let Some(call) = waiting.call.take() {
                // The claim may have been dropped already.
                let _ = call.send(Err(NodeError::Unavailable(why.to_owned())));
            }
        }
    }

    /// Wakes a claim. If the claim has left, the leader has been or will be notified of that.
    pub fn wake(&self, ticket: u64, tasks: u32) {
        self.receive(&WaitWake {
            ticket,
            tasks,
            ..WaitWake::default()
        });
    }

    /// Handles a message from the leader.
    pub fn receive(&self, wake: &WaitWake) {
        if let Some(awaited) = &wake.awaited {
            self.inner
                .rivals
                .set(&awaited.queue.as_str().into(), &awaited.states);
            return;
        }
        let mut table = self.inner.table.lock();
        let Some(waiting) = table.waiting.get_mut(&wake.ticket) else {
            return;
        };
        let fence = waiting.delegated.as_ref().and_then(|claim| claim.fence);
        let turn = match wake.stage() {
            Stage::Woken => Turn::Woken(wake.tasks.max(1)),
            _ if fence.is_none_or(|fence| fence.number != wake.number) => return,
            Stage::Granted => Turn::Granted(wake.tasks),
            Stage::Claiming => {
                table.accepted.insert(wake.ticket);
                return;
            }
        };
        if let Some(call) = waiting.call.take() {
            let _ = call.send(Ok(turn));
        }
    }

    /// Queues notices about all waiting claims, for a new leader.
    pub fn resend_all(&self) {
        let mut table = self.inner.table.lock();
        let standing = table.waiting.iter();
        let standing = standing.filter(|(_, waiting)| waiting.call.is_some());
        table.news = standing.map(|(ticket, _)| *ticket).collect();
    }

    /// The next message for the leader.
    pub fn next_notice(&self) -> Option<WaitNotice> {
        let mut table = self.inner.table.lock();
        if let Some(ticket) = table.accepted.pop_first() {
            return Some(WaitNotice::Accept { ticket });
        }
        while let Some(ticket) = table.news.pop_first() {
            match table.waiting.get(&ticket) {
                Some(waiting) if waiting.call.is_some() => {
                    return Some(WaitNotice::Enter {
                        ticket,
                        since_ns: waiting.since_ns,
                        lanes: waiting.lanes.clone(),
                        delegated: waiting.delegated.clone(),
                    });
                }
                // The claim holds a wakeup, and will either enter again or leave.
                Some(_) => {}
                None => return Some(WaitNotice::Leave { ticket }),
            }
        }
        None
    }

    /// Whether there is a message for the leader.
    pub fn has_notices(&self) -> bool {
        let table = self.inner.table.lock();
        !table.news.is_empty() || !table.accepted.is_empty()
    }

    /// Waits until there may be a message for the leader.
    pub async fn wait_for_notices(&self) {
        self.inner.news.notified().await;
    }
}

/// A claim's position in arrival order. Dropping it ends the wait.
pub struct Ticket {
    tickets: Tickets,
    number: u64,
    since_ns: i64,
    lanes: Arc<[Lane]>,
    claim: Arc<Claim>,
}

impl Ticket {
    /// The claim.
    pub fn claim(&self) -> &Claim {
        &self.claim
    }

    /// Whether earlier claims on this node are waiting for one of this claim's lanes.
    pub fn is_behind_others(&self) -> bool {
        let table = self.tickets.inner.table.lock();
        self.lanes.iter().any(|lane| table.lanes.contains_key(lane))
    }

    /// Enters the wait lists at this ticket's position. The returned receiver resolves when the claim is woken.
    ///
    /// # Errors
    /// If too many claims are waiting, or the node rejects writes.
    pub fn enter(
        &self,
        delegated: Option<Box<Fenced>>,
    ) -> Result<oneshot::Receiver<Result<Turn, NodeError>>, NodeError> {
        let inner = &self.tickets.inner;
        let mut guard = inner.table.lock();
        let table = &mut *guard;
        // Checked under the lock: claims that are already waiting when the health changes are rejected by `reject_all`.
        if !inner.health.is_ready()
            && let Some(why) = inner.health.get().write_rejection()
        {
            return Err(NodeError::Unavailable(why));
        }
        let (call, called) = oneshot::channel();
        if let Some(waiting) = table.waiting.get_mut(&self.number) {
            (waiting.call, waiting.delegated) = (Some(call), delegated);
        } else {
            let is_full = table.waiting.len() >= MAX_WAITING
                || table.places + self.lanes.len() > MAX_LIST_ENTRIES;
            if is_full {
                let why = "the node is overloaded: too many claims are waiting";
                return Err(NodeError::Unavailable(why.into()));
            }
            table.places += self.lanes.len();
            for lane in self.lanes.iter() {
                *table.lanes.entry(lane.clone()).or_default() += 1;
            }
            let waiting = WaitingClaim {
                since_ns: self.since_ns,
                lanes: self.lanes.clone(),
                claim: self.claim.clone(),
                delegated,
                call: Some(call),
            };
            table.waiting.insert(self.number, waiting);
        }
        table.news.insert(self.number);
        inner.news.notify_one();
        Ok(called)
    }

    /// Leaves the wait lists, and passes a wakeup on. The claim can enter again at its position.
    pub fn leave(&self) {
        let mut guard = self.tickets.inner.table.lock();
        let table = &mut *guard;
        if table.waiting.remove(&self.number).is_none() {
            return;
        }
        table.places -= self.lanes.len();
        for lane in self.lanes.iter() {
            if let Some(count) = table.lanes.get_mut(lane) {
                *count -= 1;
                if *count == 0 {
                    table.lanes.remove(lane);
                }
            }
        }
        table.news.insert(self.number);
        self.tickets.inner.news.notify_one();
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.leave();
    }
}
