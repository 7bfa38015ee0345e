//! The other nodes: their addresses, the connections to them, and their observed status.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::Status;
use tonic::metadata::MetadataValue;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use uuid::Uuid;

use super::commit_notices::FollowerCallers;
use super::dialer::Dialer;
use super::headers::CallHeaders;
use crate::clock;
use crate::proto::durable::RestoreState;
use crate::proto::peer::peer_service_client::PeerServiceClient;
use crate::raft::TimeoutScale;
use crate::raft::member_id::MemberId;
use crate::tls::ClientTls;

/// How often a peer is pinged, so that a connection to a live peer is never idle for long.
/// [`IdleTimeoutStream`](crate::idle_timeout::IdleTimeoutStream) detects dead peers, which are then dialled again at
/// their current address.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(500);
/// A late ping response doesn't indicate a failure: the ping may be queued behind a large message.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// HTTP/2's flow-control window, for a connection and for each stream in it.
const WINDOW_BYTES: u32 = 8 << 20;
/// Far more than any message needs: the node that batches commands limits the batch size.
const MAX_MESSAGE_BYTES: usize = 2 << 30;

/// The interval between attempts to reach a peer that is being replaced.
const REPLACED_RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// The maximum number of callers whose last rejection is remembered.
const MAX_REJECTIONS: usize = 100;

/// A client of one peer.
pub type PeerClient = PeerServiceClient<InterceptedService<Channel, CallHeaders>>;

/// The purpose of a connection. Each purpose has its own, so that large messages don't delay small ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ChannelPurpose {
    /// Replication, votes, commands.
    Log,
    /// Snapshots.
    Snapshot,
    /// Status requests.
    Status,
}

/// The progress of a snapshot transfer to a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotProgress {
    /// The bytes sent so far.
    pub sent_bytes: u64,
    /// The size of the file.
    pub file_bytes: u64,
}

impl fmt::Display for SnapshotProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mb = |bytes: u64| bytes.div_ceil(1_000_000);
        let (sent, whole) = (mb(self.sent_bytes), mb(self.file_bytes));
        write!(f, "{sent} of {whole} MB of a snapshot")
    }
}

/// The other nodes, as this one knows them; clones share them.
#[derive(Clone)]
pub struct Peers {
    inner: Arc<Inner>,
    timeout_scale: TimeoutScale,
}

struct Inner {
    id: u64,
    process: u64,
    /// Addresses from the configuration, which take precedence over those in the log.
    configured: BTreeMap<u64, String>,
    tls: Option<ClientTls>,
    /// Whether the leader (this node, or the one that it follows) gets no responses from a quorum.
    lacks_quorum: AtomicBool,
    cannot_commit: AtomicBool,
    is_removed: AtomicBool,
    state: Mutex<KnownPeers>,
}

#[derive(Default)]
struct KnownPeers {
    cluster_id: Option<Uuid>,
    incarnation: u64,
    /// A peer has called a later incarnation of this node.
    is_replaced: bool,
    /// This process started without its data, and asked to be replaced.
    is_self_replaced: bool,
    restore: RestoreState,
    fence: Option<String>,
    /// The index of the last snapshot that this node failed to receive, and the error.
    snapshot_failure: Option<(u64, String)>,
    /// Addresses from the membership.
    learned: BTreeMap<MemberId, String>,
    channels: BTreeMap<(MemberId, ChannelPurpose), (String, Channel)>,
    /// The last logged error of each unresponsive peer.
    trouble: BTreeMap<MemberId, String>,
    /// The time of the last attempt to reach each replaced, unresponsive peer.
    tried: BTreeMap<MemberId, Duration>,
    /// The last logged rejection reason of each caller.
    refusals: BTreeMap<Option<MemberId>, String>,
    /// Snapshot transfers in progress: the bytes sent, and the file size.
    sending: BTreeMap<MemberId, (Arc<AtomicU64>, u64)>,
    /// The highest committed index that each peer has acknowledged.
    had: BTreeMap<MemberId, Arc<AtomicU64>>,
    replication: BTreeMap<MemberId, ReplicationStreams>,
}

