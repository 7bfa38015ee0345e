//! The leader's part: puts all waiting commands into one log entry.
//!
//! Entries size themselves: while the disks sync one, the commands for the next gather (`group_commit`).
//! A follower's batch goes into the entry as received, still encoded.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::OptionFuture;
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;

use super::group_commit::{JustAnswered, gather, take_more};
use super::proposal::{Proposal, ToOrder, refuse};
use super::proposer::{LEADER_TIMEOUT, MAX_WAITING, Proposer, timed_out};
use super::stragglers::{Item, Stragglers};
use crate::clock::{self, Clock};
use crate::node::error::NodeError;
use crate::raft::batches::NoOutcome;
use crate::raft::network::host::Forwarded;
use crate::raft::types::{Commands, LeaderId};
use crate::raft::{Leadership, Raft};

/// Entries in flight at once on a single node. While one is synced, the next is written. Three at a time were slower.
const WINDOW_ALONE: usize = 2;
/// Entries in flight at once in a cluster. There an entry costs about as much as twenty commands, so
/// fewer, larger entries are cheaper: with two in flight, the servers took a sixth more processor time.
const WINDOW_OF_CLUSTER: usize = 1;
/// While one entry is under way, another one begins only with this many commands: fewer are quicker in one entry with the next.
const MIN_SECOND: u32 = 24;
/// The most commands and batches in one entry.
const MAX_GROUP_ITEMS: usize = 1024;
/// The most bytes that the commands in one entry count for. A larger command or batch gets an entry of its own.
const MAX_GROUP_BYTES: usize = 4 << 20;
/// How often to look for commands that have waited too long behind an entry.
const LOOK_AGAIN: Duration = Duration::from_millis(500);
/// How much longer commands wait while the disk can't keep up: entries are still taken, one after the other.
const DISK_TIMEOUT: Duration = Duration::from_millis(7500);
/// The route of this node's own batches, which are never forwarded.
const OWN_ROUTE: u64 = 0;

/// An entry that Raft is not done with.
struct UnderWay {
    items: usize,
    commands: u32,
    /// The sessions of the followers that have commands in it.
    followers: BTreeSet<u64>,
    since: Duration,
    done: oneshot::Receiver<()>,
}

