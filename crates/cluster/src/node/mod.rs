//! A node: executes commands and answers queries.
//!
//! Writes go into the log (`propose` has a picture of their way). Reads wait until the local state is fresh (`reader`). Claims that
//! find nothing may wait for a task (`wait`). The `sweep` proposes what has become due, such as timeouts.

use std::ops::Deref;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use futures::future::{BoxFuture, Either};
use parking_lot::Mutex;

mod await_end;
mod backups;
mod bulk;
mod claim;
mod clocks;
mod compaction;
mod disk;
mod error;
mod growth;
pub mod health;
pub mod history;
mod leadership;
pub mod list;
mod member_changes;
mod members;
mod membership_upkeep;
mod other_cluster;
mod peer_calls;
mod propose;
mod reader;
mod readiness;
pub mod remedy;
mod replication_lag;
mod replication_watch;
mod reports;
mod retry_refused;
pub mod schedules;
mod scrub;
mod start;
mod steps;
mod sweep;
mod timers;
mod version_gate;
mod wait;

use crate::clock::{self, Clock};
use crate::proto::durable::{self, command::Kind};
use crate::queue::Outcome;
use crate::raft::network::peers::Peers;
use crate::raft::{GroupStatus, Raft};
use crate::store::leases::LeaseFeed;
use crate::store::rows::{Name, Task};
use crate::store::{Space, Store, StoreError, View};
pub use backups::LastBackup;
pub use clocks::trouble as clock_trouble;
pub use error::NodeError;
use health::{Health, HealthBoard};
use other_cluster::OtherCluster;
use propose::Proposer;
use reader::Reader;
use replication_lag::ReplicationLag;
pub use replication_watch::Replication;
use replication_watch::ReplicationWatch;
use reports::Reports;
use scrub::Compared;
pub use start::NodeOptions;
pub use wait::Waited;
use wait::Waits;

/// The tasks that a worker's session holds, and the changes from then on.
pub type HeldTasks = (Vec<Arc<Task>>, LeaseFeed);

/// A running node; clones share it.
#[derive(Clone)]
pub struct Node(Arc<NodeParts>);

/// What a node consists of.
pub struct NodeParts {
    clock: Arc<Clock>,
    health: Arc<HealthBoard>,
    store: Store,
    raft: Raft,
    peers: Peers,
    proposer: Proposer,
    reader: Reader,
    waits: Waits,
    /// Each call that waits for the end of a task holds one more.
    asks: Arc<()>,
    reports: Reports,
    as_original: bool,
    /// The highest cluster version that this node agrees to.
    agreed_version: u32,
    /// Held while a node joins, and while the cluster's version is raised: a node must know the version that it joins at.
    joining: tokio::sync::Mutex<()>,
    /// What the other configured members are, while this node votes alone.
    other_cluster: Mutex<OtherCluster>,
    /// Whether the cluster says that this node was removed.
    removed: AtomicBool,
    /// How far the other members are behind, while this node leads.
    replication_lag: ReplicationLag,
    /// Whether replication to the other members makes progress, while this node leads.
    replication: Mutex<ReplicationWatch>,
    history: history::HistoryLimits,
    /// The latest results of comparing states with the peers.
    compared: Mutex<Compared>,
    /// The data directory's disk, as it was last looked at.
    space: Mutex<Space>,
    /// What the disk's room allows: the node's health while nothing else keeps it from serving. None until it was looked at.
    room: Mutex<Option<Health>>,
    /// Whether only the log keeps the disk from having room: it is being made shorter.
    makes_room: AtomicBool,
    /// What is wrong with the clocks.
    clocks: Mutex<clocks::SeenClocks>,
    /// Says whether a schedule may submit its task. Until it is there, no schedule does.
    may_tick: OnceLock<MayTick>,
}

/// Whether a schedule, by its name, author and queue, may submit its task.
pub type MayTick = Box<dyn Fn(&str, &str, &str) -> bool + Send + Sync>;

/// What accompanies each command of a call.
#[derive(Clone, Debug, Default)]
pub struct Envelope {
    /// The call's idempotency key.
    pub key: Option<durable::RequestKey>,
    /// The audit record that the command writes together with its changes.
    pub audit: Option<Box<durable::AuditRecord>>,
}

impl From<Option<durable::RequestKey>> for Envelope {
    fn from(key: Option<durable::RequestKey>) -> Self {
        Self { key, audit: None }
    }
}

impl Deref for Node {
    type Target = NodeParts;

    fn deref(&self) -> &NodeParts {
        &self.0
    }
}

impl Node {
    /// From now on schedules submit tasks, if they may.
    pub fn run_schedules(&self, may_tick: MayTick) {
        // The cell is empty: the services are made once.
        let _ = self.may_tick.set(may_tick);
    }

    /// Proposes a command at once; the future waits for its outcome. With a key that was used before, this is the first outcome again.
    ///
    /// # Errors
    /// Unavailable if nothing was done, unknown if it may have been.
    pub fn execute(
        &self,
        kind: Kind,
        key: Option<durable::RequestKey>,
    ) -> impl Future<Output = Result<Outcome, NodeError>> + use<> {
        self.execute_in(kind, key.into())
    }

