//! State shared by the hosts of a simulation: the nodes, the events, and the violations.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::PathBuf;

use corndogs_cluster::node::Node;
use corndogs_protocol::version;
use tokio::runtime::Id;

/// One node, running or not.
pub struct NodeSlot {
    /// Its files.
    pub dir: PathBuf,
    /// How often it was started.
    pub starts: u64,
    /// The running node; none while it is down.
    pub node: Option<Node>,
    /// Its runtime.
    pub host: Option<Id>,
    /// How far its wall clock is ahead.
    pub skew_ns: i64,
    /// Its disk was made to fail, so it may report errors.
    pub may_fail: bool,
    /// Why its last start failed.
    pub failure: Option<String>,
    /// Up to where its log was synced when it was last checked.
    pub durable: u64,
    /// Its volume is not the one that it had last, or it has yet to join: it need not catch up.
    pub is_outdated: bool,
    /// How often its volume was wiped for an automatic join.
    pub wipes: u64,
    /// The newest cluster version that its program knows.
    pub known_version: u32,
}

impl NodeSlot {
    /// A node that was never started, on an empty volume.
    pub fn new(dir: PathBuf, skew_ns: i64) -> Self {
        Self {
            dir,
            starts: 0,
            node: None,
            host: None,
            skew_ns,
            may_fail: false,
            failure: None,
            durable: 0,
            is_outdated: false,
            wipes: 0,
            known_version: version::NEWEST,
        }
    }
}

/// The shared state.
#[derive(Default)]
pub struct World {
    /// The nodes by id.
    pub nodes: BTreeMap<u64, NodeSlot>,
    /// Milliseconds since the beginning.
    pub now_ms: u64,
    /// The violations so far.
    pub violations: Vec<String>,
    /// How often each event happened.
    pub counts: BTreeMap<&'static str, u64>,
    /// The number of clients that still work.
    pub working: u64,
    /// Tells clients to stop.
    pub is_over: bool,
    /// The number of log entries between snapshots.
    pub snapshot_every: u64,
    /// A node that has lost its volume, which the operator must replace.
    pub to_replace: Option<u64>,
    /// Whether a node has a lost or wrong volume.
    pub has_volume_trouble: bool,
    /// Whether nodes run with `--auto-join` and `--auto-replace`.
    pub is_automatic: bool,
    /// Whether the last node is yet to be deployed: it doesn't run, and `--members` lacks it.
    pub is_last_node_unlisted: bool,
    /// A node that the operator must remove.
    pub to_remove: Option<u64>,
    /// Whether a scenario with automatic joins is under way.
    pub is_join_pending: bool,
    /// Whether the loss of a follower's log tail is planned or under way.
    pub is_tail_loss_pending: bool,
    /// Whether that fault needs new log entries now.
    pub needs_entries: bool,
    /// All nodes had the next program at once, so the cluster's version may be raised at any time: no node may go back.
    pub is_upgraded: bool,
    trace: DefaultHasher,
    /// The directory of this run. Errors name it, and each run has another one.
    pub home: String,
    /// Whether to print each event.
    pub is_told: bool,
}

thread_local! {
    static WORLD: RefCell<World> = RefCell::new(World::default());
}

/// Runs a function on the shared state.
pub fn with_world<T>(look: impl FnOnce(&mut World) -> T) -> T {
    WORLD.with_borrow_mut(look)
}

impl World {
    /// Records an event.
    pub fn record_event(&mut self, kind: &'static str, what: &str) {
        *self.counts.entry(kind).or_default() += 1;
        let what = match self.home.as_str() {
            "" => what.to_owned(),
            home => what.replace(home, ""),
        };
        (self.now_ms, kind, &what).hash(&mut self.trace);
        if self.is_told {
            println!("{:>7} ms  {kind:<12} {what}", self.now_ms);
        }
    }

    /// Records a violation.
    pub fn record_violation(&mut self, what: String) {
        if self.violations.len() < 20 {
            self.record_event("VIOLATION", &what);
            self.violations.push(what);
        }
    }

    /// A hash over all events.
    pub fn trace_hash(&self) -> u64 {
        self.trace.finish()
    }
}

/// The nodes that have finished starting.
pub fn running_nodes() -> Vec<Node> {
    with_world(|world| {
        let slots = world.nodes.values();
        slots.filter_map(|slot| slot.node.clone()).collect()
    })
}

/// The leader. If a partitioned node still considers itself one, this is the leader of the later term.
pub fn ready_leader() -> Option<Node> {
    let leaders = running_nodes().into_iter().filter(Node::is_ready_leader);
    leaders.max_by_key(|node| node.status().term)
}

/// Whether all clients have ended, and all nodes are ready and at the same index.
pub fn has_converged() -> bool {
    with_world(|world| {
        let mut indexes = world.nodes.values().map(|slot| {
            let node = slot.node.as_ref()?;
            node.health()
                .is_ready()
                .then(|| node.status().applied_index)
        });
        let first = indexes.next().flatten();
        world.working == 0
            && world.to_replace.is_none()
            && !world.is_join_pending
            && first.is_some()
            && indexes.all(|index| index == first)
    })
}
