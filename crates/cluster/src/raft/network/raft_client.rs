//! The client through which openraft reaches a peer.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::{FutureExt, Stream, StreamExt};
use openraft::errors::{NetworkError, RPCError, Unreachable};
use openraft::impls::BasicNode;
use openraft::network::{
    Backoff, NetBackoff, NetStreamAppend, NetTransferLeader, NetVote, RPCOption, RaftNetworkFactory,
};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use tonic::Status;

use super::commit_notices::delay_unneeded;
use super::peers::{ChannelPurpose, PeerClient, Peers, format_status, with_timeout};
use super::wire;
use super::withdrawal::Withdrawal;
use crate::clock::Clock;
use crate::proto::peer;
use crate::raft::TimeoutScale;
use crate::raft::log::LogStore;
use crate::raft::member_id::MemberId;
use crate::raft::types::{LogId, TypeConfig};
use crate::store::Store;

type RpcResult<T> = Result<T, RPCError<TypeConfig>>;
type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;
type BoxStream<'a, T> = Pin<Box<dyn Stream<Item = T> + Send + 'a>>;

/// openraft sends a peer no heartbeat while another is in flight, and leaves the timeout to the transport.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(100);

/// Creates the clients through which openraft reaches its peers.
pub struct PeerNetwork {
    pub(in crate::raft) peers: Peers,
    clock: Arc<Clock>,
    log: LogStore,
    store: Store,
    pub(in crate::raft) withdrawal: Withdrawal,
}

impl PeerNetwork {
    /// Append requests carry the time of `clock` and the outline of `log`, and
    /// corrupt snapshots are rewritten from `store`.
    pub fn new(peers: Peers, clock: Arc<Clock>, log: LogStore, store: Store) -> Self {
        Self {
            peers,
            clock,
            log,
            store,
            withdrawal: Withdrawal::default(),
        }
    }

    /// The scale of this node's timeouts.
    pub fn timeout_scale(&self) -> TimeoutScale {
        self.peers.timeout_scale()
    }

    fn new_peer(&self, target: MemberId, node: &BasicNode, purpose: ChannelPurpose) -> RaftPeer {
        self.peers.record_address(target, &node.addr);
        RaftPeer {
            target,
            purpose,
            peers: self.peers.clone(),
            withdrawal: self.withdrawal.clone(),
            clock: self.clock.clone(),
            log: self.log.clone(),
            store: self.store.clone(),
            sends_heartbeats: false,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for PeerNetwork {
    type Network = RaftPeer;

    async fn new_client(&mut self, target: MemberId, node: &BasicNode) -> RaftPeer {
        self.new_peer(target, node, ChannelPurpose::Log)
    }

    async fn new_heartbeat_client(&mut self, target: MemberId, node: &BasicNode) -> RaftPeer {
        RaftPeer {
            sends_heartbeats: true,
            ..self.new_peer(target, node, ChannelPurpose::Log)
        }
    }

    async fn new_snapshot_client(&mut self, target: MemberId, node: &BasicNode) -> RaftPeer {
        self.new_peer(target, node, ChannelPurpose::Snapshot)
    }
}

/// Openraft's client for one peer.
pub struct RaftPeer {
    pub(super) target: MemberId,
    purpose: ChannelPurpose,
    pub(super) peers: Peers,
    withdrawal: Withdrawal,
    clock: Arc<Clock>,
    pub(super) log: LogStore,
    pub(super) store: Store,
    sends_heartbeats: bool,
}

impl RaftPeer {
    pub(super) fn client(&self) -> Result<PeerClient, Status> {
        if self.withdrawal.is_active() {
            return Err(Status::unavailable(
                "this node sends no requests while its disk is stalled",
            ));
        }
        self.peers.client(self.target, self.purpose)
    }

    /// The failures of a withdrawn node are not the peer's.
    fn record_response<T>(&self, response: &Result<T, Status>) {
        if !self.withdrawal.is_active() {
            self.peers.record_response(self.target, response);
        }
    }

    /// Makes one call with a timeout. Logs when the peer stops responding, and when it responds again.
    async fn call<T>(
        &self,
        option: &RPCOption,
        call: impl AsyncFnOnce(PeerClient) -> Result<T, Status>,
    ) -> RpcResult<T> {
        let answer = match self.client() {
            Ok(client) => with_timeout(option.soft_ttl(), call(client)).await,
            Err(status) => Err(status),
        };
        self.record_response(&answer);
        answer.map_err(|status| unreachable_error(&status))
    }
}

fn unreachable_error(status: &Status) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::from_string(format_status(status)))
}

fn malformed_error(error: &wire::MalformedMessage) -> RPCError<TypeConfig> {
    RPCError::Network(NetworkError::from_string(error))
}

/// Tracks the highest committed index that a peer has acknowledged, from its responses on one stream.
#[derive(Clone)]
struct AckedIndex {
    had: Arc<AtomicU64>,
    committed: Arc<AtomicU64>,
    matched: Arc<AtomicU64>,
}

impl AckedIndex {
    fn new(peers: &Peers, member: MemberId) -> Self {
        Self {
            had: peers.acked_index_counter(member),
            committed: Arc::default(),
            matched: Arc::default(),
        }
    }

