//! Prevents split brain: two clusters that serve the same clients.
//!
//! A node probes the others in `--members` for as long as it runs. If one of them knows that a restore has superseded
//! this node's cluster, the node stops serving permanently. Between unrelated clusters only an operator can choose, so
//! the node that is more likely to be misplaced waits. Silence never lifts a fence.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{join, join_all};
use parking_lot::Mutex;

use super::discovery::{check_node_id, successor};
use crate::blocking;
use crate::node::Node;
use crate::proto::durable::RestoreState;
use crate::queue::admin::lineage;
use crate::raft::network::handshake::PeerInfo;
use crate::raft::network::peers::Peers;
use crate::server::data_dir::RestoreFiles;
use corndogs_protocol::version;

const INTERVAL: Duration = Duration::from_millis(500);
/// Short, because a silent member delays every start by this long.
const FIRST_PROBE_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_FIRST_PROBE_TIMEOUT: Duration = Duration::from_secs(5);
const UNCHECKED: &str = "checking which cluster the other nodes in --members belong to";

/// Decides whether a node may serve.
pub struct Fencing {
    peers: Peers,
    files: RestoreFiles,
    joins_automatically: bool,
    has_served: AtomicBool,
    /// The members that are unchecked (`None`) or belong to a rival cluster.
    obstacles: Mutex<BTreeMap<u64, Option<String>>>,
    saving: tokio::sync::Mutex<()>,
}

impl Fencing {
    /// Fences the node until each other member has been probed once.
    pub fn new(peers: &Peers, files: RestoreFiles, joins_automatically: bool) -> Self {
        let others = peers
            .configured()
            .keys()
            .filter(|id| **id != peers.me().id());
        let fencing = Self {
            peers: peers.clone(),
            files,
            joins_automatically,
            has_served: AtomicBool::default(),
            obstacles: Mutex::new(others.map(|id| (*id, None)).collect()),
            saving: tokio::sync::Mutex::default(),
        };
        fencing.publish();
        fencing
    }

    /// Runs until the node stops. Not for a node without `--members`, which may be a copy that must supersede nothing.
    pub async fn run(self, node: Node) {
        let others = self
            .peers
            .configured()
            .iter()
            .filter(|(id, _)| **id != self.peers.me().id());
        let watches = others.map(|(id, address)| self.watch(&node, *id, address));
        join(self.adopt_ancestry(&node), join_all(watches)).await;
    }

    /// Copies the ancestry from the replicated state. The only voter among several `--members` doesn't, so that a backup
    /// that was restored into one node by mistake never supersedes the other nodes.
    async fn adopt_ancestry(&self, node: &Node) {
        let mut health = node.health().subscribe();
        drop(
            health
                .wait_for(|health| health.read_rejection().is_none())
                .await,
        );
        self.has_served.store(true, Ordering::Relaxed);
        while self.peers.configured().len() > 1 && node.status().is_only_voter() {
            tokio::time::sleep(INTERVAL).await;
        }

        let lineage = loop {
            match node.read_local(|view| lineage::read(view)) {
                Ok(lineage) => break lineage,
                Err(_) => tokio::time::sleep(INTERVAL).await,
            }
        };
        let mut state = self.peers.restore_state();
        let known = state.ancestry.take().unwrap_or_default();
        let merged = lineage::merge([&known, &lineage::ancestry(&lineage)]);
        if lineage.cluster_id == state.cluster_id && merged != known {
            state.ancestry = Some(merged);
            self.save(state).await;
        }
    }

    async fn watch(&self, node: &Node, id: u64, address: &str) {
        let probe = async || check_node_id(id, self.peers.probe(id, address).await).ok();
        let scale = self.peers.timeout_scale();
        let limit = scale.apply_up_to(FIRST_PROBE_TIMEOUT, MAX_FIRST_PROBE_TIMEOUT);
        let mut response = match node.status().is_only_voter() {
            true => probe().await,
            false => tokio::time::timeout(limit, probe()).await.ok().flatten(),
        };
        self.obstacles.lock().remove(&id);
        loop {
            match response {
                Some(peer) => self.observe(node, id, &peer).await,
                None => self.publish(),
            }
            tokio::time::sleep(INTERVAL).await;
            response = probe().await;
        }
    }

    async fn observe(&self, node: &Node, id: u64, peer: &PeerInfo) {
        let mut state = self.peers.restore_state();
        if let Some(restored) = successor(&peer.restore, &state.cluster_id)
            && state.superseded_by.is_empty()
        {
            state.superseded_by = restored.to_owned();
            tracing::error!("{}", superseded_message(&state));
            return self.save(state).await;
        }
        let theirs = peer
            .cluster_id
            .filter(|_| peer.founded)
            .map(|id| id.to_string());
        let is_rival = theirs.is_some_and(|theirs| {
            let fences_itself =
                successor(&state, &theirs).is_some() && version::ANCESTRY.is_in(peer.known_version);
            theirs != state.cluster_id && !fences_itself
        });
        if !is_rival {
            self.obstacles.lock().remove(&id);
        } else if self.must_yield(node, peer) {
            let why = rival_message(self.peers.me().id(), id);
            self.obstacles.lock().insert(id, Some(why));
        }
        self.publish();
        let has_rival = self.obstacles.lock().contains_key(&id);
        if has_rival && node.raft().is_leader() {
            node.transfer_leadership_to_writable(0).await;
        }
    }

    /// Whether this node yields to a node of a rival cluster. One wrong address must not stop a running cluster.
    fn must_yield(&self, node: &Node, peer: &PeerInfo) -> bool {
        let is_starting = !self.has_served.load(Ordering::Relaxed);
        match node.status().is_only_voter() {
            true => is_starting || !peer.is_fenced,
            false => {
                is_starting
                    && self.joins_automatically
                    && peer.standing.is_some()
                    && !peer.is_fenced
            }
        }
    }

    fn publish(&self) {
        let state = self.peers.restore_state();
        let obstacle = self.obstacles.lock().values().max().cloned();
        self.peers.set_fence(match state.superseded_by.is_empty() {
            true => obstacle.map(|why| why.unwrap_or_else(|| UNCHECKED.to_owned())),
            false => Some(superseded_message(&state)),
        });
    }

    /// The change takes effect even if the disk fails, and is then discovered again after a restart.
    async fn save(&self, state: RestoreState) {
        self.peers.announce(state);
        self.publish();
        let _saving = self.saving.lock().await;
        let (files, state) = (self.files.clone(), self.peers.restore_state());
        if let Ok(Err(error)) = blocking::run(move || files.write_state(&state)).await {
            tracing::error!("{error}");
        }
    }
}

fn superseded_message(state: &RestoreState) -> String {
    format!(
        "this node's data is from before a restore: cluster {} has superseded its cluster {}; to join the restored cluster, start \
         this node with an empty data directory (on Kubernetes, delete its volume claim and its pod) and follow its log; to save its tasks first, \
         stop it and run `corndogs backup --data-dir`",
        state.superseded_by, state.cluster_id
    )
}

fn rival_message(me: u64, id: u64) -> String {
    format!(
        "node {id} in --members belongs to a different cluster, and both clusters would serve the same clients; if this node's \
         data was restored or copied by mistake, stop this node, move its data directory aside, start it with an empty one and \
         run `corndogs cluster replace-node {me}`; to keep this cluster instead, stop node {id} and start it with an empty data \
         directory"
    )
}
