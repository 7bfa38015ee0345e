//! Linearizable reads: all waiting reads share one ReadIndex from the leader, wherever it runs.

use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use super::error::NodeError;
use super::propose::leader_timeout;
use crate::background;
use crate::clock;
use crate::raft::network::peers::Peers;
use crate::raft::pending_batches::ReadIndex;
use crate::raft::{Leadership, Raft};

/// The maximum number of waiting reads. Further reads are rejected.
const MAX_WAITING: usize = 16_384;
/// How long to wait before looking for a leader again.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(20);

type Waiter = oneshot::Sender<Result<(), NodeError>>;

/// Blocks reads until the local state is up to date; clones share the queue.
#[derive(Clone)]
pub struct ReadBarrier {
    waiting: mpsc::Sender<Waiter>,
}

impl ReadBarrier {
    /// Starts the reader; it stops when all handles are dropped.
    pub fn start(raft: Raft, peers: Peers) -> Self {
        let (waiting, reads) = mpsc::channel(MAX_WAITING);
        background::spawn(run(raft, peers, reads));
        Self { waiting }
    }

    /// Returns once this node's state includes every write that any node acknowledged before the call.
    ///
    /// # Errors
    /// If this can't be guaranteed now.
    pub async fn wait(&self) -> Result<(), NodeError> {
        let (waiter, fresh) = oneshot::channel();
        if self.waiting.try_send(waiter).is_err() {
            let why = "the node is overloaded: too many reads are waiting";
            return Err(NodeError::Unavailable(why.into()));
        }
        fresh
            .await
            .unwrap_or_else(|_| Err(NodeError::Unavailable("the node is shutting down".into())))
    }
}

async fn run(raft: Raft, peers: Peers, mut reads: mpsc::Receiver<Waiter>) {
    let mut waiting = Vec::new();
    while reads.recv_many(&mut waiting, MAX_WAITING).await > 0 {
        // Skip callers that have stopped waiting.
        waiting.retain(|waiter| !waiter.is_closed());
        if waiting.is_empty() {
            continue;
        }
        // A ReadIndex covers only reads that arrived before it was requested. Later reads wait for the next one.
        let fresh = catch_up(&raft, &peers).await;
        for waiter in waiting.drain(..) {
            drop(waiter.send(fresh.clone()));
        }
    }
}

/// Gets a ReadIndex and waits until this node has applied it. Failures are retried until `leader_timeout` expires,
/// which is safe because a read changes nothing.
async fn catch_up(raft: &Raft, peers: &Peers) -> Result<(), NodeError> {
    let until = clock::monotonic() + leader_timeout(raft);
    loop {
        let why = match read_index(raft, peers).await {
            Ok(index) => return wait_until_applied(raft, index, until).await,
            Err(why) => why,
        };
        let has_stopped = raft.status().failure.is_some();
        if has_stopped || clock::monotonic() >= until {
            return Err(NodeError::Unavailable(why));
        }
        raft.leadership_changed(LEADER_POLL_INTERVAL).await;
    }
}

async fn read_index(raft: &Raft, peers: &Peers) -> Result<ReadIndex, String> {
    match raft.leadership() {
        Leadership::Mine { .. } => {
            // Raft's core does not respond while it waits for the log.
            let index = tokio::time::timeout(leader_timeout(raft), raft.read_index()).await;
            let index = index.map_err(|_| "timed out waiting for a quorum or for the disk")?;
            index.map_err(|failure| failure.to_string())
        }
        Leadership::Of { leader, .. } => {
            let index = peers.read_index(leader).await;
            index.map_err(|why| format!("leader {leader}: {why}"))
        }
        Leadership::Nobody => Err("no leader with a quorum is known".into()),
    }
}

/// Waits until this node has applied the entry, with a deadline, since a partitioned follower may never apply it.
async fn wait_until_applied(
    raft: &Raft,
    index: ReadIndex,
    until: Duration,
) -> Result<(), NodeError> {
    let limit = until
        .saturating_sub(clock::monotonic())
        .max(LEADER_POLL_INTERVAL);
    match tokio::time::timeout(limit, raft.batches().wait_until_applied(index)).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(NodeError::Unavailable("the node has stopped".into())),
        Err(_) => {
            let why = format!("this node has not applied entry {} yet", index.index());
            Err(NodeError::Unavailable(why))
        }
    }
}
