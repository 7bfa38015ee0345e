//! The client through which openraft reaches a peer.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::{Stream, StreamExt};
use openraft::errors::{NetworkError, RPCError, Unreachable};
use openraft::impls::BasicNode;
use openraft::network::{
    Backoff, NetBackoff, NetStreamAppend, NetTransferLeader, NetVote, RPCOption, RaftNetworkFactory,
};
use openraft::raft::{
    AppendEntriesRequest, StreamAppendResult, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use tonic::Status;

use super::peers::{PeerClient, Peers, Purpose, answer_within, trouble};
use super::{acks, wire};
use crate::clock::Clock;
use crate::proto::peer;
use crate::raft::member_id::MemberId;
use crate::raft::types::{LogId, TypeConfig};
use crate::store::Store;

type Rpc<T> = Result<T, RPCError<TypeConfig>>;
type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;
type BoxStream<'a, T> = Pin<Box<dyn Stream<Item = T> + Send + 'a>>;

/// Makes the clients through which openraft reaches its peers.
pub struct PeerNetwork {
    peers: Peers,
    clock: Arc<Clock>,
    store: Store,
}

impl PeerNetwork {
    /// Appends carry the time of `clock`, and damaged snapshots are replaced from `store`.
    pub fn new(peers: Peers, clock: Arc<Clock>, store: Store) -> Self {
        Self {
            peers,
            clock,
            store,
        }
    }

    fn way(&self, target: MemberId, node: &BasicNode, purpose: Purpose) -> RaftPeer {
        self.peers.learn(target, &node.addr);
        RaftPeer {
            target,
            purpose,
            peers: self.peers.clone(),
            clock: self.clock.clone(),
            store: self.store.clone(),
            sends_heartbeats: false,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for PeerNetwork {
    type Network = RaftPeer;

    async fn new_client(&mut self, target: MemberId, node: &BasicNode) -> RaftPeer {
        self.way(target, node, Purpose::Log)
    }

    async fn new_heartbeat_client(&mut self, target: MemberId, node: &BasicNode) -> RaftPeer {
        RaftPeer {
            sends_heartbeats: true,
            ..self.way(target, node, Purpose::Log)
        }
    }

    async fn new_snapshot_client(&mut self, target: MemberId, node: &BasicNode) -> RaftPeer {
        self.way(target, node, Purpose::Snapshot)
    }
}

/// Openraft's client for one peer.
pub struct RaftPeer {
    pub(super) target: MemberId,
    purpose: Purpose,
    pub(super) peers: Peers,
    clock: Arc<Clock>,
    pub(super) store: Store,
    sends_heartbeats: bool,
}

impl RaftPeer {
    pub(super) fn client(&self) -> Result<PeerClient, Status> {
        self.peers.client(self.target, self.purpose)
    }

    /// Makes one call within its timeout. Logs when the peer stops answering, and when it answers again.
    async fn call<T>(
        &self,
        option: &RPCOption,
        call: impl AsyncFnOnce(PeerClient) -> Result<T, Status>,
    ) -> Rpc<T> {
        let answer = match self.client() {
            Ok(client) => answer_within(option.soft_ttl(), call(client)).await,
            Err(status) => Err(status),
        };
        self.peers.note_answer(self.target, &answer);
        answer.map_err(|status| unreachable(&status))
    }
}

fn unreachable(status: &Status) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string(trouble(status)))
}

fn nonsense(error: &wire::Nonsense) -> RPCError<TypeConfig> {
    RPCError::Network(NetworkError::from_string(error))
}

/// Tracks up to which index a peer has committed entries, from its answers on one stream.
#[derive(Clone)]
struct CommittedIndex {
    had: Arc<AtomicU64>,
    committed: Arc<AtomicU64>,
}

impl CommittedIndex {
    fn of(peers: &Peers, member: MemberId) -> Self {
        Self {
            had: peers.had_by(member),
            committed: Arc::default(),
        }
    }

    fn index(&self) -> u64 {
        self.had.load(Ordering::Relaxed)
    }

    /// Entries up to `log_id` are committed: they will never be removed from the log.
    fn committed(&self, log_id: Option<LogId>) {
        let index = log_id.map_or(0, |log_id| log_id.index);
        self.committed.fetch_max(index, Ordering::Relaxed);
    }

    /// The peer has answered that its log matches up to `index`.
    fn has(&self, index: u64) {
        let committed = self.committed.load(Ordering::Relaxed);
        self.had.fetch_max(index.min(committed), Ordering::Relaxed);
    }
}

/// None means the backoff in openraft's configuration.
impl NetBackoff<TypeConfig> for RaftPeer {
    fn backoff(&self) -> Option<Backoff> {
        None
    }
}

impl NetStreamAppend<TypeConfig> for RaftPeer {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Rpc<BoxStream<'s, Rpc<StreamAppendResult<TypeConfig>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        if self.sends_heartbeats {
            return self.open_stream(input);
        }
        Box::pin(async move {
            let mut restarted = Box::pin(self.peers.begin_replication(self.target));
            let responses = tokio::select! {
                biased;
                opened = self.open_stream(input) => opened?,
                () = &mut restarted => return Err(unreachable(&restart_status())),
            };
            Ok(Box::pin(responses.take_until(restarted)) as BoxStream<'s, _>)
        })
    }
}

/// The error of a stream that the leader ends because it made no progress.
pub(super) fn restart_status() -> Status {
    Status::aborted("replication is restarted")
}

impl RaftPeer {
    fn open_stream<'s>(
        &'s self,
        input: impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + 'static,
    ) -> BoxFuture<'s, Rpc<BoxStream<'s, Rpc<StreamAppendResult<TypeConfig>>>>> {
        Box::pin(async move {
            let (mut requests, unanswered) = acks::follow(input);
            // After a failure, openraft delays the first request: dial only once it is there.
            let Some(first) = requests.next().await else {
                return Ok(Box::pin(futures::stream::empty()) as BoxStream<'s, _>);
            };
            if self.peers.gives_way(self.target) {
                let why = Status::unavailable("it is being replaced, and doesn't answer");
                return Err(unreachable(&why));
            }
            let had = CommittedIndex::of(&self.peers, self.target);
            let (clock, peers, sent) = (self.clock.clone(), self.peers.clone(), had.clone());
            let mut had_index = had.index();
            let requests = futures::stream::iter([first])
                .chain(requests)
                .map(move |request| {
                    sent.committed(request.leader_commit);
                    let mut request = wire::append_out(request, clock.read());
                    request.had_index = std::mem::take(&mut had_index);
                    request.lacks_quorum = peers.leader_lacks_quorum();
                    request
                });
            let opened = match self.client() {
                Ok(mut client) => client.append(requests).await,
                Err(status) => Err(status),
            };
            self.peers.note_answer(self.target, &opened);
            let answers = opened.map_err(|status| unreachable(&status))?.into_inner();
            let answers = answers.map(move |answer| {
                let answer = answer.map_err(|status| unreachable(&status))?;
                let result = wire::appended_in(answer).map_err(|error| nonsense(&error))?;
                if let Ok(Some(matched)) = &result {
                    had.has(matched.index);
                }
                Ok(result)
            });
            Ok(Box::pin(unanswered.answered_by(answers)) as BoxStream<'s, _>)
        })
    }
}

impl NetVote<TypeConfig> for RaftPeer {
    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<VoteResponse<TypeConfig>> {
        self.ask_vote(&rpc, false, &option).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<VoteResponse<TypeConfig>> {
        self.ask_vote(&rpc, true, &option).await
    }
}

impl NetTransferLeader<TypeConfig> for RaftPeer {
    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<openraft::raft::TransferLeaderResponse<TypeConfig>> {
        let request = peer::TransferLeaderRequest {
            from_leader: Some(wire::vote_out(req.from_leader())),
            to: req.to_node_id().as_u64(),
            last_log_id: wire::log_id_out(req.last_log_id().copied()),
        };
        let answer = self
            .call(&option, async |mut client| {
                client.transfer_leader(request).await
            })
            .await?;
        let refusal = answer.into_inner().refusal;
        if !refusal.is_empty() {
            tracing::warn!(
                peer = %self.target,
                "the peer doesn't take the lead: {refusal}"
            );
        }
        // Openraft only logs this answer. If the peer takes the lead, its vote shows that.
        Ok(Ok(()))
    }
}

impl RaftPeer {
    async fn ask_vote(
        &self,
        rpc: &VoteRequest<TypeConfig>,
        pre_vote: bool,
        option: &RPCOption,
    ) -> Rpc<VoteResponse<TypeConfig>> {
        let request = wire::vote_request_out(rpc, pre_vote);
        let answer = self
            .call(option, async |mut client| client.vote(request).await)
            .await?
            .into_inner();
        wire::voted_in(answer).map_err(|error| nonsense(&error))
    }
}
