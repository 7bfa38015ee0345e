//! Assembles a node, and starts its background jobs.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;

use super::disk_stall::{self, DiskMonitor};
use super::health::HealthState;
use super::history::{self, HistoryLimits, HistoryOptions};
use super::read_barrier::ReadBarrier;
use super::replication_lag::ReplicationLag;
use super::task_progress::ProgressReports;
use super::wait::{DeliveryBudget, WaitingClaims};
use super::{
    Node, NodeInner, clock_skew, compaction, disk_space, leader_changes, membership_reconciler,
    presence, propose, readiness, replication_watch, schedules, scrub, sweep, task_progress,
};
use crate::background;
use crate::clock::Clock;
use crate::raft::Raft;
use crate::raft::network::peers::Peers;
use crate::store::Store;

/// The operator's settings.
#[derive(Debug, Clone)]
pub struct NodeOptions {
    /// How often due tasks are timed out; `None` means only on request.
    pub timeout_sweep: Option<Duration>,
    /// Whether timing out also clears the task's own timeout, so that later claims start without it, as in the original
    /// Corndogs.
    pub as_original: bool,
    /// The highest cluster version that this node agrees to.
    pub agreed_version: u32,
    /// Retentions and size limits.
    pub history: HistoryOptions,
    /// The maximum size of a payload, in bytes.
    pub max_payload: u64,
    /// The memory that the process may use, in bytes; `None` means unlimited.
    pub max_memory: Option<u64>,
    /// Log entries between snapshots.
    pub snapshot_every: u64,
    /// How often all rows on disk are read and verified; `None` means never.
    pub scrub_every: Option<Duration>,
    /// Whether to give up unreadable values even if most of them are.
    pub accepts_data_loss: bool,
    /// The data directory, to watch its free space.
    pub data_dir: std::path::PathBuf,
}

impl Node {
    /// Starts the node and its background jobs. It serves once its health is ready.
    pub fn start(
        raft: Raft,
        peers: Peers,
        store: Store,
        clock: Arc<Clock>,
        health: Arc<HealthState>,
        options: &NodeOptions,
    ) -> Self {
        let waits = WaitingClaims::start(&raft, &peers, &store, &clock, &health);
        let dispatcher = waits.leader.clone();
        let wake: propose::WakeClaims = Box::new(move |commands| dispatcher.wake_ahead(commands));
        let proposer = propose::start(
            raft.clone(),
            peers.clone(),
            clock.clone(),
            health.clone(),
            wake,
        );
        let node = Self(Arc::new(NodeInner {
            claim_watcher: propose::ClaimWatcher::start(proposer.clone()),
            proposer,
            reader: ReadBarrier::start(raft.clone(), peers.clone()),
            waits,
            deliveries: DeliveryBudget::new(store.clone(), options.max_payload),
            disk: DiskMonitor::new(&raft, health.clone()),
            asks: Arc::default(),
            reports: ProgressReports::default(),
            presence: presence::Presence::new(clock.clone()),
            as_original: options.as_original,
            agreed_version: options.agreed_version,
            clock,
            health,
            store,
            raft,
            peers,
            joining: tokio::sync::Mutex::default(),
            replication_lag: ReplicationLag::default(),
            replication: Mutex::default(),
            history: HistoryLimits::new(options.history.clone()),
            compared: Mutex::default(),
            has_scanned_blobs: AtomicBool::default(),
            space: Mutex::default(),
            room: Mutex::default(),
            makes_room: AtomicBool::default(),
            admission: super::disk_growth::Admission::default(),
            memory: super::MemoryGuard::new(options.max_memory),
            clocks: Mutex::default(),
            uptime: Mutex::default(),
            may_tick: OnceLock::new(),
        }));
        scrub::restore_diverged_flag(&node);
        background::spawn(readiness::watch(node.clone()));
        background::spawn(leader_changes::watch(node.clone()));
        background::spawn(compaction::run(node.clone(), options.snapshot_every));
        background::spawn(compaction::write_sync_markers(node.clone()));
        background::spawn(membership_reconciler::run(node.clone()));
        background::spawn(replication_watch::run(node.clone()));
        background::spawn(replication_watch::probe(node.clone()));
        disk_space::start(&node, &options.data_dir);
        disk_stall::start(&node);
        scrub::start(&node, options.scrub_every, options.accepts_data_loss);
        background::spawn(presence::observe(node.clone()));
        background::spawn(clock_skew::watch(node.clone()));
        background::spawn(task_progress::broadcast(node.clone()));
        background::spawn(task_progress::purge_stale(node.clone()));
        background::spawn(sweep::promote_delayed(node.clone()));
        background::spawn(schedules::run(node.clone()));
        background::spawn(sweep::regroup(node.clone()));
        background::spawn(sweep::persist_time(node.clone()));
        background::spawn(super::timers::end_holds(node.clone()));
        background::spawn(super::time_limits::enforce(node.clone()));
        if let Some(interval) = options.timeout_sweep {
            background::spawn(sweep::enforce_timeouts(node.clone(), interval));
        }
        history::start(&node);
        node
    }
}