/// The streams that replicate entries or a snapshot to one peer.
#[derive(Default)]
struct ReplicationStreams {
    opened: u64,
    /// Sending on this channel ends the open streams.
    restart: watch::Sender<()>,
    callers: Arc<FollowerCallers>,
}

impl Peers {
    /// Creates the peers of node `id` from its configured members and the TLS settings for calling them.
    pub fn new(id: u64, configured: BTreeMap<u64, String>, tls: Option<ClientTls>) -> Self {
        let inner = Inner {
            id,
            process: clock::random_u64(),
            configured,
            tls,
            lacks_quorum: AtomicBool::default(),
            cannot_commit: AtomicBool::default(),
            is_removed: AtomicBool::default(),
            state: Mutex::default(),
        };
        Self {
            inner: Arc::new(inner),
            timeout_scale: TimeoutScale::default(),
        }
    }

    /// A caller with this node's credentials but without a node id, which members accept even from a node that they
    /// know by a later incarnation.
    #[must_use]
    pub fn as_outsider(&self) -> Self {
        Self {
            timeout_scale: self.timeout_scale,
            ..Self::new(0, BTreeMap::new(), self.inner.tls.clone())
        }
    }

    /// Sets the election timeout, which scales the timeouts of calls to peers and of the Raft group that uses them.
    /// Earlier clones are not affected.
    #[must_use]
    pub fn with_election_timeout(mut self, election_timeout: Duration) -> Self {
        self.timeout_scale = TimeoutScale::new(election_timeout);
        self
    }

    /// The scale of this node's timeouts.
    pub fn timeout_scale(&self) -> TimeoutScale {
        self.timeout_scale
    }

    /// This node's member id. Until it joins a cluster, its incarnation is 0, like a founding member's.
    pub fn me(&self) -> MemberId {
        MemberId::new(self.inner.id, self.inner.state.lock().incarnation)
    }

    /// A random number that identifies this process.
    pub fn process_id(&self) -> u64 {
        self.inner.process
    }

    /// The members that this node was configured with.
    pub fn configured(&self) -> &BTreeMap<u64, String> {
        &self.inner.configured
    }

    /// The cluster that this node belongs to.
    pub fn cluster_id(&self) -> Option<Uuid> {
        self.inner.state.lock().cluster_id
    }

    /// Records that this node now belongs to the given cluster, with the given incarnation.
    pub fn join(&self, cluster_id: Uuid, incarnation: u64) {
        let mut state = self.inner.state.lock();
        state.cluster_id = Some(cluster_id);
        state.incarnation = incarnation;
        // Until now, a call for any incarnation above 0 seemed to be for a later one.
        state.is_replaced = false;
    }

    /// Records whether the leader lacks a quorum. The leader detects this itself and reports it to its followers.
    pub fn set_lacks_quorum(&self, lacks_quorum: bool) {
        self.inner
            .lacks_quorum
            .store(lacks_quorum, Ordering::Relaxed);
    }

    /// Records whether the leader, which may be this node, cannot commit.
    pub fn set_cannot_commit(&self, cannot_commit: bool) {
        self.inner
            .cannot_commit
            .store(cannot_commit, Ordering::Relaxed);
    }

    /// Whether no majority is storing the leader's entries, as far as this node knows.
    pub fn leader_cannot_commit(&self) -> bool {
        self.inner.cannot_commit.load(Ordering::Relaxed)
    }

    pub(super) fn record_snapshot_failure(&self, index: u64, error: &str) {
        self.inner.state.lock().snapshot_failure = Some((index, error.to_owned()));
    }

    /// Why this node failed to receive a snapshot, unless it has reached that snapshot's index since.
    pub fn snapshot_failure(&self, applied_index: u64) -> Option<String> {
        let (index, error) = self.inner.state.lock().snapshot_failure.clone()?;
        (applied_index < index).then_some(error)
    }

    /// Whether the leader lacks a quorum, as far as this node knows.
    pub fn leader_lacks_quorum(&self) -> bool {
        self.inner.lacks_quorum.load(Ordering::Relaxed)
    }

