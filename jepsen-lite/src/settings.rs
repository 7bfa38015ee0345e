//! The settings of a run.

use std::path::PathBuf;

use crate::nemesis::Nemesis;
use crate::workload::Workload;

/// The options of a run.
#[derive(Debug, Clone)]
pub struct RunSettings {
    /// How long clients work and nodes are broken, seconds.
    pub time_s: u64,
    /// The workloads.
    pub workloads: Vec<Workload>,
    /// The nemeses; without any, no node is broken.
    pub nemeses: Vec<Nemesis>,
    /// Repeats all random choices. But processes and networks behave differently each time, so no two runs are the same.
    pub seed: u64,
    /// How many clients each workload has.
    pub clients: u64,
    /// How many nodes the cluster has.
    pub nodes: u64,
    /// Every node's `--io-threads`; with `None`, the nodes differ.
    pub io_threads: Option<u16>,
    /// The server's binary.
    pub binary: PathBuf,
    /// Another version of the server, for the nemesis `versions`.
    pub old_binary: Option<PathBuf>,
    /// Where history, report and the nodes' logs go.
    pub out: PathBuf,
}

impl RunSettings {
    /// The `--io-threads` of the nodes with even ids, and of those with odd ids.
    pub fn io_threads(&self) -> [u16; 2] {
        match self.io_threads {
            Some(count) => [count; 2],
            None if self.seed.is_multiple_of(2) => [2, 0],
            None => [0, 2],
        }
    }
}
