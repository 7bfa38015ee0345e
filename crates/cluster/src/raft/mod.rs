//! Consensus: openraft over our log, our state machine and our network.
//!
//! Only this module uses openraft. The rest of the server sees a Raft group that orders proposals and reports when a
//! read is up to date.
//!
//! openraft may elect a second leader in the same term, with a higher id than the first. A leadership is therefore
//! identified by a term and its leader, and the second leader's counts as the later one.

use std::collections::BTreeMap;
use std::io;
use std::ops::Deref;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use openraft::async_runtime::watch::WatchSender;
use openraft::errors::{ClientWriteError, Fatal, LinearizableReadError, RaftError};
use openraft::impls::BasicNode;
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::TypeConfigExt;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{Instant, OptionalSend, OptionalSync, ReadPolicy};
use parking_lot::Mutex;

pub mod claimable_hook;
pub mod codec;
mod config;
mod failure;
#[cfg(test)]
mod fuzz;
pub mod install_marker;
pub mod log;
mod log_conflict;
pub mod member_id;
mod membership;
mod membership_check;
pub mod network;
mod partial_snapshot;
pub mod pending_batches;
mod position;
pub mod purge;
pub mod quorum;
pub mod repair;
pub mod replay;
mod simulated_disk;
mod space_reserve;
pub mod state_machine;
mod status;
mod step_times;
mod sync_marker;
mod sync_times;
#[cfg(test)]
mod tests;
mod timeout_scale;
pub mod types;
pub mod verify;

use crate::store::{StagedSnapshot, Store, read_log_conflict_marker};
use crate::{background, clock};
use claimable_hook::ClaimableHook;
pub use config::RaftOptions;
use config::config;
pub use failure::{ChangeFailure, RaftFailure};
use log::LogStore;
use member_id::MemberId;
use network::PeerNetwork;
use network::peers::Peers;
use network::withdrawal::Withdrawal;
use partial_snapshot::PartialSnapshot;
use pending_batches::{PendingBatches, ReadIndex};
pub use position::{
    LastEntry, begin_log_at, last_entry_at, members_at, restored_position, single_node_position,
};
use state_machine::StateMachine;
pub use status::{GroupStatus, Leadership, Member, NodeRole};
pub use step_times::StepTimes;
pub use timeout_scale::TimeoutScale;
use types::{Callback, Commands, LeaderId, LogId, TypeConfig, Vote, WriteResult};

/// The target of openraft's log lines.
pub const OPENRAFT_LOG_TARGET: &str = "openraft";
/// A follower that hasn't heard from its leader for this long reports no leader.
const CONTACT_TIMEOUT: Duration = Duration::from_millis(1200);

/// A handle to the Raft group; clones share it.
#[derive(Clone)]
pub struct Raft(Arc<RaftInner>);

/// The shared state of a Raft group.
pub struct RaftInner {
    raft: openraft::Raft<TypeConfig, StateMachine>,
    /// Cached because every command reads it, and `raft.server_metrics()` creates a new receiver on each call.
    server: WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
    server_changes: WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
    log: LogStore,
    store: Store,
    machine: StateMachine,
    peers: Peers,
    batches: Arc<PendingBatches>,
    news: Arc<ClaimableHook>,
    /// When the leader's last message arrived, in milliseconds on the monotonic clock.
    contact_ms: AtomicU64,
    incoming: AtomicU64,
    /// The part of a peer's snapshot that has been received so far.
    partial: Mutex<Option<PartialSnapshot>>,
    /// A completely received snapshot, until it is installed or rejected.
    received: Mutex<Weak<StagedSnapshot>>,
    /// The index of the last snapshot that Raft fetched to send to a peer.
    lent_snapshot: Arc<AtomicU64>,
    given_snapshot: Arc<AtomicU64>,
    step_times: Arc<Mutex<StepTimes>>,
    applied_at_start: Option<LogId>,
    log_conflict: OnceLock<String>,
    /// As in [`RaftOptions`].
    keep_entries: u64,
    timeout_scale: TimeoutScale,
    withdrawal: Withdrawal,
}

