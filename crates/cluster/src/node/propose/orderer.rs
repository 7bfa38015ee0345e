//! The leader's side: puts all queued commands into one log entry.
//!
//! The entry size adapts to the load: while the disks sync one entry, commands accumulate for the next
//! (`group_commit`). A follower's batch goes into the entry as received, still encoded.

mod waiting_claims;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::OptionFuture;
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;

use self::waiting_claims::add_waiting_claims;
use super::follower_wait::{EntryItem, FollowerWait};
use super::group_commit::{ExpectedClients, drain_available, gather};
use super::pacing::Pacing;
use super::proposal::{OrdererInput, Proposal, late_callback, reject_all};
use super::proposer::{MAX_WAITING, Proposer, leader_timeout, timeout_error};
use crate::clock::{self, Clock};
use crate::node::error::NodeError;
use crate::node::health::{Health, HealthState};
use crate::proto::durable::Command;
use crate::raft::network::host::ForwardedBatch;
use crate::raft::pending_batches::BatchFailure;
use crate::raft::types::{Commands, LeaderId};
use crate::raft::{Leadership, Raft};

/// The maximum number of entries in flight on a single node. While one is synced, the next is written. Three were
/// slower. With worker streams, two have no clear advantage over one.
const SINGLE_NODE_WINDOW: usize = 2;
/// On a single node, a second entry starts only with at least this many commands. Fewer complete sooner if
/// they share an entry with later ones.
const MIN_PIPELINED_COMMANDS: u32 = 24;
/// The maximum number of commands and batches in one entry.
const MAX_GROUP_ITEMS: usize = 1024;
/// The maximum accounted size of the commands in one entry. A larger command or batch gets its own entry.
const MAX_GROUP_BYTES: usize = 4 << 20;
/// How often to look for commands that have waited too long behind an entry.
const OVERDUE_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The extra time that commands wait while the disk can't keep up, since entries are still being accepted one by one.
const DISK_TIMEOUT: Duration = Duration::from_millis(7500);
/// The route of this node's own batches, which are never forwarded.
const LOCAL_ROUTE: u64 = 0;

/// Wakes the claims that these commands will give a task. Returns whether there were any.
pub type WakeClaims = Box<dyn Fn(&mut dyn Iterator<Item = Command>) -> bool + Send + Sync>;

/// An entry that Raft has not finished processing.
struct InFlightEntry {
    items: usize,
    commands: u32,
    /// The sessions of the followers that have commands in it.
    followers: BTreeSet<u64>,
    since: Duration,
    /// Whether it was committed.
    done: oneshot::Receiver<bool>,
}

/// Groups incoming commands until the node stops.
pub async fn run(
    proposer: Proposer,
    clock: Arc<Clock>,
    health: Arc<HealthState>,
    wake: WakeClaims,
    mut items_in: mpsc::Receiver<OrdererInput>,
) {
    let entry_commands = metrics::histogram!("corndogs_entry_commands");
    let mut under_way = VecDeque::with_capacity(SINGLE_NODE_WINDOW);
    let mut waiting = Vec::with_capacity(MAX_GROUP_ITEMS);
    let mut answered = ExpectedClients::default();
    let mut stragglers = FollowerWait::default();
    let (raft, mut pacing) = (proposer.raft(), Pacing::default());
    loop {
        let (is_full, delay) = next_start(raft, &pacing, &waiting, &under_way);
        if delay == Some(Duration::ZERO) {
            let answered = std::mem::take(&mut answered);
            stragglers.wait(&mut items_in, &mut waiting).await;
            gather(&mut items_in, &mut waiting, MAX_GROUP_ITEMS, &answered).await;
            waiting.retain(OrdererInput::is_awaited);
            add_waiting_claims(&wake, &mut items_in, &mut waiting).await;
            let rest = waiting.split_off(group_len(&waiting));
            let items = std::mem::replace(&mut waiting, rest);
            if let Some(gathered) = PendingEntry::from_items(&proposer, items) {
                entry_commands.record(f64::from(gathered.commands_count()));
                under_way.extend(gathered.propose(proposer.raft(), &clock).await);
            }
            continue;
        }
        let is_idle = under_way.is_empty();
        let oldest = under_way.front_mut();
        let since = oldest.as_ref().map_or(Duration::ZERO, |entry| entry.since);
        tokio::select! {
            biased;
            Some(done) = OptionFuture::from(oldest.map(|entry| &mut entry.done)) => {
                let (Some(entry), now) = (under_way.pop_front(), clock::monotonic()) else { continue };
                if done == Ok(true) && !raft.is_single_node() {
                    let sync = || Duration::from_micros(raft.log().sync_times().quantile_us(10));
                    pacing.record(now.saturating_sub(since), entry.commands, sync);
                }
                answered = ExpectedClients::default();
                if under_way.is_empty() && pacing.is_fast() {
                    let earlier = waiting.len() + items_in.len();
                    (answered.at, answered.all) = (now, entry.items + earlier);
                    stragglers.expect_followers(entry.followers, now, earlier);
                } else if under_way.is_empty() {
                    drain_available(&mut items_in, &mut waiting, MAX_GROUP_ITEMS);
                    let queued = waiting.iter().map(OrdererInput::commands_count).sum();
                    pacing.expect_clients(now, entry.commands, queued);
                }
            }
            // While no entry can start, commands stay in the channel, because receiving each one would cost a wakeup.
            received = items_in.recv_many(&mut waiting, MAX_GROUP_ITEMS), if !is_full => {
                if received == 0 {
                    return;
                }
            }
            Some(()) = OptionFuture::from(delay.map(sleep)) => {}
            // A leader without a quorum may wait a long time for its entry, but the commands queued behind it must not.
            () = sleep(OVERDUE_CHECK_INTERVAL), if !is_idle => {
                reject_overdue(proposer.raft(), &health, &mut items_in, &mut waiting, since);
            }
        }
    }
}

