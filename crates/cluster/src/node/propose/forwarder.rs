//! The follower's side: forwards commands to the leader, in batches over one stream.
//!
//! After a leader change, it finds the new leader automatically. While no leader is known, commands wait here.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::proposal::{Proposal, late_callback, reject_all};
use super::proposer::{Proposer, timeout_error};
use crate::background;
use crate::clock;
use crate::proto::peer;
use crate::raft::member_id::MemberId;
use crate::raft::network::forward::{RejectedBatches, forward_request};
use crate::raft::network::peers::Peers;
use crate::raft::pending_batches::BatchFailure;
use crate::raft::types::LeaderId;
use crate::raft::{Leadership, Raft};

/// The maximum number of batches in flight. Meanwhile, commands accumulate for the next batch.
const MAX_BATCHES_IN_FLIGHT: usize = 4;
/// The maximum number of commands in one batch.
const MAX_BATCH_COMMANDS: usize = 1024;
/// The maximum accounted size of the commands in one batch. A larger command is sent alone.
const MAX_BATCH_BYTES: usize = 1 << 20;
/// How long to wait before looking for a leader again.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long to wait for a free slot in the window before checking whether the leader has changed.
const PERMIT_TIMEOUT: Duration = Duration::from_millis(500);
/// How long batches on a broken stream stay in doubt before they fail, unless a new leader's entry resolves them
/// earlier.
const ORPHANED_BATCH_TIMEOUT: Duration = Duration::from_millis(2500);

/// Forwards commands until the node stops.
pub async fn run(proposer: Proposer, peers: Peers, mut proposals: mpsc::Receiver<Proposal>) {
    let mut route: Option<LeaderStream> = None;
    let mut routes = 0;
    let mut waiting = Vec::with_capacity(MAX_BATCH_COMMANDS);
    loop {
        if waiting.is_empty() && proposals.recv_many(&mut waiting, MAX_BATCH_COMMANDS).await == 0 {
            return;
        }
        reject_overdue(proposer.raft(), &mut waiting);
        match proposer.raft().leadership() {
            Leadership::Mine { .. } => {
                waiting
                    .drain(..)
                    .for_each(|proposal| proposer.enqueue(proposal));
                // Pause here: commands that are returned immediately would make this loop spin.
                proposer
                    .raft()
                    .leadership_changed(LEADER_POLL_INTERVAL)
                    .await;
            }
            Leadership::Of { leader, term } => {
                if !route
                    .as_ref()
                    .is_some_and(|route| route.is_open_to(leader, term))
                {
                    if route
                        .as_ref()
                        .is_some_and(|route| route.targets(leader, term))
                    {
                        // Pause before reopening the stream: if Raft has stopped, each new stream may end immediately.
                        proposer
                            .raft()
                            .leadership_changed(LEADER_POLL_INTERVAL)
                            .await;
                    }
                    routes += 1;
                    route = LeaderStream::open(&peers, proposer.raft(), leader, term, routes).await;
                }
                let Some(route) = &route else {
                    proposer
                        .raft()
                        .leadership_changed(LEADER_POLL_INTERVAL)
                        .await;
                    continue;
                };
                if let Some(room) = route.acquire_permit(proposer.raft()).await {
                    // Commands that arrived in the meantime join the batch.
                    while waiting.len() < MAX_BATCH_COMMANDS
                        && let Ok(proposal) = proposals.try_recv()
                    {
                        waiting.push(proposal);
                    }
                    if !route.send_next(&proposer, &mut waiting, room).await {
                        // Pause here: while Raft is stopped, each batch is returned immediately.
                        proposer
                            .raft()
                            .leadership_changed(LEADER_POLL_INTERVAL)
                            .await;
                    }
                }
            }
            Leadership::Nobody => {
                proposer
                    .raft()
                    .leadership_changed(LEADER_POLL_INTERVAL)
                    .await
            }
        }
    }
}

/// Rejects commands that have waited too long for a leader.
fn reject_overdue(raft: &Raft, waiting: &mut Vec<Proposal>) {
    let now = clock::monotonic();
    waiting.retain(Proposal::is_awaited);
    let overdue = waiting.extract_if(.., |proposal| proposal.is_overdue(now));
    reject_all(overdue, &timeout_error(raft));
}

