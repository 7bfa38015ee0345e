//! Opens the log and the state, and checks that they are consistent.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::data_dir;
use super::error::{ServerError, start_error};
use crate::blocking;
use crate::node::health::{Health, HealthState};
use crate::node::remedy::Remedy;
use crate::raft::install_marker::installed_index;
use crate::raft::log::LogStore;
use crate::store::{self, ProgressReporter, ProgressTracker, Store, StoreError, View};

/// How often a long replay reports its progress.
const REPLAY_REPORT_INTERVAL: Duration = Duration::from_secs(1);
const FORMAT_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The directory of a Raft group's log.
pub(super) fn log_dir(group: &Path) -> PathBuf {
    group.join("log")
}

/// Opens the log and the state on a blocking thread, so that probes are still served.
pub(super) async fn open_log_and_store(
    group: &Path,
    known_version: u32,
    remedy: Remedy,
    report: ProgressReporter,
) -> Result<(LogStore, Store), ServerError> {
    let group = group.to_owned();
    let opened = blocking::run(move || {
        if let Some(why) = store::read_data_loss_marker(&group)? {
            return Err(ServerError::Lost(why));
        }
        let path = log_dir(&group);
        let log = LogStore::open(&path).map_err(|source| ServerError::Log {
            path: path.clone(),
            source,
            remedy,
        })?;
        let options = store::StoreOptions {
            durable_index: Some(log.durable_index()),
            known_version,
            report,
            ..store::StoreOptions::default()
        };
        let store = Store::open(&group, options).map_err(|source| match source {
            StoreError::Damaged { .. } => ServerError::State {
                path: group.clone(),
                source,
                remedy,
            },
            source => ServerError::Store(source),
        })?;
        let position = store.lock().header().position.clone();
        let next = if position.log_id.is_empty() {
            0
        } else {
            position.index + 1
        };
        let (first, last) = (log.first_index(), log.last_index());
        // A checkpoint only holds entries that the log has synced, except after a snapshot from a peer.
        let is_installed = || match installed_index(&path) {
            Ok(index) => index > 0 && index == position.index,
            Err(error) => {
                tracing::error!(%error, "cannot determine whether a snapshot was being installed");
                false
            }
        };
        if first > next || last + 1 < next && !is_installed() {
            return Err(ServerError::Gap {
                path,
                first,
                last,
                next,
                remedy,
            });
        }
        Ok((log, store))
    });
    let opened = opened
        .await
        .map_err(|error| start_error("cannot open the data directory")(error.to_string()));
    opened?
}

/// Reports the progress of the log replay, and the estimated time remaining.
pub(super) async fn report_replay(last_index: u64, store: Store, report: ProgressReporter) {
    let applied = || store.lock().header().position.index;
    let first = applied();
    let mut eta = ProgressTracker::new(
        "replaying the log",
        last_index.saturating_sub(first),
        report,
    );
    loop {
        tokio::time::sleep(REPLAY_REPORT_INTERVAL).await;
        eta.update(applied().saturating_sub(first));
    }
}

/// Makes the progress of startup visible to probes.
pub(super) fn health_progress_reporter(health: Arc<HealthState>) -> ProgressReporter {
    ProgressReporter::new(move |what| health.set(Health::Starting(what)))
}

/// Raises the directory's format once snapshots share payloads. An earlier binary then reports that it is too old,
/// instead of taking the snapshot for corrupt and advising to replace the node.
pub(super) async fn raise_format_when_needed(store: Store, dir: PathBuf) {
    loop {
        if store.shares_payloads() {
            let dir = dir.clone();
            match blocking::run(move || data_dir::raise_format(&dir))
                .await
                .flatten()
            {
                Ok(()) => return,
                Err(error) => {
                    tracing::debug!(%error, "cannot raise the data directory's format; will retry")
                }
            }
        }
        tokio::time::sleep(FORMAT_CHECK_INTERVAL).await;
    }
}