    /// Records whether the cluster reports that this node was removed. A leader's next message clears this.
    pub fn set_removed(&self, is_removed: bool) {
        self.inner.is_removed.store(is_removed, Ordering::Relaxed);
    }

    /// Whether this node knows that it was removed.
    pub fn is_removed(&self) -> bool {
        self.inner.is_removed.load(Ordering::Relaxed)
    }

    /// Records that a later incarnation has replaced this node.
    pub fn mark_replaced(&self) {
        self.inner.state.lock().is_replaced = true;
    }

    /// Whether this node knows that a later incarnation has replaced it.
    pub fn is_replaced(&self) -> bool {
        self.inner.state.lock().is_replaced
    }

    /// Records that this process started without its data, and has asked to be replaced.
    pub fn mark_self_replaced(&self) {
        self.inner.state.lock().is_self_replaced = true;
    }

    /// Whether this process has asked to be replaced.
    pub fn is_self_replaced(&self) -> bool {
        self.inner.state.lock().is_self_replaced
    }

    /// Sets this node's part in restores, as it is reported to peers.
    pub fn announce(&self, restore: RestoreState) {
        self.inner.state.lock().restore = restore;
    }

    /// This node's part in restores.
    pub fn restore_state(&self) -> RestoreState {
        self.inner.state.lock().restore.clone()
    }

    /// Sets or clears [`Peers::fence`].
    pub fn set_fence(&self, reason: Option<String>) {
        self.inner.state.lock().fence = reason;
    }

    /// Why this node must reject calls: another cluster may be serving its clients.
    pub fn fence(&self) -> Option<String> {
        self.inner.state.lock().fence.clone()
    }

    /// Records a member and its address from the Raft membership.
    pub fn record_address(&self, member: MemberId, address: &str) {
        let mut state = self.inner.state.lock();
        state.learned.insert(member, address.to_owned());
    }

    /// The hosts of all members that this node knows.
    pub fn hosts(&self) -> BTreeSet<String> {
        let host = |address: &String| Some(address.rsplit_once(':')?.0.to_owned());
        let state = self.inner.state.lock();
        let addresses = self.inner.configured.values().chain(state.learned.values());
        addresses.filter_map(host).collect()
    }

    /// The latest incarnation of that node that this node knows.
    pub fn latest_incarnation(&self, id: u64) -> Option<MemberId> {
        let state = self.inner.state.lock();
        let same = state.learned.keys().filter(|member| member.id() == id);
        same.max().copied()
    }

    /// Whether to skip sending to a peer because it is unresponsive and a later incarnation is replacing it. Each
    /// attempt sends part of the log, which would slow down the later incarnation, since both share one network link.
    pub(super) fn should_skip_replaced(&self, member: MemberId) -> bool {
        let is_replaced = self.latest_incarnation(member.id()) > Some(member);
        let mut state = self.inner.state.lock();
        if !is_replaced || !state.trouble.contains_key(&member) {
            return false;
        }
        let now = clock::monotonic();
        let is_early = |last: &Duration| now.saturating_sub(*last) < REPLACED_RETRY_INTERVAL;
        if state.tried.get(&member).is_some_and(is_early) {
            return true;
        }
        state.tried.insert(member, now);
        false
    }

    /// The address of a node.
    pub fn address(&self, member: MemberId) -> Option<String> {
        let configured = self.inner.configured.get(&member.id()).cloned();
        configured.or_else(|| self.inner.state.lock().learned.get(&member).cloned())
    }

    /// The highest committed index that a peer has acknowledged. If it no longer has those entries, it has lost data.
    pub fn acked_index(&self, member: MemberId) -> u64 {
        self.acked_index_counter(member).load(Ordering::Relaxed)
    }

    /// The counter behind [`Peers::acked_index`].
    pub(super) fn acked_index_counter(&self, member: MemberId) -> Arc<AtomicU64> {
        let mut state = self.inner.state.lock();
        state.had.entry(member).or_default().clone()
    }

    /// Counts a new replication stream to a peer. The future completes when the stream must end.
    pub(super) fn begin_replication(&self, to: MemberId) -> impl Future<Output = ()> + use<> {
        let mut state = self.inner.state.lock();
        let streams = state.replication.entry(to).or_default();
        streams.opened += 1;
        let mut restart = streams.restart.subscribe();
        // An error means that the node has stopped, which ends the stream, too.
        async move { drop(restart.changed().await) }
    }