    fn index(&self) -> u64 {
        self.had.load(Ordering::Relaxed)
    }

    /// Records that entries up to `log_id` are committed, so they will never be truncated from the log.
    fn record_commit(&self, log_id: Option<LogId>) {
        let index = log_id.map_or(0, |log_id| log_id.index);
        self.committed.fetch_max(index, Ordering::Relaxed);
        self.advance();
    }

    /// Records the peer's response that its log matches up to `index`.
    fn record_match(&self, index: u64) {
        self.matched.fetch_max(index, Ordering::Relaxed);
        self.advance();
    }

    fn advance(&self) {
        let committed = self.committed.load(Ordering::Relaxed);
        let matched = self.matched.load(Ordering::Relaxed);
        self.had
            .fetch_max(matched.min(committed), Ordering::Relaxed);
    }
}

/// `None` selects the backoff from openraft's configuration.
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
    ) -> BoxFuture<'s, RpcResult<BoxStream<'s, RpcResult<AppendResult<TypeConfig>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        if self.sends_heartbeats {
            return Box::pin(self.send_heartbeat(input));
        }
        Box::pin(async move {
            let mut restarted = Box::pin(self.peers.begin_replication(self.target));
            let responses = tokio::select! {
                biased;
                opened = self.open_stream(input) => opened?,
                () = &mut restarted => return Err(unreachable_error(&restart_status())),
            };
            Ok(Box::pin(responses.take_until(restarted)) as BoxStream<'s, _>)
        })
    }
}

/// The error of a stream that the leader ends because it made no progress.
pub(super) fn restart_status() -> Status {
    Status::aborted("replication is restarting")
}

