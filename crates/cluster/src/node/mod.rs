//! A node: executes commands and serves queries.
//!
//! Writes go through the log (`propose` has a diagram of their path). Reads wait until the local state is up to date
//! (`read_barrier`). Claims that find no task may wait for one (`wait`). `sweep` proposes work that has become due,
//! such as timeouts.

use std::ops::Deref;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use futures::future::Either;
use parking_lot::Mutex;

mod await_finish;
mod backups;
mod bulk;
mod claim;
mod clock_skew;
mod compaction;
mod disk_growth;
mod disk_space;
pub mod disk_stall;
mod error;
pub mod health;
pub mod history;
mod leader_changes;
pub mod list;
mod member_changes;
mod members;
mod membership_reconciler;
mod peer_calls;
mod presence;
mod propose;
mod read_barrier;
mod readiness;
pub mod remedy;
mod removals;
mod replication_lag;
mod replication_watch;
mod retry_rejected;
mod scan;
pub mod schedules;
mod scrub;
mod start;
mod step_throttle;
mod sweep;
mod task_progress;
mod time_limits;
mod timers;
mod versions;
mod wait;

use crate::clock::Clock;
use crate::proto::durable::{self, command::Kind};
use crate::queue::Outcome;
use crate::raft::network::peers::Peers;
use crate::raft::{GroupStatus, Raft};
use crate::store::lease_events::LeaseFeed;
use crate::store::rows::Task;
use crate::store::{DiskSpace, Store, StoreError, View};
pub use backups::LastBackup;
pub use claim::{ClaimCall, NextClaim, claim_in};
pub use clock_skew::describe_skew;
pub use disk_growth::memory::MemoryGuard;
pub use disk_space::reserve_bytes;
use disk_stall::DiskMonitor;
pub use error::NodeError;
use health::{Health, HealthState};
pub use presence::{WorkerRegistration, WorkerRegistry};
use propose::Proposer;
use read_barrier::ReadBarrier;
use replication_lag::ReplicationLag;
pub use replication_watch::ReplicationState;
use replication_watch::ReplicationWatch;
pub use scan::TimeSlice;
use scrub::StateComparison;
pub use start::NodeOptions;
use task_progress::ProgressReports;
use wait::WaitingClaims;
pub use wait::{DELIVERY_POOL_BYTES, DeliveryBudget, DeliveryPermit, STREAM_CLAIM_BYTES, WaitTime};

/// The tasks that a worker's session holds, and a feed of later changes.
pub type HeldTasks = (Vec<Arc<Task>>, LeaseFeed);

/// A running node; clones share it.
#[derive(Clone)]
pub struct Node(Arc<NodeInner>);

/// The shared state of a node.
pub struct NodeInner {
    clock: Arc<Clock>,
    health: Arc<HealthState>,
    disk: Arc<DiskMonitor>,
    store: Store,
    raft: Raft,
    peers: Peers,
    proposer: Proposer,
    claim_watcher: propose::ClaimWatcher,
    reader: ReadBarrier,
    waits: WaitingClaims,
    deliveries: Arc<DeliveryBudget>,
    /// Each call that waits for a task to finish holds a clone, so the reference count tracks those calls.
    asks: Arc<()>,
    reports: ProgressReports,
    presence: presence::Presence,
    as_original: bool,
    /// The highest cluster version that this node agrees to.
    agreed_version: u32,
    /// Held while a node joins and while the cluster version is raised, because a node must support the version at
    /// which it joins.
    joining: tokio::sync::Mutex<()>,
    /// The replication lag of the other members, while this node is the leader.
    replication_lag: ReplicationLag,
    /// Whether replication to the other members makes progress, while this node is the leader.
    replication: Mutex<ReplicationWatch>,
    history: history::HistoryLimits,
    /// The latest results of comparing states with the peers.
    compared: Mutex<StateComparison>,
    /// Whether all blobs have been read since the start.
    has_scanned_blobs: AtomicBool,
    /// The free space on the data directory's disk at the last check.
    space: Mutex<DiskSpace>,
    /// The health that the free disk space allows, which applies unless the node is unavailable for another reason.
    /// `None` until the first check.
    room: Mutex<Option<Health>>,
    /// Whether space is low only because of data that is being compacted.
    makes_room: AtomicBool,
    admission: disk_growth::Admission,
    memory: MemoryGuard,
    /// The observed clock skew.
    clocks: Mutex<clock_skew::SkewState>,
    /// Decides whether a schedule may submit its task. No schedule runs until this is set.
    may_tick: OnceLock<TickAuthorizer>,
    uptime: Mutex<Option<timers::Uptime>>,
}

/// Decides whether a schedule may submit its task, given its name, author and queue.
pub type TickAuthorizer = Box<dyn Fn(&str, &str, &str) -> bool + Send + Sync>;

/// The metadata that accompanies each command of a call.
#[derive(Clone, Debug, Default)]
pub struct Envelope {
    /// The call's idempotency key.
    pub key: Option<durable::RequestKey>,
    /// The audit record that the command writes together with its changes.
    pub audit: Option<Box<durable::AuditRecord>>,
}

impl Envelope {
    fn wrap(self, kind: Kind) -> durable::Command {
        durable::Command {
            kind: Some(kind),
            key: self.key,
            audit_record: self.audit,
        }
    }
}

impl From<Option<durable::RequestKey>> for Envelope {
    fn from(key: Option<durable::RequestKey>) -> Self {
        Self { key, audit: None }
    }
}

impl Deref for Node {
    type Target = NodeInner;

    fn deref(&self) -> &NodeInner {
        &self.0
    }
}

