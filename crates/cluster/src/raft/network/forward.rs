//! A follower's requests to the leader: commands to propose, and the ReadIndex.

use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Response, Status, Streaming};

use super::peers::{ChannelPurpose, PeerClient, Peers, format_status, with_timeout};
use super::wire;
use crate::proto::durable::Origin;
use crate::proto::{cluster, peer};
use crate::raft::ChangeFailure;
use crate::raft::member_id::MemberId;
use crate::raft::pending_batches::{BatchFailure, ReadIndex};

/// The timeout for opening a stream, and for each short call.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// A status request must end before the operator's command does, even if a node hangs.
const MAX_STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// More than a node's full list of workers takes.
const MAX_PRESENCE_BYTES: usize = 16 << 20;
/// The number of batches buffered for the connection.
const BATCH_BUFFER: usize = 16;

/// The stream that forwards batches to the leader.
pub struct ForwardStream {
    /// Sends batches; closed once the connection is lost.
    pub batches: mpsc::Sender<peer::ForwardRequest>,
    /// The batches that the leader rejects.
    pub refusals: RejectedBatches,
}

/// The batches that the leader rejects.
pub struct RejectedBatches(Streaming<peer::ForwardRefusal>);

impl RejectedBatches {
    /// The next rejected batch; `None` once the connection is lost.
    pub async fn next(&mut self) -> Option<(u64, BatchFailure)> {
        let refusal = self.0.message().await.ok()??;
        let lost = match refusal.reason() {
            peer::forward_refusal::Reason::NotLeader => BatchFailure::NothingDone,
            peer::forward_refusal::Reason::Overloaded => BatchFailure::Overloaded,
            peer::forward_refusal::Reason::NotMember => BatchFailure::NotMember,
        };
        Some((refusal.batch, lost))
    }
}

/// Builds the message that forwards a batch to the leader.
pub fn forward_request(origin: Origin, commands: Bytes, term: u64) -> peer::ForwardRequest {
    peer::ForwardRequest {
        origin: Some(origin),
        commands,
        term,
    }
}

impl Peers {
    /// Opens the stream that forwards commands to the leader.
    ///
    /// # Errors
    /// If the peer can't be reached, or rejects the stream.
    pub async fn forward_stream(&self, to: MemberId) -> Result<ForwardStream, String> {
        let (batches, stream) = mpsc::channel(BATCH_BUFFER);
        let opened = self
            .short_call(to, async move |mut client| {
                client.forward(ReceiverStream::new(stream)).await
            })
            .await?;
        Ok(ForwardStream {
            batches,
            refusals: RejectedBatches(opened.into_inner()),
        })
    }

    /// Asks the leader for the index that the state must have reached before a read.
    ///
    /// # Errors
    /// If the peer can't be reached, or is not a leader with a quorum.
    pub async fn read_index(&self, leader: MemberId) -> Result<ReadIndex, String> {
        use peer::read_index_response::Result as Answer;
        let answer = self
            .short_call(leader, async |mut client| {
                client.read_index(peer::ReadIndexRequest {}).await
            })
            .await?;
        let answer = answer.into_inner();
        let log_id = wire::decode_log_id(answer.log_id.as_ref());
        match (answer.result, log_id) {
            (Some(Answer::Index(_)), Some(log_id)) => Ok(ReadIndex(log_id)),
            (Some(Answer::Refusal(why)), _) => Err(why),
            _ => Err("invalid response from the leader".into()),
        }
    }

    /// Sends workers' progress reports to a node.
    ///
    /// # Errors
    /// If the node can't be reached, or its version is too old to support this call.
    pub async fn send_progress(
        &self,
        member: MemberId,
        said: Vec<peer::SaidProgress>,
    ) -> Result<(), String> {
        let told = self.short_call(member, async |mut client| {
            client
                .tell_progress(peer::TellProgressRequest { said })
                .await
        });
        told.await.map(drop)
    }

    /// Asks a node for its own status.
    ///
    /// # Errors
    /// If it can't be reached.
    pub async fn describe(&self, member: MemberId) -> Result<cluster::Node, String> {
        // A separate connection lets the node respond even while it receives a lot of data over a slow link.
        let answer = self
            .call_with_purpose(ChannelPurpose::Status, member, async |mut client| {
                client.describe(peer::DescribeRequest {}).await
            })
            .await?;
        Ok(answer.into_inner())
    }

    /// Asks a node for the outages that it has observed and, optionally, for its workers.
    ///
    /// # Errors
    /// If the node can't be reached, or its version is too old to support this call.
    pub async fn presence(
        &self,
        member: MemberId,
        with_workers: bool,
    ) -> Result<peer::PresenceResponse, String> {
        let response = self.call_with_purpose(ChannelPurpose::Status, member, async |client| {
            let mut client = client.max_decoding_message_size(MAX_PRESENCE_BYTES);
            client
                .presence(peer::PresenceRequest { with_workers })
                .await
        });
        response.await.map(Response::into_inner)
    }

    /// Asks the leader to change the cluster, and waits without a timeout.
    ///
    /// # Errors
    /// If the leader rejects the change, or its outcome is unknown.
    pub async fn change(
        &self,
        leader: MemberId,
        change: cluster::ChangeRequest,
    ) -> Result<cluster::ChangeResponse, ChangeFailure> {
        let client = self.client(leader, ChannelPurpose::Log);
        let mut client =
            client.map_err(|status| ChangeFailure::Unavailable(format_status(&status)))?;
        let answer = client.change(change).await;
        answer
            .map(Response::into_inner)
            .map_err(|status| to_change_failure(&status))
    }

    pub(super) async fn short_call<T>(
        &self,
        to: MemberId,
        call: impl AsyncFnOnce(PeerClient) -> Result<T, Status>,
    ) -> Result<T, String> {
        self.call_with_purpose(ChannelPurpose::Log, to, call).await
    }

    async fn call_with_purpose<T>(
        &self,
        purpose: ChannelPurpose,
        to: MemberId,
        call: impl AsyncFnOnce(PeerClient) -> Result<T, Status>,
    ) -> Result<T, String> {
        let client = self
            .client(to, purpose)
            .map_err(|status| format_status(&status))?;
        let scale = self.timeout_scale();
        let limit = match purpose {
            ChannelPurpose::Status => scale.apply_up_to(CALL_TIMEOUT, MAX_STATUS_TIMEOUT),
            ChannelPurpose::Log | ChannelPurpose::Snapshot => scale.apply(CALL_TIMEOUT),
        };
        let answer = with_timeout(limit, call(client)).await;
        answer.map_err(|status| format_status(&status))
    }
}

/// Interprets the failure of a request for a cluster change.
pub(super) fn to_change_failure(status: &Status) -> ChangeFailure {
    match status.code() {
        Code::FailedPrecondition => ChangeFailure::Refused(status.message().to_owned()),
        // A status without a source came from the leader itself. A connection error has a source.
        Code::Unavailable if status.source().is_none() => {
            ChangeFailure::Unavailable(status.message().to_owned())
        }
        _ => ChangeFailure::Unknown(format_status(status)),
    }
}