impl RaftPeer {
    async fn send_heartbeat(
        &self,
        input: impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    ) -> RpcResult<BoxStream<'_, RpcResult<AppendResult<TypeConfig>>>> {
        let limit = self.peers.timeout_scale().apply(HEARTBEAT_TIMEOUT);
        let call = async {
            let mut responses = self.open_stream(input).await?;
            Ok(match responses.next().await {
                // openraft reads the stream to its end, so that the call is not reset.
                Some(first) => futures::stream::iter([first]).chain(responses).boxed(),
                None => futures::stream::empty().boxed(),
            })
        };
        let response = with_timeout(limit, call.map(Ok)).await;
        response.map_err(|status| unreachable_error(&status))?
    }

    fn open_stream<'s>(
        &'s self,
        mut requests: impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    ) -> BoxFuture<'s, RpcResult<BoxStream<'s, RpcResult<AppendResult<TypeConfig>>>>> {
        Box::pin(async move {
            // Don't dial until there is something to send.
            let Some(first) = requests.next().await else {
                return Ok(Box::pin(futures::stream::empty()) as BoxStream<'s, _>);
            };
            if self.peers.should_skip_replaced(self.target) {
                let why = Status::unavailable("the peer is being replaced and is not responding");
                return Err(unreachable_error(&why));
            }
            let had = AckedIndex::new(&self.peers, self.target);
            let (clock, peers, sent) = (self.clock.clone(), self.peers.clone(), had.clone());
            let (mut had_index, mut may_omit) = (had.index(), !self.sends_heartbeats);
            let callers = self.peers.callers_of(self.target).unwrap_or_default();
            // A heartbeat names a previous entry only once the peer's log has matched.
            let has_matched = self.sends_heartbeats && first.prev_log_id.is_some();
            let mut log_to_outline = (!has_matched).then(|| self.log.clone());
            sent.record_commit(first.leader_commit);
            let requests =
                requests.inspect(move |request| sent.record_commit(request.leader_commit));
            let requests = delay_unneeded(first, requests, callers.clone()).map(move |request| {
                let mut request = wire::encode_append_request(request, clock.read());
                request.had_index = std::mem::take(&mut had_index);
                request.omit_repeated_matches = std::mem::take(&mut may_omit);
                if let Some(log) = log_to_outline.take() {
                    request.log_outline = wire::encode_log_ids(&log.outline());
                }
                request.lacks_quorum = peers.leader_lacks_quorum();
                request.cannot_commit = peers.leader_cannot_commit();
                request
            });
            let withdrawal = self.withdrawal.clone();
            let requests =
                requests.take_while(move |_| std::future::ready(!withdrawal.is_active()));
            let opened = match self.client() {
                Ok(mut client) => client.append(requests).await,
                Err(status) => Err(status),
            };
            self.record_response(&opened);
            let answers = opened
                .map_err(|status| unreachable_error(&status))?
                .into_inner();
            let answers = answers.map(move |answer| {
                let answer = answer.map_err(|status| unreachable_error(&status))?;
                callers.record_response(answer.has_no_waiters);
                let result = wire::decode_append_response(answer)
                    .map_err(|error| malformed_error(&error))?;
                if let Ok(Some(matched)) = &result {
                    had.record_match(matched.index);
                }
                Ok(result)
            });
            Ok(Box::pin(answers) as BoxStream<'s, _>)
        })
    }
}

impl NetVote<TypeConfig> for RaftPeer {
    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        self.request_vote(&rpc, false, &option).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        self.request_vote(&rpc, true, &option).await
    }
}

impl NetTransferLeader<TypeConfig> for RaftPeer {
    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> RpcResult<openraft::raft::TransferLeaderResponse<TypeConfig>> {
        let request = peer::TransferLeaderRequest {
            from_leader: Some(wire::encode_vote(req.from_leader())),
            to: req.to_node_id().as_u64(),
            last_log_id: wire::encode_log_id(req.last_log_id().copied()),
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
                "peer rejected the leadership transfer: {refusal}"
            );
        }
        // openraft only logs this response. If the peer becomes leader, its vote shows that.
        Ok(Ok(()))
    }
}

impl RaftPeer {
    async fn request_vote(
        &self,
        rpc: &VoteRequest<TypeConfig>,
        pre_vote: bool,
        option: &RPCOption,
    ) -> RpcResult<VoteResponse<TypeConfig>> {
        let request = wire::encode_vote_request(rpc, pre_vote);
        let answer = self
            .call(option, async |mut client| client.vote(request).await)
            .await?
            .into_inner();
        wire::decode_vote_response(answer).map_err(|error| malformed_error(&error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::Vote;

    #[test]
    fn entry_counts_as_acknowledged_once_it_is_both_matched_and_committed() {
        let leader = Vote::new_committed(1, MemberId::founder(1)).leader_id;
        let peers = Peers::new(1, std::collections::BTreeMap::new(), None);
        let acked = AckedIndex::new(&peers, MemberId::founder(2));

        acked.record_match(7);
        assert_eq!(acked.index(), 0);
        // The follower does not respond to a commit notice, so no further match follows.
        acked.record_commit(Some(LogId::new(leader, 7)));
        assert_eq!(acked.index(), 7);

        acked.record_commit(Some(LogId::new(leader, 9)));
        assert_eq!(acked.index(), 7);
        acked.record_match(8);
        assert_eq!(peers.acked_index(MemberId::founder(2)), 8);
    }
}
