//! Accepts commands, and queues them for the orderer on the leader or for the forwarder on a follower.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};

use super::claim_watch::ClaimWatch;
use super::proposal::{
    BytesInFlight, OrdererInput, OutcomeSender, Proposal, estimated_extra_bytes, overloaded_error,
    reject_all, reserve_bytes,
};
use crate::clock;
use crate::node::error::NodeError;
use crate::proto::durable;
use crate::queue::Outcome;
use crate::raft::network::host::ForwardedBatch;
use crate::raft::pending_batches::{BatchFailure, OutcomeCallback};
use crate::raft::types::Commands;
use crate::raft::{Leadership, Raft};

/// The maximum number of commands in one queue. Further commands are rejected.
pub const MAX_WAITING: usize = 16_384;
const LEADER_TIMEOUT: Duration = Duration::from_millis(2500);

/// How long a command waits for a leader before it is rejected. This is longer than an election takes.
pub fn leader_timeout(raft: &Raft) -> Duration {
    raft.timeout_scale().apply(LEADER_TIMEOUT)
}

/// Accepts commands for the log; clones share the queues.
#[derive(Clone)]
pub struct Proposer {
    raft: Raft,
    orderer: mpsc::Sender<OrdererInput>,
    forwarder: mpsc::Sender<Proposal>,
    in_flight: Arc<AtomicUsize>,
    /// The part of `in_flight` that waits to be proposed.
    unproposed: Arc<AtomicUsize>,
}

impl Proposer {
    /// Creates the proposer, and the receiving ends of its queues for the orderer and the forwarder.
    pub fn new(raft: Raft) -> (Self, mpsc::Receiver<OrdererInput>, mpsc::Receiver<Proposal>) {
        let (orderer, to_order) = mpsc::channel(MAX_WAITING);
        let (forwarder, to_forward) = mpsc::channel(MAX_WAITING);
        let proposer = Self {
            raft,
            orderer,
            forwarder,
            in_flight: Arc::default(),
            unproposed: Arc::default(),
        };
        (proposer, to_order, to_forward)
    }

    /// Proposes one command immediately. The returned future waits for its outcome, and doesn't hold the command, which
    /// is large.
    ///
    /// # Errors
    /// Unavailable when it was not proposed, unknown when it may still be applied.
    pub fn propose(
        &self,
        command: &durable::Command,
    ) -> impl Future<Output = Result<Outcome, NodeError>> + use<> {
        self.propose_watched(command, None)
    }

    /// Like [`Proposer::propose`], and shows the outcome of a claim to `watch`, even if nobody waits for it any more.
    pub fn propose_watched(
        &self,
        command: &durable::Command,
        watch: Option<Arc<ClaimWatch>>,
    ) -> impl Future<Output = Result<Outcome, NodeError>> + use<> {
        let (answer, outcome) = oneshot::channel();
        let encoded = Commands::encode_one(command);
        let commands = std::slice::from_ref(command);
        let admitted = self.admit(encoded, commands, OutcomeSender::One(answer), watch);
        async {
            admitted?;
            outcome.await.unwrap_or_else(|_| Err(stopped_error()))
        }
    }

    /// Proposes several commands together; the returned future waits for all outcomes. The commands are applied in
    /// order, but are otherwise independent.
    ///
    /// # Errors
    /// As [`Proposer::propose`], for all of them.
    pub fn propose_all(
        &self,
        commands: &[durable::Command],
    ) -> impl Future<Output = Result<Vec<Outcome>, NodeError>> + use<> {
        self.propose_all_watched(commands, None)
    }

    /// Like [`Proposer::propose_all`], and shows the outcome of the last command, a claim, to `watch`.
    pub fn propose_all_watched(
        &self,
        commands: &[durable::Command],
        watch: Option<Arc<ClaimWatch>>,
    ) -> impl Future<Output = Result<Vec<Outcome>, NodeError>> + use<> {
        let (answer, outcomes) = oneshot::channel();
        let encoded = Commands::encode_all(commands);
        let admitted = self.admit(encoded, commands, OutcomeSender::Several(answer), watch);
        async {
            admitted?;
            outcomes.await.unwrap_or_else(|_| Err(stopped_error()))
        }
    }

    fn admit(
        &self,
        encoded: Bytes,
        commands: &[durable::Command],
        answer: OutcomeSender,
        watch: Option<Arc<ClaimWatch>>,
    ) -> Result<(), NodeError> {
        let claimed: usize = commands.iter().map(estimated_extra_bytes).sum();
        let in_flight = reserve_bytes(&self.in_flight, encoded.len() + claimed)?;
        self.enqueue(Proposal {
            commands: encoded,
            // A message of 16 MiB holds far fewer than 2^32 commands.
            count: commands.len() as u32,
            deadline: clock::monotonic() + leader_timeout(&self.raft),
            in_flight,
            answer,
            watch,
        });
        Ok(())
    }

