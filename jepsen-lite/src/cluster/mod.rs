//! A cluster of real processes on free ports, with proxies between the nodes, and a disk and a clock for each
//! node.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use rustix::process::Signal;

use crate::RunError;
use crate::api::NodeAddrs;
use crate::check::Verdict;

mod admin;
mod availability;
pub mod clock;
pub mod files;
pub mod link;
mod liveness;
mod node;
mod ports;
mod processes;
pub mod proxy;
mod run_dir;
mod sample;
mod stall;
pub mod strace;
mod tools;
pub mod volume;

use clock::FakeClock;
use files::DataLoss;
use liveness::Monitor;
pub use liveness::RECOVERY_TIMEOUT;
pub use node::{Node, StartOutcome};
use ports::PortAllocator;
use proxy::{LinkId, Links};
use run_dir::RunDir;
pub use stall::NODE_TIMEOUT;
use volume::{VOLUME_BYTES, Volume};

/// What the nodes get besides their process.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct FaultFeatures {
    /// Nodes reach each other through proxies.
    pub links: bool,
    /// Each node has its own disk.
    pub volumes: bool,
    /// Each node has its own wall clock.
    pub clocks: bool,
}

/// The options of a cluster.
#[derive(Debug, Clone, Copy)]
pub struct ClusterOptions<'a> {
    /// The server's binary.
    pub binary: &'a Path,
    /// The binary of the first node, if versions are mixed.
    pub old_binary: Option<&'a Path>,
    /// The number of nodes.
    pub nodes: u64,
    /// The `--io-threads` of the nodes with even ids, and of those with odd ids.
    pub io_threads: [u16; 2],
    /// What the nodes get besides their process.
    pub gear: FaultFeatures,
    /// Where the nodes' logs go.
    pub out: &'a Path,
}

/// The nodes. When this is dropped, all are killed and their data is removed.
pub struct Cluster {
    nodes: Vec<Node>,
    /// The server's binary.
    pub binary: PathBuf,
    /// Its other version, if versions are mixed.
    pub old_binary: Option<PathBuf>,
    /// The results of the online checks since they were last taken.
    pub verdict: Verdict,
    monitor: Monitor,
    links: Option<Links>,
    ports: PortAllocator,
    gear: FaultFeatures,
    io_threads: [u16; 2],
    out: PathBuf,
    home: RunDir,
}

impl Cluster {
    /// Starts the nodes, with their stderr below `out`, and waits until all are ready.
    pub async fn start(setup: &ClusterOptions<'_>) -> Result<Self, RunError> {
        run_dir::clean_up_orphans();
        let mut cluster = Self {
            nodes: Vec::new(),
            binary: setup.binary.to_owned(),
            old_binary: setup.old_binary.map(Path::to_owned),
            verdict: Verdict::default(),
            monitor: Monitor::default(),
            links: setup.gear.links.then(Links::default),
            ports: PortAllocator::new(),
            gear: setup.gear,
            io_threads: setup.io_threads,
            out: setup.out.to_owned(),
            home: RunDir::create()?,
        };
        for id in 1..=setup.nodes {
            cluster.prepare_node(id).await?;
        }
        let members = cluster.peer_addresses();
        for node in &mut cluster.nodes {
            node.members.clone_from(&members);
            node.start()?;
        }
        for node in &mut cluster.nodes {
            node.wait_ready().await?;
        }
        Ok(cluster)
    }

    /// The address of each node for the others.
    fn peer_addresses(&self) -> BTreeMap<u64, SocketAddr> {
        let nodes = self.nodes.iter();
        nodes.map(|node| (node.place.node, node.address)).collect()
    }

    /// Prepares a new node, which will be a member beside the existing ones.
    pub async fn prepare_node(&mut self, id: u64) -> Result<(), RunError> {
        let place = NodeAddrs {
            node: id,
            grpc: self.ports.allocate(),
            http: self.ports.allocate(),
        };
        let peer = self.ports.allocate();
        let name = format!("node-{id}");
        let log = self.out.join(format!("{name}.log"));
        File::create(&log)?;
        let mut address = peer;
        if let Some(links) = &self.links {
            address = self.ports.allocate();
            links.start_proxy(id, address, peer).await?;
        }
        let clock = match self.gear.clocks {
            true => Some(FakeClock::create(
                self.home.path().join(format!("clock-{id}")),
            )?),
            false => None,
        };
        let volume = match self.gear.volumes {
            true => Some(Volume::create(self.home.path(), &name, VOLUME_BYTES).await?),
            false => None,
        };
        // The first node runs the old version, so the cluster never gets rules that only the new one knows.
        let old = self.old_binary.as_ref().filter(|_| id == 1);
        let mut members = self.peer_addresses();
        members.insert(id, address);
        self.nodes.push(Node {
            place,
            binary: old.unwrap_or(&self.binary).clone(),
            address,
            peer,
            members,
            io_threads: self.io_threads[(id % 2) as usize],
            data: self.home.path().join(name).join("data"),
            log,
            links: self.links.clone(),
            monitor: self.monitor.clone(),
            clock,
            volume,
            child: None,
            log_bytes: 0,
            may_end: false,
        });
        Ok(())
    }