impl Deref for Raft {
    type Target = RaftInner;

    fn deref(&self) -> &RaftInner {
        &self.0
    }
}

impl Raft {
    /// Starts the node on its log and store.
    ///
    /// # Errors
    /// If the log can't be read.
    pub fn start(
        me: MemberId,
        log: LogStore,
        store: Store,
        network: PeerNetwork,
        options: &RaftOptions,
    ) -> BoxFuture<'_, Result<Self, io::Error>> {
        Box::pin(async move {
            let timeout_scale = network.timeout_scale();
            let mut config = config(timeout_scale).validate().map_err(io::Error::other)?;
            let log_conflict = read_log_conflict_marker(store.directory())?;
            config.enable_elect = log_conflict.is_none();
            let (withdrawal, peers) = (network.withdrawal.clone(), network.peers.clone());
            let batches = Arc::new(PendingBatches::default());
            let news = Arc::new(ClaimableHook::default());
            let machine =
                StateMachine::new(log.clone(), store.clone(), batches.clone(), news.clone())?;
            let given_snapshot = machine.given_snapshot_index();
            let (lent_snapshot, step_times) = (machine.sent_snapshot_index(), machine.step_times());
            let raft =
                openraft::Raft::new(me, Arc::new(config), network, log.clone(), machine.clone())
                    .await
                    .map_err(|error| io::Error::other(error.to_string()))?;
            let started = Self(Arc::new(RaftInner {
                server: raft.server_metrics(),
                server_changes: without_leader_contact(raft.server_metrics()),
                applied_at_start: batches.last_applied(),
                log_conflict: log_conflict.map(OnceLock::from).unwrap_or_default(),
                raft,
                log,
                store,
                machine,
                peers,
                batches,
                news,
                contact_ms: AtomicU64::default(),
                incoming: AtomicU64::default(),
                partial: Mutex::default(),
                received: Mutex::default(),
                lent_snapshot,
                given_snapshot,
                step_times,
                keep_entries: options.keep_entries,
                timeout_scale,
                withdrawal,
            }));
            let is_only_voter = started.is_bootstrapped().await && started.status().is_only_voter();
            if is_only_voter && started.vote().leader_id.node_id != me {
                // No other node can become leader, so don't wait for the election timeout. openraft skips it only if
                // the last vote was for this node, which it may not be after a restore.
                let elect = started.raft.trigger().elect(false).await;
                elect.map_err(io::Error::other)?;
            }
            Ok(started)
        })
    }

    /// Whether the group has been bootstrapped, as far as this node knows: the node has a log or a vote.
    pub fn is_bootstrapped(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            // An error means that Raft has stopped, and then the group must not be bootstrapped.
            self.raft.is_initialized().await.unwrap_or(true)
        })
    }

    /// Bootstraps the group with these members as voters. This happens once in the group's lifetime.
    ///
    /// # Errors
    /// If the group is already bootstrapped, or the log can't be written.
    pub fn bootstrap<'a>(
        &'a self,
        members: &'a BTreeMap<u64, String>,
    ) -> BoxFuture<'a, Result<(), io::Error>> {
        Box::pin(async move {
            let node =
                |(id, address): (&u64, &String)| (MemberId::founder(*id), BasicNode::new(address));
            let members: BTreeMap<MemberId, BasicNode> = members.iter().map(node).collect();
            self.raft
                .initialize(members)
                .await
                .map_err(io::Error::other)
        })
    }

    /// Proposes commands as one log entry, if this node is still the leader in `term`.
    ///
    /// Returns once Raft has accepted the proposal. `settled` is called with true when the entry is applied, and with
    /// false when it was definitely never appended. If `settled` is dropped without being called, only later log
    /// entries show whether the entry was committed.
    ///
    /// # Errors
    /// If the node has stopped.
    pub async fn propose(
        &self,
        commands: Commands,
        term: u64,
        settled: impl FnOnce(bool) + Send + 'static,
    ) -> Result<(), RaftFailure> {
        let responder = Callback::new(move |result: WriteResult| match result {
            Ok(_) => settled(true),
            Err(ClientWriteError::ForwardToLeader(_)) => settled(false),
            // A later leader has overwritten the entry. `pending_batches` detects this from that leader's entries.
            Err(_) => {}
        });
        let leader = LeaderId {
            term,
            node_id: *self.raft.node_id(),
        };
        let write = self.raft.write(commands).with_leader(leader);
        let sent = write.responder(responder).await;
        sent.map_err(|fatal| stopped_error(&fatal))
    }

    /// Returns the ReadIndex: a state applied up to this entry includes every write that any node acknowledged
    /// before this call.
    ///
    /// # Errors
    /// If this node is not the leader, or no quorum responds.
    pub async fn read_index(&self) -> Result<ReadIndex, RaftFailure> {
        match self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await {
            Ok(linearizer) => Ok(ReadIndex(*linearizer.read_log_id().log_id())),
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                Err(RaftFailure::NoQuorum)
            }
            Err(RaftError::APIError(_)) => Err(RaftFailure::NotLeader),
            Err(RaftError::Fatal(fatal)) => Err(stopped_error(&fatal)),
        }
    }

    /// This node's member id.
    pub fn me(&self) -> MemberId {
        *self.raft.node_id()
    }

    /// The scale of this node's timeouts.
    pub fn timeout_scale(&self) -> TimeoutScale {
        self.timeout_scale
    }

    /// The time this node has spent applying steps of long-running work, and when it last applied a client call.
    pub fn step_times(&self) -> StepTimes {
        *self.step_times.lock()
    }

    /// The batches whose outcomes this process is waiting for.
    pub fn batches(&self) -> &PendingBatches {
        &self.batches
    }

    /// The hook that is called when tasks become claimable.
    pub fn claimable_hook(&self) -> &ClaimableHook {
        &self.news
    }

    /// The group as this node sees it now.
    pub fn status(&self) -> GroupStatus {
        GroupStatus::from_metrics(&self.raft.metrics().borrow_watched())
    }

    /// Whether Raft's core task has exited. Its status doesn't report this after a panic.
    pub fn has_stopped(&self) -> bool {
        let mut watched = self.server.clone();
        loop {
            match watched.changed().now_or_never() {
                Some(Ok(())) => {}
                Some(Err(_)) => return true,
                None => return false,
            }
        }
    }

    /// Whether this node is the leader, as far as it knows.
    pub fn is_leader(&self) -> bool {
        self.raft.is_leader() && !self.withdrawal.is_active()
    }

    /// The switch that stops this node from leading and campaigning.
    pub fn withdrawal(&self) -> &Withdrawal {
        &self.withdrawal
    }

    /// Whether the group has no other node.
    pub fn is_single_node(&self) -> bool {
        let metrics = self.server.borrow_watched();
        metrics.membership_config.nodes().nth(1).is_none()
    }

    /// The current leader, as far as this node knows.
    pub fn leadership(&self) -> Leadership {
        let metrics = self.server.borrow_watched();
        let term = metrics.vote.leader_id.term;
        match metrics.current_leader {
            // Raft's core may be waiting for the disk, and then learns of no later leader.
            _ if self.withdrawal.is_active() => Leadership::Nobody,
            Some(leader) if leader == metrics.id => Leadership::Mine { term },
            Some(leader) if self.is_in_contact() => Leadership::Of { leader, term },
            _ => Leadership::Nobody,
        }
    }

    /// Waits until the leader may have changed, but no longer than `at_most`.
    pub async fn leadership_changed(&self, at_most: Duration) {
        wait_for_change(self.server_changes.clone(), at_most).await;
    }

    fn vote(&self) -> Vote {
        self.server.borrow_watched().vote
    }

    /// Records a message from a leader. Returns false if a later leader is known.
    fn record_leader_contact(&self, leader: LeaderId) -> bool {
        let is_current = leader >= self.vote().leader_id;
        if is_current {
            self.contact_ms.store(now_ms(), Ordering::Relaxed);
        }
        is_current
    }

    fn is_in_contact(&self) -> bool {
        let contact = Duration::from_millis(self.contact_ms.load(Ordering::Relaxed));
        let silence = Duration::from_millis(now_ms()).saturating_sub(contact);
        silence < self.timeout_scale.apply(CONTACT_TIMEOUT)
    }

    /// The time since a quorum last responded to this node; `None` if it is not the leader, or no quorum has responded
    /// yet.
    pub fn quorum_age(&self) -> Option<Duration> {
        let metrics = self.raft.data_metrics();
        let acked = metrics.borrow_watched().last_quorum_acked;
        acked.map(|acked| acked.into_inner().elapsed())
    }

    /// Why log entries are applied slowly, if this node's disk is the reason.
    pub fn backpressure_reason(&self) -> Option<String> {
        let bytes = self.store.backpressure_bytes()?;
        Some(format!(
            "the disk cannot keep up: {} MiB of changes are waiting for earlier changes to be written",
            bytes >> 20
        ))
    }

    /// Writes a snapshot: Raft may then purge the log entries that it covers.
    ///
    /// # Errors
    /// If the snapshot can't be written, which is harmless, or the node has stopped.
    pub fn snapshot(&self) -> BoxFuture<'_, Result<(), io::Error>> {
        Box::pin(async move {
            // Raft stops permanently if it requests a snapshot and gets none, so write one before it does.
            let written = state_machine::write_snapshot(&self.store).await?;
            if written.index <= self.given_snapshot.load(Ordering::Relaxed) {
                return Ok(());
            }
            let asked = self.raft.trigger().snapshot().await;
            asked.map_err(io::Error::other)
        })
    }

    /// The index of the last entry that this node holds, in its log or in its state.
    pub fn last_stored_index(&self) -> u64 {
        self.log.last_index().max(self.store.applied_index())
    }

    /// The Raft log.
    pub fn log(&self) -> &LogStore {
        &self.log
    }

    /// Stops Raft, and records how far the log is synced.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            // An error means that Raft has stopped already.
            drop(self.raft.shutdown().await);
            if let Err(error) = self.log.write_sync_marker() {
                tracing::warn!(%error, "cannot record the log's synced position");
            }
        })
    }

    /// Whether this node is receiving a snapshot that would advance its state, or is installing one.
    pub fn is_receiving_snapshot(&self) -> bool {
        let applied = self.status().applied_index;
        self.partial
            .lock()
            .as_ref()
            .is_some_and(|partial| partial.index > applied)
            || self.received.lock().strong_count() > 0
    }

    fn openraft(&self) -> &openraft::Raft<TypeConfig, StateMachine> {
        &self.raft
    }

    /// A temporary path for a snapshot that is being received from a peer.
    fn incoming_snapshot_path(&self) -> PathBuf {
        let number = self.incoming.fetch_add(1, Ordering::Relaxed);
        self.store.incoming_snapshot_path(number)
    }
}

