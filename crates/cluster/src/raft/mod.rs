//! Consensus: openraft over our log, our state machine and our network.
//!
//! Only this module uses openraft. The rest of the program sees a Raft group that
//! orders proposals and tells when a read is up to date.
//!
//! openraft may elect a second leader in the same term, with a higher id than the first. A leadership is therefore a term
//! and its leader, and the second one counts as the later.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, Fatal, LinearizableReadError, RaftError};
use openraft::impls::BasicNode;
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{Instant, OptionalSend, OptionalSync, ReadPolicy};
use parking_lot::Mutex;

pub mod batches;
mod change;
mod check;
pub mod codec;
mod config;
mod failure;
#[cfg(test)]
mod fuzz;
pub mod installed;
pub mod log;
pub mod machine;
pub mod majority;
pub mod member_id;
pub mod network;
pub mod news;
mod partial_snapshot;
mod position;
pub mod purge;
pub mod replay;
mod simulated;
mod spare;
mod status;
mod step_times;
mod sync_times;
mod synced;
#[cfg(test)]
mod tests;
pub mod types;
pub mod verify;

use crate::clock;
use crate::store::{Store, View};
use batches::Batches;
pub use config::RaftOptions;
use config::config;
pub use failure::{ChangeFailure, RaftFailure};
use log::LogStore;
use machine::Machine;
use member_id::MemberId;
use network::PeerNetwork;
use news::NewsHook;
use partial_snapshot::PartialSnapshot;
pub use position::{LastEntry, begin_log_at, last_entry_at, members_at, position_alone};
pub use status::{GroupStatus, Leadership, Member, NodeRole};
pub use step_times::StepTimes;
use types::{CallBack, Commands, LeaderId, TypeConfig, WriteResult};

/// The target of openraft's log lines.
pub const LIBRARY: &str = "openraft";
/// A follower that hasn't heard from its leader for this long reports no leader.
const CONTACT_LIMIT: Duration = Duration::from_millis(1200);