    /// What this node knows about the callers of a follower that it replicates to.
    pub(super) fn callers_of(&self, follower: MemberId) -> Option<Arc<FollowerCallers>> {
        let state = self.inner.state.lock();
        Some(state.replication.get(&follower)?.callers.clone())
    }

    /// Records that a follower has sent a request for one of its callers.
    pub(super) fn record_call_on(&self, follower: Option<MemberId>) {
        if let Some(callers) = follower.and_then(|follower| self.callers_of(follower)) {
            callers.record_call();
        }
    }

    /// The number of replication streams that have been opened to a peer.
    pub fn replication_streams(&self, to: MemberId) -> u64 {
        let state = self.inner.state.lock();
        state
            .replication
            .get(&to)
            .map_or(0, |streams| streams.opened)
    }

    /// Ends the replication streams to a peer. Raft then opens new ones, on new connections.
    pub fn restart_replication(&self, to: MemberId) {
        let mut state = self.inner.state.lock();
        state
            .channels
            .retain(|(member, purpose), _| *member != to || *purpose == ChannelPurpose::Status);
        if let Some(streams) = state.replication.get(&to) {
            streams.restart.send_replace(());
        }
    }

    /// The progress of the snapshot transfer to a peer, if one is running.
    pub fn snapshot_progress(&self, to: MemberId) -> Option<SnapshotProgress> {
        let state = self.inner.state.lock();
        let (sent_bytes, file_bytes) = state.sending.get(&to)?;
        Some(SnapshotProgress {
            sent_bytes: sent_bytes.load(Ordering::Relaxed),
            file_bytes: *file_bytes,
        })
    }

    /// Extends a running transfer by the blobs that its receiver fetches.
    pub(super) fn update_snapshot_progress(&self, to: MemberId, sent_bytes: u64, total_bytes: u64) {
        if let Some((sent, total)) = self.inner.state.lock().sending.get_mut(&to) {
            sent.store(sent_bytes, Ordering::Relaxed);
            *total = total_bytes;
        }
    }

    pub(super) fn set_snapshot_progress(
        &self,
        to: MemberId,
        sending: Option<(Arc<AtomicU64>, u64)>,
    ) {
        let all = &mut self.inner.state.lock().sending;
        match sending {
            Some(sending) => all.insert(to, sending),
            None => all.remove(&to),
        };
    }

    /// A client for a peer, which is dialled at the first call.
    ///
    /// # Errors
    /// If its address is unknown or malformed.
    pub fn client(&self, to: MemberId, purpose: ChannelPurpose) -> Result<PeerClient, Status> {
        let address = self.address(to);
        let unknown = || Status::unavailable(format!("the address of node {to} is unknown"));
        let address = address.ok_or_else(unknown)?;
        let channel = self.channel(to, &address, purpose)?;
        let cluster_id = self.cluster_id();
        Ok(client(channel, self.headers(Some(to), cluster_id)))
    }

    /// A client for whichever node listens at `address`. Its calls specify `cluster`, if given.
    ///
    /// # Errors
    /// If the address is malformed.
    pub fn client_at(&self, address: &str, cluster: Option<Uuid>) -> Result<PeerClient, Status> {
        Ok(client(
            self.connection(address)?,
            self.headers(None, cluster),
        ))
    }

    /// A client on the status connection to node `id`, whose calls a node of any cluster accepts.
    pub(super) fn probe_client(&self, id: u64, address: &str) -> Result<PeerClient, Status> {
        let member = self.latest_incarnation(id).unwrap_or(MemberId::founder(id));
        let channel = self.channel(member, address, ChannelPurpose::Status)?;
        Ok(client(channel, self.headers(None, None)))
    }

    fn headers(&self, to: Option<MemberId>, cluster: Option<Uuid>) -> CallHeaders {
        // A uuid is plain ASCII.
        let cluster = cluster.and_then(|id| MetadataValue::try_from(id.to_string()).ok());
        CallHeaders {
            from: self.me().as_u64().into(),
            process: self.process_id().into(),
            to: to.map(|to| to.as_u64().into()),
            cluster,
        }
    }

