//! Puts a node together, and starts its background jobs.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;

use super::health::HealthBoard;
use super::history::{self, HistoryLimits, HistoryOptions};
use super::other_cluster::OtherCluster;
use super::reader::Reader;
use super::replication_lag::ReplicationLag;
use super::reports::Reports;
use super::wait::Waits;
use super::{
    Node, NodeParts, clocks, compaction, disk, leadership, membership_upkeep, other_cluster,
    propose, readiness, replication_watch, reports, schedules, scrub, sweep,
};
use crate::background;
use crate::clock::Clock;
use crate::raft::Raft;
use crate::raft::network::peers::Peers;
use crate::store::Store;

/// The operator's settings.
#[derive(Debug, Clone)]
pub struct NodeOptions {
    /// How often due tasks are timed out; none means only when asked.
    pub timeout_sweep: Option<Duration>,
    /// A timeout also clears the task's own timeout, so that later claims start without it, as in the original's code.
    pub as_original: bool,
    /// The highest cluster version that this node agrees to.
    pub agreed_version: u32,
    /// Retentions and size limits.
    pub history: HistoryOptions,
    /// Log entries between snapshots.
    pub snapshot_every: u64,
    /// How often all rows on the disk are read and compared; none means never.
    pub scrub_every: Option<Duration>,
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
        health: Arc<HealthBoard>,
        options: &NodeOptions,
    ) -> Self {
        let node = Self(Arc::new(NodeParts {
            other_cluster: Mutex::new(OtherCluster::of(&peers)),
            proposer: propose::start(raft.clone(), peers.clone(), clock.clone()),
            reader: Reader::start(raft.clone(), peers.clone()),
            waits: Waits::start(&raft, &peers, &store, &clock, &health),
            asks: Arc::default(),
            reports: Reports::default(),
            as_original: options.as_original,
            agreed_version: options.agreed_version,
            clock,
            health,
            store,
            raft,
            peers,
            joining: tokio::sync::Mutex::default(),
            removed: AtomicBool::default(),
            replication_lag: ReplicationLag::default(),
            replication: Mutex::default(),
            history: HistoryLimits::new(options.history.clone()),
            compared: Mutex::default(),
            space: Mutex::default(),
            room: Mutex::default(),
            makes_room: AtomicBool::default(),
            clocks: Mutex::default(),
            may_tick: OnceLock::new(),
        }));
        scrub::recall(&node);
        background::spawn(readiness::watch(node.clone()));
        background::spawn(other_cluster::watch(node.clone()));
        background::spawn(leadership::tell(node.clone()));
        background::spawn(compaction::run(node.clone(), options.snapshot_every));
        background::spawn(compaction::note_synced(node.clone()));
        background::spawn(membership_upkeep::run(node.clone()));
        background::spawn(replication_watch::run(node.clone()));
        background::spawn(replication_watch::probe(node.clone()));
        disk::start(&node, &options.data_dir);
        background::spawn(scrub::compare(node.clone()));
        if let Some(every) = options.scrub_every {
            background::spawn(scrub::read_through(node.clone(), every));
        }
        background::spawn(clocks::watch(node.clone()));
        background::spawn(reports::tell(node.clone()));
        background::spawn(reports::forget(node.clone()));
        background::spawn(sweep::ripen(node.clone()));
        background::spawn(schedules::run(node.clone()));
        background::spawn(sweep::regroup(node.clone()));
        background::spawn(sweep::tell_time(node.clone()));
        if let Some(interval) = options.timeout_sweep {
            background::spawn(sweep::time_out(node.clone(), interval));
        }
        history::start(&node);
        node
    }
}
