//! The server side of the peer protocol: checks callers, and passes their requests to Raft and to the node.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use futures::future::ready;
use futures::{Stream, StreamExt};
use openraft::raft::TransferLeaderRequest;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Request, Response, Status, Streaming};
use uuid::Uuid;

use super::commit_notices::RepeatedMatches;
use super::gate::{Gate, SameCluster};
use super::handshake::{MembershipStatus, members_from_proto, members_to_proto};
use super::headers::sender;
use super::host::{ForwardedBatch, PeerHost, RejectionSender, Requester};
use super::peers::Peers;
use super::wait_stream::FollowerClaims;
use super::{blobs, snapshot_fetch, snapshot_receiver, state_hashes, wire};
use crate::background;
use crate::clock::Clock;
use crate::now::ClockReading;
use crate::proto::peer::peer_service_server::PeerService;
use crate::proto::{cluster, durable, peer};
use crate::raft::log_conflict::LeaderLog;
use crate::raft::member_id::MemberId;
use crate::raft::pending_batches::{BatchFailure, ReadIndex};
use crate::raft::types::Commands;
use crate::raft::{ChangeFailure, Raft};

/// An invitation to join a cluster, and the channel for the response.
pub struct Invitation {
    /// The cluster's id.
    pub cluster_id: Uuid,
    /// The inviting node.
    pub from: u64,
    /// The incarnation that this node gets in the cluster; 0 during bootstrap.
    pub incarnation: u64,
    /// The members that the inviting node was configured with.
    pub members: std::collections::BTreeMap<u64, String>,
    /// Receives the response: acceptance, or the reason for rejecting.
    pub answer: oneshot::Sender<Result<(), String>>,
}

struct RunningNode {
    raft: Raft,
    host: Arc<dyn PeerHost>,
}

impl RunningNode {
    /// Fails if this leader, or an earlier one, lacks entries that this node has committed.
    fn check_leader_log(&self, theirs: &LeaderLog) -> Result<(), Status> {
        if let Some(why) = self.raft.detect_log_conflict(theirs) {
            self.host.on_log_conflict(why);
        }
        self.require_no_log_conflict()
    }

    fn require_no_log_conflict(&self) -> Result<(), Status> {
        match self.raft.log_conflict() {
            None => Ok(()),
            Some(_) => Err(Status::failed_precondition(format!(
                "node {} has committed entries that the other nodes have lost; keep its volume, and see its log",
                self.raft.me().id()
            ))),
        }
    }
}

/// Serves peers; clones share it.
#[derive(Clone)]
pub struct PeerServer {
    peers: Peers,
    clock: Arc<Clock>,
    /// The highest cluster version that this node supports.
    known_version: u32,
    running: Arc<OnceLock<RunningNode>>,
    invitations: mpsc::Sender<Invitation>,
    /// This node has lost committed entries, and no longer participates in the cluster.
    has_lost: Arc<AtomicBool>,
}

impl PeerServer {
    /// Until [`PeerServer::run`] is called, the server only responds to greetings and forwards invitations.
    pub fn new(
        peers: Peers,
        clock: Arc<Clock>,
        known_version: u32,
        invitations: mpsc::Sender<Invitation>,
    ) -> Self {
        Self {
            peers,
            clock,
            known_version,
            running: Arc::default(),
            invitations,
            has_lost: Arc::default(),
        }
    }

    /// Starts routing calls to the running node.
    pub fn run(&self, raft: Raft, host: Arc<dyn PeerHost>) {
        // The cell is empty, since a process has only one node.
        let _ = self.running.set(RunningNode { raft, host });
    }

    /// The gate that rejects calls that are not meant for this node.
    pub fn gate(&self) -> Gate {
        Gate::new(self.peers.clone())
    }

    /// The running node, for a call that must come from its cluster.
    fn running_node<T>(&self, request: &Request<T>) -> Result<&RunningNode, Status> {
        let node = self.node_for_status(request)?;
        node.require_no_log_conflict()?;
        Ok(node)
    }

    /// As [`Self::running_node`], but also after a log conflict.
    fn node_for_status<T>(&self, request: &Request<T>) -> Result<&RunningNode, Status> {
        require_same_cluster(request)?;
        if self.has_lost.load(Ordering::Relaxed) {
            let why = format!("node {} has lost data; see its log", self.peers.me());
            return Err(Status::failed_precondition(why));
        }
        let starting = || Status::unavailable(format!("node {} is starting", self.peers.me()));
        self.running.get().ok_or_else(starting)
    }

    /// The voters or the learners, as this node knows them.
    fn current_members(&self, is_voter: bool) -> Vec<durable::Member> {
        let members = self.running.get().map(|node| node.raft.status().members);
        let members = members.into_iter().flatten();
        members
            .filter(|member| member.is_voter == is_voter)
            .map(|member| durable::Member {
                id: member.id.id(),
                address: self.peers.address(member.id).unwrap_or(member.address),
            })
            .collect()
    }