/// Whether the window is full, and the time until the next entry starts; `None` if that takes an event.
fn next_start(
    raft: &Raft,
    pacing: &Pacing,
    waiting: &[OrdererInput],
    under_way: &VecDeque<InFlightEntry>,
) -> (bool, Option<Duration>) {
    let count: u32 = waiting.iter().map(OrdererInput::commands_count).sum();
    let Some(last) = under_way.back() else {
        return (
            false,
            (count > 0).then(|| pacing.linger(clock::monotonic(), count)),
        );
    };
    let (window, delay) = if raft.is_single_node() {
        // A small entry after a large one costs about as much, and all other commands would wait for both.
        let is_large = count >= MIN_PIPELINED_COMMANDS.max(last.commands / 2);
        (SINGLE_NODE_WINDOW, is_large.then_some(Duration::ZERO))
    } else {
        let delay = (last.since + pacing.spacing()).saturating_sub(clock::monotonic());
        (pacing.window() as usize, (count > 0).then_some(delay))
    };
    // Commands in a late entry can't be rejected cleanly, so a leader that may have lost its quorum adds none.
    let is_late =
        |first: &InFlightEntry| clock::monotonic().saturating_sub(first.since) > pacing.overdue();
    let is_full = under_way.len() >= window
        || !raft.is_single_node() && under_way.front().is_some_and(is_late);
    (is_full, delay.filter(|_| !is_full))
}

/// Rejects this node's commands that have waited too long behind the entry proposed at `since`. Once that entry itself
/// is overdue, also returns the followers' batches to them. If the disk is stalled, nothing waits. In all cases,
/// nothing was done.
fn reject_overdue(
    raft: &Raft,
    health: &HealthState,
    items: &mut mpsc::Receiver<OrdererInput>,
    waiting: &mut Vec<OrdererInput>,
    since: Duration,
) {
    drain_available(items, waiting, MAX_WAITING);
    let (is_stalled, held_up) = match health.get() {
        Health::Stalled(why) => (true, Some(why)),
        _ => (false, raft.backpressure_reason()),
    };
    let patience = match held_up {
        Some(_) => DISK_TIMEOUT,
        None => Duration::ZERO,
    };
    let now = clock::monotonic().saturating_sub(patience);
    let is_stuck = now.saturating_sub(since) >= leader_timeout(raft);
    let is_overdue = |item: &mut OrdererInput| match item {
        _ if is_stalled => true,
        OrdererInput::Own(proposal) => proposal.is_overdue(now),
        OrdererInput::Forwarded(_) => is_stuck,
    };
    let mut own = Vec::new();
    for item in waiting.extract_if(.., is_overdue) {
        match item {
            OrdererInput::Own(proposal) => own.push(proposal),
            OrdererInput::Forwarded(batch) => batch
                .refusals
                .reject(batch.origin.batch, BatchFailure::NothingDone),
        }
    }
    if !own.is_empty() {
        let error = held_up.map_or_else(|| timeout_error(raft), NodeError::Unavailable);
        reject_all(own, &error);
    }
}

