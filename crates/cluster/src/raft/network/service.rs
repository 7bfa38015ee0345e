//! The server side of the peer protocol: checks callers, and passes their requests to Raft and to the node.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use futures::future::ready;
use futures::{Stream, StreamExt};
use openraft::raft::TransferLeaderRequest;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Request, Response, Status, Streaming};
use uuid::Uuid;

use super::gate::{Gate, OfThisCluster};
use super::greet::{MemberStanding, members_in, members_out};
use super::headers::sender;
use super::host::{Forwarded, Host, RefusalSender};
use super::peers::Peers;
use super::wait::Follower;
use super::{hashes, snapshot, wire};
use crate::background;
use crate::clock::Clock;
use crate::now::Reading;
use crate::proto::peer::peer_service_server::PeerService;
use crate::proto::{cluster, peer};
use crate::raft::batches::NoOutcome;
use crate::raft::member_id::MemberId;
use crate::raft::types::Commands;
use crate::raft::{ChangeFailure, Raft};

/// An invitation to join a cluster, and the channel for the answer.
pub struct Invitation {
    /// The cluster's id.
    pub cluster_id: Uuid,
    /// The inviting node.
    pub from: u64,
    /// The incarnation that this node gets in the cluster; 0 while the cluster is being founded.
    pub incarnation: u64,
    /// The members that the inviting node was configured with.
    pub members: std::collections::BTreeMap<u64, String>,
    /// Takes the answer: yes, or why not.
    pub answer: oneshot::Sender<Result<(), String>>,
}

struct RunningNode {
    raft: Raft,
    host: Arc<dyn Host>,
}

/// Serves peers; clones share it.
#[derive(Clone)]
pub struct PeerServer {
    peers: Peers,
    clock: Arc<Clock>,
    /// The newest cluster version that this node knows.
    known_version: u32,
    running: Arc<OnceLock<RunningNode>>,
    invitations: mpsc::Sender<Invitation>,
    /// This node has lost committed entries, and no longer takes part.
    has_lost: Arc<AtomicBool>,
}

impl PeerServer {
    /// Until [`PeerServer::run`] is called, it only answers greetings and passes on invitations.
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

    /// From now on, calls go to this node.
    pub fn run(&self, raft: Raft, host: Arc<dyn Host>) {
        // The cell is empty: there is one node in a process.
        let _ = self.running.set(RunningNode { raft, host });
    }

    /// The gate that refuses calls that are not meant for this node.
    pub fn gate(&self) -> Gate {
        Gate::new(self.peers.clone())
    }

    /// The running node, for a call that must come from its cluster.
    fn node<T>(&self, request: &Request<T>) -> Result<&RunningNode, Status> {
        of_this_cluster(request)?;
        if self.has_lost.load(Ordering::Relaxed) {
            let why = format!("node {} has lost data: see its log", self.peers.me());
            return Err(Status::failed_precondition(why));
        }
        let starting = || Status::unavailable(format!("node {} is starting", self.peers.me()));
        self.running.get().ok_or_else(starting)
    }

    /// Records that the leader is alive, and follows its clock.
    fn heard(&self, node: &RunningNode, request: &peer::AppendRequest) {
        let Ok(vote) = wire::vote_in(request.vote) else {
            return;
        };
        if node.raft.heard_from_leader(vote.leader_id) {
            self.peers.note_quorum(request.lacks_quorum);
            if let Some(now) = request.now {
                let era = request.era;
                self.clock.follow(Reading { now, era });
            }
        }
    }
}

fn of_this_cluster<T>(request: &Request<T>) -> Result<(), Status> {
    let from_here = request.extensions().get::<OfThisCluster>();
    let stranger = || Status::failed_precondition("the call names no cluster");
    from_here.map(drop).ok_or_else(stranger)
}

fn invalid(error: wire::Nonsense) -> Status {
    Status::invalid_argument(error.to_string())
}

fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("the node has stopped: {error}"))
}

type AnswerStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl PeerService for PeerServer {
    async fn greet(
        &self,
        request: Request<peer::GreetRequest>,
    ) -> Result<Response<peer::GreetResponse>, Status> {
        let from = request.into_inner().from;
        let cluster_id = self.peers.cluster_id();
        let (founded, standing) = match (self.running.get(), cluster_id) {
            (Some(node), _) if node.raft.is_founded().await => {
                (true, node.host.standing(from).await)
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
            members: members_out(self.peers.configured()),
            standing: standing.map(|standing| match standing {
                MemberStanding::NoMember => 0,
                MemberStanding::Member(member) => member.as_u64(),
            }),
            known_version: self.known_version,
        }))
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
            members: members_in(request.members),
            answer,
        };
        let over = || Status::failed_precondition("this node has started already");
        self.invitations.try_send(invitation).map_err(|_| over())?;
        let answer = answered.await.map_err(|_| over())?;
        answer.map_err(Status::failed_precondition)?;
        Ok(Response::new(peer::InviteResponse {}))
    }

    async fn recall(
        &self,
        request: Request<peer::RecallRequest>,
    ) -> Result<Response<peer::RecallResponse>, Status> {
        of_this_cluster(&request)?;
        let from = sender(request.metadata());
        let had_index = from.map_or(0, |from| self.peers.had(from));
        Ok(Response::new(peer::RecallResponse { had_index }))
    }

    type AppendStream = AnswerStream<peer::AppendResponse>;

    async fn append(
        &self,
        request: Request<Streaming<peer::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let node = self.node(&request)?;
        let raft = node.raft.clone();
        let server = self.clone();
        // A malformed message ends the stream: the leader then begins a new one.
        let read = move |request: Result<peer::AppendRequest, Status>| {
            let request = request.ok()?;
            let node = server.running.get()?;
            if request.had_index > 0 && node.raft.last_held() < request.had_index {
                if !server.has_lost.swap(true, Ordering::Relaxed) {
                    node.host.has_lost(request.had_index);
                }
                return None;
            }
            server.heard(node, &request);
            if !request.entries.is_empty() && node.raft.log().is_full() {
                // An entry that can't be written would end this node. The leader tries it again, and its heartbeats still count.
                return None;
            }
            let read = wire::append_in(request);
            read.inspect_err(|error| tracing::warn!("closing a leader's stream: {error}"))
                .ok()
        };
        let requests = request.into_inner().map(read);
        let requests = requests.take_while(|request| ready(request.is_some()));
        let requests = requests.filter_map(ready);
        let answers = raft.openraft().stream_append(requests).map(|result| {
            result
                .map(wire::appended_out)
                .map_err(|fatal| stopped(&fatal))
        });
        Ok(Response::new(Box::pin(answers)))
    }

    async fn vote(
        &self,
        request: Request<peer::VoteRequest>,
    ) -> Result<Response<peer::VoteResponse>, Status> {
        let raft = self.node(&request)?.raft.clone();
        let request = request.into_inner();
        let pre_vote = request.pre_vote;
        let request = wire::vote_request_in(request).map_err(invalid)?;
        let answer = if pre_vote {
            raft.openraft().pre_vote(request).await
        } else {
            raft.openraft().vote(request).await
        };
        let answer = answer.map_err(stopped)?;
        Ok(Response::new(wire::voted_out(&answer)))
    }

    async fn transfer_leader(
        &self,
        request: Request<peer::TransferLeaderRequest>,
    ) -> Result<Response<peer::TransferLeaderResponse>, Status> {
        let raft = self.node(&request)?.raft.clone();
        let request = request.into_inner();
        let from = wire::vote_in(request.from_leader).map_err(invalid)?;
        let last_log_id = wire::log_id_in(request.last_log_id.as_ref());
        let request = TransferLeaderRequest::new(from, MemberId::from(request.to), last_log_id);
        let answer = raft
            .openraft()
            .handle_transfer_leader(request)
            .await
            .map_err(stopped)?;
        let refusal = answer.err().map(|error| error.to_string());
        Ok(Response::new(peer::TransferLeaderResponse {
            refusal: refusal.unwrap_or_default(),
        }))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<peer::SnapshotChunk>>,
    ) -> Result<Response<peer::SnapshotResponse>, Status> {
        let raft = self.node(&request)?.raft.clone();
        let answer = snapshot::receive(&raft, request.into_inner()).await?;
        Ok(Response::new(answer))
    }

    type ForwardStream = AnswerStream<peer::ForwardRefusal>;

    async fn forward(
        &self,
        request: Request<Streaming<peer::ForwardRequest>>,
    ) -> Result<Response<Self::ForwardStream>, Status> {
        let host = self.node(&request)?.host.clone();
        let mut requests = request.into_inner();
        let (refusals, refused) = mpsc::unbounded_channel();
        background::spawn(async move {
            let refusals = RefusalSender(refusals);
            while let Ok(Some(request)) = requests.message().await {
                let Some(origin) = request.origin else {
                    return;
                };
                if Commands::count(&request.commands) != Some(origin.commands) {
                    // With a wrong count, the outcomes of later commands in the entry would go to the wrong clients.
                    tracing::warn!(
                        "refused a follower's commands: their number is not what it says"
                    );
                    refusals.refuse(origin.batch, NoOutcome::NothingDone);
                    continue;
                }
                host.forwarded(Forwarded {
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

    type WaitStream = AnswerStream<peer::WaitWake>;

    async fn wait(
        &self,
        request: Request<Streaming<peer::WaitRequest>>,
    ) -> Result<Response<Self::WaitStream>, Status> {
        let host = self.node(&request)?.host.clone();
        let nobody = || Status::invalid_argument("the call doesn't say which node it comes from");
        let from = sender(request.metadata()).ok_or_else(nobody)?;
        let (follower, woken) = Follower::new(from, request.into_inner());
        host.waits(follower).map_err(Status::unavailable)?;
        Ok(Response::new(Box::pin(woken)))
    }

    async fn read_index(
        &self,
        request: Request<peer::ReadIndexRequest>,
    ) -> Result<Response<peer::ReadIndexResponse>, Status> {
        use peer::read_index_response::Result as Answer;
        let result = match self.node(&request)?.host.read_index().await {
            Ok(index) => Answer::Index(index),
            Err(why) => Answer::Refusal(why),
        };
        Ok(Response::new(peer::ReadIndexResponse {
            result: Some(result),
        }))
    }

    async fn state_hashes(
        &self,
        request: Request<peer::StateHashesRequest>,
    ) -> Result<Response<peer::StateHashesResponse>, Status> {
        let own = self.node(&request)?.host.state_hashes();
        Ok(Response::new(hashes::message(own)))
    }

    async fn tell_progress(
        &self,
        request: Request<peer::TellProgressRequest>,
    ) -> Result<Response<peer::TellProgressResponse>, Status> {
        let host = self.node(&request)?.host.clone();
        host.hear_progress(request.into_inner().said);
        Ok(Response::new(peer::TellProgressResponse {}))
    }

    async fn describe(
        &self,
        request: Request<peer::DescribeRequest>,
    ) -> Result<Response<cluster::Node>, Status> {
        Ok(Response::new(self.node(&request)?.host.describe()))
    }

    async fn change(
        &self,
        request: Request<cluster::ChangeRequest>,
    ) -> Result<Response<cluster::ChangeResponse>, Status> {
        let host = self.node(&request)?.host.clone();
        match host.change(request.into_inner()).await {
            Ok(response) => Ok(Response::new(response)),
            Err(ChangeFailure::Refused(why)) => Err(Status::failed_precondition(why)),
            Err(ChangeFailure::Unavailable(why)) => Err(Status::unavailable(why)),
            Err(ChangeFailure::Unknown(why)) => Err(Status::unknown(why)),
        }
    }
}
