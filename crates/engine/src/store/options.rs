//! The options and the metrics of a store.

use std::time::Duration;

use tokio::sync::watch;

use crate::store::progress::ProgressReporter;
use crate::{simulation, version};

/// The configuration of a store.
#[derive(Clone, Debug)]
pub struct StoreOptions {
    /// A checkpoint is taken once changes take about this much memory.
    pub memtable_bytes: usize,
    /// A checkpoint is taken once changes are about this old.
    pub checkpoint_interval: Duration,
    /// The last log index that this node's log has synced. A checkpoint waits until its entries are synced.
    ///
    /// The value must be correct from the start, not only after the first sync. If this is `None`, all entries count as
    /// synced.
    pub durable_index: Option<watch::Receiver<u64>>,
    /// The newest cluster version that this node supports. A state with a later version is rejected.
    pub known_version: u32,
    /// Receives the progress while the store opens.
    pub report: ProgressReporter,
    /// For tests of the store.
    pub hook: CheckpointHook,
}

impl Default for StoreOptions {
    /// The defaults are large enough that a short-lived task reaches the checkpoint only as an archived row, and small
    /// enough that a restart replays at most a few hundred thousand commands.
    ///
    /// With a memtable of 64 MiB instead of 16, three nodes use a third less CPU time per call, and a restart after eight
    /// seconds of load replays the log for 0.4 s instead of 0.1 s.
    fn default() -> Self {
        Self {
            memtable_bytes: 64 * 1024 * 1024,
            // A simulation finishes in less than 30 seconds.
            checkpoint_interval: Duration::from_secs(if simulation::is_enabled() { 1 } else { 30 }),
            durable_index: None,
            known_version: version::max_supported(),
            report: ProgressReporter::default(),
            hook: CheckpointHook::default(),
        }
    }
}

/// Lets tests interrupt a checkpoint: the hook returns whether to continue after a step.
#[derive(Clone, Default)]
pub struct CheckpointHook {
    #[cfg(test)]
    pub(crate) step: Option<std::sync::Arc<dyn Fn(&'static str) -> bool + Send + Sync>>,
}

impl CheckpointHook {
    /// Whether the checkpoint continues after this step.
    pub(crate) fn continues_after(&self, step: &'static str) -> bool {
        #[cfg(test)]
        if let Some(hook) = &self.step {
            return hook(step);
        }
        let _ = step;
        true
    }
}

impl std::fmt::Debug for CheckpointHook {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Hook")
    }
}

/// Store metrics for operators.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreMetrics {
    /// The approximate memory used by the changes since the last freeze.
    pub memtable_bytes: usize,
    /// How many tasks changed since the last freeze.
    pub memtable_tasks: usize,
    /// Whether a checkpoint is in progress.
    pub checkpoint_running: bool,
    /// The last log index in the checkpoint.
    pub checkpoint_index: u64,
    /// Checkpoints written since the store opened.
    pub checkpoints: u64,
    /// How long the last checkpoint took to write.
    pub checkpoint_duration: Duration,
    /// Failed attempts to write a checkpoint.
    pub checkpoint_failures: u64,
    /// The size of sled and the payload segments.
    pub checkpoint_disk_bytes: u64,
}
