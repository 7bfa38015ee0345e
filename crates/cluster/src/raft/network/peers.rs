//! The other nodes: their addresses, the connections to them, and what this node has noticed of them.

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

use super::dial::Dial;
use super::headers::CallHeaders;
use crate::clock;
use crate::proto::peer::peer_service_client::PeerServiceClient;
use crate::raft::member_id::MemberId;
use crate::tls::ClientTls;

/// How often a peer is pinged, so that a connection to a living peer is never quiet for long. [`Alive`](crate::alive::Alive) notices
/// those that are gone; they are dialled again, at their address by then.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(500);
/// A late answer means nothing: the ping may have to wait behind a large message.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// HTTP/2's flow-control window, for a connection and for each stream in it.
const WINDOW_BYTES: u32 = 8 << 20;
/// Far more than a message needs: the node that joins commands limits their size.
const MAX_MESSAGE_BYTES: usize = 2 << 30;

/// How long to wait between tries to reach a peer that is being replaced.
const REPLACED_PAUSE: Duration = Duration::from_secs(60);

/// Callers whose last refusal is remembered.
const MAX_REFUSALS: usize = 100;

/// A client of one peer.
pub type PeerClient = PeerServiceClient<InterceptedService<Channel, CallHeaders>>;

/// What a connection is for: large messages must not hold up small ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    /// Replication, votes, commands.
    Log,
    /// Snapshots.
    Snapshot,
    /// What a node says about itself.
    Status,
}

/// How much of a snapshot a peer has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotProgress {
    /// What was sent to it.
    pub sent_bytes: u64,
    /// The whole file.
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
}

struct Inner {
    id: u64,
    process: u64,
    /// Addresses from the configuration, which win over those in the log.
    configured: BTreeMap<u64, String>,
    tls: Option<ClientTls>,
    /// Whether no quorum answers the leader: this node, or the one that it follows.
    lacks_quorum: AtomicBool,
    state: Mutex<KnownPeers>,
}

#[derive(Default)]
struct KnownPeers {
    cluster_id: Option<Uuid>,
    incarnation: u64,
    /// A peer has called a later incarnation of this node.
    is_replaced: bool,
    /// Addresses from the membership.
    learned: BTreeMap<MemberId, String>,
    channels: BTreeMap<(MemberId, Purpose), (String, Channel)>,
    /// Why a peer doesn't answer, as last logged.
    trouble: BTreeMap<MemberId, String>,
    /// When a replaced peer that doesn't answer was last tried.
    tried: BTreeMap<MemberId, Duration>,
    /// Why a caller was refused, as last logged.
    refusals: BTreeMap<Option<MemberId>, String>,
    /// Snapshots on their way: the bytes that were sent, and those of the file.
    sending: BTreeMap<MemberId, (Arc<AtomicU64>, u64)>,
    /// Up to which index each peer has had committed entries, by its answers.
    had: BTreeMap<MemberId, Arc<AtomicU64>>,
    replication: BTreeMap<MemberId, ReplicationStreams>,
}

/// The streams that replicate entries or a snapshot to one peer.
#[derive(Default)]
struct ReplicationStreams {
    opened: u64,
    /// A change ends the open ones.
    restart: watch::Sender<()>,
}

impl Peers {
    /// For node `id`, with the members that it was configured with, and the TLS for calls to them.
    pub fn new(id: u64, configured: BTreeMap<u64, String>, tls: Option<ClientTls>) -> Self {
        let inner = Inner {
            id,
            process: clock::random_u64(),
            configured,
            tls,
            lacks_quorum: AtomicBool::default(),
            state: Mutex::default(),
        };
        Self {
            inner: Arc::new(inner),
        }
    }

    /// This node. Before it belongs to a cluster, its incarnation is 0, like a founder's.
    pub fn me(&self) -> MemberId {
        MemberId::new(self.inner.id, self.inner.state.lock().incarnation)
    }