/// Groups incoming commands until the node stops.
pub async fn run(proposer: Proposer, clock: Arc<Clock>, mut items_in: mpsc::Receiver<ToOrder>) {
    let entry_commands = metrics::histogram!("corndogs_entry_commands");
    let mut under_way = VecDeque::with_capacity(WINDOW_ALONE);
    let mut waiting = Vec::with_capacity(MAX_GROUP_ITEMS);
    let mut answered = JustAnswered::default();
    let mut stragglers = Stragglers::default();
    loop {
        let is_full = under_way.len() >= window(proposer.raft());
        if !is_full && is_worth_an_entry(&waiting, under_way.back()) {
            let answered = std::mem::take(&mut answered);
            stragglers.wait(&mut items_in, &mut waiting).await;
            gather(&mut items_in, &mut waiting, MAX_GROUP_ITEMS, &answered).await;
            waiting.retain(ToOrder::is_wanted);
            let rest = waiting.split_off(group_len(&waiting));
            let items = std::mem::replace(&mut waiting, rest);
            if let Some(gathered) = Gathered::of(&proposer, items) {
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
            Some(_) = OptionFuture::from(oldest.map(|entry| &mut entry.done)) => {
                let entry = under_way.pop_front().filter(|_| under_way.is_empty());
                answered = JustAnswered::default();
                if let Some(entry) = entry {
                    let earlier = waiting.len() + items_in.len();
                    (answered.at, answered.all) = (clock::monotonic(), entry.items + earlier);
                    stragglers.expect(entry.followers, answered.at, earlier);
                }
            }
            // While no entry can begin, commands wait in the channel: taking each would cost a wake-up.
            received = items_in.recv_many(&mut waiting, MAX_GROUP_ITEMS), if !is_full => {
                if received == 0 {
                    return;
                }
            }
            // A leader without a quorum may wait long for its entry: the commands behind it must not.
            () = sleep(LOOK_AGAIN), if !is_idle => {
                refuse_overdue(proposer.raft(), &mut items_in, &mut waiting, since);
            }
        }
    }
}

/// Whether to begin an entry now: if none is under way, or if it is large, and at least half as large as the last one. Otherwise the first
/// commands to come after a large entry would get a small one, which costs about as much, and all others would wait for both.
fn is_worth_an_entry(waiting: &[ToOrder], under_way: Option<&UnderWay>) -> bool {
    let count: u32 = waiting.iter().map(ToOrder::commands_count).sum();
    count > 0 && under_way.is_none_or(|entry| count >= MIN_SECOND.max(entry.commands / 2))
}

/// While the entry proposed at `since` is in flight, refuses this node's commands that have waited too long.
/// Once the entry itself takes too long, followers' batches go back to them. In both cases, nothing was done.
fn refuse_overdue(
    raft: &Raft,
    items: &mut mpsc::Receiver<ToOrder>,
    waiting: &mut Vec<ToOrder>,
    since: Duration,
) {
    take_more(items, waiting, MAX_WAITING);
    let held_up = raft.held_up();
    let patience = match held_up {
        Some(_) => DISK_TIMEOUT,
        None => Duration::ZERO,
    };
    let now = clock::monotonic().saturating_sub(patience);
    let is_stuck = now.saturating_sub(since) >= LEADER_TIMEOUT;
    let is_overdue = |item: &mut ToOrder| match item {
        ToOrder::Own(proposal) => proposal.is_overdue(now),
        ToOrder::Forwarded(_) => is_stuck,
    };
    let mut own = Vec::new();
    for item in waiting.extract_if(.., is_overdue) {
        match item {
            ToOrder::Own(proposal) => own.push(proposal),
            ToOrder::Forwarded(batch) => batch
                .refusals
                .refuse(batch.origin.batch, NoOutcome::NothingDone),
        }
    }
    if !own.is_empty() {
        let error = held_up.map_or_else(|| timed_out(raft), NodeError::Unavailable);
        refuse(own, &error);
    }
}

fn window(raft: &Raft) -> usize {
    match raft.is_alone() {
        true => WINDOW_ALONE,
        false => WINDOW_OF_CLUSTER,
    }
}

/// How many of the items, in order, go into one entry.
fn group_len(items: &[ToOrder]) -> usize {
    let mut bytes = 0;
    let fit = items.iter().take_while(|item| {
        let fits = bytes == 0 || bytes + item.bytes() <= MAX_GROUP_BYTES;
        bytes += item.bytes();
        fits
    });
    fit.count()
}

/// One entry's commands and who waits for them.
struct Gathered {
    term: u64,
    commands: Vec<Bytes>,
    origins: Vec<crate::proto::durable::Origin>,
    /// This node's own batch, if it has commands in the entry.
    own: Option<u64>,
    followers: BTreeSet<u64>,
    refusals: Vec<(u64, crate::raft::network::host::RefusalSender)>,
}

impl Gathered {
    /// Gathers what this node may propose as leader of its current term; the rest goes back to its senders.
    fn of(proposer: &Proposer, items: Vec<ToOrder>) -> Option<Self> {
        let Leadership::Mine { term } = proposer.raft().leadership() else {
            return_all(proposer, items);
            return None;
        };
        let mut gathered = Self {
            term,
            commands: Vec::with_capacity(items.len()),
            origins: Vec::new(),
            own: None,
            followers: BTreeSet::new(),
            refusals: Vec::new(),
        };
        let mut proposals = Vec::new();
        for item in items {
            match item {
                ToOrder::Own(proposal) => proposals.push(proposal),
                ToOrder::Forwarded(batch) if batch.term == term => gathered.add(batch),
                ToOrder::Forwarded(batch) => {
                    batch
                        .refusals
                        .refuse(batch.origin.batch, NoOutcome::NothingDone);
                }
            }
        }
        gathered.add_own(proposer, proposals);
        (!gathered.commands.is_empty()).then_some(gathered)
    }

    fn add(&mut self, batch: Forwarded) {
        self.commands.push(batch.commands);
        self.followers.insert(batch.origin.session);
        self.refusals.push((batch.origin.batch, batch.refusals));
        self.origins.push(batch.origin);
    }

    fn add_own(&mut self, proposer: &Proposer, proposals: Vec<Proposal>) {
        if proposals.is_empty() {
            return;
        }
        let commands: Vec<Bytes> = proposals
            .iter()
            .map(|proposal| proposal.commands.clone())
            .collect();
        let count = proposals.iter().map(|proposal| proposal.count).sum();
        let done = proposer.on_outcomes(proposals);
        let batches = proposer.raft().batches();
        let leader = LeaderId {
            term: self.term,
            node_id: proposer.raft().me(),
        };
        if let Some(origin) = batches.register(leader, OWN_ROUTE, count, done) {
            self.own = Some(origin.batch);
            self.commands.extend(commands);
            self.origins.push(origin);
        }
    }

    fn commands_count(&self) -> u32 {
        self.origins.iter().map(|origin| origin.commands).sum()
    }

    /// Hands the commands to Raft.
    async fn propose(self, raft: &Raft, clock: &Clock) -> Option<UnderWay> {
        let (items, commands_count) = (self.commands.len(), self.commands_count());
        let since = clock::monotonic();
        let commands = Commands::splice(clock.read(), self.commands.iter(), self.origins);
        let (finished, settled) = oneshot::channel();
        let batches = raft.clone();
        let on_settled = move |is_done: bool| {
            if !is_done {
                for (batch, refusals) in self.refusals {
                    refusals.refuse(batch, NoOutcome::NothingDone);
                }
                if let Some(batch) = self.own {
                    batches.batches().give_up(batch, NoOutcome::NothingDone);
                }
            }
            // If the orderer is gone, nobody is left to tell.
            let _ = finished.send(());
        };
        let proposed = raft.propose(commands, self.term, on_settled).await;
        proposed.ok().map(|()| UnderWay {
            items,
            commands: commands_count,
            followers: self.followers,
            since,
            done: settled,
        })
    }
}

/// This node doesn't lead any more: hands its own commands in again, to reach the new leader, and returns followers' batches.
fn return_all(proposer: &Proposer, items: Vec<ToOrder>) {
    for item in items {
        match item {
            ToOrder::Own(proposal) => proposer.enqueue(proposal),
            ToOrder::Forwarded(batch) => {
                batch
                    .refusals
                    .refuse(batch.origin.batch, NoOutcome::NothingDone);
            }
        }
    }
}