/// A handle to the Raft group; clones share it.
#[derive(Clone)]
pub struct Raft {
    raft: openraft::Raft<TypeConfig, Machine>,
    /// Every command reads this, and `raft.server_metrics()` would make a new receiver each time.
    server: WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
    log: LogStore,
    store: Store,
    batches: Arc<Batches>,
    news: Arc<NewsHook>,
    /// When the leader's last message came, in milliseconds of the monotonic clock.
    contact_ms: Arc<AtomicU64>,
    incoming: Arc<AtomicU64>,
    /// What has come of a peer's snapshot.
    partial: Arc<Mutex<Option<PartialSnapshot>>>,
    /// The index of the last snapshot that was taken to be sent to a peer.
    lent_snapshot: Arc<AtomicU64>,
    step_times: Arc<Mutex<StepTimes>>,
    /// As in [`RaftOptions`].
    keep_entries: u64,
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
            let config = config().validate().map_err(io::Error::other)?;
            let batches = Arc::new(Batches::default());
            let news = Arc::new(NewsHook::default());
            let machine = Machine::new(store.clone(), batches.clone(), news.clone())?;
            let (lent_snapshot, step_times) = (machine.lent(), machine.step_times());
            let raft = openraft::Raft::new(me, Arc::new(config), network, log.clone(), machine)
                .await
                .map_err(|error| io::Error::other(error.to_string()))?;
            let started = Self {
                server: raft.server_metrics(),
                raft,
                log,
                store,
                batches,
                news,
                contact_ms: Arc::default(),
                incoming: Arc::default(),
                partial: Arc::default(),
                lent_snapshot,
                step_times,
                keep_entries: options.keep_entries,
            };
            if started.is_founded().await && started.status().is_only_voter() {
                // Nobody else can lead: don't wait for a timeout.
                let elect = started.raft.trigger().elect(false).await;
                elect.map_err(io::Error::other)?;
            }
            Ok(started)
        })
    }

    /// Whether the group has ever been founded, as far as this node knows: it has a log or a vote.
    pub fn is_founded(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            // An error means that Raft has stopped: nobody may found the group then.
            self.raft.is_initialized().await.unwrap_or(true)
        })
    }

    /// Founds the group, once in its life, with these members as voters.
    ///
    /// # Errors
    /// If it was founded already, or the log can't be written.
    pub fn found<'a>(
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

    /// Proposes commands as one log entry, if this node still leads in `term`.
    ///
    /// Returns once Raft has taken the proposal. `settled` is called with true when the entry is
    /// applied, and with false when it is certain that it was never appended. If `settled` is
    /// dropped uncalled, only later log entries tell whether the entry was committed.
    ///
    /// # Errors
    /// If the node has stopped.
    pub async fn propose(
        &self,
        commands: Commands,
        term: u64,
        settled: impl FnOnce(bool) + Send + 'static,
    ) -> Result<(), RaftFailure> {
        let responder = CallBack::new(move |result: WriteResult| match result {
            Ok(_) => settled(true),
            Err(ClientWriteError::ForwardToLeader(_)) => settled(false),
            // A later leader has overwritten the entry: `batches` notices when it sees that leader's entries.
            Err(_) => {}
        });
        let leader = LeaderId {
            term,
            node_id: *self.raft.node_id(),
        };
        let write = self.raft.write(commands).with_leader(leader);
        let sent = write.responder(responder).await;
        sent.map_err(|fatal| stopped(&fatal))
    }

    /// The ReadIndex: a state applied up to this log index holds everything that any node
    /// acknowledged before this call.
    ///
    /// # Errors
    /// If this node doesn't lead, or no quorum answers.
    pub async fn read_index(&self) -> Result<u64, RaftFailure> {
        match self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await {
            Ok(linearizer) => Ok(linearizer.read_log_id().index()),
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                Err(RaftFailure::NoQuorum)
            }
            Err(RaftError::APIError(_)) => Err(RaftFailure::NotLeader),
            Err(RaftError::Fatal(fatal)) => Err(stopped(&fatal)),
        }
    }

    /// This node.
    pub fn me(&self) -> MemberId {
        *self.raft.node_id()
    }

    /// How long this node has worked on steps, and when on a call.
    pub fn step_times(&self) -> StepTimes {
        *self.step_times.lock()
    }

    /// The batches that this process waits for.
    pub fn batches(&self) -> &Batches {
        &self.batches
    }

    /// The hook that is told about newly claimable tasks.
    pub fn news(&self) -> &NewsHook {
        &self.news
    }

    /// The group as this node sees it now.
    pub fn status(&self) -> GroupStatus {
        GroupStatus::of(&self.raft.metrics().borrow_watched())
    }

    /// Whether Raft's own task has ended, which its status doesn't say if it has panicked.
    pub fn has_ended(&self) -> bool {
        let mut watched = self.server.clone();
        loop {
            match watched.changed().now_or_never() {
                Some(Ok(())) => {}
                Some(Err(_)) => return true,
                None => return false,
            }
        }
    }

    /// Whether this node leads, as far as it knows.
    pub fn is_leader(&self) -> bool {
        self.raft.is_leader()
    }

    /// Whether the group has no other node.
    pub fn is_alone(&self) -> bool {
        let metrics = self.server.borrow_watched();
        metrics.membership_config.nodes().nth(1).is_none()
    }

    /// Who leads, as far as this node knows.
    pub fn leadership(&self) -> Leadership {
        let metrics = self.server.borrow_watched();
        let term = metrics.vote.leader_id.term;
        match metrics.current_leader {
            Some(leader) if leader == metrics.id => Leadership::Mine { term },
            Some(leader) if self.is_in_contact() => Leadership::Of { leader, term },
            _ => Leadership::Nobody,
        }
    }

    /// Waits until the leader may have changed, but no longer than `at_most`.
    pub async fn leadership_changed(&self, at_most: Duration) {
        changed(self.server.clone(), at_most).await;
    }

    /// Records that a leader has sent a message; false if a later leader is known.
    fn heard_from_leader(&self, leader: LeaderId) -> bool {
        let is_current = leader >= self.server.borrow_watched().vote.leader_id;
        if is_current {
            self.contact_ms.store(now_ms(), Ordering::Relaxed);
        }
        is_current
    }

    fn is_in_contact(&self) -> bool {
        let contact = Duration::from_millis(self.contact_ms.load(Ordering::Relaxed));
        Duration::from_millis(now_ms()).saturating_sub(contact) < CONTACT_LIMIT
    }

    /// How long ago a quorum last answered this node; none if it doesn't lead, or no quorum has answered yet.
    pub fn quorum_age(&self) -> Option<Duration> {
        let metrics = self.raft.data_metrics();
        let acked = metrics.borrow_watched().last_quorum_acked;
        acked.map(|acked| acked.into_inner().elapsed())
    }

    /// Why log entries are applied slowly, if this node's disk is the reason.
    pub fn held_up(&self) -> Option<String> {
        let bytes = self.store.held_up_bytes()?;
        Some(format!(
            "the disk can't keep up: {} MiB of changes wait until others are written",
            bytes >> 20
        ))
    }

    /// Writes a snapshot: Raft may then purge the log entries that it covers.
    ///
    /// # Errors
    /// If it can't be written, which harms nothing, or if the node has stopped.
    pub fn snapshot(&self) -> BoxFuture<'_, Result<(), io::Error>> {
        Box::pin(async move {
            // Raft stops for good if it asks for a snapshot and gets none, so write one before it asks.
            machine::write_snapshot(&self.store).await?;
            let asked = self.raft.trigger().snapshot().await;
            asked.map_err(io::Error::other)
        })
    }

    /// The last entry that this node holds, in its log or in its state.
    pub fn last_held(&self) -> u64 {
        let applied = self.store.lock().header().position.index;
        self.log.last_index().max(applied)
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
            if let Err(error) = self.log.note_synced() {
                tracing::warn!(%error, "can't note how far the log is synced");
            }
        })
    }

    fn openraft(&self) -> &openraft::Raft<TypeConfig, Machine> {
        &self.raft
    }

    /// A temporary path for a snapshot that is being received from a peer.
    fn incoming_snapshot(&self) -> PathBuf {
        let number = self.incoming.fetch_add(1, Ordering::Relaxed);
        self.store.incoming_snapshot(number)
    }
}

/// Waits for a change, but no longer than `at_most`.
async fn changed<T: OptionalSend + OptionalSync>(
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

fn stopped(fatal: &Fatal<TypeConfig>) -> RaftFailure {
    RaftFailure::Stopped(fatal.to_string())
}
