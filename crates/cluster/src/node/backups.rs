//! Backups: opens the snapshot for a backup, and records backup attempts in the cluster's state.

use std::time::Duration;

use futures::future::BoxFuture;

use super::{Node, NodeError};
use crate::blocking;
use crate::proto::durable::{BackupAttempt, LogPoint, NoteBackup, command::Kind};
use crate::queue::admin::{backup_status, lineage};
use crate::store::SnapshotExport;

/// How long a backup first searches for damaged values, and then waits for their repair. Once it streams, one that it
/// meets makes it fail.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(60);

/// The most recently reported backup.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LastBackup {
    /// When the backup began, in nanoseconds since 1970. It includes every write acknowledged before then. 0 if only
    /// failures were reported.
    pub taken_ns: i64,
    /// Its size.
    pub bytes: u64,
    /// The backup location, without credentials.
    pub place: String,
    /// The caller that made it, as named in the access file; empty if the file doesn't name the caller.
    pub caller: String,
    /// The IP address from which it was made.
    pub address: String,
    /// How many attempts were reported as failed since then.
    pub failures_since: u64,
    /// Why the last of these failed.
    pub last_failure: String,
}

impl Node {
    /// Opens a snapshot that includes every write acknowledged before the call.
    ///
    /// # Errors
    /// If this can't be guaranteed now, or no snapshot can be written.
    pub fn backup(&self) -> BoxFuture<'_, Result<SnapshotExport, NodeError>> {
        Box::pin(async move {
            self.read(|_| Ok(())).await?;
            let scrubber = self.store.scrubber();
            // Writing the snapshot reports unreadable rows.
            drop(blocking::run(move || scrubber.scan_blobs_within(REPAIR_TIMEOUT)).await);
            self.wait_for_repair(REPAIR_TIMEOUT).await;
            let store = self.store.clone();
            let written =
                blocking::run(move || store.export_state().map_err(|error| error.to_string()));
            let opened = written.await.unwrap_or_else(|error| Err(error.to_string()));
            opened.map_err(|why| NodeError::Unavailable(format!("cannot write a snapshot: {why}")))
        })
    }

    /// Records the result of a backup attempt in the cluster's state.
    ///
    /// # Errors
    /// As [`Node::execute`].
    pub fn record_backup(&self, attempt: BackupAttempt) -> BoxFuture<'_, Result<(), NodeError>> {
        Box::pin(async move {
            let attempt = Some(attempt);
            self.execute(Kind::NoteBackup(NoteBackup { attempt }), None)
                .await?;
            Ok(())
        })
    }

    /// The backup from which this cluster was restored, as far as this node knows.
    pub fn restored_from(&self) -> Option<LogPoint> {
        let cluster_id = self.peers.cluster_id()?.to_string();
        // A read error stops the node, so it needs no handling here.
        self.read_local(|view| lineage::restored_from(view, &cluster_id))
            .ok()?
    }

    /// The newest backup, as far as this node knows; `None` if no attempt was ever reported.
    pub fn last_backup(&self) -> Option<LastBackup> {
        // A read error stops the node, so it needs no handling here.
        let known = self.read_local(|view| backup_status::read(view)).ok()?;
        if known.stored.is_none() && known.failures == 0 {
            return None;
        }
        let stored = known.stored.unwrap_or_default();
        Some(LastBackup {
            taken_ns: stored.began_ns,
            bytes: stored.bytes,
            place: stored.place,
            caller: stored.caller,
            address: stored.address,
            failures_since: known.failures,
            last_failure: known.failed.unwrap_or_default().failure,
        })
    }
}