/// Follows the metrics, except the time of the leader's last message, which changes with every append.
fn without_leader_contact(
    mut server: WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
) -> WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>> {
    let (sender, receiver) = TypeConfig::watch_channel(server.borrow_watched().clone());
    background::spawn(async move {
        while server.changed().await.is_ok() {
            let mut metrics = server.borrow_and_update().clone();
            metrics.last_leader_contact = None;
            sender.send_if_different(metrics);
        }
    });
    receiver
}

/// Waits for a change, but no longer than `at_most`.
async fn wait_for_change<T: OptionalSend + OptionalSync>(
    mut watched: WatchReceiverOf<TypeConfig, T>,
    at_most: Duration,
) {
    watched.borrow_and_update();
    let changed = async {
        if watched.changed().await.is_err() {
            // Raft has stopped. Wait instead of returning: callers loop, and would spin during shutdown.
            std::future::pending::<()>().await;
        }
    };
    // After a change or a timeout, the caller checks again.
    let _ = tokio::time::timeout(at_most, changed).await;
}

fn now_ms() -> u64 {
    u64::try_from(clock::monotonic().as_millis()).unwrap_or(u64::MAX)
}

fn stopped_error(fatal: &Fatal<TypeConfig>) -> RaftFailure {
    RaftFailure::Stopped(fatal.to_string())
}