    /// Records that the leader is alive, and follows its clock.
    fn record_leader_contact(&self, node: &RunningNode, request: &peer::AppendRequest) {
        let Ok(vote) = wire::decode_vote(request.vote) else {
            return;
        };
        if node.raft.record_leader_contact(vote.leader_id) {
            self.peers.set_removed(false);
            self.peers.set_lacks_quorum(request.lacks_quorum);
            self.peers.set_cannot_commit(request.cannot_commit);
            if let Some(now) = request.now {
                let era = request.era;
                self.clock.follow(ClockReading { now, era });
            }
        }
    }
}

fn require_same_cluster<T>(request: &Request<T>) -> Result<(), Status> {
    let from_here = request.extensions().get::<SameCluster>();
    let stranger = || Status::failed_precondition("the call does not specify a cluster");
    from_here.map(drop).ok_or_else(stranger)
}

fn invalid_status(error: wire::MalformedMessage) -> Status {
    Status::invalid_argument(error.to_string())
}

fn stopped_status(error: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("the node has stopped: {error}"))
}

type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl PeerService for PeerServer {
    async fn greet(
        &self,
        request: Request<peer::GreetRequest>,
    ) -> Result<Response<peer::GreetResponse>, Status> {
        let peer::GreetRequest { from, is_probe, .. } = request.into_inner();
        let cluster_id = self.peers.cluster_id();
        let (founded, standing) = match (self.running.get(), cluster_id) {
            (Some(node), _) if is_probe => {
                let status = node.raft.status();
                let standing = status.leader.map(|_| MembershipStatus::of(&status, from));
                (!status.members.is_empty(), standing)
            }
            (Some(node), _) if node.raft.is_bootstrapped().await => {
                (true, node.host.membership_status(from).await)
            }
            (None, Some(_)) => {
                return Err(Status::unavailable("the node is starting"));
            }
            _ => (false, None),
        };
        Ok(Response::new(peer::GreetResponse {
            member_id: self.peers.me().as_u64(),
            version: env!("CARGO_PKG_VERSION").into(),
            cluster_id: cluster_id.map(|id| id.to_string()).unwrap_or_default(),
            founded,
            members: members_to_proto(self.peers.configured()),
            standing: standing.map(|standing| match standing {
                MembershipStatus::NoMember => 0,
                MembershipStatus::Member(member) => member.as_u64(),
            }),
            known_version: self.known_version,
            voters: self.current_members(true),
            learners: self.current_members(false),
            is_self_replaced: self.peers.is_self_replaced(),
            restore: Some(self.peers.restore_state()),
            is_fenced: self.peers.fence().is_some(),
        }))
    }

    async fn readmit(
        &self,
        request: Request<peer::ReadmitRequest>,
    ) -> Result<Response<peer::ReadmitResponse>, Status> {
        let host = self.running_node(&request)?.host.clone();
        let readmitted = host.readmit(request.into_inner().node_ids).await;
        readmitted.map_err(|failure| Status::unavailable(failure.to_string()))?;
        Ok(Response::new(peer::ReadmitResponse {}))
    }

    async fn invite(
        &self,
        request: Request<peer::InviteRequest>,
    ) -> Result<Response<peer::InviteResponse>, Status> {
        let request = request.into_inner();
        let cluster_id = Uuid::parse_str(&request.cluster_id)
            .map_err(|_| Status::invalid_argument("cluster_id: must be a uuid"))?;
        let (answer, answered) = oneshot::channel();
        let invitation = Invitation {
            cluster_id,
            from: request.from,
            incarnation: request.incarnation,
            members: members_from_proto(request.members),
            answer,
        };
        let over = || Status::failed_precondition("this node has already started");
        self.invitations.try_send(invitation).map_err(|_| over())?;
        let answer = answered.await.map_err(|_| over())?;
        answer.map_err(Status::failed_precondition)?;
        Ok(Response::new(peer::InviteResponse {}))
    }

    async fn recall(
        &self,
        request: Request<peer::RecallRequest>,
    ) -> Result<Response<peer::RecallResponse>, Status> {
        require_same_cluster(&request)?;
        let from = sender(request.metadata());
        let had_index = from.map_or(0, |from| self.peers.acked_index(from));
        Ok(Response::new(peer::RecallResponse { had_index }))
    }

    type AppendStream = ResponseStream<peer::AppendResponse>;

    async fn append(
        &self,
        request: Request<Streaming<peer::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let node = self.running_node(&request)?;
        let raft = node.raft.clone();
        let server = self.clone();
        let mut repeats = RepeatedMatches::default();
        let may_omit = repeats.may_be_omitted.clone();
        // A malformed message ends the stream, and the leader then opens a new one.
        let read = move |request: Result<peer::AppendRequest, Status>| {
            let request = request.ok()?;
            let node = server.running.get()?;
            if let Ok(theirs) = wire::leader_log_of_append(&request) {
                node.check_leader_log(&theirs).ok()?;
            }
            if request.had_index > 0 && node.raft.last_stored_index() < request.had_index {
                if !server.has_lost.swap(true, Ordering::Relaxed) {
                    node.host.on_data_loss(request.had_index);
                }
                return None;
            }
            server.record_leader_contact(node, &request);
            may_omit.fetch_or(request.omit_repeated_matches, Ordering::Relaxed);
            if !request.entries.is_empty() && node.raft.log().is_full() {
                // A failed log write would stop this node. The leader retries the entry, and its heartbeats are still
                // accepted.
                return None;
            }
            let read = wire::decode_append_request(request);
            read.inspect_err(|error| {
                tracing::warn!("closing the leader's replication stream: {error}")
            })
            .ok()
        };
        let requests = request.into_inner().map(read);
        let requests = requests.take_while(|request| ready(request.is_some()));
        let requests = requests.filter_map(ready);
        let answers = raft.openraft().stream_append(requests);
        let answers = answers.filter_map(move |result| {
            ready(match result {
                Ok(result) => repeats.is_needed(&result).then(|| {
                    Ok(peer::AppendResponse {
                        has_no_waiters: !raft.store.may_have_waiters(),
                        ..wire::encode_append_response(result)
                    })
                }),
                Err(fatal) => Some(Err(stopped_status(&fatal))),
            })
        });
        Ok(Response::new(Box::pin(answers)))
    }

    async fn vote(
        &self,
        request: Request<peer::VoteRequest>,
    ) -> Result<Response<peer::VoteResponse>, Status> {
        let raft = self.running_node(&request)?.raft.clone();
        let request = request.into_inner();
        let pre_vote = request.pre_vote;
        let request = wire::decode_vote_request(request).map_err(invalid_status)?;
        let answer = if pre_vote {
            raft.openraft().pre_vote(request).await
        } else {
            raft.openraft().vote(request).await
        };
        let answer = answer.map_err(stopped_status)?;
        Ok(Response::new(wire::encode_vote_response(&answer)))
    }

    async fn transfer_leader(
        &self,
        request: Request<peer::TransferLeaderRequest>,
    ) -> Result<Response<peer::TransferLeaderResponse>, Status> {
        let raft = self.running_node(&request)?.raft.clone();
        let request = request.into_inner();
        let from = wire::decode_vote(request.from_leader).map_err(invalid_status)?;
        let last_log_id = wire::decode_log_id(request.last_log_id.as_ref());
        let request = TransferLeaderRequest::new(from, MemberId::from(request.to), last_log_id);
        let answer = raft
            .openraft()
            .handle_transfer_leader(request)
            .await
            .map_err(stopped_status)?;
        let refusal = answer.err().map(|error| error.to_string());
        Ok(Response::new(peer::TransferLeaderResponse {
            refusal: refusal.unwrap_or_default(),
        }))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<peer::SnapshotChunk>>,
    ) -> Result<Response<peer::SnapshotResponse>, Status> {
        let node = self.running_node(&request)?;
        let index = AtomicU64::new(0);
        let admit = |start: &peer::SnapshotStart| {
            let last = start.last_log_id.as_ref();
            index.store(last.map_or(0, |last| last.index), Ordering::Relaxed);
            node.check_leader_log(&wire::leader_log_of_snapshot(start).map_err(invalid_status)?)
        };
        let answer = snapshot_receiver::receive(&node.raft, request.into_inner(), admit).await;
        if let Err(status) = &answer {
            self.peers
                .record_snapshot_failure(index.into_inner(), status.message());
        }
        answer.map(Response::new)
    }

    type ForwardStream = ResponseStream<peer::ForwardRefusal>;

    async fn forward(
        &self,
        request: Request<Streaming<peer::ForwardRequest>>,
    ) -> Result<Response<Self::ForwardStream>, Status> {
        let (node, from) = (self.running_node(&request)?, sender(request.metadata()));
        let (host, raft) = (node.host.clone(), node.raft.clone());
        let mut requests = request.into_inner();
        let (refusals, refused) = mpsc::unbounded_channel();
        background::spawn(async move {
            let refusals = RejectionSender(refusals);
            while let Ok(Some(request)) = requests.message().await {
                let Some(origin) = request.origin else {
                    return;
                };
                if Commands::count(&request.commands) != Some(origin.commands) {
                    // With a wrong count, the outcomes of later commands in the entry would go to the wrong clients.
                    tracing::warn!(
                        "forwarded commands rejected: their number does not match the declared count"
                    );
                    refusals.reject(origin.batch, BatchFailure::NothingDone);
                    continue;
                }
                // A removed node receives no more entries, so it would never learn the outcomes.
                if from.is_some_and(|from| raft.leads_without(from)) {
                    refusals.reject(origin.batch, BatchFailure::NotMember);
                    continue;
                }
                raft.peers.record_call_on(from);
                host.propose_forwarded(ForwardedBatch {
                    origin,
                    commands: request.commands,
                    term: request.term,
                    refusals: refusals.clone(),
                });
            }
        });
        Ok(Response::new(Box::pin(UnboundedReceiverStream::new(
            refused,
        ))))
    }

    async fn fetch_blobs(
        &self,
        request: Request<peer::FetchBlobsRequest>,
    ) -> Result<Response<peer::FetchBlobsResponse>, Status> {
        let (node, from) = (self.running_node(&request)?, sender(request.metadata()));
        blobs::serve(&node.raft, from, request.into_inner())
            .await
            .map(Response::new)
    }

    type FetchSnapshotStream = ResponseStream<peer::SnapshotChunk>;

    async fn fetch_snapshot(
        &self,
        request: Request<peer::FetchSnapshotRequest>,
    ) -> Result<Response<Self::FetchSnapshotStream>, Status> {
        let node = self.running_node(&request)?;
        let chunks = snapshot_fetch::serve(&node.raft, request.get_ref().min_index).await?;
        Ok(Response::new(Box::pin(chunks)))
    }

    type WaitStream = ResponseStream<peer::WaitWake>;

    async fn wait(
        &self,
        request: Request<Streaming<peer::WaitRequest>>,
    ) -> Result<Response<Self::WaitStream>, Status> {
        let host = self.running_node(&request)?.host.clone();
        let nobody = || Status::invalid_argument("the call does not specify the sending node");
        let from = sender(request.metadata()).ok_or_else(nobody)?;
        let (follower, woken) = FollowerClaims::new(from, request.into_inner());
        host.serve_follower_claims(follower)
            .map_err(Status::unavailable)?;
        Ok(Response::new(Box::pin(woken)))
    }

    async fn read_index(
        &self,
        request: Request<peer::ReadIndexRequest>,
    ) -> Result<Response<peer::ReadIndexResponse>, Status> {
        use peer::read_index_response::Result as Answer;
        let node = self.running_node(&request)?;
        self.peers.record_call_on(sender(request.metadata()));
        let (result, log_id) = match node.host.read_index().await {
            Ok(ReadIndex(id)) => (Answer::Index(id.index), Some(id)),
            Err(why) => (Answer::Refusal(why), None),
        };
        Ok(Response::new(peer::ReadIndexResponse {
            result: Some(result),
            log_id: wire::encode_log_id(log_id),
        }))
    }

    async fn state_hashes(
        &self,
        request: Request<peer::StateHashesRequest>,
    ) -> Result<Response<peer::StateHashesResponse>, Status> {
        let own = self.running_node(&request)?.host.state_hashes();
        Ok(Response::new(state_hashes::to_response(own)))
    }

    async fn tell_progress(
        &self,
        request: Request<peer::TellProgressRequest>,
    ) -> Result<Response<peer::TellProgressResponse>, Status> {
        let host = self.running_node(&request)?.host.clone();
        host.receive_progress(request.into_inner().said);
        Ok(Response::new(peer::TellProgressResponse {}))
    }

    async fn presence(
        &self,
        request: Request<peer::PresenceRequest>,
    ) -> Result<Response<peer::PresenceResponse>, Status> {
        let host = self.running_node(&request)?.host.clone();
        Ok(Response::new(host.presence(request.get_ref().with_workers)))
    }

    async fn describe(
        &self,
        request: Request<peer::DescribeRequest>,
    ) -> Result<Response<cluster::Node>, Status> {
        Ok(Response::new(
            self.node_for_status(&request)?.host.describe(),
        ))
    }

    async fn change(
        &self,
        request: Request<cluster::ChangeRequest>,
    ) -> Result<Response<cluster::ChangeResponse>, Status> {
        let host = self.running_node(&request)?.host.clone();
        // Members forward operators' commands; other callers have no node id.
        let requester = match sender(request.metadata()).map(MemberId::id) {
            None | Some(0) => Requester::Automation,
            Some(_) => Requester::Operator,
        };
        match host.change(request.into_inner(), requester).await {
            Ok(response) => Ok(Response::new(response)),
            Err(ChangeFailure::Refused(why)) => Err(Status::failed_precondition(why)),
            Err(ChangeFailure::Unavailable(why)) => Err(Status::unavailable(why)),
            Err(ChangeFailure::Unknown(why)) => Err(Status::unknown(why)),
        }
    }
}