    /// A random number that identifies this process.
    pub fn process(&self) -> u64 {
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

    /// From now on this node belongs to that cluster, as that incarnation.
    pub fn join(&self, cluster_id: Uuid, incarnation: u64) {
        let mut state = self.inner.state.lock();
        state.cluster_id = Some(cluster_id);
        state.incarnation = incarnation;
    }

    /// Notes whether the leader lacks a quorum. The leader itself finds out, and tells those that follow it.
    pub fn note_quorum(&self, lacks_quorum: bool) {
        self.inner
            .lacks_quorum
            .store(lacks_quorum, Ordering::Relaxed);
    }

    /// Whether the leader lacks a quorum, as far as this node knows.
    pub fn leader_lacks_quorum(&self) -> bool {
        self.inner.lacks_quorum.load(Ordering::Relaxed)
    }

    /// A later incarnation of this node has taken its place.
    pub fn note_replaced(&self) {
        self.inner.state.lock().is_replaced = true;
    }

    /// Whether this node knows that a later incarnation has taken its place.
    pub fn is_replaced(&self) -> bool {
        self.inner.state.lock().is_replaced
    }

    /// Remembers a node of the membership, and its address there.
    pub fn learn(&self, member: MemberId, address: &str) {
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
    pub fn newest(&self, id: u64) -> Option<MemberId> {
        let state = self.inner.state.lock();
        let same = state.learned.keys().filter(|member| member.id() == id);
        same.max().copied()
    }

    /// Whether to send a peer nothing now: it doesn't answer, and a later incarnation takes its place. Each try sends a part of the
    /// log, which would hold up the later one: both have the same link.
    pub(super) fn gives_way(&self, member: MemberId) -> bool {
        let is_replaced = self.newest(member.id()) > Some(member);
        let mut state = self.inner.state.lock();
        if !is_replaced || !state.trouble.contains_key(&member) {
            return false;
        }
        let now = clock::monotonic();
        let is_early = |last: &Duration| now.saturating_sub(*last) < REPLACED_PAUSE;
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

    /// Up to which index a peer is known to have had committed entries. If it no longer has them, it has lost data.
    pub fn had(&self, member: MemberId) -> u64 {
        self.had_by(member).load(Ordering::Relaxed)
    }

    /// The counter behind [`Peers::had`].
    pub(super) fn had_by(&self, member: MemberId) -> Arc<AtomicU64> {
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

    /// How many replication streams to a peer were begun.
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
            .retain(|(member, purpose), _| *member != to || *purpose == Purpose::Status);
        if let Some(streams) = state.replication.get(&to) {
            streams.restart.send_replace(());
        }
    }

    /// How much of a snapshot was sent to that peer, while one is on its way.
    pub fn sent(&self, to: MemberId) -> Option<SnapshotProgress> {
        let state = self.inner.state.lock();
        let (sent_bytes, file_bytes) = state.sending.get(&to)?;
        Some(SnapshotProgress {
            sent_bytes: sent_bytes.load(Ordering::Relaxed),
            file_bytes: *file_bytes,
        })
    }

    pub(super) fn note_sending(&self, to: MemberId, sending: Option<(Arc<AtomicU64>, u64)>) {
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
    pub fn client(&self, to: MemberId, purpose: Purpose) -> Result<PeerClient, Status> {
        let address = self.address(to);
        let unknown = || Status::unavailable(format!("the address of node {to} is not known"));
        let address = address.ok_or_else(unknown)?;
        let channel = self.channel(to, &address, purpose)?;
        let cluster_id = self.cluster_id();
        Ok(client(channel, self.headers(Some(to), cluster_id)))
    }

    /// A client for the node at that address, whichever it is. Its calls name `cluster`, if given.
    ///
    /// # Errors
    /// If the address is malformed.
    pub fn client_at(&self, address: &str, cluster: Option<Uuid>) -> Result<PeerClient, Status> {
        Ok(client(
            self.connection(address)?,
            self.headers(None, cluster),
        ))
    }

    fn headers(&self, to: Option<MemberId>, cluster: Option<Uuid>) -> CallHeaders {
        // A uuid is plain ASCII.
        let cluster = cluster.and_then(|id| MetadataValue::try_from(id.to_string()).ok());
        CallHeaders {
            from: self.me().as_u64().into(),
            process: self.process().into(),
            to: to.map(|to| to.as_u64().into()),
            cluster,
        }
    }

    fn channel(&self, to: MemberId, address: &str, purpose: Purpose) -> Result<Channel, Status> {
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
            Status::unavailable(format!("the address {address} makes no sense: {error}"))
        };
        let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(nonsense)?;
        let endpoint = endpoint
            .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES);
        let dial = Dial {
            address: address.to_owned(),
            tls: self.inner.tls.clone(),
        };
        Ok(endpoint.connect_with_connector_lazy(dial))
    }

    /// Logs why a caller is refused, but only if the reason has changed: callers try again and again.
    pub fn note_refusal(&self, from: Option<MemberId>, why: &str) {
        let mut state = self.inner.state.lock();
        // Anybody may call, under any id: don't let the map grow.
        if state.refusals.len() > MAX_REFUSALS {
            state.refusals.clear();
        }
        let last = state.refusals.insert(from, why.to_owned());
        if last.as_deref() != Some(why) {
            let peer = from.map(tracing::field::display);
            tracing::warn!(peer, "refused a peer: {why}");
        }
    }

    /// Logs why a peer doesn't answer, but only if the reason has changed.
    pub fn note_answer<T>(&self, member: MemberId, answer: &Result<T, Status>) {
        let id = member.id();
        let mut state = self.inner.state.lock();
        match answer {
            Ok(_) => {
                if state.trouble.remove(&member).is_some() {
                    tracing::info!(peer = id, "the peer answers again");
                }
            }
            Err(status) => {
                let trouble = trouble(status);
                if state.trouble.get(&member) != Some(&trouble) {
                    let configured = self.inner.configured.get(&id);
                    let address = configured.or_else(|| state.learned.get(&member));
                    tracing::warn!(peer = id, address, "the peer doesn't answer: {trouble}");
                    state.trouble.insert(member, trouble);
                }
            }
        }
    }
}

/// Waits for the answer to a call, but no longer than `limit`.
pub(super) async fn answer_within<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let answer = tokio::time::timeout(limit, call).await;
    answer.unwrap_or_else(|_| {
        let why = format!("no answer within {limit:?}");
        Err(Status::deadline_exceeded(why))
    })
}

/// A status's message, with its causes.
pub fn trouble(status: &Status) -> String {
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
        let silent = Err::<(), _>(Status::unavailable("no answer"));
        peers.learn(old, "c:3");
        peers.note_answer(old, &silent);
        assert!(!peers.gives_way(old));
        peers.learn(new, "c:3");
        assert!(!peers.gives_way(old));
        assert!(peers.gives_way(old));
        peers.note_answer(old, &Ok(()));
        assert!(!peers.gives_way(old));
        peers.note_answer(new, &silent);
        assert!(!peers.gives_way(new) && !peers.gives_way(new));
    }
}