    /// Reserves bytes in flight for commands that can't be proposed yet, until the reservation is dropped.
    ///
    /// # Errors
    /// If the limit on bytes in flight would be exceeded.
    pub fn reserve(&self, commands: &[durable::Command]) -> Result<[BytesInFlight; 2], NodeError> {
        let bytes = commands.iter().map(prost::Message::encoded_len).sum();
        Ok([
            reserve_bytes(&self.in_flight, bytes)?,
            reserve_bytes(&self.unproposed, bytes)?,
        ])
    }

    /// The size of the commands that were proposed and have no outcome yet.
    pub fn proposed_bytes(&self) -> u64 {
        let in_flight = self.in_flight.load(Ordering::Relaxed);
        in_flight.saturating_sub(self.unproposed.load(Ordering::Relaxed)) as u64
    }

    /// The Raft group that commands go to.
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    /// The number of commands currently in the queues.
    pub fn queued_commands(&self) -> usize {
        let used = |queue: usize, free: usize| queue - free;
        used(self.orderer.max_capacity(), self.orderer.capacity())
            + used(self.forwarder.max_capacity(), self.forwarder.capacity())
    }

    /// Queues a batch of commands from a follower.
    pub fn enqueue_forwarded(&self, commands: ForwardedBatch) {
        if let Err(refused) = self.orderer.try_send(OrdererInput::Forwarded(commands))
            && let OrdererInput::Forwarded(commands) = refused.into_inner()
        {
            let batch = commands.origin.batch;
            commands.refusals.reject(batch, BatchFailure::Overloaded);
        }
    }

    /// Queues a command for the orderer if this node is the leader, otherwise for the forwarder. If that choice turns
    /// out to be wrong, the command is queued again.
    pub fn enqueue(&self, proposal: Proposal) {
        let refused = match self.raft.leadership() {
            Leadership::Mine { .. } => {
                let sent = self.orderer.try_send(OrdererInput::Own(proposal));
                sent.err().map(mpsc::error::TrySendError::into_inner)
            }
            _ => {
                let sent = self.forwarder.try_send(proposal);
                sent.err()
                    .map(|refused| OrdererInput::Own(refused.into_inner()))
            }
        };
        if let Some(OrdererInput::Own(proposal)) = refused {
            proposal.reject(overloaded_error());
        }
    }

    /// Builds the callback for a batch of these commands. It responds to each one, or retries it if it was definitely
    /// not applied.
    pub fn outcome_callback(&self, proposals: Vec<Proposal>) -> OutcomeCallback {
        let proposer = self.clone();
        Box::new(move |result| match result {
            Ok(outcomes) => {
                let mut outcomes = outcomes.into_iter();
                for proposal in proposals {
                    proposal.respond(&mut outcomes);
                }
            }
            Err(BatchFailure::NothingDone) => proposer.retry(proposals),
            Err(BatchFailure::Overloaded) => reject_all(proposals, &overloaded_error()),
            Err(BatchFailure::NotMember) => {
                let why = "this node was removed from its cluster";
                reject_all(proposals, &NodeError::Unavailable(why.into()));
            }
            Err(BatchFailure::Unknown) => {
                let why = "the leader was lost before it confirmed that the command was committed";
                reject_all(proposals, &NodeError::Unknown(why.into()));
            }
            Err(BatchFailure::DiskStalled) => {
                let why = "the disk is stalled, so this node cannot confirm that the command was committed";
                reject_all(proposals, &NodeError::Unknown(why.into()));
            }
            Err(BatchFailure::HeldUp) => {
                let why = "a required checkpoint cannot be written to disk; if the command is in the log, it will be applied after that checkpoint";
                reject_all(proposals, &NodeError::Unknown(why.into()));
            }
        })
    }

    /// Retries commands that were definitely not applied, unless they have waited too long.
    fn retry(&self, proposals: Vec<Proposal>) {
        let now = clock::monotonic();
        for proposal in proposals {
            if !proposal.is_awaited() {
                continue;
            }
            if proposal.is_overdue(now) {
                proposal.reject(timeout_error(&self.raft));
            } else if let Err(refused) = self.forwarder.try_send(proposal) {
                refused.into_inner().reject(overloaded_error());
            }
        }
    }
}

fn stopped_error() -> NodeError {
    NodeError::Unknown("the node stopped before the outcome was known".into())
}

/// The error for commands that have waited too long for the log.
pub fn timeout_error(raft: &Raft) -> NodeError {
    let has_quorum = raft.is_single_node()
        || raft
            .quorum_age()
            .is_some_and(|age| age < leader_timeout(raft));
    NodeError::Unavailable(match raft.leadership() {
        Leadership::Mine { .. } if has_quorum => {
            "timed out waiting for the log to accept commands: the disk of this node or the disks of the other nodes are too slow".into()
        }
        Leadership::Of { leader, .. } => format!(
            "timed out waiting for the leader, node {}, to accept commands: it is overloaded, or the disks are too slow",
            leader.id()
        ),
        _ => "no leader with a quorum is known".into(),
    })
}