impl Node {
    /// Enables schedules. Each one submits tasks only if `may_tick` authorizes it.
    pub fn run_schedules(&self, may_tick: TickAuthorizer) {
        // The cell is empty, since the services are created only once.
        let _ = self.may_tick.set(may_tick);
    }

    /// Proposes a command immediately; the future waits for its outcome. If the idempotency key was used before, it
    /// returns the original outcome.
    ///
    /// # Errors
    /// Unavailable if nothing was done; unknown if the command may have been applied.
    pub fn execute(
        &self,
        kind: Kind,
        key: Option<durable::RequestKey>,
    ) -> impl Future<Output = Result<Outcome, NodeError>> + use<> {
        self.execute_with_envelope(kind, key.into())
    }

    /// Like `execute`, with an optional audit record.
    ///
    /// # Errors
    /// As [`Node::execute`].
    pub fn execute_with_envelope(
        &self,
        kind: Kind,
        envelope: Envelope,
    ) -> impl Future<Output = Result<Outcome, NodeError>> + use<> {
        let command = envelope.wrap(kind);
        self.store_progress_before(&command);
        match self.check_writes(std::slice::from_ref(&command)) {
            Ok(()) => Either::Left(self.proposer.propose(&command)),
            Err(refusal) => {
                let later = self.propose_when_accepted(vec![command], refusal);
                Either::Right(async {
                    later.await?.pop().ok_or_else(NodeError::unexpected_outcome)
                })
            }
        }
    }

    /// Proposes several commands together; the future waits for all outcomes. The commands are applied in order, but
    /// are otherwise independent.
    ///
    /// # Errors
    /// As [`Node::execute`], for all of them.
    pub fn execute_all(
        &self,
        commands: &[durable::Command],
    ) -> impl Future<Output = Result<Vec<Outcome>, NodeError>> + use<> {
        commands
            .iter()
            .for_each(|command| self.store_progress_before(command));
        match self.check_writes(commands) {
            Ok(()) => Either::Left(self.proposer.propose_all(commands)),
            Err(refusal) => Either::Right(self.propose_when_accepted(commands.to_vec(), refusal)),
        }
    }

    fn check_writes(&self, commands: &[durable::Command]) -> Result<(), NodeError> {
        self.check_version(commands)?;
        self.check_admission(commands)
    }

    /// Runs a query on a state that includes every write acknowledged before the call (a linearizable read).
    ///
    /// # Errors
    /// If this can't be guaranteed now.
    pub async fn read<T>(
        &self,
        query: impl FnOnce(&dyn View) -> Result<T, StoreError>,
    ) -> Result<T, NodeError> {
        if !self.health.is_ready()
            && let Some(why) = self.health.get().read_rejection()
        {
            return Err(NodeError::Unavailable(why));
        }
        self.reader.wait().await?;
        self.read_local(query)
    }

    /// Runs a query on this node's local state, which may be stale.
    ///
    /// # Errors
    /// If the store can't be read; the node then fails, and its process exits.
    pub fn read_local<T>(
        &self,
        query: impl FnOnce(&dyn View) -> Result<T, StoreError>,
    ) -> Result<T, NodeError> {
        let state = self.store.lock();
        // Some queries read only memory, which may hold what was read from the corrupt checkpoint.
        let usable = state
            .check_not_corrupt()
            .and(self.store.check_not_suspended());
        let result = usable.and_then(|()| query(&*state));
        drop(state);
        result.map_err(|error| self.fail_on_store_error(&error))
    }

    /// Marks the node as failed because its state can't be read, unless a repair will fix that.
    fn fail_on_store_error(&self, error: &StoreError) -> NodeError {
        if error.is_repairable() {
            return NodeError::Unavailable(error.to_string());
        }
        self.store.record_error(error);
        if !matches!(self.health.get(), Health::Failed(_)) {
            tracing::error!(%error, "cannot read the state; stopping the node");
        }
        self.health.set(Health::Failed(error.to_string()));
        NodeError::Unavailable(format!("cannot read the state: {error}"))
    }

    /// Whether this node is ready and, as far as it knows, the leader.
    pub fn is_ready_leader(&self) -> bool {
        self.health.is_ready() && self.raft.is_leader()
    }

    /// The clock that timestamps proposals.
    pub fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Whether the node serves, and if not, why.
    pub fn health(&self) -> &HealthState {
        &self.health
    }

    /// The monitor for disk stalls.
    pub fn disk(&self) -> &Arc<DiskMonitor> {
        &self.disk
    }

    /// The Raft group as this node sees it.
    pub fn status(&self) -> GroupStatus {
        self.raft.status()
    }

    /// The store, for metrics and backups.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// The Raft group, for metrics.
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    /// The other nodes.
    pub fn peers(&self) -> &Peers {
        &self.peers
    }

    /// The latest results of comparing states with the peers.
    pub fn state_comparison(&self) -> StateComparison {
        self.compared.lock().clone()
    }

    /// The space on the data directory's disk.
    pub fn space(&self) -> DiskSpace {
        *self.space.lock()
    }

    /// The memory for the state's queues, states, keys and runs.
    pub fn memory(&self) -> &MemoryGuard {
        &self.memory
    }

    /// The memory for deliveries.
    pub fn deliveries(&self) -> &Arc<DeliveryBudget> {
        &self.deliveries
    }

    /// The number of claims currently waiting for a task on this node.
    pub fn waiting_claims(&self) -> usize {
        self.waits.count()
    }

    /// The number of calls currently waiting on this node for a task to finish.
    pub fn waiting_reads(&self) -> usize {
        Arc::strong_count(&self.asks).saturating_sub(1)
    }

    /// The number of commands currently queued for the log.
    pub fn queued_commands(&self) -> usize {
        self.proposer.queued_commands()
    }
}