    /// Removes a node from this list, and kills it if it still runs.
    pub fn discard_node(&mut self, id: u64) {
        self.nodes.retain(|node| node.place.node != id);
        self.monitor.unregister(id);
        if let Some(links) = &self.links {
            links.remove_node(id);
        }
    }

    /// The addresses of the nodes for clients.
    pub fn client_addresses(&self) -> Vec<NodeAddrs> {
        self.nodes.iter().map(|node| node.place).collect()
    }

    /// The ids of the nodes.
    pub fn ids(&self) -> Vec<u64> {
        self.nodes.iter().map(|node| node.place.node).collect()
    }

    /// The node with this id.
    pub fn node(&mut self, id: u64) -> Result<&mut Node, RunError> {
        let mut nodes = self.nodes.iter_mut();
        let node = nodes.find(|node| node.place.node == id);
        node.ok_or_else(|| format!("there is no node {id}").into())
    }

    /// The links between the nodes.
    pub fn links(&self) -> Result<&Links, RunError> {
        let none = "the nodes are connected without proxies";
        Ok(self.links.as_ref().ok_or(none)?)
    }

    /// All links between these nodes and the rest, in both directions.
    pub fn links_around(&self, some: &[u64]) -> Vec<LinkId> {
        let ids = self.ids();
        let inside = ids.iter().filter(|id| some.contains(id));
        let pairs = inside.flat_map(|one| {
            let outside = ids.iter().filter(|id| !some.contains(id));
            outside.flat_map(move |other| [(*one, *other), (*other, *one)])
        });
        pairs.collect()
    }

    /// Returns an error if a node has exited unexpectedly.
    pub async fn check_all_running(&mut self) -> Result<(), RunError> {
        for node in &mut self.nodes {
            node.check_running().await?;
        }
        Ok(())
    }

    /// Waits until all nodes are ready.
    pub async fn wait_all_ready(&mut self) -> Result<(), RunError> {
        for node in &mut self.nodes {
            node.wait_ready().await?;
        }
        Ok(())
    }

    /// Cuts the power of these nodes at the same moment: pauses them, and then blocks all writes to their disks. Mounts the disks
    /// again, without starting the nodes. On request, measures what was lost; then no sync is in progress at the cut.
    pub async fn cut_power(
        &mut self,
        ids: &[u64],
        is_measured: bool,
    ) -> Result<DataLoss, RunError> {
        let mut switches = Vec::new();
        for id in ids {
            switches.push(self.node(*id)?.disk()?.prepare_power_cut()?);
        }
        // A paused node answers nobody any more, whatever its syncs return: this is the moment of the cut.
        for id in ids {
            self.node(*id)?.signal(Signal::STOP)?;
        }
        let before = match is_measured {
            true => self.read_data_dirs(ids).await?,
            false => Vec::new(),
        };
        for switch in switches {
            switch.turn_off()?;
        }
        for id in ids {
            let node = self.node(*id)?;
            node.kill().await?;
            node.disk()?.unmount().await?;
            node.disk()?.mount().await?;
        }
        if !is_measured {
            return Ok(DataLoss::default());
        }
        let after = self.read_data_dirs(ids).await?;
        let losses = before.iter().zip(&after);
        let losses = losses.map(|(before, after)| DataLoss::between(before, after));
        Ok(losses.fold(DataLoss::default(), DataLoss::merge))
    }

    async fn read_data_dirs(&self, ids: &[u64]) -> Result<Vec<files::Contents>, RunError> {
        let nodes = self.nodes.iter();
        let nodes = nodes.filter(|node| ids.contains(&node.place.node));
        let directories: Vec<PathBuf> = nodes.map(|node| node.data.clone()).collect();
        let read = move || directories.iter().map(|path| files::read(path)).collect();
        let read: std::io::Result<Vec<_>> = tokio::task::spawn_blocking(read).await?;
        Ok(read?)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // The listeners and the links refer to each other.
        for id in self.ids() {
            self.discard_node(id);
        }
    }
}
