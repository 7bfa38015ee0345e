//! Both ends of the stream that keeps a follower's claims in the leader's wait lists.

use tokio::sync::mpsc;
use tokio_stream::wrappers::{ReceiverStream, UnboundedReceiverStream};
use tonic::{Status, Streaming};

use super::peers::Peers;
use crate::proto::peer;
use crate::raft::member_id::MemberId;

/// The number of messages buffered for the connection.
const NOTICE_BUFFER: usize = 1024;

/// A follower's claims, as the leader sees them.
pub struct FollowerClaims {
    /// The follower's id.
    pub id: MemberId,
    /// Notices about claims that start or stop waiting.
    pub steps: WaitNotices,
    /// Sends wakeups to the follower. Dropping this ends the stream.
    pub wakes: WakeSender,
}

/// The follower's messages about claims that begin or stop waiting.
pub struct WaitNotices(Streaming<peer::WaitRequest>);

impl WaitNotices {
    /// The next message; `None` once the follower has disconnected.
    pub async fn next(&mut self) -> Option<peer::WaitRequest> {
        self.0.message().await.ok()?
    }
}

/// Sends wakeups for waiting claims to a follower.
#[derive(Clone)]
pub struct WakeSender(mpsc::UnboundedSender<Result<peer::WaitWake, Status>>);

impl WakeSender {
    /// Wakes a claim. The channel is unbounded, but holds at most two messages for each waiting claim. Changes of awaited
    /// states accumulate only for an unresponsive follower, until the connection's keepalive closes it.
    pub fn wake(&self, wake: peer::WaitWake) {
        // If the stream is closed, the follower registers its claims again itself.
        let _ = self.0.send(Ok(wake));
    }
}

impl FollowerClaims {
    /// Creates the leader's end of the stream, and the response stream for the follower.
    pub(super) fn new(
        id: MemberId,
        steps: Streaming<peer::WaitRequest>,
    ) -> (
        Self,
        UnboundedReceiverStream<Result<peer::WaitWake, Status>>,
    ) {
        let (wakes, woken) = mpsc::unbounded_channel();
        let follower = Self {
            id,
            steps: WaitNotices(steps),
            wakes: WakeSender(wakes),
        };
        (follower, UnboundedReceiverStream::new(woken))
    }
}

/// The follower's end of the stream.
pub struct WaitLink {
    /// Sends notices about claims that start or stop waiting; closed once the connection is lost.
    pub steps: mpsc::Sender<peer::WaitRequest>,
    /// The wakeups for this node's claims.
    pub turns: WakeReceiver,
}

/// Receives wakeups from the leader.
pub struct WakeReceiver(Streaming<peer::WaitWake>);

impl WakeReceiver {
    /// The next wakeup; `None` once the stream has ended.
    pub async fn next(&mut self) -> Option<peer::WaitWake> {
        self.0.message().await.ok()?
    }
}

impl Peers {
    /// Opens the stream that keeps this node's claims in the leader's wait lists.
    ///
    /// # Errors
    /// If the peer can't be reached, or is not the leader.
    pub async fn open_wait_stream(&self, leader: MemberId) -> Result<WaitLink, String> {
        let (steps, stream) = mpsc::channel(NOTICE_BUFFER);
        let opened = self
            .short_call(leader, async move |mut client| {
                client.wait(ReceiverStream::new(stream)).await
            })
            .await?;
        Ok(WaitLink {
            steps,
            turns: WakeReceiver(opened.into_inner()),
        })
    }
}