/// How many of the items, in order, go into one entry.
fn group_len(items: &[OrdererInput]) -> usize {
    let mut bytes = 0;
    let fit = items.iter().take_while(|item| {
        let fits = bytes == 0 || bytes + item.bytes() <= MAX_GROUP_BYTES;
        bytes += item.bytes();
        fits
    });
    fit.count()
}

/// The commands of one entry, and their origins.
struct PendingEntry {
    term: u64,
    commands: Vec<Bytes>,
    origins: Vec<crate::proto::durable::Origin>,
    /// This node's own batches.
    own: Vec<u64>,
    followers: BTreeSet<u64>,
    refusals: Vec<(u64, crate::raft::network::host::RejectionSender)>,
}

impl PendingEntry {
    /// Collects the items that this node may propose as leader of its current term, and returns the rest to their
    /// senders.
    fn from_items(proposer: &Proposer, items: Vec<OrdererInput>) -> Option<Self> {
        let Leadership::Mine { term } = proposer.raft().leadership() else {
            return_to_senders(proposer, items);
            return None;
        };
        let mut gathered = Self {
            term,
            commands: Vec::with_capacity(items.len()),
            origins: Vec::new(),
            own: Vec::new(),
            followers: BTreeSet::new(),
            refusals: Vec::new(),
        };
        let mut proposals = Vec::new();
        for item in items {
            match item {
                OrdererInput::Own(proposal) => proposals.push(proposal),
                OrdererInput::Forwarded(batch) if batch.term == term => {
                    // The order of arrival keeps a woken claim behind the command that woke it.
                    gathered.add_local(proposer, std::mem::take(&mut proposals));
                    gathered.add_forwarded(batch);
                }
                OrdererInput::Forwarded(batch) => {
                    batch
                        .refusals
                        .reject(batch.origin.batch, BatchFailure::NothingDone);
                }
            }
        }
        gathered.add_local(proposer, proposals);
        (!gathered.commands.is_empty()).then_some(gathered)
    }

    fn add_forwarded(&mut self, batch: ForwardedBatch) {
        self.commands.push(batch.commands);
        self.followers.insert(batch.origin.session);
        self.refusals.push((batch.origin.batch, batch.refusals));
        self.origins.push(batch.origin);
    }

    fn add_local(&mut self, proposer: &Proposer, proposals: Vec<Proposal>) {
        if proposals.is_empty() {
            return;
        }
        let commands: Vec<Bytes> = proposals
            .iter()
            .map(|proposal| proposal.commands.clone())
            .collect();
        let count = proposals.iter().map(|proposal| proposal.count).sum();
        let late = late_callback(&proposals);
        let done = proposer.outcome_callback(proposals);
        let batches = proposer.raft().batches();
        let leader = LeaderId {
            term: self.term,
            node_id: proposer.raft().me(),
        };
        if let Some(origin) = batches.register(leader, LOCAL_ROUTE, count, (done, late)) {
            self.own.push(origin.batch);
            self.commands.extend(commands);
            self.origins.push(origin);
        }
    }

    fn commands_count(&self) -> u32 {
        self.origins.iter().map(|origin| origin.commands).sum()
    }

    /// Hands the commands to Raft.
    async fn propose(self, raft: &Raft, clock: &Clock) -> Option<InFlightEntry> {
        let (items, commands_count) = (self.commands.len(), self.commands_count());
        let since = clock::monotonic();
        let commands = Commands::splice(clock.read(), self.commands.iter(), self.origins);
        let (finished, settled) = oneshot::channel();
        let batches = raft.clone();
        let on_settled = move |is_done: bool| {
            if !is_done {
                for (batch, refusals) in self.refusals {
                    refusals.reject(batch, BatchFailure::NothingDone);
                }
                for batch in self.own {
                    batches.batches().fail(batch, BatchFailure::NothingDone);
                }
            }
            // The orderer may have stopped.
            let _ = finished.send(is_done);
        };
        let proposed = raft.propose(commands, self.term, on_settled).await;
        proposed.ok().map(|()| InFlightEntry {
            items,
            commands: commands_count,
            followers: self.followers,
            since,
            done: settled,
        })
    }
}

/// Called when this node is no longer the leader. Requeues its own commands for the new leader, and returns the
/// followers' batches to them.
fn return_to_senders(proposer: &Proposer, items: Vec<OrdererInput>) {
    for item in items {
        match item {
            OrdererInput::Own(proposal) => proposer.enqueue(proposal),
            OrdererInput::Forwarded(batch) => {
                batch
                    .refusals
                    .reject(batch.origin.batch, BatchFailure::NothingDone);
            }
        }
    }
}