/// The stream to one leader, in one term.
struct LeaderStream {
    number: u64,
    leader: LeaderId,
    batches: mpsc::Sender<peer::ForwardRequest>,
    window: Arc<Semaphore>,
}

impl LeaderStream {
    async fn open(
        peers: &Peers,
        raft: &Raft,
        leader: MemberId,
        term: u64,
        number: u64,
    ) -> Option<Self> {
        let link = peers.forward_stream(leader).await;
        let link = link
            .inspect_err(
                |why| tracing::debug!(%leader, "cannot forward commands to the leader: {why}"),
            )
            .ok()?;
        background::spawn(handle_rejections(
            raft.clone(),
            peers.clone(),
            number,
            link.refusals,
        ));
        Some(Self {
            number,
            leader: LeaderId {
                term,
                node_id: leader,
            },
            batches: link.batches,
            window: Arc::new(Semaphore::new(MAX_BATCHES_IN_FLIGHT)),
        })
    }

    fn targets(&self, leader: MemberId, term: u64) -> bool {
        (self.leader.node_id, self.leader.term) == (leader, term)
    }

    fn is_open_to(&self, leader: MemberId, term: u64) -> bool {
        self.targets(leader, term) && !self.batches.is_closed()
    }

    /// Waits for a free slot in the window; `None` if the stream has closed or the leader may have changed.
    async fn acquire_permit(&self, raft: &Raft) -> Option<OwnedSemaphorePermit> {
        tokio::select! {
            biased;
            room = self.window.clone().acquire_owned() => room.ok(),
            () = self.batches.closed() => None,
            () = raft.leadership_changed(PERMIT_TIMEOUT) => None,
        }
    }

    /// Sends the next batch of waiting commands; false if it was not sent.
    async fn send_next(
        &self,
        proposer: &Proposer,
        waiting: &mut Vec<Proposal>,
        room: OwnedSemaphorePermit,
    ) -> bool {
        let rest = waiting.split_off(batch_len(waiting));
        let batch = std::mem::replace(waiting, rest);
        self.send(proposer, batch, room).await
    }

    async fn send(
        &self,
        proposer: &Proposer,
        batch: Vec<Proposal>,
        room: OwnedSemaphorePermit,
    ) -> bool {
        let commands = concat_commands(&batch);
        let count = batch.iter().map(|proposal| proposal.count).sum();
        let late = late_callback(&batch);
        let answer = proposer.outcome_callback(batch);
        let done = Box::new(move |result| {
            drop(room);
            answer(result);
        });
        let batches = proposer.raft().batches();
        let Some(origin) = batches.register(self.leader, self.number, count, (done, late)) else {
            return false;
        };
        let request = forward_request(origin, commands, self.leader.term);
        let has_left = self.batches.send(request).await.is_ok();
        if !has_left {
            batches.fail(origin.batch, BatchFailure::NothingDone);
        }
        has_left
    }
}

fn batch_len(waiting: &[Proposal]) -> usize {
    let mut bytes = 0;
    let fit = waiting.iter().take_while(|proposal| {
        let fits = bytes == 0 || bytes + proposal.bytes() <= MAX_BATCH_BYTES;
        bytes += proposal.bytes();
        fits
    });
    fit.count()
}

fn concat_commands(batch: &[Proposal]) -> Bytes {
    if let [proposal] = batch {
        return proposal.commands.clone();
    }
    let bytes = batch.iter().map(|proposal| proposal.commands.len()).sum();
    let mut joined = BytesMut::with_capacity(bytes);
    for proposal in batch {
        joined.extend_from_slice(&proposal.commands);
    }
    joined.freeze()
}

/// Fails the batches that the leader rejects. When the stream ends, its other batches are in doubt until an entry of a
/// later leadership shows that they are not in the log, or `ORPHANED_BATCH_TIMEOUT` expires.
async fn handle_rejections(raft: Raft, peers: Peers, route: u64, mut refusals: RejectedBatches) {
    while let Some((batch, lost)) = refusals.next().await {
        if lost == BatchFailure::NotMember {
            peers.set_removed(true);
        }
        raft.batches().fail(batch, lost);
    }
    tokio::time::sleep(raft.timeout_scale().apply(ORPHANED_BATCH_TIMEOUT)).await;
    raft.batches().fail_route(route, BatchFailure::Unknown);
}
