//! One observation of a node: its Raft metrics, its files, and whether it waits for its disk.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use super::{files, processes};
use crate::api::{NodeAddrs, http_get};

/// Where a node can be observed.
#[derive(Debug, Clone)]
pub struct Probe {
    pub place: NodeAddrs,
    pub data: PathBuf,
    pub process: u32,
}

/// The state of a node at one moment.
#[derive(Debug, Clone, Default)]
pub struct Sample {
    /// None if the node does not respond, or has not started Raft yet.
    pub raft: Option<RaftMetrics>,
    /// The text of `/readyz`, which reports the progress of a start. Only read while there are no Raft metrics.
    pub startup: Option<String>,
    /// The size and modification time of its snapshot and checkpoint files.
    pub files: Vec<(u64, SystemTime)>,
    /// Whether it writes, receives or installs a snapshot, or waits for its disk.
    pub is_busy: bool,
}

/// The metrics of a node's Raft group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RaftMetrics {
    pub is_leader: bool,
    pub term: u64,
    pub last_log: u64,
    pub applied: u64,
    /// On the leader: the last entry that each member has acknowledged.
    pub matched: BTreeMap<u64, u64>,
}

impl Sample {
    /// Whether the node responded.
    pub fn is_responsive(&self) -> bool {
        self.raft.is_some() || self.startup.is_some()
    }
}

impl Probe {
    /// Observes the node.
    pub async fn sample(&self) -> Sample {
        let page = http_get(self.place.http, "/metrics").await;
        let raft = page.ok().and_then(|(_, page)| RaftMetrics::parse(&page));
        let startup = match raft {
            Some(_) => None,
            None => self.readiness().await,
        };
        let group = self.data.join("group-0");
        let [snapshots, checkpoint, rebuilt, payloads] =
            ["snapshot", "checkpoint", "checkpoint.new", "payloads"]
                .map(|name| files::list(&group.join(name)).unwrap_or_default());
        let applied = raft.as_ref().map_or(0, |raft| raft.applied);
        let is_busy = snapshots.iter().any(|file| is_in_progress(file, applied))
            || processes::is_waiting_for_disk(self.process);
        let files = snapshots.iter().chain(&checkpoint).chain(&rebuilt);
        let files = files.chain(&payloads).filter_map(|file| {
            let metadata = fs::metadata(file).ok()?;
            Some((metadata.len(), metadata.modified().ok()?))
        });
        Sample {
            raft,
            startup,
            files: files.collect(),
            is_busy,
        }
    }

    /// The text of `/readyz`; none if the node does not respond.
    pub async fn readiness(&self) -> Option<String> {
        let (_, text) = http_get(self.place.http, "/readyz").await.ok()?;
        Some(text.trim().to_owned())
    }
}

/// Whether a snapshot file is incomplete or not installed yet. A complete one is named after its log index.
fn is_in_progress(file: &Path, applied: u64) -> bool {
    let stem = file.file_stem().and_then(|stem| stem.to_str());
    let index = stem.and_then(|stem| stem.parse::<u64>().ok());
    file.extension().is_some_and(|extension| extension == "tmp") || index > Some(applied)
}

impl RaftMetrics {
    fn parse(page: &str) -> Option<Self> {
        let value = |name: &str| {
            let mut lines = page.lines().filter_map(|line| line.strip_prefix(name));
            lines.find_map(|rest| rest.trim().parse::<u64>().ok())
        };
        let last_log = value("corndogs_raft_last_log_index")?;
        let matched = page.lines().filter_map(|line| {
            let rest = line.strip_prefix("corndogs_peer_lag_entries{peer=\"")?;
            let (peer, lag) = rest.split_once("\"}")?;
            let matched = last_log.saturating_sub(lag.trim().parse().ok()?);
            Some((peer.parse().ok()?, matched))
        });
        Some(Self {
            is_leader: value("corndogs_raft_is_leader")? == 1,
            term: value("corndogs_raft_term")?,
            last_log,
            applied: value("corndogs_raft_applied_index")?,
            matched: matched.collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_page_gives_indexes_and_matched_entries() {
        let page = "# HELP corndogs_raft_term The current term\ncorndogs_raft_term 3\ncorndogs_raft_is_leader 1\n\
                    corndogs_raft_last_log_index 90\ncorndogs_raft_applied_index 88\ncorndogs_peer_lag_entries{peer=\"2\"} 70\n";
        let expected = RaftMetrics {
            is_leader: true,
            term: 3,
            last_log: 90,
            applied: 88,
            matched: [(2, 20)].into(),
        };
        assert_eq!(RaftMetrics::parse(page), Some(expected));
        assert_eq!(RaftMetrics::parse("the node is starting"), None);
    }

    #[test]
    fn snapshot_is_in_progress_until_it_is_applied() {
        assert!(is_in_progress(Path::new("incoming-1.tmp"), 9));
        assert!(is_in_progress(Path::new("0000010.snap"), 9));
        assert!(!is_in_progress(Path::new("0000010.snap"), 10));
    }
}