    fn channel(
        &self,
        to: MemberId,
        address: &str,
        purpose: ChannelPurpose,
    ) -> Result<Channel, Status> {
        let mut state = self.inner.state.lock();
        if let Some((known, channel)) = state.channels.get(&(to, purpose))
            && known == address
        {
            return Ok(channel.clone());
        }
        let channel = self.connection(address)?;
        let entry = (address.to_owned(), channel.clone());
        state.channels.insert((to, purpose), entry);
        Ok(channel)
    }

    fn connection(&self, address: &str) -> Result<Channel, Status> {
        let nonsense = |error: tonic::transport::Error| {
            Status::unavailable(format!("invalid address {address}: {error}"))
        };
        let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(nonsense)?;
        let endpoint = endpoint
            .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES);
        let dial = Dialer {
            address: address.to_owned(),
            tls: self.inner.tls.clone(),
            timeout_scale: self.timeout_scale,
        };
        Ok(endpoint.connect_with_connector_lazy(dial))
    }

    /// Logs why a caller is rejected, but only if the reason has changed, since callers retry continually.
    pub fn log_rejection(&self, from: Option<MemberId>, why: &str) {
        let mut state = self.inner.state.lock();
        // Any client can call with any id, so the map must be bounded.
        if state.refusals.len() > MAX_REJECTIONS {
            state.refusals.clear();
        }
        let last = state.refusals.insert(from, why.to_owned());
        if last.as_deref() != Some(why) {
            let peer = from.map(tracing::field::display);
            tracing::warn!(peer, "peer rejected: {why}");
        }
    }

    /// Logs why a peer doesn't respond, but only if the reason has changed.
    pub fn record_response<T>(&self, member: MemberId, answer: &Result<T, Status>) {
        let id = member.id();
        let mut state = self.inner.state.lock();
        match answer {
            Ok(_) => {
                if state.trouble.remove(&member).is_some() {
                    tracing::info!(peer = id, "peer is responding again");
                }
            }
            Err(status) => {
                let trouble = format_status(status);
                if state.trouble.get(&member) != Some(&trouble) {
                    let configured = self.inner.configured.get(&id);
                    let address = configured.or_else(|| state.learned.get(&member));
                    tracing::warn!(peer = id, address, "peer is not responding: {trouble}");
                    state.trouble.insert(member, trouble);
                }
            }
        }
    }
}

/// Waits up to `limit` for the response to a call.
pub(super) async fn with_timeout<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let answer = tokio::time::timeout(limit, call).await;
    answer.unwrap_or_else(|_| {
        let why = format!("no response within {limit:?}");
        Err(Status::deadline_exceeded(why))
    })
}

/// A status's message, with its causes.
pub fn format_status(status: &Status) -> String {
    let mut text = status.message().to_owned();
    let mut cause = std::error::Error::source(status);
    while let Some(error) = cause {
        let why = error.to_string();
        if !text.contains(&why) {
            text = format!("{text}: {why}");
        }
        cause = error.source();
    }
    text
}

fn client(channel: Channel, headers: CallHeaders) -> PeerClient {
    PeerServiceClient::with_interceptor(channel, headers)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replaced_peer_is_tried_rarely_while_it_does_not_answer() {
        let peers = Peers::new(1, BTreeMap::new(), None);
        let (old, new) = (MemberId::founder(3), MemberId::new(3, 7));
        let silent = Err::<(), _>(Status::unavailable("no response"));
        peers.record_address(old, "c:3");
        peers.record_response(old, &silent);
        assert!(!peers.should_skip_replaced(old));
        peers.record_address(new, "c:3");
        assert!(!peers.should_skip_replaced(old));
        assert!(peers.should_skip_replaced(old));
        peers.record_response(old, &Ok(()));
        assert!(!peers.should_skip_replaced(old));
        peers.record_response(new, &silent);
        assert!(!peers.should_skip_replaced(new) && !peers.should_skip_replaced(new));
    }
}