    /// The same with an audit record.
    ///
    /// # Errors
    /// As [`Node::execute`].
    pub fn execute_in(
        &self,
        kind: Kind,
        Envelope { key, audit }: Envelope,
    ) -> impl Future<Output = Result<Outcome, NodeError>> + use<> {
        let kind = Some(kind);
        let command = durable::Command {
            kind,
            key,
            audit_record: audit,
        };
        match self.check_writes(std::slice::from_ref(&command)) {
            Ok(()) => Either::Left(self.proposer.propose(command)),
            Err(refusal) => {
                let later = self.propose_when_accepted(vec![command], refusal);
                Either::Right(async { later.await?.pop().ok_or_else(NodeError::unexpected) })
            }
        }
    }

    /// Proposes several commands at once, which are applied in order; the future waits for all outcomes. Nothing else connects
    /// them.
    ///
    /// # Errors
    /// As [`Node::execute`], for all of them.
    pub fn execute_all(
        &self,
        commands: &[durable::Command],
    ) -> impl Future<Output = Result<Vec<Outcome>, NodeError>> + use<> {
        match self.check_writes(commands) {
            Ok(()) => Either::Left(self.proposer.propose_all(commands)),
            Err(refusal) => Either::Right(self.propose_when_accepted(commands.to_vec(), refusal)),
        }
    }

    fn check_writes(&self, commands: &[durable::Command]) -> Result<(), NodeError> {
        self.check_version(commands)?;
        if self.health.takes_all() {
            return Ok(());
        }
        let health = self.health.get();
        let Some(why) = health.refuses_growth() else {
            return Ok(());
        };
        let mut kinds = commands.iter().filter_map(|command| command.kind.as_ref());
        if health.refuses_writes().is_some()
            || self.local(|view| Ok(kinds.any(|kind| growth::grows(view, kind))))?
        {
            return Err(NodeError::Unavailable(why));
        }
        Ok(())
    }

    /// The tasks that a worker's session holds, as far as this node knows.
    ///
    /// # Errors
    /// If the state can't be read.
    pub fn leases_of(&self, session: &Name) -> Result<Vec<Arc<Task>>, NodeError> {
        let held = self.store.lock().leases_of(session);
        held.map_err(|error| self.unreadable(&error))
    }

    /// Ends the earlier worker streams of a session, on all nodes. Returns the tasks that the session holds, and the changes from
    /// then on.
    ///
    /// # Errors
    /// As [`Node::execute`].
    pub fn take_over<'a>(
        &'a self,
        session: &'a Name,
    ) -> BoxFuture<'a, Result<HeldTasks, NodeError>> {
        Box::pin(async move {
            let stream = clock::random_u64();
            let mut news = self.store.lock().watch_session(session, stream);
            let take_over = durable::TakeOver {
                session: session.to_string(),
                stream,
            };
            self.execute(Kind::TakeOver(take_over), None).await?;
            let state = self.store.lock();
            // The tasks that are read now include these changes.
            while news.try_recv().is_ok() {}
            let held = state.leases_of(session);
            drop(state);
            Ok((held.map_err(|error| self.unreadable(&error))?, news))
        })
    }

    /// Answers a query from a state that includes every write acknowledged before the call.
    ///
    /// # Errors
    /// If this can't be guaranteed now.
    pub async fn read<T>(
        &self,
        query: impl FnOnce(&dyn View) -> Result<T, StoreError>,
    ) -> Result<T, NodeError> {
        if !self.health.is_ready()
            && let Some(why) = self.health.get().refuses_reads()
        {
            return Err(NodeError::Unavailable(why));
        }
        self.reader.fresh().await?;
        self.local(query)
    }

    /// Answers a query from this node's state, which may be stale.
    ///
    /// # Errors
    /// If the store can't be read; the node then fails, and its process exits.
    pub fn local<T>(
        &self,
        query: impl FnOnce(&dyn View) -> Result<T, StoreError>,
    ) -> Result<T, NodeError> {
        let state = self.store.lock();
        // Some queries read only memory, which may hold what was read from the corrupt checkpoint.
        let result = state.check_sound().and_then(|()| query(&*state));
        drop(state);
        result.map_err(|error| self.unreadable(&error))
    }

    /// The state can't be read, so the node fails.
    fn unreadable(&self, error: &StoreError) -> NodeError {
        self.store.note_error(error);
        if !matches!(self.health.get(), Health::Failed(_)) {
            tracing::error!(%error, "the state can't be read: the node ends");
        }
        self.health.set(Health::Failed(error.to_string()));
        NodeError::Unavailable(format!("the state can't be read: {error}"))
    }

    /// Whether this node leads, as far as it knows.
    pub fn leads(&self) -> bool {
        self.health.is_ready() && self.raft.is_leader()
    }

    /// The clock that stamps proposals.
    pub fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Whether the node serves, and if not, why.
    pub fn health(&self) -> &HealthBoard {
        &self.health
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
    pub fn compared(&self) -> Compared {
        self.compared.lock().clone()
    }

    /// The disk of the data directory.
    pub fn space(&self) -> Space {
        *self.space.lock()
    }

    /// Claims that wait for a task on this node now.
    pub fn waiting_claims(&self) -> usize {
        self.waits.count()
    }

    /// Calls that wait for the end of a task on this node now.
    pub fn waiting_asks(&self) -> usize {
        Arc::strong_count(&self.asks).saturating_sub(1)
    }

    /// Commands that wait for the log now.
    pub fn waiting(&self) -> usize {
        self.proposer.waiting()
    }
}
